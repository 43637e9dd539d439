//! The keys and rows that a time to live forgets, and those that it keeps.

use std::time::Duration;

use squall::testing::{CompleteOptions, Mock, complete_topology};
use squall::{Checkpoints, Value};

use crate::common::{Pipeline, event, plan, result, rows};

/// The second at which a row arrives, its `k` and its `n`.
type Arrival = (u64, &'static str, i64);

/// Returns the sorted final rows of a query with a TTL of a minute.
fn run(sql: &str, a: &[Arrival], b: &[Arrival]) -> Vec<String> {
    let mock = |arrivals: &[Arrival]| {
        let mut now = 0;
        arrivals.iter().fold(Mock::new(), |mock, &(at, k, n)| {
            mock.wait(Duration::from_secs(at - std::mem::replace(&mut now, at))).row(event(k, n, 0))
        })
    };
    let mut pipeline = Pipeline::new(1, 1);
    pipeline.options.ttl = Some(Duration::from_secs(60));
    let done = pipeline.query("q", sql).run(mock(a), mock(b));

    let mut rows = result(&done, "q", plan(sql).output());
    rows.sort();
    let text = |value: &Value| if value.is_null() { "-".to_owned() } else { value.to_string() };
    rows.iter().map(|row| Vec::from_iter(row.iter().map(text)).join(" ")).collect()
}

#[test]
fn a_key_is_forgotten_one_ttl_after_its_last_row() {
    let mut pipeline = Pipeline::new(1, 1);
    pipeline.options.ttl = Some(Duration::from_secs(60));
    let input = [0, 40, 40, 70, 1]
        .into_iter()
        .fold(Mock::new(), |mock, pause| mock.wait(Duration::from_secs(pause)).row(event("x", 1, 0)));
    let done = pipeline.query("q", "SELECT k, count(*) FROM a GROUP BY k").run(input, Mock::new());
    let counts: Vec<_> = rows(&done, "q").iter().filter_map(|row| row[1].as_i64()).collect();
    assert_eq!(counts, [1, 2, 3, 1, 2]);
}

#[test]
fn a_ttl_applies_to_an_aggregate_that_does_not_select_its_key() {
    let run = |sql: &str| {
        let mut pipeline = Pipeline::new(1, 1);
        pipeline.options.ttl = Some(Duration::from_secs(60));
        let old = Mock::rows([event("x", 1, 0), event("y", 2, 0)]).wait(Duration::from_secs(100));

        let done = pipeline.query("q", sql).run(old.row(event("x", 4, 0)), Mock::new());
        result(&done, "q", plan(sql).output())
    };

    assert_eq!(run("SELECT upper(k), sum(n) FROM a GROUP BY k"), [vec![Value::from("X"), 4.into()]]);

    // Here the TTL is that of DISTINCT, and the totals stay.
    let totals = run("SELECT upper(k), sum(n) FROM (SELECT DISTINCT k, n FROM a) t GROUP BY k");
    assert_eq!(totals, [vec![Value::from("X"), 5.into()], vec!["Y".into(), 2.into()]]);
}

#[test]
fn a_joined_row_is_forgotten_one_ttl_after_its_last_match() {
    // The first rows fill a page, and the last ones stay in the open page.
    let a = Vec::from_iter((0..200).map(|n| (0, "x", n)));
    let b = [(40, "x", 1), (80, "x", 1), (120, "x", 1), (121, "x", 9), (190, "x", 1)];
    let sql = "SELECT a.n FROM a JOIN b ON a.k = b.k AND (a.n < b.n OR a.n > 199 - b.n)";
    assert_eq!(run(sql, &a, &b), [["0"; 4], ["199"; 4]].concat());
}

#[test]
fn every_kind_of_join_keeps_a_row_that_still_matches() {
    let a = [(1, "y", 0), (40, "x", 1), (80, "x", 2), (120, "x", 3), (190, "x", 4), (200, "z", 5)];
    let b = [(0, "x", 7), (100, "y", 8), (230, "z", 9)];
    let join = |kind: &str| run(&format!("SELECT a.n, b.n AS m FROM a {kind} JOIN b ON a.k = b.k"), &a, &b);
    assert_eq!(join("LEFT"), ["0 -", "1 7", "2 7", "3 7", "4 -", "5 9"]);
    assert_eq!(join("RIGHT"), ["- 8", "1 7", "2 7", "3 7", "5 9"]);
    assert_eq!(join("FULL"), ["- 8", "0 -", "1 7", "2 7", "3 7", "4 -", "5 9"]);

    let filter = |test: &str| run(&format!("SELECT n FROM a WHERE {test} (SELECT 1 FROM b WHERE a.k = b.k)"), &a, &b);
    assert_eq!(filter("EXISTS"), ["1", "2", "3", "5"]);
    assert_eq!(filter("NOT EXISTS"), ["0", "4"]);
}

#[test]
fn a_top_n_forgets_only_the_partitions_without_rows() {
    // The later rows of `x` do not change its result.
    let a = [(0, "x", 9), (0, "x", 8), (0, "y", 9), (0, "z", 9), (40, "x", 1), (80, "x", 2), (100, "y", 3)];
    for ranking in ["row_number", "rank"] {
        let sql = format!("SELECT k, n, {ranking}() OVER (PARTITION BY k ORDER BY n DESC) AS r FROM a QUALIFY r <= 2");
        assert_eq!(run(&sql, &a, &[]), ["x 8 2", "x 9 1", "y 3 1"]);
    }
}

#[test]
fn duplicates_keep_their_key() {
    let a = [(0, "x", 1), (40, "x", 2), (80, "x", 3), (120, "x", 4), (190, "x", 5)];
    assert_eq!(run("SELECT n FROM a QUALIFY row_number() OVER (PARTITION BY k) = 1", &a, &[]), ["1", "5"]);
    assert_eq!(run("SELECT DISTINCT k FROM a", &a, &[]), ["x", "x"]);
}

#[test]
fn a_long_frame_keeps_its_rows_until_its_key_is_forgotten() {
    let mut pipeline = Pipeline::new(1, 1);
    pipeline.options.ttl = Some(Duration::from_secs(60));
    let schema = pipeline.catalog.streams.get_mut("a").unwrap();
    schema.event_time = None;
    schema.arrival_time = Some(5);

    // The crash comes long after the first rows were written. The last but one pause is longer than the TTL.
    let pauses_ms = [vec![0; 100], vec![400; 400], vec![59_000, 61_000, 1_000]].concat();
    let mut input = Mock::new();
    for pause in pauses_ms {
        input = input.wait(Duration::from_millis(pause)).row(event("x", 1, 0));
    }

    let sql = "SELECT sum(n) OVER (PARTITION BY k ORDER BY proctime() ROWS 1000 PRECEDING) FROM a";
    let mut builder = pipeline.query("q", sql).builder;
    builder.checkpoints(Checkpoints::new(Duration::from_secs(5)));
    let options = CompleteOptions::new().mock("a", input).mock("b", Mock::new());
    let done = complete_topology(builder, options.crash_at(Duration::from_secs(150))).expect("it runs");

    let sums: Vec<_> = rows(&done, "q").iter().filter_map(|row| row[0].as_i64()).collect();
    assert_eq!(sums, Vec::from_iter((1..=501).chain([1, 2])));
}
