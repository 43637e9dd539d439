//! Bad and late rows are rejected one by one, and leave no trace in the results.

use std::time::Duration;

use squall::testing::{Mock, assert_same_rows};
use squall::{OnError, Timestamp, Value};

use crate::common::{Pipeline, event, rejected, rows, run, second};

const WINDOW: &str = "FROM TUMBLE(a, at, INTERVAL '10 seconds')";
const PAUSE: Duration = Duration::from_secs(1);

fn with(mut row: Vec<Value>, column: usize, value: impl Into<Value>) -> Vec<Value> {
    row[column] = value.into();
    row
}

#[track_caller]
fn assert_reasons(done: &squall::testing::Completed, expected: &[&str]) {
    let rejected = rejected(done);
    assert_eq!(rejected.len(), expected.len(), "{rejected:?}");
    assert!(rejected.iter().zip(expected).all(|((_, reason), expected)| reason.contains(expected)), "{rejected:?}");
}

#[test]
fn an_error_rejects_only_its_row() {
    let done = run("SELECT 10 / n AS r FROM a", Mock::rows([event("x", 5, 0), event("y", 0, 0), event("z", 2, 0)]));
    assert_same_rows(done.rows("q", "default"), [(2,), (5,)]);
    assert_reasons(&done, &["division by zero"]);
    assert!(rejected(&done)[0].0.contains(r#""k":"y""#));
}

#[test]
fn an_error_in_the_condition_of_a_table_join_rejects_only_that_pair() {
    let join = "JOIN sites ON a.k = sites.k AND 6 / (n - floor) > 0";
    let done = run(&format!("SELECT site FROM a {join}"), Mock::rows([event("k1", 3, 0)]));
    assert_same_rows(done.rows("q", "default"), [("north",)]);
    assert_reasons(&done, &["division by zero"]);
    assert!(rejected(&done)[0].0.contains(r#""site":"south""#), "{:?}", rejected(&done));

    let sql = format!("SELECT count(*), count(site) AS c {WINDOW} LEFT {join} GROUP BY window_end");
    let done = run(&sql, Mock::rows([event("k1", 3, 0), event("k0", 1, 0)]));
    assert_same_rows(done.rows("q", "default"), [(2, 1)]);
    assert_reasons(&done, &["division by zero"; 2]);
}

#[test]
fn skip_only_counts_the_row() {
    let mut pipeline = Pipeline::new(1, 1);
    pipeline.options.on_error = OnError::Skip;
    let done = pipeline.query("q", "SELECT 10 / n FROM a").run(Mock::rows([event("x", 0, 0)]), Mock::new());
    assert_reasons(&done, &[]);
    assert_eq!(done.metrics().component("q").expect("q").user.counters["skipped"], 1);
}

#[test]
fn a_rejected_row_changes_no_aggregate() {
    let tagged = |tags: [&str; 2]| with(event("x", 1, 0), 4, tags.map(String::from).to_vec());
    let input = Mock::rows([tagged(["1", "2"]), tagged(["3", "three"]), with(tagged(["4", "5"]), 5, Value::Null)]);
    let input = input.row(with(tagged(["6", "7"]), 5, Timestamp::MAX)).row(with(tagged(["8", "9"]), 2, "text"));
    let sql =
        format!("SELECT count(*), sum(tag::int) AS s, sum(n) {WINDOW}, UNNEST(tags) t(tag) GROUP BY window_start");
    let done = run(&sql, input);
    assert_same_rows(done.rows("q", "default"), [(2, 3, 2)]);
    assert_reasons(&done, &["three", "event time is null", "out of range", "expected int"]);
}

#[test]
fn an_error_in_a_window_result_rejects_only_that_result() {
    let input =
        [("zero", 0), ("good", 5), ("huge", i64::MAX), ("huge", 1), ("back", i64::MAX), ("back", 1), ("back", -2)];
    let sql = format!("SELECT k, 10 / sum(n) AS r {WINDOW} GROUP BY k, window_start");
    let done = run(&sql, Mock::rows(input.map(|(k, n)| event(k, n, 0))));
    assert_same_rows(done.rows("q", "default"), [("good", 2), ("back", 0)]);
    let mut rejected = rejected(&done);
    rejected.sort();
    assert!(rejected[0].0.contains("huge") && rejected[0].1.contains("out of range"), "{rejected:?}");
    assert!(rejected[1].0.contains(r#""sum(n)":0"#) && rejected[1].1.contains("division by zero"), "{rejected:?}");
}

#[test]
fn a_running_sum_that_is_out_of_range_is_rejected_but_its_rows_count() {
    let done = run("SELECT count(*), sum(n) FROM a", Mock::rows([i64::MAX, 1, -7].map(|n| event("x", n, 0))));
    assert_eq!(rows(&done, "q"), [[1.into(), i64::MAX.into()], [3.into(), Value::Int(i64::MAX - 6)]]);
    assert_reasons(&done, &["out of range"]);
}

#[test]
fn a_closed_window_is_never_emitted_again() {
    let input = Mock::rows([event("x", 1, 5)])
        .watermark(second(12))
        .wait(PAUSE)
        .row(event("x", 10, 9))
        .row(event("x", 100, 11));
    let done = run(&format!("SELECT sum(n) {WINDOW} GROUP BY window_start"), input.clone());
    assert_same_rows(done.rows("q", "default"), [(1,), (100,)]);
    assert_reasons(&done, &["late"]);

    let done = run(&format!("SELECT n {WINDOW} QUALIFY row_number() OVER (PARTITION BY window_end) = 1"), input);
    assert_same_rows(done.rows("q", "default"), [(1,), (100,)]);
    assert_reasons(&done, &["late"]);
}

#[test]
fn a_join_drops_late_rows_and_rejects_each_pair_that_fails_its_condition() {
    let sql = "SELECT a.n, b.n AS m FROM a LEFT JOIN b \
               ON a.k = b.k AND b.at BETWEEN a.at AND a.at + INTERVAL '1 minute' AND a.n / b.n > 0";
    let a = Mock::rows([event("x", 4, 20)])
        .watermark(second(20))
        .wait(PAUSE * 5)
        .row(event("x", 9, 19))
        .row(event("x", 8, 21));
    let b = Mock::new().watermark(second(20)).wait(PAUSE).row(event("x", 0, 30)).wait(PAUSE * 9);
    let done = Pipeline::new(1, 1).query("q", sql).run(a, b);
    assert_same_rows(done.rows("q", "default"), [(4, Value::Null), (8, Value::Null)]);
    assert_reasons(&done, &["division by zero", "late", "division by zero"]);
}

#[test]
fn a_row_keeps_its_other_matches_if_one_pair_fails() {
    let sql = "SELECT a.n, b.n AS m FROM a JOIN b ON a.at = b.at AND a.n / b.n > 0";
    let a = Mock::new().wait(PAUSE).row(event("x", 4, 20));
    let done = Pipeline::new(1, 1).query("q", sql).run(a, Mock::rows([event("x", 0, 20), event("x", 2, 20)]));
    assert_same_rows(done.rows("q", "default"), [(4, 2)]);
    assert_reasons(&done, &["division by zero"]);
}

#[test]
fn a_group_that_stops_passing_having_is_removed_from_the_changes() {
    let mut pipeline = Pipeline::new(1, 1);
    pipeline.options.changes = true;
    let a = Mock::rows([event("x", -5, 1)]).wait(PAUSE).row(event("x", 100, 2));
    let done = pipeline.query("q", "SELECT k, sum(n) FROM a GROUP BY k HAVING sum(n) < 0").run(a, Mock::new());
    assert_same_rows(done.rows("q", "default"), [("x", -5)]);
    assert_same_rows(done.rows("q", squall_operators::CHANGES), [("x", -5, 1), ("x", -5, -1)]);
}

#[test]
fn a_row_may_not_expand_without_bound() {
    let row = with(event("x", 1, 0), 4, vec![String::from("t"); 400]);
    let done = run("SELECT t, u FROM a, UNNEST(tags) t, UNNEST(tags) u", Mock::rows([row]));
    assert!(done.rows("q", "default").is_empty());
    assert_reasons(&done, &["more than 100000 rows"]);
}

#[test]
fn results_do_not_depend_on_how_values_and_units_are_written() {
    let rows = || Mock::rows([event("1", 0, 0), event("1.0", 0, 0)]);
    assert_same_rows(
        run("SELECT count(*) FROM TUMBLE(a, at, '1s') GROUP BY k::json, window_end", rows()).rows("q", "default"),
        [(2,)],
    );
    let later = run("SELECT at + INTERVAL '30' MINUTES FROM a WHERE k = '1'", rows());
    assert_same_rows(later.rows("q", "default"), [(second(1_800),)]);
    let split = Pipeline::new(1, 1)
        .query("local", "SELECT at AT TIME ZONE 'Asia/Tokyo' AS t FROM a WHERE k = '1'")
        .query("q", "SELECT t AT TIME ZONE 'Asia/Tokyo' FROM local");
    assert_same_rows(split.run(rows(), Mock::new()).rows("q", "default"), [(second(0),)]);
}
