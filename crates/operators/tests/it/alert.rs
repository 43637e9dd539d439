//! The `alert` bolt.

use std::time::Duration;

use serde_json::json;
use squall::testing::{CompleteOptions, Completed, Mock, complete_topology, complete_with_updates};
use squall::{Checkpoints, TopologyBuilder, Value};
use squall_operators::AlertOptions;

use crate::common::{Pipeline, event, options, refusal, rejected, rows, second};

fn run(rule: serde_json::Value, is_live: bool, input: Mock) -> Completed {
    Pipeline::new(1, 1).operator("a", &options::<AlertOptions>(rule), is_live).run(input, Mock::new())
}

/// Returns the values of key `x`, ten seconds apart.
fn readings(values: &[i64]) -> Mock {
    Mock::rows(values.iter().zip(0..).map(|(n, index)| event("x", *n, 10 * index)))
}

/// Returns lines such as `x firing@20 condition`, ordered by key.
fn changes(done: &Completed) -> Vec<String> {
    let mut rows = rows(done, "q");
    rows.sort_by_key(|row| row[1].clone());
    let seconds = |at: &Value| at.as_timestamp().expect("a timestamp").micros() / 1_000_000;
    rows.iter().map(|row| format!("{} {}@{} {}", row[1], row[2], seconds(&row[4]), row[6])).collect()
}

fn episode(from: i64, to: i64) -> [String; 2] {
    [format!("x firing@{from} condition"), format!("x resolved@{to} condition")]
}

