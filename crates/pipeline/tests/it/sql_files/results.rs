//! Runs scripts over files.

use std::fs;

use super::valid;

pub(super) const CSV_IN: &str = "WITH ('connector' = 'filesystem', 'path' = 'file://FOLDER/in', 'format' = 'csv')";
pub(super) const CSV_OUT: &str = "WITH ('connector' = 'filesystem', 'path' = 'FOLDER/out', 'format' = 'csv')";

/// Runs a script with `input` in a subfolder of `in`, and returns the sorted lines in `out`.
pub(super) fn run(script: &str, input: &str) -> Vec<String> {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir_all(folder.path().join("in/day")).unwrap();
    fs::write(folder.path().join("in/day/part-0"), input).unwrap();

    let pipeline = valid(&script.replace("FOLDER", folder.path().to_str().unwrap()));
    squall::Runner::new(pipeline.local(2, false).unwrap().build().unwrap()).without_signals().run().unwrap();

    let files = fs::read_dir(folder.path().join("out")).unwrap().map(|entry| entry.unwrap().path());
    let output: String = files.filter(|path| path.is_file()).map(|path| fs::read_to_string(path).unwrap()).collect();
    let mut lines = Vec::from_iter(output.lines().map(str::to_owned));
    lines.sort();
    lines
}

#[test]
fn windows_use_a_computed_time_and_csv_has_no_header() {
    let script = format!(
        "CREATE TABLE orders (`shop name` STRING, twice AS price * 2 COMMENT 'a; b', price DECIMAL(5, 2), ms BIGINT,
           ts AS TO_TIMESTAMP_LTZ(ms, 3), WATERMARK FOR ts AS ts - INTERVAL '5' SECOND) {CSV_IN};
         CREATE TABLE report (shop STRING, since TIMESTAMP(3), total DECIMAL(9, 1), mean BIGINT) {CSV_OUT};
         CREATE VIEW paid AS SELECT * FROM Orders -- it's a comment;
           WHERE price > 0;
         INSERT INTO report SELECT `shop name`, TUMBLE_START(ts, INTERVAL '1' MINUTE), SUM(twice), AVG(ms)
         FROM paid GROUP BY `shop name`, TUMBLE(ts, INTERVAL '1' MINUTE)"
    );
    let rows = run(&script, "a;b,1.10,1\na;b,2.20,2\nc,0,3\nc,5,60000\n");
    assert_eq!(rows, ["a;b,1970-01-01 00:00:00,6.6,1", "c,1970-01-01 00:01:00,10.0,60000"]);
}

#[test]
fn json_keeps_flinks_names_and_timestamp_formats() {
    let script = |option: &str| {
        format!(
            "CREATE TABLE events (userId INT, `@at` TIMESTAMP_LTZ(3), `a.b` ARRAY<INT>,
               actor ROW<login STRING, tags MAP<STRING, ARRAY<INT>>>) {};
             CREATE TABLE copy (userId BIGINT, plain TIMESTAMP(3), zoned TIMESTAMP_LTZ(0), login STRING, l ARRAY<DOUBLE>, absent ARRAY<STRING>) {};
             INSERT INTO copy (login, userId, plain, zoned, l)
             WITH every AS (SELECT * FROM events) SELECT actor->'login', userId, `@at`, `@at`, `a.b` FROM every;",
            CSV_IN.replace("csv", "json"),
            CSV_OUT.replace("'csv'", &format!("'json', {option}"))
        )
    };
    let input = r#"{"userId":7,"@at":"2020-01-02 03:04:10.120Z","a.b":[1],"actor":{"login":"ann"}}"#;
    let row = r#"{"userId":7,"plain":"2020-01-02 03:04:10.12","zoned":"2020-01-02 03:04:10Z","login":"ann","l":[1.0],"absent":null}"#;

    assert_eq!(run(&script(""), input), [row]);
    assert_eq!(run(&script("'json.timestamp-format.standard' = 'ISO-8601'"), input), [row.replace(' ', "T")]);
}

