//! The names of column types, which topology files and JSON output share.

use serde_json::json;
use squall_types::{Column, DataType};

#[test]
fn a_type_has_one_name_in_messages_and_in_json() {
    for name in ["bool", "int", "float", "text", "bytes", "timestamp", "json", "text_list"] {
        let data_type: DataType = serde_json::from_value(json!(name)).unwrap();
        assert_eq!(data_type.to_string(), name);
        assert_eq!(serde_json::to_value(data_type).unwrap(), json!(name));
    }
    assert!(serde_json::from_value::<DataType>(json!("string")).is_err());
}

#[test]
fn a_column_survives_a_round_trip_through_json() {
    let column = Column::new("at", DataType::Timestamp);
    let stored = serde_json::to_value(&column).unwrap();
    assert_eq!(stored, json!({ "name": "at", "data_type": "timestamp" }));
    assert_eq!(serde_json::from_value::<Column>(stored).unwrap(), column);
}