#[test]
fn an_episode_has_one_firing_and_one_resolved_row_with_the_same_id() {
    let rule = json!({
        "key": ["k"], "when": "n > 90", "clear": "n < 85", "labels": { "severity": "page" },
        "message": "{{ k }} is at {{ n }}, {{ 1 / (n - 95) }}",
    });
    let done = run(rule, true, readings(&[80, 95, 99, 88, 91, 84, 89, 96, 0]));
    assert_eq!(changes(&done), [episode(10, 50), episode(70, 80)].concat());
    let rows = rows(&done, "q");
    assert!(rows[0][5] == rows[1][5] && rows[1][5] != rows[2][5], "{rows:?}");
    assert_eq!((&rows[1][0], &rows[1][3]), (&"q".into(), &second(10).into()));
    assert_eq!([&rows[0][7], &rows[2][7]], [&"x is at 95, (division by zero)".into(), &"x is at 96, 1".into()]);
    assert_eq!(rows[1][8].to_string(), r#"{"severity": "page"}"#);
}

#[test]
fn both_conditions_must_hold_for_their_durations() {
    let rule = json!({ "key": ["k"], "when": "n = 1", "for": "20s", "keep_firing_for": "10s" });
    assert_eq!(changes(&run(rule, true, readings(&[1, 1, 0, 1, 1, 1, 0, 1, 0, 0, 1]))), episode(50, 90));
}

#[test]
fn null_changes_nothing() {
    let rule = json!({ "key": ["k"], "when": "nullif(n, 7) = 1", "for": "20s" });
    assert_eq!(changes(&run(rule, true, readings(&[1, 7, 7, 1, 7, 0]))), episode(30, 50));
}

#[test]
fn event_time_completes_a_duration_after_the_last_row() {
    let rule = json!({
        "key": ["k"], "when": "n > 0", "for": "20s", "keep_firing_for": "30s", "message": "{{ previous.n }} to {{ n }}",
    });
    let live_silence =
        json!({ "key": ["k"], "when": "n > 0", "for": "20s", "keep_firing_for": "30s", "no_data": "1h" });

    for (rule, is_live) in [(&rule, true), (&rule, false), (&live_silence, true)] {
        for has_watermarks in [false, true] {
            let mut input = readings(&[1, 2]);
            for (row, at) in [(event("x", 0, 100), 100), (event("y", 0, 200), 200)] {
                if has_watermarks {
                    input = input.watermark(second(at)).wait(Duration::from_secs(1));
                }
                input = input.row(row);
            }
            if has_watermarks || is_live {
                input = input.watermark(second(200)).wait(Duration::from_secs(1));
            }

            let done = run(rule.clone(), is_live, input);
            assert_eq!(changes(&done), episode(30, 130), "{rule} {is_live} {has_watermarks}");
            assert!(rule["message"].is_null() || rows(&done, "q")[0][7] == "1 to 2".into());
        }
    }
}

#[test]
fn silence_that_ends_the_input_or_raises_no_data_completes_no_duration() {
    let rule = json!({ "key": ["k"], "when": "n = 1", "for": "20s" });
    for is_live in [false, true] {
        assert_eq!(changes(&run(rule.clone(), is_live, readings(&[1, 1]))), [""; 0]);
    }

    let rule = json!({ "key": ["k"], "when": "n = 1", "for": "20s", "no_data": "15s" });
    let input = Mock::rows([event("x", 1, 0), event("y", 0, 100)]);
    assert_eq!(changes(&run(rule, false, input)), ["x firing@15 no_data"]);
}

/// Returns a topology whose alert reads rows without an event time.
fn on_the_clock(rule: serde_json::Value) -> TopologyBuilder {
    let pipeline = Pipeline::new(1, 1).query("plain", "SELECT k, n FROM a");
    pipeline.operator("plain", &options::<AlertOptions>(rule), true).builder
}

/// Returns options whose clock starts at 0, with rows that are followed by these seconds of silence.
fn paced(input: &[(i64, u64)]) -> CompleteOptions {
    let mock = input
        .iter()
        .fold(Mock::new(), |mock, (n, pause)| mock.row(event("x", *n, 0)).wait(Duration::from_secs(*pause)));
    CompleteOptions::new().mock("a", mock).mock("b", Mock::new()).epoch(second(0))
}

#[test]
fn the_clock_completes_a_duration_without_another_row() {
    let rule =
        json!({ "key": ["k"], "when": "n = 0", "for": "5s", "keep_firing_for": "3s", "message": "{{ k }}: {{ n }}" });
    let input = paced(&[(0, 4), (1, 6), (0, 2), (0, 18), (1, 20)]);
    let done = complete_topology(on_the_clock(rule.clone()), input).unwrap();
    assert_eq!(changes(&done), episode(15, 33));
    assert_eq!(rows(&done, "q")[0][7], "x: 0".into());

    // The row must leave at its time, and not when the input ends.
    for (pause, expected) in [(4, 0), (6, 1)] {
        assert_eq!(
            changes(&complete_topology(on_the_clock(rule.clone()), paced(&[(0, pause)])).unwrap()).len(),
            expected
        );
    }
}

#[test]
fn a_duration_on_the_clock_continues_after_a_crash() {
    let mut topology = on_the_clock(json!({ "key": ["k"], "when": "n = 0", "for": "30s", "message": "{{ n }}" }));
    topology.checkpoints(Checkpoints::new(Duration::from_secs(1)));

    let done = complete_topology(topology, paced(&[(0, 40)]).crash_at(Duration::from_secs(10))).unwrap();
    assert_eq!((done.rollbacks(), changes(&done)), (1, vec!["x firing@30 condition".to_owned()]));
    assert_eq!(rows(&done, "q")[0][7], "0".into());
}

#[test]
fn an_update_applies_to_a_duration_that_has_begun() {
    let version = |when: &str, duration: &str| {
        let mut topology = on_the_clock(json!({ "key": ["k"], "when": when, "for": duration }));
        topology.checkpoints(Checkpoints::new(Duration::from_secs(1)));
        topology
    };

    for (next, expected) in [(version("n = 0", "20s"), &["x firing@20 condition"][..]), (version("n = 1", "20s"), &[])]
    {
        let input = paced(&[(0, 40)]).crash_at(Duration::from_secs(5));
        let done = complete_with_updates(version("n = 0", "1h"), [next], input).unwrap();
        assert_eq!(changes(&done), expected);
    }
}

#[test]
fn rows_are_evaluated_in_event_time_order_whenever_watermarks_come() {
    let rule = json!({ "key": ["k"], "when": "n - previous.n > 5" });
    let input = [(1, 0), (10, 20), (2, 10), (11, 40), (10, 30), (12, 40), (30, 50)];
    let results = [false, true].map(|has_watermarks| {
        let mock = input.iter().fold(Mock::new(), |mock, (n, at)| {
            let mock = mock.row(event("x", *n, *at)).row(event("y", 0, *at)).wait(Duration::from_secs(1));
            if has_watermarks { mock.watermark(second(at - 10)) } else { mock }
        });
        let done = run(rule.clone(), true, mock);
        assert_eq!(changes(&done), [&episode(20, 30)[..], &episode(50, 0)[..1]].concat());
        rows(&done, "q")
    });
    assert_eq!(results[0], results[1], "the ids repeat too");
}

#[test]
fn recorded_silence_uses_event_time_and_the_end_of_input_is_not_silence() {
    let rule = json!({ "key": ["k"], "when": "n = 1", "no_data": "30s", "ttl": "100s" });
    let x = [0, 30, 70, 100, 130, 160, 190].map(|at| event("x", 0, at));
    let done = run(rule, false, Mock::rows(x).row(event("y", 1, 10)));
    let expected = [
        "x firing@60 no_data",
        "x resolved@70 no_data",
        "y firing@10 condition",
        "y firing@40 no_data",
        "y resolved@110 condition",
        "y resolved@110 no_data",
    ];
    assert_eq!(changes(&done), expected);
}

#[test]
fn live_silence_fires_although_no_watermark_comes() {
    let input = Mock::new().row(event("x", 0, 0)).wait(Duration::from_secs(20)).row(event("x", 0, 1));
    let input = input.wait(Duration::from_secs(45)).row(event("x", 0, 2));
    let rows = rows(&run(json!({ "key": ["k"], "no_data": "30s" }), true, input), "q");
    assert_eq!(rows.iter().map(|row| row[2].to_string()).collect::<Vec<_>>(), ["firing", "resolved"]);
    let micros = |at: &Value| at.as_timestamp().expect("a timestamp").micros();
    assert_eq!((micros(&rows[1][4]) - micros(&rows[1][3]) + 500_000) / 1_000_000, 15);
}

#[test]
fn ttl_resolves_an_episode_whose_row_waited_for_longer_than_the_ttl() {
    let input = readings(&[1]).wait(Duration::from_secs(60)).watermark(second(10)).wait(Duration::from_secs(5));
    let rows = rows(&run(json!({ "key": ["k"], "when": "n = 1", "ttl": "30s" }), true, input), "q");
    assert_eq!(rows.iter().map(|row| row[2].to_string()).collect::<Vec<_>>(), ["firing", "resolved"]);
}

#[test]
fn without_key_and_event_time_rows_count_in_arrival_order() {
    let pipeline = Pipeline::new(1, 1).query("plain", "SELECT n FROM a");
    let pipeline = pipeline.operator("plain", &options::<AlertOptions>(json!({ "when": "n = 1" })), true);
    let rows = rows(&pipeline.run(readings(&[1, 0, 1]), Mock::new()), "q");
    assert_eq!(rows.iter().map(|row| row[1].to_string()).collect::<Vec<_>>(), ["firing", "resolved", "firing"]);
    assert_ne!(rows[0][4], rows[2][4]);
}

#[test]
fn bad_and_late_rows_are_rejected_and_leave_the_episode_open() {
    let input = readings(&[1, 0]).watermark(second(15)).wait(Duration::from_secs(1));
    let done =
        run(json!({ "key": ["k"], "when": "10 / n > 5" }), true, input.row(event("x", 9, 5)).row(event("x", 9, 20)));
    assert_eq!(changes(&done), episode(0, 20));
    let reasons: Vec<_> = rejected(&done).into_iter().map(|(_, reason)| reason).collect();
    assert!(reasons.len() == 2 && reasons[0] == "division by zero" && reasons[1].contains("late"), "{reasons:?}");
}

#[test]
fn invalid_options_are_named() {
    for (rule, expected) in [
        (json!({}), "when: an alert needs"),
        (json!({ "when": "tag > 1" }), "when: unknown column `tag`; did you mean `tags`?"),
        (json!({ "when": "prev.n > 1" }), "when: `prev` is not available here; write n, or previous.n"),
        (json!({ "when": "n" }), "when: "),
        (json!({ "when": "n > 1", "message": "{{ n" }), "message: `{{` has no closing"),
        (json!({ "no_data": "1m", "for": "1m" }), "for: this option has no effect"),
        (json!({ "no_data": "1m", "ttl": "1m" }), "ttl: `ttl` must be longer"),
        (json!({ "no_data": "0s" }), "no_data: the duration must be greater"),
        (json!({ "no_data": "1m", "key": ["at"] }), "key: the output would have two columns named `at`"),
    ] {
        let refusal = refusal::<AlertOptions>(rule);
        assert!(refusal.starts_with(expected), "{refusal}");
    }
}
