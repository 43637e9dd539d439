//! Processing time, windows over rows that can be removed, and the results that a removal must repeat.

use std::time::Duration;

use squall::testing::{CompleteOptions, Completed, Mock, assert_same_rows, complete_with_updates};
use squall::{Checkpoints, Timestamp, TopologyBuilder, Value};
use squall_operators::CHANGES;
use squall_sql::Dialect;

use crate::common::{Pipeline, fold, rejected, rows, second};

/// The start of each run, in seconds. It is the start of a minute.
const START: i64 = 60_000;
/// The last row of each `id`.
const LAST: &str = "(SELECT id, k, n, at FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY id ORDER BY at DESC) AS r FROM a) WHERE r = 1)";

fn topology(sql: &str, tasks: u32) -> TopologyBuilder {
    let mut pipeline = Pipeline::new(1, 1);
    pipeline.catalog.env.set_dialect(Dialect::Flink);
    pipeline.catalog.env.use_flink_time(true);
    pipeline.options.parallelism = Some(tasks);
    pipeline.options.emits_at_checkpoints = true;

    let mut builder = pipeline.query("q", &sql.replace("LAST", LAST)).builder;
    builder.config(squall::STATE_MEMORY_SETTING, "40KiB").checkpoints(Checkpoints::new(Duration::from_secs(1)));
    builder
}

/// Runs a query. After a crash at the second `crash`, it continues with another number of tasks.
fn run(sql: &str, input: Mock, crash: Option<u64>) -> Completed {
    let mut options = CompleteOptions::new().epoch(second(START)).mock("a", input).mock("b", Mock::new());
    if let Some(crash) = crash {
        options = options.crash_at(Duration::from_secs(crash));
    }

    let done = complete_with_updates(topology(sql, 2), [topology(sql, 3)], options).expect("it runs");
    for component in &done.metrics().components {
        assert_eq!(component.total.errors.last, None, "{} failed", component.id);
    }
    done
}

fn row(id: i64, k: &str, n: i64, seconds: i64) -> Vec<Value> {
    vec![id.into(), k.into(), n.into(), Value::Null, Value::Null, second(seconds).into()]
}

/// Returns rows that arrive at the seconds of their times. The input ends 20 s after the last.
fn arriving(rows: &[(i64, &str, i64, i64)]) -> Mock {
    let mut input = Mock::new();
    let mut now = 0;
    for &(id, k, n, seconds) in rows {
        input = input.wait(Duration::from_secs((seconds - now).unsigned_abs())).row(row(id, k, n, seconds));
        now = seconds;
    }
    input.wait(Duration::from_secs(20))
}

fn changes(done: &Completed) -> Vec<Vec<Value>> {
    fold(done.rows("q", CHANGES).iter().map(squall::testing::CapturedRow::values))
}

/// Returns the tens of seconds from the start of the run to a time.
fn tens(time: &Value) -> i64 {
    (time.as_timestamp().map(Timestamp::millis).expect("a time") / 1_000 - START) / 10
}

#[test]
fn a_window_over_the_last_rows_gives_flinks_results() {
    let input =
        [(1, "a", 1, 1), (2, "a", 2, 2), (3, "b", 4, 3), (1, "a", 8, 30), (3, "c", 16, 70), (2, "a", 32, 10_800)];
    let input = || Mock::rows(input.map(|(id, k, n, seconds)| row(id, k, n, seconds)));

    for sql in [
        "SELECT k, TUMBLE_START(at, INTERVAL '1' MINUTE), COUNT(*), SUM(n), MAX(n) FROM LAST GROUP BY k, TUMBLE(at, INTERVAL '1' MINUTE)",
        "WITH l AS LAST SELECT k, window_start, COUNT(*), SUM(n), MAX(n)
         FROM TABLE(TUMBLE(TABLE l, DESCRIPTOR(at), INTERVAL '1' MINUTE)) GROUP BY k, window_start, window_end",
    ] {
        // Flink 2.3 gives these rows if no watermark comes before the end.
        let expected = [("a", second(0), 1, 8, 8), ("c", second(60), 1, 16, 16), ("a", second(10_800), 1, 32, 32)];
        assert_same_rows(rows(&run(sql, input(), None), "q"), expected);
    }
}

