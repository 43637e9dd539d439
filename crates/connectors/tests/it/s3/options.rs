//! Options that are refused before any request.

use serde_json::{Value, json};
use squall::{Column, DataType};
use squall_connectors::file::FileSinkOptions;
use squall_connectors::registry::{OptionError, SinkConnector, SourceConnector};
use squall_connectors::s3::{S3SinkOptions, S3SourceOptions};

use crate::job::with;

fn options(more: Value) -> Value {
    super::options_at("http://127.0.0.1:1", "a/", more)
}

fn check_sink<T: SinkConnector>(options: Value) -> Vec<OptionError> {
    let input = [Column::new("at", DataType::Timestamp), Column::new("hour", DataType::Int)];
    serde_json::from_value::<T>(options).unwrap().check(&input)
}

#[track_caller]
fn assert_refused(errors: &[OptionError], key: &str, cause: &str) {
    assert!(matches!(errors, [error] if error.key == key && error.message.contains(cause)), "{errors:?}");
}

#[test]
fn the_metadata_service_is_never_a_fallback() {
    let errors = check_sink::<S3SinkOptions>(options(json!({ "access_key_id": null, "secret_access_key": null })));
    assert_refused(&errors, "access_key_id", "or `instance_credentials = true`");
}

#[test]
fn invalid_sink_options_name_their_key() {
    assert!(check_sink::<S3SinkOptions>(options(json!({ "partition": { "field": "at", "by": "day" } }))).is_empty());
    for (more, key, cause) in [
        (json!({ "url": "s3://bucket/out.csv" }), "url", "end `url` with `/`"),
        (json!({ "url": "s3://bucket/../a/" }), "url", "s3://BUCKET/PREFIX"),
        (json!({ "endpoint": "127.0.0.1:1" }), "endpoint", "https://HOST"),
        (json!({ "ca_file": "ca.pem" }), "ca_file", "https://"),
        (json!({ "roll_size": "2GiB" }), "roll_size", "1GiB"),
        (json!({ "roll_interval": "0s" }), "roll_interval", "more than zero"),
        (json!({ "format": "parquet", "delimiter": ";" }), "delimiter", "only to CSV"),
        (json!({ "partition": { "field": "hour", "by": "day" } }), "partition", "must have the type timestamp"),
        (json!({ "partition": { "field": "at", "by": "hour" } }), "partition", "rename the column"),
    ] {
        assert_refused(&check_sink::<S3SinkOptions>(options(more)), key, cause);
    }
    assert_refused(&check_sink::<FileSinkOptions>(json!({ "path": "out.parquet" })), "format", "a folder");
    let partitioned = json!({ "path": "out.csv", "partition": { "field": "at", "by": "day" } });
    assert_refused(&check_sink::<FileSinkOptions>(partitioned), "partition", "end `path` with `/`");
}

#[test]
fn invalid_source_options_name_their_key() {
    for (more, key, cause) in [
        (json!({ "url": "s3://bucket/[a" }), "url", "not a valid pattern"),
        (json!({ "poll_interval": "1s" }), "poll_interval", "follow"),
        (json!({ "follow": true, "poll_interval": "1ms" }), "poll_interval", "100ms"),
        (json!({ "url": "s3://bucket/*.parquet", "encoding": "latin1" }), "encoding", "remove"),
    ] {
        let source = with(options(more), json!({ "fields": { "id": "int" } }));
        assert_refused(&serde_json::from_value::<S3SourceOptions>(source).unwrap().check().unwrap_err(), key, cause);
    }
}
