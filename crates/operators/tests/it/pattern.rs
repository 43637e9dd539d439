//! The `pattern` bolt, by example and against a brute-force matcher.

use std::collections::BTreeSet;
use std::time::Duration;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;
use squall::Value;
use squall::testing::{Completed, Mock};
use squall_operators::{PatternOptions, PatternStep};

use crate::common::{Pipeline, event, options, refusal, rejected, rows, second};

/// Runs a pattern over the columns `k`, `n` and `at`.
fn run(pattern: &PatternOptions, input: Mock) -> Completed {
    Pipeline::new(1, 1).query("s", "SELECT k, n, at FROM a").operator("s", pattern, true).run(input, Mock::new())
}

#[test]
fn an_order_without_its_payment_matches_when_the_time_is_up() {
    let steps =
        json!([{ "name": "placed", "when": "n > 0" }, { "name": "paid", "when": "n = -placed.n", "absent": true }]);
    let pattern = options(json!({ "key": ["k"], "steps": steps, "within": "10m" }));
    let input = [(1, 0), (2, 10), (3, 20), (-1, 600), (-2, 611), (-3, 30)].map(|(n, at)| event("x", n, at));
    let expected: Vec<Value> = vec!["x".into(), second(10).into(), second(610).into(), 2.into(), second(10).into()];
    assert_eq!(rows(&run(&pattern, Mock::rows(input)), "q"), [expected]);
}

#[test]
fn the_oldest_partial_matches_are_evicted_as_rejected_rows() {
    let steps = json!([{ "name": "a", "when": "n > 0" }, { "name": "b", "when": "n = 0" }]);
    let pattern = options(json!({ "key": ["k"], "steps": steps, "within": "1h", "overlap": true, "max_partial": 2 }));
    let done = run(&pattern, Mock::rows([1, 2, 3, 4, 5, 0].into_iter().zip(0..).map(|(n, at)| event("x", n, at))));
    assert_eq!(rows(&done, "q").iter().map(|row| row[3].as_i64()).collect::<Vec<_>>(), [Some(4), Some(5)]);
    assert_eq!(done.metrics().component("q").expect("q").user.counters["evicted"], 3);

    let mut evicted = Vec::new();
    for (record, reason) in rejected(&done) {
        assert!(reason.contains("more than 2"), "{reason}");
        evicted.push(record.parse::<serde_json::Value>().unwrap()["n"].clone());
    }
    assert_eq!(evicted, [1, 2, 3]);
}

#[test]
fn a_key_keeps_many_partial_matches_by_default() {
    let steps =
        json!([{ "name": "placed", "when": "n > 0" }, { "name": "paid", "when": "n = -placed.n", "absent": true }]);
    let pattern = options(json!({ "key": ["k"], "steps": steps, "within": "10m" }));

    let done = run(&pattern, Mock::rows((1..=150).map(|n| event("x", n, n))));
    assert_eq!(rows(&done, "q").len(), 150);
}

#[test]
fn invalid_steps_are_named() {
    let a = json!({ "name": "a", "when": "true" });
    for (steps, expected) in [
        (json!([]), "steps: a pattern needs"),
        (json!([a, a]), "steps.1.name: an earlier step"),
        (json!([{ "name": "a", "when": "true", "absent": true }]), "steps.0.absent: the first step"),
        (json!([{ "name": "b", "when": "a.n > 1" }, a]), "steps.0.when: `a` is not available"),
        (json!([{ "name": "a", "when": "true", "max_times": 3 }]), "steps.0.max_times: a match ends"),
        (json!([{ "name": "a", "when": "true", "times": 0 }]), "steps.0.times: "),
    ] {
        let refusal = refusal::<PatternOptions>(json!({ "steps": steps, "within": "1m" }));
        assert!(refusal.starts_with(expected), "{refusal}");
    }
}

/// A step that takes rows, and the value that must not follow it.
#[derive(Clone, Debug)]
struct Spec {
    /// The value that the step takes. `None` takes any value above that of the previous step's last row.
    value: Option<i64>,
    times: usize,
    extra: usize,
    forbidden: Option<i64>,
}

