//! The `anomaly` and `learn` bolts. `../reference` has the results of Python's `river`, and their script.

use serde_json::json;
use squall::Value;
use squall::testing::{Completed, Mock};
use squall_operators::{AnomalyOptions, LearnOptions, OperatorOptions};

use crate::common::{Pipeline, options, refusal, rejected, rows, second};

/// Runs an operator over rows with the columns `id` (the label), `n` and `x`.
fn run<T: OperatorOptions>(settings: serde_json::Value, data: &[(Value, i64, Value)]) -> Completed {
    let row = |((id, n, x), at): (&(Value, i64, Value), i64)| {
        vec![id.clone(), "k".into(), (*n).into(), x.clone(), Value::Null, second(at).into()]
    };
    Pipeline::new(1, 1)
        .operator("a", &options::<T>(settings), true)
        .run(Mock::rows(data.iter().zip(0..).map(row)), Mock::new())
}

fn scores(done: &Completed) -> Vec<Option<f64>> {
    rows(done, "q").iter().map(|row| row[6].as_f64()).collect()
}

/// Returns synthetic rows, the same as the reference script makes. One in 25 is an outlier, and has the label 1.
fn data(count: usize) -> Vec<(Value, i64, Value)> {
    let mut state = 1_u64;
    let mut next = move || {
        state = state * 48_271 % 2_147_483_647;
        state
    };
    let row = |_| {
        let label = next() % 25 == 0;
        let mut value = || if label { next() % 1_000 } else { 300 + next() % 100 + next() % 100 };
        (i64::from(label).into(), value() as i64, (value() as f64 / 1_000.0).into())
    };
    (0..count).map(row).collect()
}

fn river(name: &str) -> serde_json::Value {
    serde_json::from_str::<serde_json::Value>(include_str!("../reference/river.json")).expect("valid JSON")[name].take()
}

/// Compares every tenth score with river's.
fn assert_equals_river(name: &str, done: &Completed) {
    let expected: Vec<Option<f64>> = serde_json::from_value(river(name)).expect("numbers");
    let found: Vec<_> = scores(done).into_iter().step_by(10).collect();
    assert_eq!(found.len(), expected.len());
    for (found, expected) in found.into_iter().zip(expected) {
        let is_close = found.zip(expected).map_or(found == expected, |(a, b)| (a - b).abs() < 1e-6);
        assert!(is_close, "{name}: {found:?}, but river has {expected:?}");
    }
}

#[test]
fn deterministic_models_equal_river() {
    let data = data(600);
    assert_equals_river("zscore", &run::<AnomalyOptions>(json!({ "features": ["x"], "window": 50 }), &data));
    let logistic = json!({ "model": "logistic", "features": ["n", "x"], "label": "id = 1", "l2": 0.1 });
    assert_equals_river("logistic", &run::<LearnOptions>(logistic, &data));
    let linear = json!({ "model": "linear", "key": ["k"], "features": ["n", "x"], "label": "n * 0.5 - x * 100 + id" });
    assert_equals_river("linear", &run::<LearnOptions>(linear, &data));
    let unscaled = json!({ "model": "linear", "features": ["x"], "label": "n", "scale": false, "learning_rate": 0.05 });
    assert_equals_river("unscaled", &run::<LearnOptions>(unscaled, &data));
}

#[test]
fn half_space_trees_rank_outliers_as_well_as_river() {
    let data = data(4_000);
    let settings = json!({ "method": "half_space_trees", "features": ["n", "x"], "ranges": [[0, 1000], [0, 1]] });
    let scores = scores(&run::<AnomalyOptions>(settings, &data));
    assert_eq!(scores.iter().position(Option::is_some), Some(250));
    let with_label = |label: i64| -> Vec<f64> {
        data.iter().zip(&scores).filter(|(row, _)| row.0 == label.into()).filter_map(|(_, score)| *score).collect()
    };
    let (outliers, normal) = (with_label(1), with_label(0));
    let wins = outliers.iter().flat_map(|a| normal.iter().map(move |b| f64::from(a > b) + f64::from(a == b) / 2.0));
    let auc = wins.sum::<f64>() / (outliers.len() * normal.len()) as f64;
    let expected = river("half_space_trees_auc").as_f64().expect("a number");
    assert!((auc - expected).abs() < 0.02, "the ROC AUC is {auc}, but river has {expected}");
}

#[test]
fn unusable_values_get_no_score_and_do_not_change_the_model() {
    let clean = data(300);
    let unusable = [Value::Null, f64::NAN.into(), f64::INFINITY.into(), 1e300.into()];
    let mut messy = clean.clone();
    messy.splice(100..100, unusable.map(|x| (1.into(), 1, x)));
    type Row = (Value, i64, Value);
    let check = |run: &dyn Fn(&[Row]) -> Completed| {
        let (done, mut expected) = (run(&messy), scores(&run(&clean)));
        expected.splice(100..100, [None; 4]);
        assert_eq!(scores(&done), expected);
        assert_eq!(done.metrics().component("q").expect("q").user.counters["incomplete"], 4);
    };
    check(&|data| run::<AnomalyOptions>(json!({ "features": ["x"] }), data));
    let trees = json!({ "method": "half_space_trees", "features": ["x"], "ranges": [[0, 1]], "window": 50 });
    check(&|data| run::<AnomalyOptions>(trees.clone(), data));
    check(&|data| run::<LearnOptions>(json!({ "model": "logistic", "features": ["n", "x"], "label": "id" }), data));
}

#[test]
fn only_valid_labels_train_the_model() {
    let data = [1.into(), Value::Null, 7.into(), Value::Null].map(|label| (label, 0, 1.0.into()));
    let done = run::<LearnOptions>(json!({ "model": "logistic", "features": ["x"], "label": "id" }), &data);
    let scores = scores(&done);
    assert!(
        scores.len() == 3 && scores[0] == Some(0.5) && scores[1] > scores[0] && scores[2] == scores[1],
        "{scores:?}"
    );
    assert!(rejected(&done)[0].1.starts_with("the label is 7"));
}

#[test]
fn an_outlier_leaves_no_trace_once_it_has_left_the_window() {
    let values = [1.0, 1e18, 5.0, 5.0, 5.0, 5.0, 6.0, 4.0, 8.0];
    let scores = scores(&run::<AnomalyOptions>(
        json!({ "features": ["x"], "window": 3 }),
        &values.map(|x| (0.into(), 0, x.into())),
    ));
    assert_eq!(scores[5..7], [Some(0.0), Some(1e9)]);
    assert!(scores[8].is_some_and(|score| (score - 3.0).abs() < 1e-9), "{scores:?}");
}

#[test]
fn invalid_options_are_named() {
    for (settings, expected) in [
        (json!({ "features": ["n", "x"] }), "features: `zscore` takes one"),
        (json!({ "features": ["k"] }), "features.0: expected a number or a boolean, found text"),
        (json!({ "features": ["n"], "output": "x" }), "output: the output would have two columns"),
        (json!({ "features": ["n"], "trees": 5 }), "trees: this option needs"),
        (json!({ "features": ["n"], "method": "half_space_trees" }), "ranges: "),
        (json!({ "features": ["n"], "method": "half_space_trees", "ranges": [[1, 1]] }), "ranges: "),
    ] {
        let refusal = refusal::<AnomalyOptions>(settings);
        assert!(refusal.starts_with(expected), "{refusal}");
    }
}
