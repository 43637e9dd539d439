//! Declared and inferred records, maps and lists.

use std::io::Cursor;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;
use squall::{Column, DataType};
use squall_formats::infer_stream;
use squall_types::Shape;

use crate::support::{read, rows};

#[test]
fn members_are_converted_like_fields() {
    let options =
        json!({ "timezone": "+02:00", "fields": { "l": "record(n int, at timestamp, d date, m map(bytes))[]" } });
    let input = r#"{"l":[{"n":"1","at":"2026-01-31 02:00","d":"2026-01-31","other":1},null,{"m":{"k":"AP8="}}]}
                   {"l":[{},{"n":1.5}]}
                   {"l":{}}"#;
    let batch = read(options, input);

    let first = r#"{"at":"2026-01-31T00:00:00Z","d":"2026-01-31","m":null,"n":1}"#;
    assert_eq!(rows(&batch), [format!(r#"[{first},null,{{"at":null,"d":null,"m":{{"k":"AP8="}},"n":null}}]"#)]);
    assert!(batch.rejected()[0].reason.starts_with("field `l`: item 2: member \"n\""));
    assert!(batch.rejected()[1].reason.contains("expected an array"));

    let cell = read(json!({ "format": "csv", "fields": { "m": "map(int)" } }), "m\n\"{\"\"a\"\": 1}\"\n");
    assert_eq!(rows(&cell), [r#"{"a":1}"#]);
}

#[test]
fn inference_finds_the_narrowest_type() {
    let many = Vec::from_iter((0..300).map(|key| format!("{{\"k{key}\":1}}"))).join(",");
    for (items, expected) in [
        ("1, null, 0.5", "list(decimal)"),
        (r#"1, "1""#, "list(json)"),
        ("[], [1e3]", "list(float)[]"),
        (r#"{"b":"2026-01-31"}, {"a b":{}, "b":"2026-01-31T10:00:00Z"}"#, r#"record(b timestamp, "a b" json)[]"#),
        (&many, "map(int)[]"),
    ] {
        let sample = infer_stream(Cursor::new(format!("{{\"l\":[{items}]}}\n").repeat(2)), "a.jsonl").unwrap();
        assert_eq!(sample.options.fields.columns()[0].data_type.to_string(), expected);
    }
}

#[test]
fn an_invalid_type_names_its_cause() {
    for (text, cause) in [
        ("record(a int, a int)", "twice"),
        ("record()", "a member's name"),
        ("map(money)", "unknown type"),
        (&"map(".repeat(100_000), "levels deep"),
        (&format!("int{}", "[]".repeat(40)), "levels deep"),
    ] {
        assert!(text.parse::<DataType>().unwrap_err().to_string().contains(cause), "{text:.40}");
    }
}

fn any_type() -> impl Strategy<Value = DataType> {
    let scalars = vec![DataType::Text, DataType::Json, DataType::Date, DataType::decimal(9, 2).unwrap()];

    prop::sample::select(scalars).prop_recursive(4, 20, 3, |part| {
        let members = prop::collection::btree_map("[a\"я ,(<]{0,3}", part.clone(), 1..4)
            .prop_map(|all| Shape::Record(all.into_iter().map(|(name, part)| Column::new(name, part)).collect()));
        let shape = prop_oneof![members, part.clone().prop_map(Shape::Map), part.clone().prop_map(Shape::List)];

        prop_oneof![shape.prop_map(DataType::nested), part.prop_map(DataType::any_list_of)].prop_map(Result::unwrap)
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_type_is_read_back_from_its_whole_text_only(data_type in any_type(), cut: prop::sample::Index) {
        let text = data_type.declaration();
        prop_assert_eq!(text.parse(), Ok(data_type));
        prop_assert_ne!(text[..text.floor_char_boundary(cut.index(text.len()))].parse(), Ok(data_type));
        prop_assert_eq!(serde_json::from_value::<DataType>(json!(data_type)).unwrap(), data_type);
    }
}
