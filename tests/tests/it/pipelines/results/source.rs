//! A pipeline copies results of another.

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

const TILL: &str = r#"
name = "till"

[source.sales]
type = "postgres-cdc"
url = POSTGRES
table = "till_sales"
key = ["id"]
fields = { id = "int", cents = "int" }

[bolt.total]
sql = "SELECT sum(cents) AS cents FROM sales"

[bolt.large]
sql = "SELECT sum(cents) AS cents FROM sales HAVING sum(cents) > 5"

[result.total]

[result.large]
"#;

const AUDIT: &str = r#"
name = "audit"

[source.total]
type = "result"
result = "till.total"
fields = { cents = "int" }

[source.large]
type = "result"
result = "till.large"
fields = { cents = "int" }

[bolt.seen]
sql = """
SELECT name, count(*) AS n, sum(cents) AS cents
FROM (SELECT 'total' AS name, cents FROM total UNION ALL SELECT 'large' AS name, cents FROM large) AS both_results
GROUP BY name
"""

[result.seen]
"#;

pub fn a_result_without_a_key_has_at_most_one_row(site: &Site) {
    let master = masters(site)[0];
    let change = |sql: &str, expected: &str| {
        site.postgres.psql(sql);
        wait_for(expected, || match psql(site, master, "SELECT name, n, cents FROM audit.seen ORDER BY name") {
            Ok(found) if found == expected => Ok(()),
            found => Err(format!("{found:?}\n{}", site.status())),
        });
    };

    site.postgres.psql("CREATE TABLE till_sales (id int PRIMARY KEY, cents int)");
    site.submit("till", TILL, &[]);
    site.submit("audit", AUDIT, &[]);
    change("INSERT INTO till_sales VALUES (1, 10)", "large|1|10\ntotal|1|10");
    change("UPDATE till_sales SET cents = 7", "large|1|7\ntotal|1|7");
    change("UPDATE till_sales SET cents = 4", "total|1|4");

    // The new version subscribes with the positions and the rows of a checkpoint.
    update(site, "audit", &AUDIT.replace("[bolt.seen]", "[bolt.seen]\nparallelism = 1"), &["--wait"]);
    change("UPDATE till_sales SET cents = 6", "large|1|6\ntotal|1|6");

    for name in ["audit", "till"] {
        site.cluster.json(&["kill", name]).unwrap();
    }
}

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
