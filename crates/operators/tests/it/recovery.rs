//! The state of joins, alerts, patterns and models across crashes and updates.

use std::time::Duration;

use serde_json::json;
use squall::testing::{CompleteOptions, Mock, complete_topology};
use squall::{Checkpoints, Value};
use squall_operators::{AlertOptions, AnomalyOptions, LearnOptions, OperatorOptions, PatternOptions};

use crate::common::{Pipeline, event, options, rows, second};

/// Runs an operator over 12 s of input, and returns its sorted rows.
fn run(operator: &impl OperatorOptions, crashes: &[u64]) -> Vec<Vec<Value>> {
    let mut builder = Pipeline::new(1, 1).operator("a", operator, false).builder;
    builder.checkpoints(Checkpoints::new(Duration::from_secs(1)));
    let input = (0..120).fold(Mock::new(), |mock, at| {
        let row = event(["x", "y", "z"][at as usize % 3], at * at / 7 % 10, at);
        mock.row(row).watermark(second(at - 5)).wait(Duration::from_millis(100))
    });
    let settings = CompleteOptions::new().mock("a", input).mock("b", Mock::new());
    let settings = crashes.iter().fold(settings, |it, at| it.crash_at(Duration::from_millis(*at)));
    let done = complete_topology(builder, settings).expect("it runs");
    assert_eq!(done.rollbacks() as usize, crashes.len());
    let mut rows = rows(&done, "q");
    rows.sort();
    rows
}

fn assert_survives_crashes<T: OperatorOptions>(settings: serde_json::Value) {
    let operator = options::<T>(settings);
    let expected = run(&operator, &[]);
    assert!(expected.len() > 5, "{expected:?}");
    assert_eq!(run(&operator, &[450, 2_750, 6_050, 9_550]), expected);
}

#[test]
fn crashes_change_no_result() {
    let steps = json!([{ "name": "low", "when": "n < 4", "times": 2 }, { "name": "high", "when": "n > low.n + 3" }]);
    assert_survives_crashes::<AlertOptions>(json!({ "key": ["k"], "when": "n > previous.n", "for": "3s" }));
    assert_survives_crashes::<AlertOptions>(json!({ "key": ["k", "n"], "no_data": "20s" }));
    assert_survives_crashes::<PatternOptions>(json!({ "key": ["k"], "steps": steps, "within": "30s" }));
    assert_survives_crashes::<AnomalyOptions>(json!({ "key": ["k"], "features": ["n"], "window": 5 }));
    assert_survives_crashes::<LearnOptions>(json!({ "model": "linear", "features": ["n"], "label": "2 * n" }));
}

#[test]
fn joins_find_rows_in_memory_and_in_pages_before_and_after_crashes() {
    // The key `hot` has enough rows to fill pages, and for a search of the recent ones to give up.
    let side = |every: usize| {
        let key = |at: i64| if at % 3 == 0 { format!("{}", at % 7) } else { "hot".to_owned() };
        Vec::from_iter((0..900).step_by(every).map(|at: i64| (key(at), at * at % 301, at / 3 + at * 7 % 4)))
    };
    let (a, b) = (side(1), side(31));
    let mock = |rows: &[(String, i64, i64)], wait: u64| {
        rows.iter().fold(Mock::new(), |mock, (key, n, at)| {
            mock.row(event(key, *n, *at)).watermark(second(at - 4)).wait(Duration::from_millis(wait))
        })
    };
    for (condition, reach) in [("", i64::MAX), ("AND b.at BETWEEN a.at - INTERVAL '2s' AND a.at + INTERVAL '2s'", 2)] {
        let pairs = a.iter().flat_map(|a| b.iter().map(move |b| (a, b)));
        let pairs = pairs.filter(|(a, b)| a.0 == b.0 && (a.2 - b.2).abs() <= reach);
        let mut expected = Vec::from_iter(pairs.map(|(a, b)| vec![Value::Int(a.1), Value::Int(b.1)]));
        expected.sort();
        // In the last case, all of `a` waits for `b`.
        for (wait, crashes) in [(4, &[][..]), (4, &[450, 1_750, 3_050]), (0, &[2_500])] {
            let sql = format!("SELECT a.n AS one, b.n AS other FROM a JOIN b ON a.k = b.k {condition}");
            let mut builder = Pipeline::new(1, 1).query("q", &sql).builder;
            builder.checkpoints(Checkpoints::new(Duration::from_secs(1)));
            let settings = CompleteOptions::new().mock("a", mock(&a, wait)).mock("b", mock(&b, 124));
            let settings = crashes.iter().fold(settings, |it, at| it.crash_at(Duration::from_millis(*at)));
            let mut found = rows(&complete_topology(builder, settings).expect("it runs"), "q");
            found.sort();
            assert!(found == expected, "{sql}: {} rows instead of {}", found.len(), expected.len());
        }
    }
}

