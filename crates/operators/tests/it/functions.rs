//! User-defined functions, and those that are called in batches.

use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use squall::testing::{CapturedRow, CompleteOptions, Mock, assert_same_rows, complete_topology};
use squall::{DataType, Value};
use squall_operators::{AlertOptions, BatchFunction, CHANGES, OperatorInput, OperatorOptions};
use squall_sql::EvalError;

use crate::common::{Pipeline, event, fold, options, rejected, result, rows};

/// The number of rows in each call.
type Calls = Arc<Mutex<Vec<usize>>>;

/// Returns 60 / n, and fails for 0.
fn divide(n: &Value) -> Result<Value, String> {
    60_i64.checked_div(n.as_i64().expect("an int")).map(Value::Int).ok_or_else(|| "n is zero".to_owned())
}

fn with_function(function: BatchFunction) -> Pipeline {
    let mut pipeline = Pipeline::new(2, 2);
    function.declare(&mut pipeline.catalog.env.functions);
    pipeline.options.functions.push(function);
    pipeline
}

/// Returns a pipeline in which `f` is [`divide`], called in batches.
fn batched(calls: &Calls) -> Pipeline {
    let calls = Arc::clone(calls);
    with_function(BatchFunction::new("F", &[DataType::Int], DataType::Int, move |_| {
        let calls = Arc::clone(&calls);
        Ok(move |rows: &[Vec<Value>]| {
            calls.lock().expect("no panic").push(rows.len());
            Ok(rows.iter().map(|row| divide(&row[0])).collect())
        })
    }))
}

/// Returns a pipeline in which [`divide`] is an ordinary function.
fn plain(name: &str) -> Pipeline {
    let mut pipeline = Pipeline::new(2, 2);
    let body = |args: &[Value]| divide(&args[0]).map_err(EvalError::new);
    pipeline.catalog.env.functions.register(name, &[DataType::Int], DataType::Int, body);
    pipeline
}

fn input() -> Mock {
    Mock::rows((0..60).map(|index| {
        let mut row = event(["k0", "k1", "k2"][index as usize % 3], index % 7, index);
        (row[0], row[4]) = (index.into(), Value::List(["a".into(), "bcd".into()].into()));
        if index % 11 == 0 {
            row[2] = Value::Null;
        }
        row
    }))
}

#[test]
fn a_batch_function_gives_the_results_and_rejections_of_an_ordinary_one() {
    let window = "FROM TUMBLE(a, at, '20s')";
    for sql in [
        "SELECT id, f(n) AS r, f(f(n) + 1) AS nested FROM a",
        "SELECT id FROM a WHERE id > 5 AND n <> 0 AND f(n) > 15",
        "SELECT id, CASE WHEN n = 0 THEN -1 WHEN f(n) > 20 THEN f(n + 1) ELSE coalesce(n, f(0)) END AS r FROM a",
        "SELECT id, coalesce(TRY_CAST(f(n + 1) AS text), f(0)::text) AS r FROM a WHERE n >= 0",
        "SELECT id, f(length(tag)) AS r FROM a CROSS JOIN UNNEST(tags) AS t(tag) WHERE f(id + 1) > 2",
        "SELECT id, site, f(floor::int) AS r FROM a JOIN sites ON sites.k = 'k' || f(id + 30)",
        "SELECT f(n) AS r, count(*) AS c FROM a GROUP BY f(n)",
        "SELECT k, f(count(*)) AS r FROM a GROUP BY k HAVING f(count(*)) > 0",
        &format!(
            "SELECT f(n + 1) AS r, sum(f(id + 1)) FILTER (WHERE f(n + 2) > 9) AS s {window} GROUP BY 1, window_end"
        ),
        &format!("SELECT k, f(sum(f(n + 1)) % 50 + 1) AS r {window} GROUP BY k, window_end HAVING f(count(*)) > 8"),
        "SELECT a.id, b.id AS other FROM a JOIN b ON f(a.id + 1) = b.id WHERE a.id <> b.id AND f(a.id - b.id) > 2",
        "SELECT id, sum(f(id + 1)) OVER (PARTITION BY k ORDER BY at) AS s FROM a",
    ] {
        let run = |pipeline: Pipeline| {
            let pipeline = pipeline.query("q", sql);
            let schema = pipeline.catalog.streams["q"].clone();
            let done = pipeline.run(input(), input());
            let mut rows = result(&done, "q", &schema);
            rows.sort();
            (rows, Vec::from_iter(rejected(&done).into_iter().map(|(_, reason)| reason)))
        };
        let expected = run(plain("f"));
        assert!(!expected.0.is_empty(), "{sql}");
        assert_eq!(run(batched(&Calls::default())), expected, "{sql}");
    }
}

