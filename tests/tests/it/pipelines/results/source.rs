//! A pipeline copies two results of another.

use squall_test_servers::wait_for;

use super::{SHOP, await_equal, masters, psql, update};
use crate::pipelines::site::Site;

const COPY: &str = r#"
name = "copy"

[source.counts]
type = "result"
result = "shop.counts"
fields = { vip = "bool", customers = { type = "int", path = "n" } }
key = ["vip"]

[source.customers]
type = "result"
result = "shop.customers"
key = ["id"]

[source.customers.fields]
id = "int"
name = "text"
vip = "bool"
score = "float"
credit = "decimal(12,2)"
since = "timestamp"
born = "date"
photo = "bytes"

[result.counts]

[result.customers]
"#;

const ROWS: &str = "SELECT * FROM copy.customers ORDER BY id";

pub fn a_copy_has_every_value_and_survives_a_replacement(site: &Site) {
    let master = masters(site)[0];
    site.postgres.psql("CREATE SCHEMA copy; CREATE VIEW copy.customers AS SELECT * FROM shop.customers");

    site.submit("copy", COPY, &[]);
    await_equal(site, master, ROWS);

    site.postgres.psql(
        "UPDATE shop.customers SET score = 'NaN', name = NULL WHERE id = 1; DELETE FROM shop.customers WHERE id > 90",
    );
    await_equal(site, master, ROWS);
    assert_eq!(psql(site, master, "SELECT sum(customers) FROM copy.counts").unwrap(), "90");

    // The reset result might be incomplete, so the copy keeps its rows.
    update(site, "shop", SHOP, &["--reset", "customers"]);
    let origin = wait_for("the report of the replacement", || {
        let status = site.status();
        let origin = status.split_once("accept_reset = \\\"").and_then(|(_, rest)| rest.split('\\').next());
        origin.map(str::to_owned).ok_or(status.clone())
    });
    site.postgres.psql("DELETE FROM shop.customers WHERE id > 80");
    await_equal(site, master, "SELECT count(*) FROM shop.customers");
    assert_eq!(psql(site, master, "SELECT count(*) FROM copy.customers").unwrap(), "90");

    update(
        site,
        "copy",
        &COPY.replace("type = \"result\"", &format!("type = 'result'\naccept_reset = '{origin}'")),
        &[],
    );
    await_equal(site, master, ROWS);

    for name in ["copy", "shop"] {
        site.cluster.json(&["kill", name]).unwrap();
    }
    wait_for("an error", || psql(site, master, ROWS).map_or(Ok(()), Err));
}
