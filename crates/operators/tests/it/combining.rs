//! Under checkpoints, bolts keep combining rows while their lane is idle. That must change no result.

use std::time::Duration;

use squall::testing::{CapturedRow, CompleteOptions, Completed, EPOCH, Mock, complete_topology};
use squall::{Checkpoints, LATE, Value};
use squall_operators::CHANGES;

use crate::common::{Pipeline, event, fold, rows, run, second};

/// Runs a query without any barrier before the end of the input.
fn run_with_checkpoints(sql: &str, input: Mock) -> Completed {
    let mut pipeline = Pipeline::new(1, 1);
    pipeline.builder.checkpoints(Checkpoints::new(Duration::from_secs(3_600)));
    pipeline.query("q", sql).run(input, Mock::new())
}

fn executed(done: &Completed) -> u64 {
    done.metrics().component("q").expect("it exists").total.executed
}

fn sorted(done: &Completed) -> Vec<Vec<Value>> {
    let mut rows = rows(done, "q");
    rows.sort();
    rows
}

#[test]
fn a_watermark_never_overtakes_the_rows_of_a_window_that_it_closes() {
    // Every row is as old as the last watermark allows, or a few seconds newer.
    let step = |mock: Mock, n: i64| {
        let time = n / 2 + n / 200 * 40;
        mock.watermark(second(time)).row(event("x", n, time + n % 3 * 2)).wait(Duration::from_millis(1))
    };
    let input = || (0..600).fold(Mock::new(), step);
    for window in ["TUMBLE(a, at, '7s')", "HOP(a, at, '7s', '21s')", "SESSION(a, at, '9s')"] {
        let sql = format!("SELECT k, window_start, window_end, sum(n) AS n FROM {window} GROUP BY k, window_start");
        let (plain, spaced) = (run(&sql, input()), run_with_checkpoints(&sql, input()));
        assert!(sorted(&plain).len() >= 3 && sorted(&spaced) == sorted(&plain), "{window}");
        assert!(spaced.streams().all(|(_, stream, rows)| stream.as_str() != LATE || rows.iter().next().is_none()));
        assert!(executed(&spaced) < executed(&plain), "{window} combined no more rows");
    }
}

#[test]
fn changes_wait_briefly_and_only_behind_other_rows() {
    let pause = Duration::from_millis(1);
    let input = Mock::new().row(event("x", 1, 0)).wait(pause).row(event("x", 2, 0)).wait(Duration::from_secs(60));
    let sql = "SELECT k, n FROM (SELECT *, row_number() OVER (PARTITION BY k ORDER BY n DESC) AS r FROM a) WHERE r = 1";
    let done = run_with_checkpoints(sql, input);
    let times = Vec::from_iter(done.rows("q", CHANGES).iter().map(|row| row.at().millis() - EPOCH.millis()));
    let delays = Vec::from_iter(times.iter().map(|time| time - times[0]));
    assert!(matches!(delays[..], [0, 9..=12, 9..=12]), "{times:?}");
}

/// Runs a query that may emit only at checkpoints. They are a second apart, and one row arrives every 20 ms.
fn run_paced(sql: &str, input: &[Vec<Value>], crash_at: Option<Duration>) -> Completed {
    let mut pipeline = Pipeline::new(1, 1);
    pipeline.options.tasks = Some(2);
    pipeline.options.changes = true;
    pipeline.options.skips_unread_results = true;
    pipeline.options.emits_at_checkpoints = true;
    let mut builder = pipeline.query("q", sql).builder;
    builder.checkpoints(Checkpoints::new(Duration::from_secs(1)));

    let input = input.iter().fold(Mock::new(), |mock, row| mock.row(row.clone()).wait(Duration::from_millis(20)));
    let mut options = CompleteOptions::new().mock("a", input).mock("b", Mock::new());
    if let Some(at) = crash_at {
        options = options.crash_at(at);
    }
    complete_topology(builder, options).expect("it runs")
}

fn changes(done: &Completed) -> Vec<&[Value]> {
    done.rows("q", CHANGES).iter().map(CapturedRow::values).collect()
}

#[test]
fn a_key_changes_once_for_each_checkpoint_and_loses_nothing_in_a_crash() {
    // Every row changes the result of its key, and the input ends between two checkpoints.
    let input = Vec::from_iter((0..230).map(|n| event(["x", "y"][n as usize % 2], n, 0)));

    for sql in [
        "SELECT k, sum(n) AS s, count(DISTINCT n) AS d FROM a GROUP BY k",
        "SELECT k, median(n) AS m FROM a GROUP BY k",
        "SELECT k, max(s) AS m FROM (SELECT k, n % 3 AS r, sum(n) AS s FROM a GROUP BY 1, 2) t GROUP BY k",
        "SELECT DISTINCT ON (k) k, n FROM a ORDER BY k, n DESC",
    ] {
        let mut pipeline = Pipeline::new(1, 1);
        pipeline.options.changes = true;
        let expected = fold(changes(&pipeline.query("q", sql).run(Mock::rows(input.clone()), Mock::new())));

        let done = run_paced(sql, &input, None);
        let added = changes(&done).iter().filter(|row| row[0] == "x".into() && row.last() == Some(&1.into())).count();
        assert!((4..=7).contains(&added), "{sql}: {added} results");
        assert_eq!(fold(changes(&done)), expected, "{sql}");

        let crashed = run_paced(sql, &input, Some(Duration::from_millis(2_500)));
        assert_eq!((crashed.rollbacks(), fold(changes(&crashed))), (1, expected), "{sql}");
    }
}

#[test]
fn more_keys_than_an_operator_holds_are_emitted_before_the_checkpoint() {
    let keys = 17_000;
    let text = "t".repeat(300);
    let input = Mock::rows((0..keys + 10).map(|n| event(&text, n % keys, n / keys)));

    for sql in [
        "SELECT * FROM (SELECT n, max(at) AS at FROM a GROUP BY n) t",
        "SELECT n, at, length(k) FROM (SELECT DISTINCT ON (n) * FROM a ORDER BY n, at DESC) t",
    ] {
        let mut pipeline = Pipeline::new(1, 1);
        pipeline.memory = "64MiB";
        pipeline.options.emits_at_checkpoints = true;
        pipeline.builder.checkpoints(Checkpoints::new(Duration::from_secs(3_600)));
        let done = pipeline.query("q", sql).run(input.clone().wait(Duration::from_secs(60)), Mock::new());

        let first = done.rows("q", CHANGES).iter().map(CapturedRow::at).min();
        assert!(first.is_some_and(|at| at < EPOCH + Duration::from_secs(30)), "{sql}");
        let times = fold(changes(&done)).into_iter().map(|row| row[1].clone());
        assert!(times.eq((0..keys).map(|n| Value::from(second(i64::from(n < 10))))), "{sql}");
    }
}
