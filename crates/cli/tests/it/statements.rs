//! The statements of `squall sql` other than queries.

use crate::pipeline::Folder;
use crate::sql::{output, sql};

const SALES: &str = "shop,n,at\na,1,2025-01-01\nb,2,2025-01-01\na,4,2025-01-02\n";
const VIEWS: &str = "CREATE VIEW big AS SELECT * FROM 'sales.csv' WHERE n > 1 -- not the first\n;\
                     create view Sums (shop, total) AS SELECT shop, sum(n) FROM big GROUP BY 1;";

fn run(folder: &Folder, script: &str, code: i32) -> (String, String) {
    output(&mut sql(folder, "-o csv", &format!("{VIEWS}{script}")), code)
}

#[test]
fn views_can_be_read_listed_described_and_explained() {
    let folder = Folder::with(&[("sales.csv", SALES)]);
    for (script, expected) in [
        ("SELECT * FROM sums ORDER BY total", "shop,total\nb,2\na,4\n"),
        ("WITH big AS (SELECT 10 AS x) SELECT max(x + total) FROM sums, big", "max\n14\n"),
        ("SELECT sum(n) FROM TUMBLE(big, at, INTERVAL '1 day') GROUP BY window_start ORDER BY 1", "sum\n2\n4\n"),
        ("CREATE OR REPLACE VIEW big AS SELECT * FROM 'sales.csv'; SELECT max(total) FROM sums", "max\n5\n"),
        ("DROP VIEW sums; DROP VIEW IF EXISTS sums; SHOW TABLES", "name,kind\nbig,view\n'sales.csv',file\n"),
        ("SHOW VIEWS", "name,kind\nbig,view\nsums,view\n"),
        ("DESCRIBE sums; DESC SELECT at FROM big", "column,type\nshop,text\ntotal,int\ncolumn,type\nat,date\n"),
    ] {
        assert_eq!(run(&folder, script, 0).0, expected, "{script}");
    }

    let (plan, _) = run(&folder, "EXPLAIN SELECT * FROM sums ORDER BY total", 0);
    assert!(plan.contains("ORDER BY total") && plan.contains("sum(") && plan.contains("sales"), "{plan}");
    assert_eq!(run(&folder, "EXPLAIN PLAN FOR SELECT * FROM sums ORDER BY total", 0).0, plan);
}

#[test]
fn invalid_statements_name_their_cause() {
    let folder = Folder::with(&[("sales.csv", SALES)]);
    for (script, cause) in [
        ("CREATE VIEW big AS SELECT 1", "already exists"),
        ("CREATE OR REPLACE VIEW big AS SELECT * FROM sums", "read itself"),
        ("CREATE VIEW v AS SELECT nope FROM big", "unknown column"),
        ("DROP VIEW big", "`sums` reads `big`"),
        ("CREATE TABLE t (n int)", "not supported"),
        ("COPY big FROM 'a.csv'", "invalid COPY"),
        ("COPY big TO 'a.parquet'", "uncompressed CSV"),
        ("COPY big TO 'a.csv' (COMPRESSION gzip)", "unknown option"),
    ] {
        let (_, error) = run(&folder, script, 2);
        assert!(error.contains(cause), "{script}: {error}");
    }
}

#[test]
fn copy_writes_a_whole_result_to_a_new_file() {
    let folder = Folder::with(&[("sales.csv", SALES)]);
    let script = "COPY (SELECT * FROM sums ORDER BY 2) TO 'a.tsv'; COPY (SELECT n FROM big LIMIT 1) TO 'b.jsonl';\
                  COPY big TO 'c' WITH (FORMAT csv, HEADER false, DELIMITER '|')";
    assert_eq!(run(&folder, script, 0).0, "");
    assert_eq!(folder.read("a.tsv"), "shop\ttotal\nb\t2\na\t4\n");
    assert_eq!(folder.read("b.jsonl"), "{\"n\":2}\n");
    assert_eq!(folder.read("c"), "b|2|2025-01-01\na|4|2025-01-02\n");

    run(&folder, "COPY big TO 'sales.csv'", 1);
    run(&folder, "COPY (SELECT 1 / (n - 4) FROM big) TO 'failed.csv'", 1);
    assert_eq!(folder.read("sales.csv"), SALES);
    assert_eq!(std::fs::read_dir(folder.path("")).unwrap().count(), 4);
}

#[test]
fn a_view_can_sort() {
    let folder = Folder::with(&[("sales.csv", SALES)]);
    let script = "CREATE VIEW v AS SELECT n FROM 'sales.csv' ORDER BY -n; SELECT * FROM v; SELECT * FROM v LIMIT 1;\
                  SELECT sum(n) FROM v; SELECT n FROM v ORDER BY n LIMIT 1; COPY v TO 'a' WITH CSV HEADER DELIMITER AS ';'";
    assert_eq!(run(&folder, script, 0).0, "n\n4\n2\n1\nn\n4\nsum\n7\nn\n1\n");
    assert_eq!(folder.read("a"), "n\n4\n2\n1\n");
}

#[test]
fn the_tables_of_a_script_have_their_computed_columns() {
    for watermark in ["", ", WATERMARK FOR ts AS ts"] {
        let script = format!(
            "CREATE TABLE Sales (n INT, twice AS n * 2, ts AS TO_TIMESTAMP_LTZ(n, 0){watermark})
             WITH ('connector' = 'filesystem', 'path' = 'n.csv', 'format' = 'csv'); SELECT n FROM Sales"
        );
        let folder = Folder::with(&[("n.csv", "1\n2\n"), ("p.sql", &script)]);
        let statements = "DESCRIBE sales; CREATE VIEW v AS SELECT * FROM sales; SELECT sum(twice) FROM v";

        let (printed, _) = output(&mut sql(&folder, "-o csv --with p.sql", statements), 0);
        assert_eq!(printed, "column,type\nn,int\ntwice,int\nts,timestamp\nsum\n6\n");
    }
}
