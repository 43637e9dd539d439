//! Tests the serialization and comparison of keyed state declarations.

use serde_json::json;

use super::*;

fn entry(key: &str, value: &str) -> Entry {
    let form = |words: &str| if words == "?" { Form::UNKNOWN } else { Form::new(words) };
    Entry { key: form(key), value: form(value) }
}

#[test]
fn tables_are_serialized_only_if_there_are_any() {
    let mut described = topology([spout("s"), bolt("b", &["s"])]);
    described.components[1].keeps =
        [("counts".into(), entry("str", "i64")), ("other".into(), entry("str", "?"))].into();
    let value = serde_json::to_value(&described).unwrap();
    assert_eq!(value["components"][0].get("keeps"), None);
    let written = json!({ "counts": { "key": "str", "value": "i64" }, "other": { "key": "str", "value": null } });
    assert_eq!(value["components"][1]["keeps"], written);
    assert_eq!(serde_json::from_value::<Topology>(value).unwrap(), described);
}

#[test]
fn entries_are_compatible_if_equal_or_unknown() {
    let kept = entry("str", "i64");
    for (reads, wanted) in [
        (entry("str", "i64"), true),
        (entry("str", "u64"), false),
        (entry("u64", "i64"), false),
        (entry("str", "?"), true),
        (entry("?", "i64"), true),
        (entry("?", "u64"), false),
    ] {
        assert_eq!((reads.reads(&kept), kept.reads(&reads)), (wanted, wanted), "{reads} and {kept}");
    }
    assert_eq!(entry("str", "?").to_string(), "str → ?");
}