/// Returns the rows that each step takes from `start` on, by searching for one step after the other.
fn match_from(specs: &[Spec], rows: &[(i64, i64)], start: usize, within: i64) -> Option<Vec<Vec<usize>>> {
    let end = rows.partition_point(|(_, at)| *at <= rows[start].1 + within);
    let fits = |spec: &Spec, before: Option<usize>, row: usize| match spec.value {
        Some(value) => rows[row].0 == value,
        None => before.is_none_or(|before| rows[row].0 > rows[before].0),
    };
    let (mut taken, mut first) = (Vec::<Vec<usize>>::new(), fits(&specs[0], None, start).then_some(start));
    for (index, spec) in specs.iter().enumerate() {
        let before = taken.last().and_then(|rows| rows.last().copied());
        let mut own: Vec<_> = (first?..end).filter(|row| fits(spec, before, *row)).take(spec.times).collect();
        let satisfied = *own.get(spec.times - 1)?;
        first = None;
        for (row, (value, _)) in rows.iter().enumerate().take(end).skip(satisfied + 1) {
            if specs.get(index + 1).is_some_and(|next| fits(next, own.last().copied(), row)) {
                first = Some(row);
                break;
            } else if Some(*value) == spec.forbidden {
                return None;
            } else if own.len() < spec.times + spec.extra && fits(spec, before, row) {
                own.push(row);
            }
        }
        taken.push(own);
    }
    Some(taken)
}

fn brute_force(specs: &[Spec], key: &str, rows: &[(i64, i64)], within: i64, overlap: bool) -> Vec<Vec<Value>> {
    let waits = specs.last().is_some_and(|spec| spec.forbidden.is_some());
    let mut matches: Vec<_> = (0..rows.len()).filter_map(|start| match_from(specs, rows, start, within)).collect();
    matches.sort_by_key(|taken| if waits { None } else { taken.concat().pop() });
    let mut used = BTreeSet::new();
    matches.retain(|taken| {
        let is_kept = overlap || taken.concat().iter().all(|row| !used.contains(row));
        used.extend(taken.concat().into_iter().filter(|_| is_kept));
        is_kept
    });
    let output = |taken: Vec<Vec<usize>>| {
        let times: Vec<_> = taken.concat().into_iter().map(|row| rows[row].1).collect();
        let at = if waits { times[0] + within } else { times[times.len() - 1] };
        let mut output: Vec<Value> = vec![key.into(), second(times[0]).into(), second(at).into()];
        for (spec, own) in specs.iter().zip(taken) {
            let (n, at) = rows[own[own.len() - 1]];
            output.extend([n.into(), second(at).into()]);
            output.extend((spec.times + spec.extra > 1).then_some(Value::Int(own.len() as i64)));
        }
        output
    };
    matches.into_iter().map(output).collect()
}

fn steps(specs: &[Spec]) -> Vec<PatternStep> {
    let mut steps = Vec::new();
    for (index, spec) in specs.iter().enumerate() {
        let rises = index.checked_sub(1).map_or("true".to_owned(), |before| format!("n > s{before}.n"));
        let mut step = PatternStep::new(format!("s{index}"), spec.value.map_or(rises, |value| format!("n = {value}")));
        (step.times, step.max_times) = (Some(spec.times as u32), Some((spec.times + spec.extra) as u32));
        steps.push(step);
        if let Some(value) = spec.forbidden {
            let mut step = PatternStep::new(format!("not{index}"), format!("n = {value}"));
            step.absent = true;
            steps.push(step);
        }
    }
    steps
}

fn spec() -> impl Strategy<Value = Spec> {
    (prop::option::weighted(0.7, 0..3_i64), 1..3_usize, 0..3_usize, prop::option::weighted(0.3, 0..4_i64))
        .prop_map(|(value, times, extra, forbidden)| Spec { value, times, extra, forbidden })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn matches_equal_those_of_a_brute_force_search(
        mut specs in prop::collection::vec(spec(), 1..4),
        input in prop::collection::vec((any::<bool>(), 0..4_i64, 0..4_i64), 20..70),
        within in 1..20_i64,
        overlap: bool,
    ) {
        let last = specs.last_mut().expect("a step");
        last.extra *= usize::from(last.forbidden.is_some());
        // Rows arrive up to three seconds out of order, and some have equal times.
        let input: Vec<_> = input.into_iter().zip(0_i64..)
            .map(|((x, n, delay), at)| (if x { "x" } else { "y" }, n, at / 2 + delay))
            .collect();
        let mock = input.iter().zip(0..).fold(Mock::new(), |mock, ((k, n, at), index)| {
            let mock = mock.row(event(k, *n, *at));
            if index % 7 == 0 { mock.watermark(second(index / 2)).wait(Duration::from_millis(200)) } else { mock }
        });
        let mut pattern = PatternOptions::new(["k"], steps(&specs), Duration::from_secs(within as u64));
        pattern.overlap = overlap;
        let mut found = rows(&run(&pattern, mock), "q");
        found.sort_by_key(|row| row[0].clone());
        let expected = ["x", "y"].map(|key| {
            let mut rows: Vec<_> = input.iter().filter(|row| row.0 == key).map(|row| (row.1, row.2)).collect();
            rows.sort_by_key(|(_, at)| *at);
            brute_force(&specs, key, &rows, within, overlap)
        });
        prop_assert_eq!(found, expected.concat());
    }
}