#[test]
fn a_long_queue_of_disordered_rows_is_processed_in_order_after_a_crash() {
    // Any row that is not exactly the next one fires the alert, and only the last one is.
    let alert = options::<AlertOptions>(json!({ "key": ["k"], "when": "n <> previous.n + 1" }));
    let mut builder = Pipeline::new(1, 1).operator("a", &alert, true).builder;
    builder.checkpoints(Checkpoints::new(Duration::from_secs(1)));
    // Three rows share each time, so their order of arrival must be kept too.
    let rows_at = |at: i64| (at * 3..at * 3 + 3).map(move |n| event("x", n, at));
    let input = (0..200).flat_map(|index| rows_at(index * 37 % 200)).fold(Mock::new(), Mock::row);
    let input =
        [20, 21, 90].into_iter().fold(input, |mock, at| mock.wait(Duration::from_secs(2)).watermark(second(at)));
    let settings = CompleteOptions::new().mock("a", input.row(event("x", 0, 200))).mock("b", Mock::new());
    let done = complete_topology(builder, settings.crash_at(Duration::from_millis(5_500))).expect("it runs");
    assert_eq!(done.rollbacks(), 1);
    assert_eq!(Vec::from_iter(rows(&done, "q").iter().map(|row| row[4].clone())), [second(200).into()]);
}

#[test]
fn live_silence_that_fired_after_the_last_checkpoint_fires_again_and_resolves() {
    let run = |interval: u64, crash: Option<u64>| {
        let alert = options::<AlertOptions>(json!({ "key": ["k"], "no_data": "30s" }));
        let mut builder = Pipeline::new(1, 1).operator("a", &alert, true).builder;
        builder.checkpoints(Checkpoints::new(Duration::from_secs(interval)));
        // `x` is silent for 32 s. `y` is silent for 29 s, and for longer if the rollback delays its row.
        let input = (0..45).fold(Mock::new(), |mock, at| {
            let key = match at {
                0 | 32 => "x",
                10 | 39 => "y",
                _ => "z",
            };
            mock.row(event(key, 0, at)).watermark(second(at)).wait(Duration::from_secs(1))
        });
        let settings = CompleteOptions::new().mock("a", input).mock("b", Mock::new());
        let settings = crash.into_iter().fold(settings, |it, at| it.crash_at(Duration::from_millis(at)));
        let done = complete_topology(builder, settings).expect("it runs");
        assert_eq!(done.rollbacks(), u32::from(crash.is_some()));
        Vec::from_iter(rows(&done, "q").iter().map(|row| [1, 2, 5].map(|column| row[column].to_string())))
    };
    let expected = run(7, None);
    assert_eq!(Vec::from_iter(expected.iter().map(|row| row[..2].join(" "))), ["x firing", "x resolved"]);
    assert_eq!(run(7, Some(31_500)), expected);
    assert_eq!(run(300, Some(31_500)), expected, "no periodic checkpoint precedes the alert");
}

#[test]
fn an_edited_rule_keeps_its_state_unless_its_key_changes() {
    let state = |rule: serde_json::Value| {
        let builder = Pipeline::new(1, 1).operator("a", &options::<AlertOptions>(rule), true).builder;
        let bolt = builder.topology().components.last().expect("the bolt").clone();
        (bolt.state, bolt.keeps)
    };
    let before = state(json!({ "key": ["k"], "when": "n > 90" }));
    assert_eq!(state(json!({ "key": ["k"], "when": "x > previous.x", "for": "1m", "no_data": "1h" })), before);
    assert_ne!(state(json!({ "key": ["id"], "when": "n > 90" })), before);
}
