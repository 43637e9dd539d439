//! Aggregate state: sketches, serialization, expiry and the `open_windows` gauge.

use std::time::Duration;

use squall::testing::{CapturedRow, Mock, assert_same_rows};
use squall::{KeyGroup, StateStore, Value};
use squall_sql::physical::{Accumulator, Operator};

use crate::common::{Pipeline, event, fold, plan, rejected, result, rows, run, second};

#[test]
fn sketches_are_accurate_after_merging_tasks_and_panes() {
    let sql = "SELECT window_start, approx_count_distinct(n), approx_quantile(n, 0.9), approx_quantile(x, 0.5) AS none \
               FROM HOP(a, at, '5s', '10s') GROUP BY window_start";
    let input = Mock::rows((0..20_000).map(|index| event("x", index * 7_919 % 10_000, index / 2_000)));
    let mut results = rows(&Pipeline::new(2, 2).query("q", sql).run(input, Mock::new()), "q");
    results.sort();
    assert_eq!(results.len(), 3);
    for row in results {
        assert!((9_500..10_500).contains(&row[1].as_i64().expect("a count")), "{row:?}");
        assert!((8_900.0..9_100.0).contains(&row[2].as_f64().expect("a quantile")), "{row:?}");
        assert_eq!(row[3], Value::Null);
    }
}

#[test]
fn every_accumulator_survives_a_migration() {
    let query = plan(
        "SELECT count(n), sum(n), avg(x), min(n), max(n), stddev(n), count(DISTINCT n) AS d, \
         approx_count_distinct(n), approx_quantile(n, 0.5) FROM a",
    );
    let Operator::Aggregate(it) = &query.lowered().nodes[1].operator else { panic!() };
    let aggregation = &it.aggregation;
    for count in [0, 1, 5, 100, 5_000] {
        let mut accumulators: Vec<_> = aggregation.start().collect();
        for n in 0..count {
            accumulators.iter_mut().for_each(|accumulator| accumulator.update(&Value::Int(n * 37 % 1_001 - 500)));
        }
        let (mut before, mut after) = (Vec::new(), Vec::new());
        aggregation.finish(&accumulators, &mut before).expect("in range");

        let (group, mut old, mut new) = (KeyGroup::new(0), StateStore::new(1, 0), StateStore::new(1, 1));
        let table = old.register::<i64, Vec<Accumulator>>("state").expect("a table");
        old.group(&table, group).insert(0, accumulators);
        let table = new.register::<i64, Vec<Accumulator>>("state").expect("a table");
        new.restore(group, &old.snapshot(group).expect("a snapshot")).expect("it is restored");
        aggregation.finish(new.group(&table, group).get(&0).expect("the entry"), &mut after).expect("in range");
        assert_eq!(before, after, "{count} rows");
    }
}

#[test]
fn a_removal_repeats_the_sign_of_a_zero() {
    let sql = "SELECT x::text FROM (SELECT k, arg_max(x, n) AS x FROM a GROUP BY k) t";
    let input = [0.0, -0.0, 1.5].into_iter().zip(0..).fold(Mock::new(), |mock, (x, n)| {
        let mut row = event("x", n, 0);
        row[3] = Value::Float(x);
        mock.row(row).wait(Duration::from_secs(1))
    });

    let done = Pipeline::new(1, 1).query("q", sql).run(input, Mock::new());
    assert_eq!(result(&done, "q", plan(sql).output()), [[Value::from("1.5")]]);
}

#[test]
fn rows_are_combined_before_the_shuffle() {
    let sql = "SELECT k, count(*) FROM TUMBLE(a, at, '10s') GROUP BY k, window_start";
    let input = Mock::rows((0..10_000).map(|index| event(["x", "y"][index % 2], 1, 0)));
    let done = Pipeline::new(1, 4).query("q", sql).run(input, Mock::new());
    assert_same_rows(done.rows("q", "default"), [("x", 5_000), ("y", 5_000)]);
    let partials = done.rows("q.combine", "default").len();
    assert!(partials < 1_000, "{partials}");
    assert_eq!(done.metrics().component("q").expect("q").user.gauges[squall_operators::OPEN_WINDOWS], 0);
}

