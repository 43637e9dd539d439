//! Tests the codes and messages of the test kit's errors.

use std::time::Duration;

use squall::testing::CompleteError;

fn errors() -> Vec<CompleteError> {
    let (component, fields) = (|| "sentences".into(), "text".to_owned());
    vec![
        CompleteError::NotASpout { component: "split".into() },
        CompleteError::NotABolt { component: component() },
        CompleteError::MockStream {
            component: component(),
            row: 2,
            stream: "titles".into(),
            known: "default".to_owned(),
        },
        CompleteError::MockRow { component: component(), row: 0, stream: "default".into(), values: 2, fields },
        CompleteError::MockDirect { component: component(), row: 0, stream: "default".into(), direct: true },
        CompleteError::MockDirect { component: component(), row: 0, stream: "default".into(), direct: false },
        CompleteError::Unfinished { limit: Duration::from_secs(86_400), pending: 3 },
    ]
}

#[test]
fn codes_never_change() {
    let numbers: Vec<_> = errors().iter().filter_map(|error| Some(error.code()?.number())).collect();
    assert_eq!(numbers, [2801, 2801, 2802, 2802, 2802, 2802, 2803]);
}

#[test]
fn messages_name_the_component_and_the_problem() {
    let expected = [
        "split is a bolt: only a spout can be mocked",
        "sentences is a spout or sink: only a bolt's tuples can be failed, delayed or made to panic",
        r#"row 2 of the mock for sentences is on stream "titles", which is undeclared; declared streams: default"#,
        r#"row 0 of the mock for sentences has 2 values, but stream "default" has the fields text"#,
        r#"row 0 of the mock for sentences names no receiver, but stream "default" is direct"#,
        r#"row 0 of the mock for sentences names a receiver, but stream "default" is not direct"#,
        "after 86400s of simulated time the topology is still running, with 3 roots pending",
    ];
    assert_eq!(errors().iter().map(ToString::to_string).collect::<Vec<_>>(), expected);
}
