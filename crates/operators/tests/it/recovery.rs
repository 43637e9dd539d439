//! The state of alerts, patterns and models across crashes and updates.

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
