//! The `onnx` bolt. `../reference/onnx` has the models, onnxruntime's results, and their script.

use std::collections::BTreeMap;

use serde_json::json;
use squall::Value;
use squall::testing::{Completed, Mock};
use squall_operators::OnnxOptions;

use crate::common::{Pipeline, options, refusal, rejected, rows, second};

fn path(model: &str) -> String {
    format!("{}/tests/reference/onnx/{model}.onnx", env!("CARGO_MANIFEST_DIR"))
}

fn settings(model: &str, outputs: serde_json::Value) -> serde_json::Value {
    json!({ "model": path(model), "features": ["n", "x"], "outputs": outputs, "batch_size": 8 })
}

fn input(data: &[(i64, Value)]) -> Mock {
    let row = |((n, x), at): (&(i64, Value), i64)| {
        vec![at.into(), "k".into(), (*n).into(), x.clone(), Value::Null, second(at).into()]
    };
    Mock::rows(data.iter().zip(0..).map(row))
}

/// Returns a pipeline whose rows keep their order, although its operator has more tasks than its input.
fn in_order() -> Pipeline {
    let mut pipeline = Pipeline::new(1, 1);
    pipeline.options.spreads_rows = Some(false);
    pipeline
}

/// Runs the bolt over rows with the columns `n` and `x`.
fn run(settings: serde_json::Value, data: &[(i64, Value)]) -> Completed {
    in_order().operator("a", &options::<OnnxOptions>(settings), true).run(input(data), Mock::new())
}

fn column(done: &Completed, index: usize) -> Vec<Value> {
    rows(done, "q").iter().map(|row| row[index].clone()).collect()
}

fn reference() -> serde_json::Value {
    serde_json::from_str(include_str!("../reference/onnx/results.json")).expect("valid JSON")
}

/// Runs each model over the `rows` of `results`, and compares every output with the one in `results`.
fn assert_equal_to_onnxruntime(results: &serde_json::Value, models: &[&str]) {
    let data: Vec<(Option<f64>, Option<f64>)> =
        serde_json::from_value(results["rows"].clone()).expect("pairs of numbers");
    let row = |&(n, x): &(Option<f64>, Option<f64>)| {
        vec![0.into(), "k".into(), n.map(|n| n as i64).into(), x.into(), Value::Null, second(0).into()]
    };

    for model in models {
        let expected: BTreeMap<String, Vec<serde_json::Value>> =
            serde_json::from_value(results[model].clone()).expect("the results of the model");
        let outputs: BTreeMap<_, _> = expected.keys().enumerate().map(|(at, name)| (format!("y{at}"), name)).collect();
        let pipeline = in_order().operator("a", &options::<OnnxOptions>(settings(model, json!(outputs))), true);
        let done = pipeline.run(Mock::rows(data.iter().map(row)), Mock::new());

        for (at, (name, expected)) in expected.iter().enumerate() {
            let found = column(&done, 6 + at);
            assert_eq!(found.len(), expected.len());
            for (found, expected) in found.iter().zip(expected) {
                let is_equal = match found {
                    Value::Null => expected.is_null(),
                    Value::Float(found) => {
                        expected.is_f64() && (found - expected.as_f64().expect("a float")).abs() < 1e-5
                    }
                    Value::Int(found) => expected.as_i64() == Some(*found),
                    other => other.as_str().is_some_and(|found| expected == found),
                };
                assert!(is_equal, "{model} {name}: {found:?}, but onnxruntime has {expected}");
            }
        }
    }
}

#[test]
fn scikit_learn_models_equal_onnxruntime() {
    let models = ["logistic", "scaled", "tree", "forest", "boosted", "mlp", "linear", "named_logistic", "named_mlp"];
    assert_equal_to_onnxruntime(&reference(), &models);
}

#[test]
fn default_exports_of_classifiers_equal_onnxruntime() {
    assert_equal_to_onnxruntime(&reference(), &["zipmap_and_scaler", "zipmap_numbered", "zipmap_named"]);
}

#[test]
fn tree_regressors_equal_onnxruntime() {
    let models = ["tree_regressor", "forest_regressor", "boosted_regressor", "histogram_regressor"];
    assert_equal_to_onnxruntime(&reference(), &models);
}

#[test]
fn imputers_equal_onnxruntime() {
    assert_equal_to_onnxruntime(&reference(), &["imputed", "imputed_x", "imputed_ones"]);
    assert_equal_to_onnxruntime(&reference()["gaps"], &["imputed", "imputed_x"]);
}

#[test]
fn only_null_and_nan_are_imputed() {
    let data = [Value::Null, f64::NAN.into(), f64::INFINITY.into(), 1e39.into()].map(|x| (2, x));
    let labels = column(&run(settings("imputed", json!({ "y": "output_label" })), &data), 6);
    let expected = Value::from(reference()["gaps"]["imputed"]["output_label[0]"][0].as_str().unwrap());
    assert_eq!(labels, [expected.clone(), expected, Value::Null, Value::Null]);

    // A tree would send a NaN that nothing has imputed to an arbitrary leaf.
    let mut partial = settings("imputed_x_tree", json!({ "y": "variable" }));
    partial["features"] = json!(["nullif(n, 0)", "x"]);
    let found = column(&run(partial, &[(0, 1.0.into()), (1, Value::Null)]), 6);
    assert!(found[0].is_null() && !found[1].is_null(), "{found:?}");
}

