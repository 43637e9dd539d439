//! A source runs the first node of its only reader over columns, which must change no result.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use proptest::prelude::Rng as _;
use proptest::test_runner::{RngAlgorithm, TestRng};
use serde_json::{Value as Json, json};
use squall::{Options, Runner};
use squall_types::topology::Fields;

use crate::valid;

/// Enough for several chunks.
const ROWS: i64 = 12_000;

const FIELDS: &str = "{ n = 'int', k = 'text', g = 'int', x = 'float', d = 'decimal(12,2)', at = 'timestamp' }";
const TABLE: &str = "[table.names]\ntype = 'file'\npath = '@/names.jsonl'\nfields = { g = 'int', name = 'text' }";
/// A source with a second reader computes nothing.
const SECOND_READER: &str = "[sink.copy]\ntype = 'file'\ninput = 's'\npath = '@/copy.jsonl'";

/// `[a|b]` is a choice, and `$` a condition.
const QUERIES: &[&str] = &[
    "SELECT n, [k|upper(k)], [d * g|x / g|d + 0.005|at - INTERVAL '1 hour'] AS v FROM s WHERE $",
    "SELECT n, upper(k) AS k, length(upper(k)) AS v FROM s WHERE upper(k) <> 'KEY-3' AND $",
    "SELECT [k|g|g % 2|n / 3] AS key, count(*) AS n, [sum(d)|avg(d)|sum(d * x)|sum(d * d * d)|avg(g)|sum(n / g)] AS v \
     FROM s WHERE $ GROUP BY 1",
    "SELECT k, g, [min(x)|max(at)|min(d)|max(k)|count(x)] AS v, sum(x) FILTER (WHERE $) AS w FROM s GROUP BY k, g",
    "SELECT [k|1] AS key, count(DISTINCT [g|n % 900|k]) AS v, count(DISTINCT g) FILTER (WHERE $) AS w FROM s GROUP BY 1",
    "SELECT g, [median(x)|stddev(x)|corr(x, n)|regr_slope(d, g) FILTER (WHERE x > 9)|percentile_disc(0.9) WITHIN GROUP (ORDER BY d)] AS v FROM s \
     WHERE $ GROUP BY g",
    "SELECT n, k FROM s WHERE $ ORDER BY [x|d|g|at] [|DESC], n LIMIT [1|20]",
    "SELECT k, n FROM (SELECT *, row_number() OVER (PARTITION BY k ORDER BY [d|g] [|DESC], n) AS r FROM s WHERE $) t \
     WHERE r <= 3",
    "SELECT t.name, sum(s.d) AS v FROM s [|LEFT] JOIN names t ON t.g = s.g [||AND t.name > s.k] WHERE n > 9 GROUP BY 1",
    "SELECT s.n, t.name FROM s [|LEFT] JOIN names t ON t.g = s.g WHERE [n % 50 = 0|t.name IS NULL]",
    "SELECT t.name, count(*) AS v FROM names t JOIN s ON t.g = s.g WHERE [n > 9|t.name LIKE '%2'] GROUP BY 1",
];
const CONDITIONS: &str = "[true|g > 3|x < 40 OR k = 'key-1'|d BETWEEN 1 AND 2.5|k LIKE '%2'|n < 0|0 / (n - 5000) = 0|\
                          g <> 0 AND 9 / g > 2|n >= 11999 OR k > 'key-6'|at > TIMESTAMP '2026-01-02' AND 9 / g > 2|\
                          9 / g > 2 AND n > 20000]";

fn record(n: i64) -> Json {
    let x = if n % 11 == 0 { Json::Null } else { json!((n * 7_919 % 1_009) as f64 / 8.0) };
    // Only some chunks have a zero, a null or a late row.
    let g = if n == 9_000 {
        json!(0)
    } else if n < 300 && n % 9 == 0 {
        Json::Null
    } else {
        json!(1 + n % 8)
    };
    let second = if n == 7_000 { 0 } else { n + n % 3 };
    let at = format!("2026-01-01T{:02}:{:02}:{:02}Z", second / 3_600, second / 60 % 60, second % 60);
    json!({ "n": n, "k": format!("key-{}", n % 7), "g": g, "x": x, "d": (n * 31 % 997) as f64 / 100.0, "at": at })
}

/// Runs a pipeline whose first component is the source `s`, and returns whether that computes for its reader.
fn execute(folder: &Path, file: &str) -> bool {
    let file = format!("name = 't'\n{file}").replace('@', &folder.display().to_string());
    let topology = valid(&file, &[]).local(1, false).unwrap();
    let computes = topology.topology().components[0].streams[0].fields.position(Fields::PRECOMPUTED).is_some();

    let options = Options { cores: 2, ..Options::default() };
    let outcome = Runner::new(topology.build().unwrap()).options(options).without_signals().run().unwrap();
    assert!(outcome.is_success(), "{}\n{file}", outcome.report());
    computes
}

