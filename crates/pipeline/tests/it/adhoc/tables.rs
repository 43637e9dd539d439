//! A small file is joined as a lookup table, which must change no answer.

use std::fmt::Write as _;

use squall::{Options, Runner};
use squall_pipeline::Session;

use super::Folder;

/// Has a repeated key, a null key, and a row without a match.
const SHOPS: &str = "shop,city,code\n1,Oslo,1\n2,Lima,2\n2,Kyiv,3\n,Rome,x\n99,Apia,x\n";

/// Returns a folder whose `sales.csv` is large enough for the other files to be tables.
fn folder() -> Folder {
    let mut sales = "n,shop,note\n".to_owned();
    for n in 0..4_000 {
        let shop = if n % 50 == 0 { String::new() } else { (n % 5).to_string() };
        writeln!(sales, "{n},{shop},{}", "x".repeat(300)).unwrap();
    }

    let folder = Folder::new();
    folder.write("sales.csv", &sales);
    folder.write("shops.csv", SHOPS);
    folder
}

#[test]
fn a_table_gives_the_answer_of_a_join_of_streams() {
    let folder = folder();
    let session = Session::default();

    for (from, tables) in [
        ("'@sales.csv' s JOIN SHOPS p ON p.shop = s.shop", 1),
        ("'@sales.csv' s LEFT JOIN SHOPS p USING (shop)", 1),
        ("'@sales.csv' s LEFT JOIN SHOPS p ON p.shop = s.shop AND p.city < 'M' AND s.n > 99", 1),
        ("SHOPS p JOIN '@sales.csv' s USING (shop) WHERE s.n % 3 = 0 AND p.city <> 'Lima'", 1),
        ("SHOPS p, '@sales.csv' s WHERE p.shop = s.shop", 1),
        ("'@sales.csv' s JOIN SHOPS p ON p.shop = s.shop JOIN '@zones.jsonl' z ON z.id = p.shop", 2),
        ("SHOPS p LEFT JOIN '@sales.csv' s USING (shop)", 0),
        ("'@sales.csv' s FULL JOIN SHOPS p USING (shop)", 0),
        ("'@sales.csv' s JOIN SHOPS p ON p.shop > s.shop", 0),
        // The filter keeps the cast from failing.
        ("'@sales.csv' s JOIN SHOPS p ON p.code <> 'x' AND CAST(p.code AS int) = s.shop", 0),
    ] {
        let sql = format!("SELECT p.city, count(*), sum(s.n) FROM {from} GROUP BY 1 ORDER BY 1");
        let direct = sql.replace("SHOPS", "'@shops.csv'");
        let of_streams = sql.replace("SHOPS", "(SELECT * FROM '@shops.csv')");

        let plan = folder.prepare(&session, &direct).explain().unwrap();
        assert_eq!(plan.matches("the table, in each process").count(), tables, "{sql}\n{plan}");
        assert_eq!(folder.answer(&session, &direct), folder.answer(&session, &of_streams), "{sql}");
    }
}

#[test]
fn a_table_that_comes_first_keeps_the_order_of_the_columns() {
    let sql = "SELECT * FROM '@zones.jsonl' z JOIN (SELECT n, shop FROM '@sales.csv') s ON s.shop = z.id WHERE n = 7";
    assert_eq!(folder().answer(&Session::default(), sql), "2 south 7 2");
}

#[test]
fn a_small_file_with_a_bad_record_stays_a_source() {
    let folder = folder();
    folder.write("shops.jsonl", "{\"shop\": 1}\n{\"shop\": 2}\n{\"shop\": 3}\n{\"shop\": \n");
    let sql = "SELECT count(*) FROM '@sales.csv' JOIN '@shops.jsonl' USING (shop)";

    let (topology, _, mut results) = folder.prepare(&Session::default(), sql).build(2, false, false).unwrap();
    assert!(topology.topology().components.iter().any(|component| component.id.as_str() == "shops"));

    let runner = Runner::new(topology.build().unwrap()).options(Options::default()).without_signals();
    results.run(runner, |_| true).unwrap();
    assert_eq!(results.table(usize::MAX), [[squall::Value::Int(2_400)]]);
}
