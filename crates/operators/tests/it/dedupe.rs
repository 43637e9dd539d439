//! The `dedupe` bolt.

use std::time::Duration;

use squall::testing::{Completed, Mock};
use squall_operators::{DedupeOptions, DedupeTime, OperatorInput, OperatorOptions as _};
use squall_sql::Environment;

use crate::common::{Pipeline, catalog, event, plan, rows, second};

const MINUTE: Duration = Duration::from_secs(60);

/// Returns column `n` of the rows that pass.
fn passed(options: &DedupeOptions, input: Mock) -> (Vec<i64>, Completed) {
    let done = Pipeline::new(1, 1).operator("a", options, true).run(input, Mock::new());
    let mut numbers: Vec<_> = rows(&done, "q").iter().filter_map(|row| row[2].as_i64()).collect();
    numbers.sort_unstable();
    (numbers, done)
}

#[test]
fn event_time_results_do_not_depend_on_watermarks() {
    let input = [("x", 1, 10), ("y", 2, 10), ("x", 3, 5), ("x", 4, 69), ("x", 5, 70), ("x", 6, 100), ("y", 7, 100)];
    for has_watermarks in [false, true] {
        let mock = input.iter().fold(Mock::new(), |mock, (k, n, at)| {
            let mock = mock.row(event(k, *n, *at)).wait(MINUTE);
            if has_watermarks { mock.watermark(second(at - 5)) } else { mock }
        });
        let (numbers, done) = passed(&DedupeOptions::new(["k"], MINUTE), mock);
        assert_eq!(numbers, [1, 2, 5, 7]);
        assert_eq!(done.metrics().component("q").expect("q").user.counters["duplicates"], 3);
    }
}

#[test]
fn an_earlier_row_is_a_duplicate_only_if_it_is_close_to_a_passed_one() {
    let input = [(1, 3_600), (2, 0), (3, 1_800), (4, 1_741), (5, 1_740), (6, 59), (7, 3_659)];
    let mock = input.iter().fold(Mock::new(), |mock, (n, at)| mock.row(event("x", *n, *at)));
    assert_eq!(passed(&DedupeOptions::new(["k"], MINUTE), mock).0, [1, 2, 3, 5]);
}

#[test]
fn processing_time_runs_from_the_row_that_passed() {
    let mut options = DedupeOptions::new(["k", "at"], MINUTE);
    options.time = Some(DedupeTime::Processing);
    let input = (1..=4).fold(Mock::new(), |mock, n| mock.row(event("x", n, 0)).wait(Duration::from_secs(40)));
    assert_eq!(passed(&options, input.row(event("x", 5, 1))).0, [1, 3, 5]);
}

#[test]
fn invalid_options_are_named() {
    let schema = &catalog().streams["a"];
    let env = Environment::default();
    let error = |options: DedupeOptions, schema| options.plan(&OperatorInput::live(schema, &env)).expect_err("invalid");
    assert!(error(DedupeOptions::new(["tag"], MINUTE), schema).message.contains(r#"did you mean "tags""#));
    assert_eq!(error(DedupeOptions::new(["k", "k"], MINUTE), schema).option, "key");
    assert_eq!(error(DedupeOptions::new(["k"], Duration::ZERO), schema).option, "within");
    let (untimed, updates) = (plan("SELECT k FROM a"), plan("SELECT k FROM a GROUP BY k"));
    let mut by_event_time = DedupeOptions::new(["k"], MINUTE);
    by_event_time.time = Some(DedupeTime::Event);
    assert_eq!(error(by_event_time, untimed.output()).option, "time");
    assert_eq!(error(DedupeOptions::new(["k"], MINUTE), updates.output()).option, "input");
}
