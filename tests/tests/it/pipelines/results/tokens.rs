//! A token for results reads those results and nothing else.

use squall_test_servers::wait_for;
use squall_tests::whole::Whole;

use super::{CUSTOMERS, SHOP, curl, json, masters, url};
use crate::pipelines::site::Site;

/// The cases share the server and the cluster, because starting them takes longer than the cases.
#[tokio::test]
async fn tokens_see_only_what_they_may() {
    let site = Site::new(Whole::guarded());
    super::rows::an_operator_reads_the_rows_of_sources(&site);
    a_token_reads_only_its_results(&site);
    site.cluster.json(&["kill", "shop"]).unwrap();
    crate::pipelines::privacy::the_read_role_sees_no_row(&site);
}

fn a_token_reads_only_its_results(site: &Site) {
    site.postgres.psql(CUSTOMERS);
    site.cluster.set_secret("database", "shop", &site.postgres.url());
    site.submit("shop", &SHOP.replace("POSTGRES", "{ secret = 'database' }"), &[]);

    let created = site.cluster.json(&["tokens", "create", "app", "--results", "shop.counts"]).unwrap();
    let token = created["token"].as_str().unwrap();
    let master = masters(site)[0];
    let psql =
        |password: &str, sql: &str| site.postgres.try_psql_at(&format!("{}?password={password}", url(master)), sql);
    let get = |path: &str| json(curl(master, path).args(["-H", &format!("authorization: Bearer {token}")]));

    wait_for("the counts", || match psql(token, "SELECT sum(n) FROM shop.counts") {
        Ok(sum) if sum == "3000" => Ok(()),
        other => Err(format!("{other:?}")),
    });
    assert_eq!(get("/shop/counts?vip=true")["rows"][0]["n"], 1000);

    assert!(psql("wrong", "SELECT 1").unwrap_err().contains("FATAL"));
    assert!(json(&mut curl(master, "/shop/counts"))["rows"].is_null());

    let listed = "SELECT DISTINCT table_name FROM information_schema.columns WHERE table_schema = 'shop';
                  SELECT relname FROM pg_class WHERE oid >= 16384 ORDER BY 1;
                  SELECT to_regclass('shop.customers'), pg_table_size('shop.customers')";
    assert_eq!(psql(token, listed).unwrap(), "counts\ncounts\ncounts_pkey\n|");
    assert_eq!(get("")["results"].as_array().unwrap().len(), 1);
    for sql in ["SELECT * FROM shop.customers WHERE id = 1", "SELECT (SELECT max(id) FROM shop.customers)"] {
        assert!(psql(token, sql).unwrap_err().contains("permission denied"), "{sql}");
    }
    for path in ["/shop/customers", "/shop/counts,customers/changes"] {
        assert!(get(path).to_string().contains("permission denied"), "{path}");
    }

    let mut status = std::process::Command::new(squall_tests::binary::squall());
    let refused = status.args(["--connect", &master.address, "--token", token, "status"]).output().unwrap();
    assert!(!refused.status.success() && refused.stdout.is_empty(), "{refused:?}");

    site.cluster.json(&["tokens", "revoke", created["id"].as_str().unwrap()]).unwrap();
    wait_for("the revocation", || psql(token, "SELECT 1").map_or(Ok(()), Err));
}

const NUMBERS: &str = r#"
name = "numbers"

[source.numbers]
type = "generator"
rate = 50
fields.n = { type = "int", min = 1, max = 3 }

[bolt.counts]
sql = "SELECT n, count(*) AS seen FROM numbers GROUP BY n"

[result.counts]
"#;

const READER: &str = r#"
name = "reader"

[source.copy]
type = "result"
result = "numbers.counts"
token = { secret = "numbers" }
fields = { n = "int" }
key = ["n"]

[result.copy]
"#;

#[tokio::test]
async fn a_source_reads_its_own_cluster_over_tls() {
    let cluster = Whole::secured_in_one();
    let created = cluster.json(&["tokens", "create", "reader", "--results", "numbers.*"]).unwrap();
    cluster.set_secret("numbers", "reader", created["token"].as_str().unwrap());

    for text in [NUMBERS, READER] {
        let file = cluster.folder().join("pipeline.toml");
        std::fs::write(&file, text).unwrap();
        cluster.json(&["submit", file.to_str().unwrap()]).unwrap();
    }

    wait_for("the copy", || match cluster.json(&["sql", "--cluster", "SELECT sum(n) AS n FROM reader.copy"]) {
        Ok(row) if row["n"] == 6 => Ok(()),
        other => Err(format!("{other:?}\n{}", cluster.text(&["status"]))),
    });
}