#[test]
fn a_replaced_row_leaves_only_its_open_windows_across_a_crash() {
    let pause = Duration::from_secs(5);
    let before = Mock::new().row(row(1, "a", 1, 1)).row(row(2, "a", 2, 12)).row(row(1, "a", 4, 13));
    // The watermark directly follows the last row, so no checkpoint comes between them.
    let closing = before.wait(pause).row(row(3, "a", 8, 15)).watermark(second(20)).wait(pause);
    let input = closing.row(row(2, "a", 16, 31)).row(row(4, "a", 32, 2));

    let sql = "SELECT HOP_END(at, INTERVAL '10' SECOND, INTERVAL '20' SECOND), SUM(n) FROM LAST
               GROUP BY HOP(at, INTERVAL '10' SECOND, INTERVAL '20' SECOND)";
    let done = run(sql, input, Some(3));

    let expected = [(20, 14), (30, 12), (40, 16), (50, 16)];
    assert_same_rows(rows(&done, "q"), expected.map(|(end, total)| (second(end), total)));
    assert_eq!(done.rows("q", squall::LATE).len() + rejected(&done).len(), 1);
}

#[test]
fn a_second_window_follows_one_over_the_last_rows() {
    let first = Mock::new().row(row(1, "a", 1, 1)).row(row(2, "a", 2, 12)).row(row(1, "a", 4, 3));
    let input = first.watermark(second(15)).row(row(3, "a", 8, 18)).watermark(second(70)).row(row(4, "a", 16, 75));

    let sql = "WITH w AS (SELECT TUMBLE_ROWTIME(at, INTERVAL '10' SECOND) AS t, SUM(n) AS n FROM LAST GROUP BY TUMBLE(at, INTERVAL '10' SECOND))
               SELECT COUNT(*), SUM(n) FROM w GROUP BY TUMBLE(t, INTERVAL '1' MINUTE)";
    assert_same_rows(rows(&run(sql, input, None), "q"), [(2, 14), (1, 16)]);
}

#[test]
fn the_clock_closes_a_window_after_a_join_across_a_crash() {
    let input = arriving(&[(1, "a", 1, 2), (2, "a", 2, 7), (3, "a", 4, 12), (4, "b", 8, 13)]);
    let sql = "SELECT x.k, TUMBLE_START(PROCTIME(), INTERVAL '10' SECOND), SUM(y.n), PROCTIME() FROM a x JOIN a y ON x.id = y.id
               GROUP BY x.k, TUMBLE(PROCTIME(), INTERVAL '10' SECOND)";

    let results = rows(&run(sql, input, Some(5)), "q");
    let summary = |row: &Vec<Value>| vec![row[0].clone(), tens(&row[1]).into(), row[2].clone(), tens(&row[3]).into()];
    assert_same_rows(Vec::from_iter(results.iter().map(summary)), [("a", 0, 3, 1), ("a", 1, 4, 2), ("b", 1, 8, 2)]);
}

#[test]
fn a_removal_leaves_the_processing_window_of_its_own_row() {
    // The first row of `1` is replaced in its window. That of `2` is replaced later, by one with the same values.
    let input = arriving(&[(1, "a", 1, 2), (2, "a", 2, 3), (1, "b", 1, 7), (3, "a", 2, 12), (2, "a", 2, 13)]);
    let sql = "SELECT k, TUMBLE_START(pt, INTERVAL '10' SECOND), COUNT(*) FROM (SELECT *, PROCTIME() AS pt FROM LAST)
               GROUP BY k, TUMBLE(pt, INTERVAL '10' SECOND)";

    let expected = [("a", 0, 1), ("b", 0, 1), ("a", 10, 2)];
    assert_same_rows(rows(&run(sql, input, Some(5)), "q"), expected.map(|(k, start, n)| (k, second(START + start), n)));
}

