//! Pipelines that name the results of others.

use std::path::Path;

use squall_pipeline::{InvalidFile, Links, OtherResults, Pipeline};
use squall_types::contract::{ResultCatalog, read_by};

const SHOP: &str = r#"
name = "shop"
source.orders = { type = "file", path = "in.jsonl", fields = { shop = "text", cents = "int" } }
bolt.totals.sql = "SELECT shop, sum(cents) AS total, count(*) AS n, max(cents) AS \"top price\" FROM orders GROUP BY shop"
result.totals = {}
"#;

fn known() -> OtherResults {
    let (results, _) = crate::valid(SHOP, &[]).contract(&ResultCatalog::new()).unwrap();
    OtherResults { catalog: [("shop".to_owned(), results)].into(), is_of_cluster: true }
}

fn parse(file: &str, text: &str) -> Result<Pipeline, InvalidFile> {
    Pipeline::parse_among(file, text.as_bytes(), &[], &known())
}

fn reader(sql: &str) -> String {
    format!("name = 'report'\nbolt.totals.sql = '''{sql}'''\nview.out = {{ type = 'table', input = 'totals' }}\n")
}

/// Returns the columns that the deployed pipeline reads. Its description is built from the portable file, as in a slot.
fn columns(file: &str, text: &str) -> String {
    let pipeline = parse(file, text).unwrap_or_else(|invalid| panic!("{invalid}"));
    let description = pipeline.deploy(&[], Path::new("/data"), 1).unwrap().description;

    let reads = read_by(&serde_json::from_value(description).unwrap());
    assert_eq!(Vec::from_iter(reads.iter().map(|it| it.name() + &it.key.join(","))), ["shop.totalsshop"]);
    Vec::from_iter(reads[0].columns.iter().map(|it| it.name.as_str())).join(", ")
}

#[test]
fn a_source_reads_the_key_and_the_columns_in_use() {
    let all = "shop, total, n, top price";
    for (sql, expected) in [
        ("SELECT count(*) AS n FROM shop.totals", "shop"),
        ("SELECT totals.total, shop.totals.n FROM Shop.Totals", "n, shop, total"),
        ("SELECT t.\"top price\" AS p FROM shop.totals t", "shop, top price"),
        ("SELECT * FROM (SELECT total FROM shop.totals) AS t", "shop, total"),
        ("SELECT o.n FROM shop.totals t JOIN (SELECT shop, total AS n FROM shop.totals) o USING (shop)", "shop, total"),
        ("SELECT * FROM shop.totals", all),
        ("SELECT t.* FROM shop.totals t", all),
        ("SELECT b FROM shop.totals AS t(a, b)", all),
    ] {
        assert_eq!(columns("t.toml", &reader(sql)), expected, "{sql}");
    }

    assert_eq!(columns("t.toml", "name = 'copy'\nresult.totals.input = 'shop.totals'"), all);
    let script = "CREATE MATERIALIZED VIEW big AS SELECT shop, total FROM shop.totals WHERE total > 9;";
    assert_eq!(columns("report.sql", script), "shop, total");

    let links = Links::of("report.sql", script.as_bytes(), &[]).unwrap();
    assert!(links.name == "report" && links.reads("shop") && !links.reads("big"));
}

#[test]
fn an_unknown_name_is_reported_with_the_nearest_one() {
    for (sql, expected) in [
        ("SELECT n FROM shob.totals", "did you mean `shop.totals`?"),
        ("SELECT n FROM bank.totals", "apply bank first"),
        ("SELECT n FROM shop.total", "did you mean `totals`?"),
        ("SELECT totl FROM shop.totals", "did you mean \"total\"?"),
    ] {
        let error = parse("t.toml", &reader(sql)).err().unwrap().to_string();
        assert!(error.contains(expected), "{error}");
    }

    let alone = crate::invalid(&reader("SELECT n FROM shop.totals"), &[]).to_string();
    assert!(alone.contains("a folder that also has shop"), "{alone}");
}

#[test]
fn a_declared_source_is_checked_against_the_result() {
    let text = "name = 'copy'\nresult.s = {}\n\
                source.s = { type = 'result', result = 'shop.totals', key = ['n'], fields = { n = 'text', x = 'int' } }";
    let error = crate::valid(text, &[]).contract(&known().catalog).unwrap_err().to_string();

    for expected in ["has `n` as int instead of text", "has no column `x`", "has the key (shop) instead of (n)"] {
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_test_gives_rows_to_a_result() {
    let test = "[test.sums]\ninput.shop.totals = [{ shop = 'a', total = 3, n = 1 }, { shop = 'b', total = 4 }]\n\
                expect.totals = [{ total = 7 }]";
    let results = parse("t.toml", &(reader("SELECT sum(total) AS total FROM shop.totals") + test)).unwrap().test();
    assert!(results.len() == 1 && results[0].passed(), "{:?}", serde_json::json!(results));
}