#[test]
fn unusable_features_give_null_and_keep_the_order() {
    let values = [Value::Null, 3.0.into(), f64::NAN.into(), f64::INFINITY.into(), 1e39.into(), (-3.0).into()];
    let data: Vec<_> = values.into_iter().cycle().take(18).map(|x| (0, x)).collect();
    let done = run(settings("logistic", json!({ "y": "label" })), &data);
    assert_eq!(column(&done, 0), (0..18).map(Value::Int).collect::<Vec<_>>());
    let labels = [None, Some(1), None, None, None, Some(0)].repeat(3);
    assert_eq!(column(&done, 6).iter().map(Value::as_i64).collect::<Vec<_>>(), labels);
}

#[test]
fn a_model_for_one_row_runs_and_nan_becomes_null() {
    let done = run(settings("root_of_one_row", json!({ "y": "Y[0]" })), &[4, -1, 9].map(|n| (n, 0.0.into())));
    assert_eq!(column(&done, 6), [2.0.into(), Value::Null, 3.0.into()]);
}

#[test]
fn only_the_rows_that_fail_are_rejected() {
    let mut settings = settings("lookup", json!({ "y": "Y[0]" }));
    settings["features"][1] = json!("0 / (n - 1)");
    let done = run(settings, &[0, 99, 1, 2].map(|n| (n, Value::Null)));
    assert_eq!(column(&done, 6), [10.0.into(), 30.0.into()]);
    let rejected = rejected(&done);
    assert_eq!(rejected.len(), 2);
    assert!(rejected.iter().any(|(row, reason)| row.contains("\"n\":99") && reason.starts_with("the model failed")));
    assert!(rejected.iter().any(|(_, reason)| reason.contains("zero")), "{rejected:?}");
}

#[test]
fn all_tasks_score_rows_and_windows_after_the_bolt_get_every_row() {
    let options = options::<OnnxOptions>(settings("logistic", json!({ "y": "label" })));
    let mut pipeline = Pipeline::new(1, 1).operator("a", &options, true);
    let mut schema = pipeline.catalog.streams["a"].clone();
    schema.columns.push(squall::Column::new("y", squall::DataType::Int));
    pipeline.catalog.streams.insert("q".into(), schema);
    let sql = "SELECT sum(y) FROM TUMBLE(q, at, INTERVAL '10 seconds') GROUP BY window_start";
    let done = pipeline.query("w", sql).run(input(&vec![(5, 1.0.into()); 20]), Mock::new());
    assert_eq!(rows(&done, "w"), [[Value::Int(10)], [Value::Int(10)]]);

    // The input has one task, and the bolt three.
    let tasks = &done.metrics().component("q").expect("declared").tasks;
    assert_eq!(tasks.iter().filter(|task| task.metrics.executed > 0).count(), 3);
}

#[test]
fn mistakes_are_reported_with_their_fix() {
    let refused = |model: &str, key: &str, value: serde_json::Value| {
        let mut settings = settings(model, json!({ "y": "label" }));
        settings[key] = value;
        refusal::<OnnxOptions>(settings)
    };
    let model = |name: &str| refused(name, "batch_size", json!(1));
    let output = |name: &str| refused("logistic", "outputs", json!({ "y": name }));
    let class = |name: &str| refused("zipmap_numbered", "outputs", json!({ "y": name }));
    let cases = [
        (model("svm"), "unsupported operator \"SVMRegressor\" (export the model without it"),
        (model("maximum_of_trees"), "does not predict the plain sum of its trees"),
        (class("output_probability[0]"), "choose from output_probability[1], output_probability[2], output_prob"),
        (class("output_probability"), "has a value for each class"),
        (model("root_of_eight_rows"), "model: the model's input has the shape [8, 2]; export it with"),
        (model("absent"), "model: cannot read "),
        (refused("", "model", json!(path("../write_results").replace(".onnx", ".py"))), "not an ONNX model"),
        (refused("tree", "features", json!(["n"])), "features: the model takes 2 features, but `features` lists 1"),
        (refused("tree", "features", json!(["n", "k"])), "features.1: expected a number"),
        (refused("tree", "batch_size", json!(0)), "batch_size: "),
        (refused("tree", "outputs", json!({})), "outputs: list a column"),
        (refused("tree", "outputs", json!({ "n": "label" })), "two columns named `n`"),
        (output("score"), "outputs.y: the model has no output \"score\"; its outputs are [\"label\", \"prob"),
        (output("probabilities"), "choose from probabilities[0] to probabilities[1]"),
        (output("probabilities[2]"), "has the shape [N, 2]"),
    ];
    for (found, expected) in cases {
        assert!(found.contains(expected), "{found}");
    }
}