#[test]
fn a_statement_set_combines_inserts_and_reads_rejected_rows() {
    let script = format!(
        "DROP TABLE IF EXISTS base;
         CREATE TABLE base (k STRING, n INT) {CSV_IN};
         CREATE TABLE s (m AS n + 1) WITH ('csv.field-delimiter' = '\\t', 'csv.null-literal' = 'NA') LIKE base;
         CREATE TABLE o {CSV_OUT} LIKE s (EXCLUDING ALL);
         EXECUTE STATEMENT SET BEGIN
           INSERT INTO o SELECT k, m FROM s WHERE now() > '2020-01-01';
           INSERT INTO o (n, k) SELECT -n, upper(k) FROM s WHERE n > 0;
           INSERT INTO o SELECT 'bad', 0 FROM s.rejected;
         END;"
    );
    assert_eq!(run(&script, "a\t1\nb\tNA\nc\tx\n"), ["A,-1", "a,2", "b,", "bad,0"]);
}

#[test]
fn datagen_follows_its_types_and_ends_with_its_sequence() {
    let script = format!(
        "CREATE TABLE g (id INT, small TINYINT, word STRING, code CHAR(3), price DECIMAL(3, 2), wide DECIMAL(32, 2), ok BOOLEAN,
           d DATE, f DOUBLE, letters AS length(word), today AS CAST(now() AS DATE))
         WITH ('connector' = 'datagen', 'number-of-rows' = '900', 'fields.word.length' = '40',
           'fields.id.kind' = 'sequence', 'fields.id.start' = '11', 'fields.id.end' = '510');
         CREATE TABLE o {CSV_OUT} AS SELECT count(DISTINCT word), min(id), max(id), min(letters), max(length(code)),
           count(DISTINCT ok), bool_and(small BETWEEN -128 AND 127 AND price < 10 AND wide >= 0 AND today - d <= 1) FROM g;"
    );
    assert_eq!(run(&script, ""), ["500,11,510,40,3,2,true"]);
}

#[test]
fn a_view_passes_on_arrival_times_and_versions() {
    let tables = format!(
        "CREATE TABLE s (k STRING, pt AS PROCTIME(), n INT, ts TIMESTAMP(3), WATERMARK FOR ts AS ts - INTERVAL '1' DAY) {CSV_IN};
         CREATE TABLE o (a INT, b INT) {CSV_OUT};"
    );
    let input = "order,1,2020-01-01 02:00:00\nrate,10,2020-01-01 01:00:00\n\
                 rate,20,2020-01-01 03:00:00\norder,2,2020-01-01 04:00:00\n";

    let first = "CREATE VIEW v AS SELECT * FROM s WHERE k = 'rate';
        INSERT INTO o SELECT n, r FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY pt) AS r FROM v) WHERE r = 1";
    assert_eq!(run(&format!("{tables}{first}"), input), ["10,1"]);

    let versions = "CREATE VIEW rates AS SELECT k, n, ts FROM
          (SELECT *, ROW_NUMBER() OVER (PARTITION BY k ORDER BY ts DESC) AS r FROM s) WHERE r = 1;
        CREATE VIEW orders (k, n, ts) AS SELECT 'rate', n, ts FROM s WHERE k = 'order';
        INSERT INTO o SELECT x.n, r.n FROM orders x JOIN rates FOR SYSTEM_TIME AS OF x.ts AS r ON r.k = x.k";
    assert_eq!(run(&format!("{tables}{versions}"), input), ["1,10", "2,20"]);

    let sorted = "INSERT INTO o SELECT n, n * 2 FROM s WHERE n < 10 ORDER BY ts";
    assert_eq!(run(&format!("{tables}{sorted}"), input), ["1,2", "2,4"]);
}

