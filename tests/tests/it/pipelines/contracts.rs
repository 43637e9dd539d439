//! A folder of pipelines that read each other by name, on a cluster that requires credentials.

use std::fs;

use squall_test_servers::wait_for;
use squall_tests::whole::Whole;

const SHOP: &str = r#"
name = "shop"
source.orders = { type = "file", path = "ORDERS", follow = true, fields = { shop = "text", cents = "int" } }
bolt.totals.sql = "SELECT shop, sum(cents) AS total, count(*) AS n FROM orders GROUP BY shop"
result.totals = {}
"#;

const REPORT: &str = r#"
name = "report"
bolt.sums.sql = "SELECT 'all' AS scope, sum(total) AS cents FROM shop.totals GROUP BY 1"
result.sums = {}
test.adds = { input.shop.totals = [{ shop = "a", total = 3 }], expect.sums = [{ scope = "all", cents = 3 }] }
"#;

const AUDIT: &str = "CREATE MATERIALIZED VIEW twice AS SELECT scope, 2 * cents AS cents FROM report.sums;";

/// Runs a command, and returns its output if it has succeeded, and otherwise its errors.
fn run(cluster: &Whole, line: &[&str]) -> Result<String, String> {
    let output = cluster.squall(&[line, &["-o", "table"]].concat());
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

#[track_caller]
fn has(text: &str, expected: &str) {
    assert!(text.contains(expected), "{expected:?} is not in:\n{text}");
}

fn await_total(cluster: &Whole, cents: i64) {
    wait_for("the end of the chain", || match cluster.json(&["sql", "--cluster", "SELECT cents FROM audit.twice"]) {
        Ok(row) if row["cents"] == 2 * cents => Ok(()),
        other => Err(format!("{other:?}\n{}", cluster.text(&["status"]))),
    });
}

#[tokio::test]
async fn a_chain_is_applied_in_order_and_keeps_its_contract() {
    let cluster = &Whole::secured_in_one();
    let folder = cluster.folder().join("chain");
    fs::create_dir(&folder).unwrap();
    let write = |name: &str, text: &str| {
        fs::write(
            folder.join(name),
            format!("{text}{}", if name.contains("toml") { "deploy.keep_old = '0s'" } else { "" }),
        )
        .unwrap();
        folder.join(name).to_str().unwrap().to_owned()
    };
    let all = folder.to_str().unwrap();

    let orders = write("orders.jsonl", "{\"shop\": \"a\", \"cents\": 5}\n{\"shop\": \"b\", \"cents\": 7}\n");
    let first = SHOP.replace("ORDERS", &orders);
    let shop = write("shop.toml", &first);
    let report = write("report.toml", REPORT);
    write("audit.sql", AUDIT);
    write("schema.sql", "CREATE MATERIALIZED VIEW v AS SELECT * FROM public.orders;");

    has(&run(cluster, &["check", &report]).unwrap_err(), "a folder that also has shop");
    has(&run(cluster, &["check", all]).unwrap(), "schema.sql is skipped");
    has(&run(cluster, &["test", all]).unwrap(), "test report.adds ... ok");

    has(&run(cluster, &["apply", &report, "--dry-run"]).unwrap_err(), "there is no pipeline shop");
    has(&run(cluster, &["apply", all, "--dry-run"]).unwrap(), "create shop\ncreate report\ncreate audit\n");
    has(&run(cluster, &["apply", all, "--group", "chain"]).unwrap(), "3 created");
    await_total(cluster, 12);
    has(&run(cluster, &["plan", "kill", "shop"]).unwrap(), "will turn red: report");

    // Only the columns in use count.
    write("shop.toml", &first.replace("AS n", "AS orders"));
    run(cluster, &["apply", &shop, "--rebuild", "--dry-run"]).unwrap();

    let renamed = first.replace("sum(cents) AS total", "sum(10 * cents) AS amount");
    write("shop.toml", &renamed);
    let broken = "report reads shop.totals, which then has no column `total`";
    has(&run(cluster, &["apply", &shop, "--dry-run"]).unwrap_err(), broken);
    has(&run(cluster, &["submit", &shop, "--update", "--rebuild"]).unwrap_err(), broken);
    has(&run(cluster, &["apply", all, "--rebuild"]).unwrap_err(), "total");

    write("report.toml", &REPORT.replace("sum(total)", "sum(amount)").replace("total =", "amount ="));
    has(&run(cluster, &["apply", all, "--rebuild"]).unwrap(), "2 updated, 0 removed, 1 unchanged");
    await_total(cluster, 120);

    let refusal = wait_for("the end of the edit", || match run(cluster, &["rollback", "shop"]).unwrap_err() {
        refusal if refusal.contains("SQ5029") => Err(refusal),
        refusal => Ok(refusal),
    });
    has(&refusal, "which then has no column `amount`");

    fs::remove_file(&shop).unwrap();
    let pruning = run(cluster, &["apply", all, "--group", "chain", "--prune", "--dry-run"]);
    has(&pruning.unwrap_err(), "these pipelines read its results: report");

    let declared = "name = 'copy'\nresult.s = {}\n\
                    source.s = { type = 'result', result = 'shop.totals', key = ['shop'], fields = { shop = 'int' } }\n";
    let refusal = run(cluster, &["apply", &write("copy.toml", declared), "--dry-run"]).unwrap_err();
    has(&refusal, "copy reads shop.totals, which has `shop` as text instead of int");
}
