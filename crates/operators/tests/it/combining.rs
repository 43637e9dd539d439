//! Under checkpoints, bolts keep combining rows while their lane is idle. That must change no result.

use std::time::Duration;

use squall::testing::{Completed, EPOCH, Mock};
use squall::{Checkpoints, LATE, Value};
use squall_operators::CHANGES;

use crate::common::{Pipeline, event, rows, run, second};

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