#[test]
fn an_updating_aggregate_gives_the_same_result_whether_or_not_its_rows_are_combined() {
    let floats = [0.1, 1e20, -1e20, 1e-30, 3.5, 1e250, -1e250];
    let row = |index: i64| {
        // The keys of the last rows are too many to combine.
        let mut row = event(&format!("k{}", if index < 6_000 { index % 5 } else { index }), i64::MAX - index, 0);
        row[3] = match index {
            4 => f64::NAN.into(),
            _ if index % 5 == 3 => Value::Null,
            _ => floats[index as usize % floats.len()].into(),
        };
        row
    };
    let run = |extra: &str| {
        let list = "k, count(*) AS c, count(x) AS d, sum(x) AS s, avg(x) AS m, avg(n) AS a, min(n) AS l, max(x) AS h";
        let sql = format!("SELECT * FROM (SELECT {list}{extra} FROM a GROUP BY k) t");
        let done = Pipeline::new(1, 2).query("q", &sql).run(Mock::rows((0..9_000).map(row)), Mock::new());
        let results = result(&done, "q", plan(&sql).output());
        (done.rows("q.select", "default").len(), Vec::from_iter(results.iter().map(|row| row[..8].to_vec())))
    };
    // A sum with DISTINCT needs every row.
    let ((partials, combined), (all, expected)) = (run(""), run(", sum(DISTINCT id) AS i"));
    assert_eq!(combined, expected);
    assert!(partials < 4_000 && all == 9_000, "{partials} of {all}");
}

#[test]
fn a_join_matches_and_expires_many_rows_of_one_key() {
    let sql = "SELECT a.n, b.n AS m FROM a LEFT JOIN b ON a.k = b.k AND a.n % 2 = b.n \
               AND b.at BETWEEN a.at AND a.at + INTERVAL '10s'";
    let left = Mock::rows((0..700).map(|n| event("x", n, n % 5)));
    let right = Mock::new().wait(Duration::from_secs(1)).row(event("x", 0, 6));
    let mut results = rows(&Pipeline::new(1, 1).query("q", sql).run(left, right), "q");
    results.sort();
    assert!(results.into_iter().eq((0..700).map(|n| vec![n.into(), (n % 2 == 0).then_some(0).into()])));
}

#[test]
fn a_join_over_overlapping_pages_finds_each_match_and_each_unmatched_row_once() {
    // A long key column in each row fills a page after a few rows, whose times are up to 40 seconds out of order.
    let sql = "SELECT a.n, b.n AS m, length(a.k || b.k) FROM a LEFT JOIN b ON a.k = b.k AND (a.n + b.n) % 3 = 0 \
               AND b.at BETWEEN a.at - INTERVAL '2s' AND a.at + INTERVAL '3s'";
    let key = "k".repeat(300);
    let times = |step: i64, count: i64| Vec::from_iter((0..count).map(|n| (n, n * 600 / count + n * step % 41)));
    let input = |rows: &[(i64, i64)]| {
        rows.chunks(rows.len() / 10).zip(0..).fold(Mock::new(), |input, (chunk, round)| {
            let input = input.watermark(second(round * 60)).wait(Duration::from_secs(1));
            chunk.iter().fold(input, |input, (n, at)| input.row(event(&key, *n, *at)))
        })
    };
    let (left, right) = (times(17, 300), times(29, 200));
    let mut results = rows(&Pipeline::new(1, 1).query("q", sql).run(input(&left), input(&right)), "q");
    results.sort();
    let mut expected = Vec::new();
    for (n, at) in left {
        let matches = right.iter().filter(|(m, other)| (n + m) % 3 == 0 && (at - 2..=at + 3).contains(other));
        let matches = Vec::from_iter(matches.map(|(m, _)| vec![n.into(), (*m).into(), Value::Int(600)]));
        expected.extend(if matches.is_empty() { vec![vec![n.into(), Value::Null, Value::Null]] } else { matches });
    }
    assert!(expected.iter().filter(|row| row[1].is_null()).count() > 20);
    assert_eq!(results, expected);
}

#[test]
fn a_group_by_that_skips_unread_results_has_the_same_changes() {
    let run = |skips: bool| {
        let mut pipeline = Pipeline::new(1, 1);
        (pipeline.options.changes, pipeline.options.skips_unread_results) = (true, skips);
        let keys = ["x", "y", "z"];
        let input = (0..300).fold(Mock::new(), |input, n| {
            let input = input.row(event(keys[n as usize % 3], n, 0));
            if n % 100 == 0 { input.wait(Duration::from_secs(1)) } else { input }
        });
        let sql = "SELECT k, sum(n) AS total FROM a GROUP BY k \
                   HAVING count(*) FILTER (WHERE n < 30) = 10 AND max(n) FILTER (WHERE n < 30) < 30 AND avg(n) > 0";
        let done = pipeline.query("q", sql).run(input, Mock::new());
        (rows(&done, "q").len(), fold(done.rows("q", squall_operators::CHANGES).iter().map(CapturedRow::values)))
    };
    let ((few, changes), (many, expected)) = (run(true), run(false));
    assert_eq!(
        expected,
        [vec!["x".into(), Value::Int(14_850)], vec!["y".into(), 14_950.into()], vec!["z".into(), 15_050.into()]]
    );
    assert_eq!(changes, expected);
    assert!(few < many / 2, "{few} of {many}");
}