#[test]
fn calls_get_up_to_a_thousand_rows_and_keep_their_order() {
    let calls = Calls::default();
    let mut pipeline = batched(&calls);
    pipeline.builder = Pipeline::new(1, 1).builder;
    let input = Mock::rows((1..=5_000).map(|n| event("x", n, 0)));
    let done = pipeline.query("q", "SELECT n, f(n) AS r FROM a").run(input, Mock::new());
    assert!(rows(&done, "q").into_iter().eq((1..=5_000).map(|n: i64| vec![n.into(), (60 / n).into()])));
    let calls = calls.lock().expect("no panic");
    assert!(calls.iter().sum::<usize>() == 5_000 && calls.len() < 100, "{calls:?}");
    assert!(calls.iter().all(|rows| (1..=1_000).contains(rows)), "{calls:?}");
}

#[test]
fn the_result_of_a_group_is_removed_as_it_was_emitted() {
    let counter = BatchFunction::new("next", &[DataType::Int], DataType::Int, |_| {
        let mut numbers = 0_i64..;
        Ok(move |rows: &[Vec<Value>]| Ok(numbers.by_ref().take(rows.len()).map(|n| Ok(Value::Int(n))).collect()))
    });
    let mut pipeline = with_function(counter);
    pipeline.options.changes = true;
    let sql = "SELECT k, count(*) AS c, next(count(*)) AS r FROM a GROUP BY k HAVING k <> 'k0' OR count(*) < 5";
    let done = pipeline.query("q", sql).run(input(), Mock::new());
    let remaining = fold(done.rows("q", CHANGES).iter().map(CapturedRow::values));
    assert_same_rows(Vec::from_iter(remaining.iter().map(|row| row[..2].to_vec())), [("k1", 20), ("k2", 20)]);
}

#[test]
fn places_that_cannot_wait_for_a_call_are_refused_with_a_reason() {
    let catalog = batched(&Calls::default()).catalog;
    for (sql, reason) in [
        ("SELECT a.id FROM a JOIN b ON f(a.n + b.n) > 1", "for each pair"),
        ("SELECT id FROM a JOIN sites ON f(floor::int) = n", "for each pair"),
        ("SELECT f(c) FROM (SELECT count(*) AS c FROM a) t", "cannot read an updating result"),
        ("SELECT id FROM a JOIN (VALUES (f(1))) v(n) USING (n)", "constant"),
    ] {
        let errors = squall_sql::plan(sql, &catalog).expect_err(sql);
        assert!(errors[0].message.contains(reason), "{sql}: {errors:?}");
    }
    let alert = options::<AlertOptions>(serde_json::json!({ "key": ["k"], "when": "f(n) > 1" }));
    let error = alert.plan(&OperatorInput::live(&catalog.streams["a"], &catalog.env)).expect_err("no query");
    assert!(error.message.contains("only a query"), "{error}");

    let running = plain("f").query("t", "SELECT k, f(count(*)) AS r FROM a GROUP BY k").catalog;
    let errors = squall_sql::plan("SELECT sum(r) FROM t", &running).expect_err("the removal could differ");
    assert!(errors[0].message.contains("cannot be removed"), "{errors:?}");
}

#[test]
fn a_function_that_cannot_be_opened_prevents_the_start() {
    type Caller = fn(&[Vec<Value>]) -> squall::Result<Vec<Result<Value, String>>>;
    let broken =
        BatchFunction::new("f", &[DataType::Int], DataType::Int, |_| Err::<Caller, _>("no such script".into()));
    let mut missing = batched(&Calls::default());
    missing.options.functions.clear();
    for (pipeline, cause) in [(with_function(broken), "no such script"), (missing, "QueryOptions::functions")] {
        let builder = pipeline.query("q", "SELECT f(n) FROM a").builder;
        let error = format!("{:?}", complete_topology(builder, CompleteOptions::new()).err());
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn a_registered_function_replaces_an_aggregate_of_its_name() {
    let pipeline = plain("max").query("q", "SELECT max(n) FROM a");
    assert_same_rows(rows(&pipeline.run(Mock::rows([event("x", 4, 0)]), Mock::new()), "q"), [(15,)]);

    let pipeline = plain("median").query("q", "SELECT median(n), sum(MEDIAN(n)) AS s FROM a GROUP BY median(n)");
    assert_eq!(pipeline.catalog.streams["q"].columns[0].name, "median");
    assert_same_rows(rows(&pipeline.run(Mock::rows([event("x", 4, 0)]), Mock::new()), "q"), [(15, 15)]);
}

#[test]
fn a_batch_function_whose_arguments_keep_changing_fails_instead_of_looping() {
    let (mut pipeline, counter) = (batched(&Calls::default()), AtomicI64::new(1));
    let next = move |_: &[Value]| Ok(Value::Int(counter.fetch_add(1, Relaxed)));
    pipeline.catalog.env.functions.register("next", &[DataType::Int], DataType::Int, next);
    let builder = pipeline.query("q", "SELECT f(next(n)) AS r FROM a").builder;
    let options = CompleteOptions::new().mock("a", Mock::rows([event("x", 1, 1)]).replay(false));
    let done = complete_topology(builder, options).expect("it runs");
    let errors: String = done.metrics().components.iter().filter_map(|it| it.total.errors.last.clone()).collect();
    assert!(errors.contains("differ between evaluations"), "{errors}");
}