#[test]
fn decimals_are_rounded_to_their_scale() {
    let long = format!("-1.005{}1", "0".repeat(50));
    for (format, input, expected) in [
        (
            "csv",
            format!("0.30000000000000004\n19.999\n-0.005\n-0.004\n1e-50\n{long}\n99.995\n1e50\n"),
            "-0.01 -1.01 0.00 0.00 0.30 20.00",
        ),
        ("json", "{\"a\":1.005}\n{\"a\":\"2.994\"}\n".to_owned(), "1.01 2.99"),
    ] {
        let source = CSV_IN.replace("'csv'", &format!("'{format}', '{format}.ignore-parse-errors' = 'true'"));
        let script = format!("CREATE TABLE s (a DECIMAL(4, 2)) {source}; CREATE TABLE o {CSV_OUT} AS SELECT a FROM s");
        assert_eq!(run(&script, &input).join(" "), expected);
    }
}

#[test]
fn an_unused_computed_column_rejects_no_row() {
    let script = format!(
        "CREATE TABLE s (n INT, unit AS 6 / n, ts AS TO_TIMESTAMP_LTZ(n, 3), y AS YEAR(now()), WATERMARK FOR ts AS ts) {CSV_IN};
         CREATE TABLE o (n INT) {CSV_OUT};
         INSERT INTO o SELECT n FROM s WHERE y > 2000; INSERT INTO o SELECT unit FROM s WHERE n > 0"
    );
    assert_eq!(run(&script, "0\n2\n"), ["0", "2", "3"]);
}

#[test]
fn aliases_keep_their_case_for_flink() {
    let script = format!(
        "CREATE TABLE s (userId INT) {CSV_IN};
         CREATE VIEW MyView AS SELECT DISTINCT userId UserKey, CAST(userId AS BIGINT) AS Wide, userId IS NOT NULL,
           userId IS DISTINCT FROM 2 AS IsOther, CASE WHEN TRUE THEN 1 END FROM s AS T;
         CREATE TABLE o {} AS SELECT `UserKey`, V.WIDE, isother FROM `MyView` V",
        CSV_OUT.replace("csv", "json")
    );
    assert_eq!(run(&script, "1\n"), [r#"{"UserKey":1,"Wide":1,"IsOther":true}"#]);
}

#[test]
fn risingwave_prefers_the_exact_key_and_accepts_any_case() {
    let script = format!(
        "CREATE TABLE s (userid INT) WITH (connector = 'filesystem', path = 'FOLDER/in') ROW FORMAT JSON;
         CREATE TABLE o {CSV_OUT} AS SELECT userid, count(*) FROM s GROUP BY 1"
    );
    let records = [r#"{"userId":1}"#, r#"{"userid":2,"USERID":9}"#, r#"{"USERID":9,"userid":3}"#];
    assert_eq!(run(&script, &records.map(|it| format!("{it}\n").repeat(20)).concat()), ["1,20", "2,20", "3,20"]);
}

#[test]
fn datagen_makes_times_nulls_and_varying_lengths() {
    let script = format!(
        "CREATE TABLE g (t TIME, n INT, s VARCHAR(3)) WITH ('connector' = 'datagen', 'number-of-rows' = '400',
           'scan.parallelism' = '2', 'fields.n.null-rate' = '0.25', 'fields.s.var-len' = 'true');
         CREATE TABLE o {CSV_OUT} AS SELECT count(*), bool_and(t LIKE '__:__:__'), count(n) BETWEEN 260 AND 340,
           min(length(s)), max(length(s)) FROM g"
    );
    assert_eq!(run(&script, ""), ["400,true,true,1,3"]);
}

#[test]
fn a_table_can_name_a_connector_of_toml_files() {
    let script = |option: &str| {
        format!(
            "CREATE TABLE s (n INT, who STRING) WITH ('connector' = 'file', 'path' = 'FOLDER/in/day/part-0', 'format' = 'json',
               'fields.who.path' = 'user.name', {option});
             CREATE TABLE o (who STRING, twice INT)
               WITH ('connector' = 'file', 'path' = 'FOLDER/out/', 'format' = 'csv', 'header' = 'false');
             INSERT INTO o SELECT who, n * 2 FROM s"
        )
    };
    assert_eq!(run(&script(""), r#"{"n":4,"user":{"name":"ann"}}"#), ["ann,8"]);

    let refusal = super::parse(&script("'folow' = 'true'")).err().unwrap().to_string();
    assert!(refusal.contains("did you mean `follow`"), "{refusal}");
}
