//! Options that are refused before a run.

use serde_json::{Value, json};
use squall::{Column, DataType};
use squall_connectors::kafka::{KafkaSinkOptions, KafkaSourceOptions};
use squall_connectors::registry::{OptionError, SinkConnector, SourceConnector};

use crate::job::with;

fn options(more: Value) -> Value {
    with(json!({ "brokers": "127.0.0.1:1", "topic": "t", "fields": { "id": "int" } }), more)
}

#[track_caller]
fn assert_refused(errors: &[OptionError], key: &str, cause: &str) {
    assert!(matches!(errors, [error] if error.key == key && error.message.contains(cause)), "{errors:?}");
    assert!(!errors[0].message.contains("hunter2"), "{errors:?}");
}

#[test]
fn invalid_source_options_are_named() {
    for (more, key, cause) in [
        (json!({ "brokers": "a:1,,b:2" }), "brokers", "HOST:PORT"),
        (json!({ "topic": "a b" }), "topic", "letters"),
        (json!({ "group": "" }), "group", "empty"),
        (json!({ "key_column": "id" }), "key_column", "no other column"),
        (json!({ "tls": { "cert_file": "c.pem" } }), "tls", "key_file"),
        (json!({ "properties": { "enable.auto.commit": true } }), "properties", "delivery guarantee"),
        (json!({ "properties": { "sasl.mechanism": "GSSAPI" } }), "properties", "Kerberos"),
        (json!({ "properties": { "sasl.oauthbearer.extensions": "a=hunter2" } }), "properties", "the option `sasl`"),
        (json!({ "sasl": { "mechanism": "OAUTHBEARER", "username": "u", "password": "p" } }), "sasl", "`token_url`"),
        (json!({ "sasl": { "mechanism": "PLAIN", "username": "u", "password": "p", "scope": "s" } }), "sasl", "OAUTH"),
        (json!({ "schema_file": "a.proto" }), "schema_file", "Avro and Protobuf"),
        (json!({ "properties": { "plugin.library.paths": "x" } }), "properties", "other programs"),
        (json!({ "properties": { "sasl.pasword": { "env": "UNSET" } } }), "properties", "no property `sasl.pasword`"),
        (json!({ "properties": { "security.protocol": "hunter2" } }), "properties", "value of `security.protocol`"),
    ] {
        let source: KafkaSourceOptions = serde_json::from_value(options(more)).unwrap();
        assert_refused(&source.check().unwrap_err(), key, cause);
    }
}

#[test]
fn invalid_sink_options_are_named() {
    let input = [Column::new("device", DataType::Text), Column::new("temp", DataType::Float)];
    for (more, key, cause) in [
        (json!({ "key": ["devise"] }), "key", "did you mean `device`"),
        (json!({ "timestamp_column": "temp" }), "timestamp_column", "must have the type timestamp"),
        (json!({ "format": "text" }), "format", "one column"),
    ] {
        let sink: KafkaSinkOptions = serde_json::from_value(options(more)).unwrap();
        assert_refused(&sink.check(&input), key, cause);
    }
}

#[test]
fn secrets_are_neither_read_by_check_nor_shown() {
    let sasl = json!({ "mechanism": "PLAIN", "username": "u", "password": "hunter2" });
    let properties = json!({ "ssl.key.password": "hunter2", "socket.timeout.ms": { "env": "UNSET" } });
    let source = options(json!({ "sasl": sasl, "properties": properties }));
    let source: KafkaSourceOptions = serde_json::from_value(source).unwrap();
    assert_eq!(source.check().unwrap(), [Column::new("id", DataType::Int)]);
    assert!(!format!("{source:?}").contains("hunter2"));
}
