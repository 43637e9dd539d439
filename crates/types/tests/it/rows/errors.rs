//! Tests the codes and messages of row errors.

use squall_types::RowError;
use squall_types::topology::Fields;

fn errors() -> [RowError; 3] {
    [
        RowError::NoSuchPosition { index: 2, width: 2 },
        RowError::NoSuchField { field: "count".to_owned(), fields: Fields::new(["word", "n"]) },
        RowError::WrongType { field: "n".to_owned(), expected: "int", found: "string" },
    ]
}

#[test]
fn codes_never_change() {
    assert_eq!(errors().map(|error| error.code().to_string()), ["SQ2001", "SQ2002", "SQ2003"]);
}

#[test]
fn messages_name_the_field_and_the_problem() {
    let expected = [
        "no field at position 2: the row has 2 values",
        r#"no field "count"; the stream has word, n"#,
        r#"field "n" is of type string, not int"#,
    ];
    assert_eq!(errors().map(|error| error.to_string()), expected);
}