#[test]
fn distinct_counts_are_combined() {
    let mut pipeline = Pipeline::new(1, 1);
    (pipeline.options.changes, pipeline.options.skips_unread_results) = (true, true);
    let input = Mock::rows((0..3_000).map(|n| event(if n == 7 { "y" } else { "x" }, n, 0)));
    let sql = "SELECT k, count(DISTINCT n % 700), count(DISTINCT n::text) FILTER (WHERE n > 2900) FROM a GROUP BY k";
    let done = pipeline.query("q", sql).run(input, Mock::new());
    let result = fold(done.rows("q", squall_operators::CHANGES).iter().map(CapturedRow::values));
    assert_eq!(result, [vec!["x".into(), Value::Int(700), 99.into()], vec!["y".into(), 1.into(), 0.into()]]);
    let received = done.metrics().component("q").expect("q").total.executed;
    assert!(received < 2_000, "{received}");
}

#[test]
fn a_combined_sum_is_rejected_only_if_it_stays_out_of_range() {
    let mut pipeline = Pipeline::new(1, 1);
    (pipeline.options.changes, pipeline.options.skips_unread_results) = (true, true);
    let terms = (0..1_000).chain([i64::MAX - 500_000, i64::MAX, 7, 8]);
    let rows = terms.flat_map(|n| [event("back", n, 0), event("beyond", n, 0)]).chain([event("back", -i64::MAX, 0)]);

    let done = pipeline.query("q", "SELECT k, sum(n), count(*) FROM a GROUP BY k").run(Mock::rows(rows), Mock::new());
    let result = fold(done.rows("q", squall_operators::CHANGES).iter().map(CapturedRow::values));
    assert_eq!(result, [vec!["back".into(), Value::Int(i64::MAX - 485), Value::Int(1_005)]]);
    assert!(matches!(&rejected(&done)[..], [(record, _)] if record.contains("beyond")), "{:?}", rejected(&done));

    let received = done.metrics().component("q").expect("q").total.executed;
    assert!(received < 1_800, "{received}");
}

/// Compares a query over one key with hundreds of open panes or sessions with `windows`, which returns the start and the
/// end of each window for the rows' times in seconds.
fn check_many_open_windows(from: &str, aggregate: &str, windows: impl Fn(&[i64]) -> Vec<(i64, i64)>) {
    // Each round has rows out of order from its watermark on. Later rounds add to panes, and join sessions.
    let (mut input, mut times) = (Mock::new(), Vec::new());
    for (watermark, step) in [(0, 4), (100, 6), (330, 5), (331, 7), (700, 3)] {
        let count = (1_200 - watermark) / step;
        let round = Vec::from_iter((0..count).map(|index| watermark + index * 211 % count * step));
        input = input.watermark(second(watermark));
        for chunk in round.chunks(40) {
            let rows = chunk.iter().zip(times.len() as i64..).map(|(at, n)| event("x", n, *at));
            input = rows.fold(input, Mock::row).wait(Duration::from_secs(1));
            times.extend_from_slice(chunk);
        }
    }
    times.sort_unstable();
    let sql = format!("SELECT window_start, window_end, {aggregate} FROM {from} GROUP BY k, window_start, window_end");
    let done = run(&sql, input);
    let count = |start: i64, end: i64| times.iter().filter(|at| (start..end).contains(*at)).count() as i64;
    let expected = windows(&times).into_iter().map(|(start, end)| (start, end, count(start, end)));
    let expected = expected.filter(|(_, _, count)| *count > 0);
    let row = |(start, end, count): (i64, i64, i64)| vec![second(start).into(), second(end).into(), Value::Int(count)];
    assert_eq!(rows(&done, "q"), expected.map(row).collect::<Vec<_>>(), "{sql}");
    assert_eq!(done.metrics().component("q").expect("q").user.gauges[squall_operators::OPEN_WINDOWS], 0);
}

#[test]
fn a_key_can_have_more_open_panes_and_sessions_than_its_value_holds() {
    let fixed = |slide: usize, size: i64| {
        move |_: &[i64]| Vec::from_iter((-600..1_200).step_by(slide).map(|start: i64| (start, start + size)))
    };
    check_many_open_windows("TUMBLE(a, at, '1s')", "count(*)", fixed(1, 1));
    check_many_open_windows("HOP(a, at, '3s', '400s')", "count(*)", fixed(3, 400));
    check_many_open_windows("HOP(a, at, '50s', '401s')", "count(DISTINCT n)", fixed(50, 401));
    check_many_open_windows("SESSION(a, at, '2s')", "count(*)", |times| {
        times.chunk_by(|a, b| b - a < 2).map(|session| (session[0], session[session.len() - 1] + 2)).collect()
    });
}