/// Returns a folder with the input as JSON and as Parquet.
fn inputs() -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    let lines = |rows: Vec<Json>| String::from_iter(rows.iter().map(|row| format!("{row}\n")));
    let names = [1, 2, 2, 5].iter().enumerate().map(|(at, g)| json!({ "g": g, "name": format!("key-{}", at * 2) }));
    fs::write(folder.path().join("in.jsonl"), lines((0..ROWS).map(record).collect())).unwrap();
    fs::write(folder.path().join("names.jsonl"), lines(names.collect())).unwrap();

    let sink = "[sink.out]\ntype = 'file'\ninput = 's'\npath = '@/parts/'\nformat = 'parquet'";
    execute(folder.path(), &format!("[spout.s]\ntype = 'file'\npath = '@/in.jsonl'\nfields = {FIELDS}\n{sink}"));
    folder
}

fn read(path: &Path) -> Vec<Json> {
    let text = fs::read_to_string(path).unwrap_or_default();
    _ = fs::remove_file(path);
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[derive(Debug, PartialEq)]
struct Outcome {
    /// The changes of the result.
    changes: Vec<Json>,
    /// The records that the query has rejected, in order.
    rejected: Vec<Json>,
    computes: bool,
}

impl Outcome {
    /// Returns the copies of each row of the final result.
    fn result(&self) -> BTreeMap<String, i64> {
        let mut copies = BTreeMap::new();
        for change in &self.changes {
            for (side, weight) in [("before", -1), ("after", 1)].into_iter().filter(|(side, _)| !change[side].is_null())
            {
                *copies.entry(change[side].to_string()).or_default() += weight;
            }
        }
        copies.retain(|_, copies| *copies != 0);
        copies
    }
}

/// Runs a query. `source` has the path and other options of its input, and `rest` further components.
fn run(folder: &Path, source: &str, sql: &str, rest: &str) -> Outcome {
    let table = if sql.contains("names") { TABLE } else { "" };
    let file = format!(
        "[spout.s]\ntype = 'file'\nfields = {FIELDS}\n{source}\n[bolt.q]\nsql = \"{sql}\"\n\
         [sink.out]\ntype = 'file'\ninput = 'q'\npath = '@/out.jsonl'\nformat = 'debezium-json'\n\
         [sink.bad]\ntype = 'file'\ninput = 'q.rejected'\npath = '@/bad.jsonl'\n{table}\n{rest}"
    );

    let computes = execute(folder, &file);
    _ = fs::remove_file(folder.join("copy.jsonl"));
    let rejected = read(&folder.join("bad.jsonl")).iter().map(|row| json!([row["record"], row["reason"]])).collect();
    Outcome { changes: read(&folder.join("out.jsonl")), rejected, computes }
}

fn choose(template: &str, random: &mut TestRng) -> String {
    let mut text = template.replace('$', &format!("({CONDITIONS})"));
    while let Some((start, end)) = text.find('[').zip(text.find(']')) {
        let choices = Vec::from_iter(text[start + 1..end].split('|'));
        let choice = choices[random.next_u32() as usize % choices.len()].to_owned();
        text.replace_range(start..=end, &choice);
    }
    text
}

fn compare_random_queries(count: usize) {
    let folder = inputs();
    let mut random = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    let mut computed = 0;

    for template in QUERIES.iter().cycle().take(count) {
        let sql = choose(template, &mut random);
        let source = "path = '@/[in.jsonl|parts/*.parquet]'\n[|event_time = { field = 'at', max_delay = '5s' }]";
        let source = choose(source, &mut random);

        let by_columns = run(folder.path(), &source, &sql, "");
        let by_rows = run(folder.path(), &source, &sql, SECOND_READER);
        assert!(!by_rows.computes);
        assert_eq!(by_columns.result(), by_rows.result(), "{sql}\n{source}");
        assert_eq!(by_columns.rejected, by_rows.rejected, "{sql}\n{source}");
        computed += usize::from(by_columns.computes);
    }
    assert!(computed > count * 3 / 4, "{computed}");
}

#[test]
fn random_queries_give_the_same_results_and_rejections_through_columns_as_through_rows() {
    compare_random_queries(20);
}

#[test]
fn windows_have_the_same_results_and_late_rows_through_columns_as_through_rows() {
    let folder = inputs();

    for (window, calls, path) in [
        ("TUMBLE(s, at, '7 minutes')", "count(*) AS a, sum(d) AS b", "in.jsonl"),
        ("HOP(s, at, '5 minutes', '15 minutes')", "max(x) AS a, count(DISTINCT g) AS b", "parts/*.parquet"),
        ("SESSION(s, at, '9 seconds')", "arg_max(n, n) AS a, sum(72 / g) AS b", "in.jsonl"),
    ] {
        let sql = format!("SELECT k, window_start, {calls} FROM {window} WHERE n % 10 < 9 GROUP BY k, window_start");
        let source = format!("path = '@/{path}'\nevent_time = {{ field = 'at', max_delay = '5s' }}");

        let by_columns = run(folder.path(), &source, &sql, "");
        let by_rows = run(folder.path(), &source, &sql, SECOND_READER);
        assert!(by_columns.computes && by_rows.changes.len() > 100, "{sql}");
        assert_eq!(by_columns.result(), by_rows.result(), "{sql}");
        assert_eq!(by_columns.rejected, by_rows.rejected, "{sql}");
    }
}

#[test]
fn rows_keep_their_order_and_only_the_bolt_rejects() {
    // The filter fails for 5,000, and a column for 10,004.
    let sql = "SELECT n, 100000 / (n - 10004) AS q FROM s WHERE 0 / (n - 5000) = 0 AND upper(k) <> 'KEY-3'";
    let outcome = run(inputs().path(), "path = '@/in.jsonl'", sql, "");
    assert!(outcome.computes);

    let kept = (0..ROWS).filter(|n| n % 7 != 3 && ![5_000, 10_004].contains(n));
    let expected = kept.map(|n| json!({ "n": n, "q": 100_000 / (n - 10_004) }));
    assert!(outcome.changes.iter().map(|change| change["after"].clone()).eq(expected));

    let number = |rejected: &Json| serde_json::from_str::<Json>(rejected[0].as_str().unwrap()).unwrap()["n"].clone();
    assert_eq!(Vec::from_iter(outcome.rejected.iter().map(number)), [5_000, 10_004]);
}

#[test]
fn the_bolt_evaluates_a_chunk_whose_results_are_too_large() {
    let outcome =
        run(inputs().path(), "path = '@/in.jsonl'", "SELECT repeat(k, 2000) AS long FROM s WHERE n < 500", "");

    let expected = (0..500).map(|n| json!({ "long": format!("key-{}", n % 7).repeat(2_000) }));
    assert!(outcome.changes.iter().map(|change| change["after"].clone()).eq(expected));
}

#[test]
fn a_table_can_be_a_parquet_file() {
    let folder = inputs();
    let mut parts = fs::read_dir(folder.path().join("parts")).unwrap().map(|entry| entry.unwrap().path());
    let part = parts.find(|path| path.extension().is_some_and(|it| it == "parquet")).unwrap();

    let table = format!("[table.t]\ntype = 'file'\npath = '{}'\nfields = {FIELDS}", part.display());
    let sql = "SELECT t.k = s.k AND t.d = s.d AND t.at = s.at AS same FROM s JOIN t ON t.n = s.n";
    let outcome = run(folder.path(), "path = '@/in.jsonl'", sql, &table);
    assert_eq!(Vec::from_iter(outcome.result().into_keys()), [json!({ "same": true }).to_string()]);
}

#[test]
fn final_results_equal_updating_ones_with_any_memory() {
    let folder = inputs();
    let last = "[sink.last]\ntype = 'file'\ninput = 'q'\npath = '@/last.jsonl'\nemit = 'final'";

    for sql in [
        "SELECT n, lag(x) OVER w AS a, sum(d) OVER w AS b FROM s WINDOW w AS (PARTITION BY n % 1500 ORDER BY d DESC, n)",
        "SELECT g, rank() OVER (PARTITION BY n % 2000, k ORDER BY g) AS a FROM s",
        "SELECT c, lead(c) OVER (ORDER BY d) AS a FROM (SELECT d, count(x) AS c FROM s WHERE n < 2000 GROUP BY d) t",
        "SELECT g, median(x) AS a, percentile_cont(0.2) WITHIN GROUP (ORDER BY n DESC) FILTER (WHERE x > 9) AS b, \
         median(d) AS c FROM s GROUP BY g",
        "SELECT n % 4999 AS key, sum(d) AS a, stddev(x) AS b FROM s GROUP BY 1 ORDER BY a DESC, key LIMIT 7",
        "SELECT n % 5000 AS key, count(*) AS a, max(k) AS b, count(DISTINCT g) AS c FROM s GROUP BY 1",
    ] {
        let updating = run(folder.path(), "path = '@/in.jsonl'", sql, "").result();

        for memory in ["1MiB", "256MiB"] {
            let source = format!("[spout.s]\ntype = 'file'\npath = '@/in.jsonl'\nfields = {FIELDS}");
            execute(folder.path(), &format!("state.memory = '{memory}'\n{source}\n[bolt.q]\nsql = \"{sql}\"\n{last}"));

            let mut copies = BTreeMap::new();
            for row in read(&folder.path().join("last.jsonl")) {
                *copies.entry(row.to_string()).or_default() += 1;
            }
            assert!(copies == updating, "{memory}: {sql}");
        }
    }
}

mod soak {
    #[test]
    #[ignore = "soak"]
    fn many_random_queries_give_the_same_through_columns_as_through_rows() {
        super::compare_random_queries(400);
    }
}