#[test]
fn a_session_ends_after_a_pause_of_the_clock_across_a_crash() {
    let input = || arriving(&[(1, "a", 1, 2), (3, "b", 4, 5), (2, "a", 2, 8), (1, "a", 8, 16), (2, "a", 16, 42)]);
    let sessions = |from: &str| {
        let sql = format!(
            "SELECT k, SESSION_START(pt, INTERVAL '10' SECOND), SESSION_END(pt, INTERVAL '10' SECOND), SUM(n)
             FROM (SELECT x.k, x.n, PROCTIME() AS pt FROM {from}) GROUP BY k, SESSION(pt, INTERVAL '10' SECOND)"
        );
        rows(&run(&sql, input(), Some(12)), "q")
    };

    let expected = [("a", 2, 26, 11), ("b", 5, 15, 4), ("a", 42, 52, 16)];
    let expected = expected.map(|(k, start, end, total)| (k, second(START + start), second(START + end), total));
    assert_same_rows(sessions("a x JOIN a y ON x.n = y.n"), expected);

    // These changes wait for a checkpoint. The first row of `1` is replaced in its session, and that of `2` in the next.
    let summary = |row: &Vec<Value>| vec![row[0].clone(), tens(&row[1]).into(), tens(&row[2]).into(), row[3].clone()];
    let expected = [("a", 0, 2, 10), ("b", 0, 1, 4), ("a", 4, 5, 16)];
    assert_same_rows(Vec::from_iter(sessions("LAST x").iter().map(summary)), expected);
}

#[test]
fn a_replaced_row_leaves_the_cumulated_windows_that_are_open() {
    let cumulated = |time: &str, input: Mock| {
        let sql = format!(
            "WITH l AS (SELECT *, PROCTIME() AS pt FROM LAST) SELECT window_start, window_end, SUM(n)
             FROM TABLE(CUMULATE(TABLE l, DESCRIPTOR({time}), INTERVAL '10' SECOND, INTERVAL '30' SECOND))
             GROUP BY window_start, window_end"
        );
        rows(&run(&sql, input, Some(5)), "q")
    };
    let expected = |origin: i64| {
        [(0, 10, 3), (0, 20, 6), (0, 30, 6), (30, 60, 8)]
            .map(|(start, end, total)| (second(origin + start), second(origin + end), total))
    };

    let input = arriving(&[(1, "a", 1, 2), (2, "a", 2, 3), (1, "a", 4, 12), (3, "a", 8, 52)]);
    assert_same_rows(cumulated("pt", input), expected(START));

    let first = Mock::new().row(row(1, "a", 1, 2)).row(row(2, "a", 2, 3)).watermark(second(10));
    let input = first.wait(Duration::from_secs(8)).row(row(1, "a", 4, 12)).row(row(3, "a", 8, 52));
    assert_same_rows(cumulated("at", input), expected(0));
}

#[test]
fn a_total_keeps_the_time_of_its_last_change_across_a_crash() {
    let input = arriving(&[(1, "a", 1, 2), (2, "b", 2, 3), (3, "c", 4, 4), (1, "a", 8, 15), (2, "d", 2, 25)]);
    let done = run("SELECT k, SUM(n), CURRENT_TIMESTAMP FROM LAST GROUP BY k", input, Some(10));

    let summary = |row: &Vec<Value>| vec![row[0].clone(), row[1].clone(), tens(&row[2]).into()];
    assert_same_rows(Vec::from_iter(changes(&done).iter().map(summary)), [("a", 8, 1), ("c", 4, 0), ("d", 2, 2)]);
}

#[test]
fn equal_rows_and_their_expansions_keep_their_own_random_values() {
    let input = arriving(&[(1, "a", 1, 1), (2, "a", 1, 1), (3, "a", 1, 1), (1, "b", 1, 8), (2, "b", 1, 8)]);
    let sql = "SELECT k, UUID() FROM LAST l CROSS JOIN UNNEST(ARRAY[1, 2]) AS t(i) WHERE k = 'a' AND RAND() < 1";

    let remaining = changes(&run(sql, input, Some(5)));
    assert_eq!(remaining.len(), 2);
    assert_ne!(remaining[0], remaining[1]);
}
