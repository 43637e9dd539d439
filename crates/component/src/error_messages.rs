//! Tests the codes and messages of the runtime's errors.

use std::error::Error;

use squall_types::{Code, TaskId};

use crate::api::ContextError;
use crate::output::{EmitError, RouteError};
use crate::program::StartError;

fn emit_errors() -> Vec<(Code, String)> {
    let (stream, fields) = (|| "default".to_owned(), || "word, count".to_owned());
    let errors = [
        EmitError::NoSuchStream { stream: 1 },
        EmitError::WrongWidth { stream: stream(), fields: fields(), values: 1 },
        EmitError::OtherFields { stream: stream(), fields: fields(), found: "word".to_owned() },
        EmitError::Directness { stream: "orders".to_owned(), direct: true },
        EmitError::Directness { stream: stream(), direct: false },
        EmitError::NoSuchReceiver { stream: "orders".to_owned(), task: 7 },
    ];
    let emitted = errors.iter().map(|error| (error.code(), shown(error)));
    let routed = [
        RouteError::PastTheEnd { stream: "orders".to_owned(), index: 3, tasks: 3 },
        RouteError::Panicked { stream: "orders".to_owned(), panic: "panicked: no such desk".to_owned() },
    ];
    emitted.chain(routed.iter().map(|error| (error.code(), shown(error)))).collect()
}

fn context_errors() -> Vec<(Code, String)> {
    let not_a_number = serde_json::from_value::<u32>("many".into()).expect_err("it is a string");
    let errors = [
        ContextError::NoSuchStream {
            component: "split".into(),
            stream: "problem".to_owned(),
            declared: "default, problems".to_owned(),
        },
        ContextError::NoSuchSetting { component: "lookup".into(), key: "server".to_owned() },
        ContextError::BadSetting { component: "lookup".into(), key: "in_flight".to_owned(), source: not_a_number },
    ];
    errors.iter().map(|error| (error.code(), shown(error))).collect()
}

fn start_errors() -> Vec<(Code, String)> {
    let refused = "Connection refused (os error 111)".to_owned();
    let errors = [
        StartError::Prepare { component: "lookup".into(), task: TaskId::new(4), what: refused, code: None },
        StartError::NoGrouping { component: "desks".into(), name: "large-first".to_owned() },
        StartError::NoThread(std::io::Error::other("Resource temporarily unavailable (os error 11)")),
        StartError::LaneEnded,
    ];
    errors.iter().map(|error| (error.code(), shown(error))).collect()
}

/// Returns an error's message with its causes, as an operator sees it.
fn shown(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text += &format!(": {error}");
        cause = error.source();
    }
    text
}

#[test]
fn codes_never_change() {
    let numbers = |errors: Vec<(Code, String)>| errors.iter().map(|(code, _)| code.number()).collect::<Vec<_>>();
    assert_eq!(numbers(emit_errors()), [2101, 2102, 2103, 2104, 2104, 2105, 2106, 2106]);
    assert_eq!(numbers(context_errors()), [2201, 2202, 2203]);
    assert_eq!(numbers(start_errors()), [2401, 2402, 2403, 2404]);
}

#[test]
fn messages_include_their_causes() {
    let expected = [
        "emitted on stream number 1, but the component declares no such stream",
        r#"emitted 1 values on stream "default", which has the fields word, count"#,
        r#"emitted a row with fields word on stream "default", which has the fields word, count"#,
        r#"stream "orders" is direct: use emit_direct"#,
        r#"stream "default" is not direct: use emit"#,
        r#"task 7 does not subscribe to stream "orders""#,
        r#"a custom grouping of stream "orders" chose index 3, but its bolt has 3 task(s), from index 0"#,
        r#"a custom grouping of stream "orders" panicked: no such desk"#,
        r#"split declares no stream "problem"; it declares default, problems"#,
        r#"lookup has no setting "server""#,
        r#"setting "in_flight" of lookup is invalid: invalid type: string "many", expected u32"#,
        "lookup (task 4) can't be prepared: Connection refused (os error 111)",
        r#"desks is grouped by "large-first", which the program does not implement"#,
        "cannot start a thread: Resource temporarily unavailable (os error 11)",
        "a lane ended before it was ready: this is a bug in Squall",
    ];
    let errors = [emit_errors(), context_errors(), start_errors()].concat();
    assert_eq!(errors.into_iter().map(|(_, message)| message).collect::<Vec<_>>(), expected);
}
