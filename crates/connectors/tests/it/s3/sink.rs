//! The sink's objects, as DuckDB and the source read them.

use serde_json::{Value, json};
use squall_test_servers::{S3, duckdb};

use super::options;
use crate::job::{Job, id_lines, ids, with};

/// Downloads the objects below `prefix`, and queries them.
fn query(server: &S3, prefix: &str, sql: &str) -> String {
    let folder = tempfile::tempdir().unwrap();
    server.download(prefix, folder.path());
    duckdb(folder.path(), sql)
}

fn visible(server: &S3, prefix: &str) -> Vec<String> {
    server.keys(prefix).into_iter().filter(|key| !key.starts_with('.')).collect()
}

fn writing_ids(server: &S3, key: &str, more: Value) -> Job {
    Job::writing(json!({ "id": "int" }), options(server, key, more))
}

pub fn every_format_is_partitioned_and_read_back(server: &S3) {
    let fields = json!({ "id": "int", "text": "text", "at": "timestamp" });
    let rows = [
        json!({ "id": 1, "text": "a,\"b\"", "at": "2026-01-31T23:59:59.999999Z" }),
        json!({ "id": 2, "text": "é", "at": "2026-02-01T00:00:00Z" }),
        json!({ "id": 3, "text": null, "at": "2026-02-01T00:00:01Z" }),
    ];
    for (format, extension) in [("json", "jsonl"), ("csv", "csv"), ("parquet", "parquet")] {
        let (url, partition) = (format!("{format}/"), json!({ "field": "at", "by": "hour" }));
        let mut job =
            Job::writing(fields.clone(), options(server, &url, json!({ "format": format, "partition": partition })));
        job.feed(&rows.iter().map(|row| format!("{row}\n")).collect::<String>());
        job.run().unwrap();
        let sql = format!("SELECT id, text, date, hour::int FROM '**/*.{extension}' ORDER BY id");
        assert_eq!(query(server, format, &sql), "1|a,\"b\"|2026-01-31|23\n2|é|2026-02-01|0\n3|NULL|2026-02-01|0");

        let mut job = Job::reading(options(server, &url, json!({ "format": format, "fields": fields })));
        job.run().unwrap();
        assert_eq!(job.rows(), rows, "{format}");
    }
}

pub fn objects_roll_by_size_and_names_never_repeat(server: &S3) {
    let mut job = writing_ids(server, "rolled/", json!({ "format": "csv", "roll_size": "2KiB" }));
    (job.spec.checkpoints, job.spec.source["follow"]) = (true, true.into());
    job.start();
    for count in (300..=1_800).step_by(300) {
        job.feed(&id_lines(700 + count..1_000 + count));
        job.wait_until("a commit", |job| job.metric("sink.written") == Some(count));
    }
    let count = visible(server, "rolled").len();
    assert!((2..=4).contains(&count), "{count} objects for 9,000 bytes");
    job.stop();
    // A run without state must add its objects to those of the first.
    job.spec.source["follow"] = false.into();
    job.run().unwrap();
    assert_eq!(query(server, "rolled", "SELECT count(*), count(DISTINCT id) FROM '*.csv'"), "3600|1800");
    assert!(server.keys("rolled/.squall").iter().all(|key| key.ends_with(".done")));
}

pub fn a_file_is_hidden_until_it_rolls_and_survives_a_kill(server: &S3) {
    let mut job = writing_ids(server, "hidden/", json!({ "format": "parquet", "roll_interval": "1h" }));
    (job.spec.checkpoints, job.spec.durable, job.spec.source["follow"]) = (true, true, true.into());
    job.start();
    for count in [10, 20, 30] {
        job.feed(&id_lines(count - 10..count));
        job.wait_until("a commit", |job| job.metric("sink.written") == Some(count));
    }
    assert_eq!(visible(server, "hidden"), [""; 0]);

    // The next version has another format, but the rows keep theirs.
    job.spec.sink["format"] = "csv".into();
    job.start();
    job.wait_until("the recovered file", |_| !visible(server, "hidden").is_empty());
    job.feed(&id_lines(30..40));
    job.wait_until("a commit", |job| job.metric("sink.written") == Some(10));
    job.stop();
    let sql = "SELECT count(*), max(id) FROM '*.parquet'; SELECT count(*), max(id) FROM '*.csv'";
    assert_eq!((query(server, "hidden", sql).as_str(), visible(server, "hidden").len()), ("30|29\n10|39", 2));
}

pub fn a_large_object_is_uploaded_in_parts_and_read_back(server: &S3) {
    let fields = json!({ "id": "int", "text": "text" });
    let mut job = Job::writing(fields, options(server, "large/", json!({})));
    job.spec.checkpoints = true;
    job.feed(&(0..9).map(|id| format!("{{\"id\":{id},\"text\":\"{}\"}}\n", "x".repeat(1 << 20))).collect::<String>());
    job.run().unwrap();
    assert_eq!(visible(server, "large").len(), 1);
    assert_eq!(query(server, "large", "SELECT sum(length(text)) FROM '*.jsonl'"), (9 << 20).to_string());

    let mut job = Job::reading(options(server, "large/", json!({ "fields": { "id": "int" } })));
    job.run().unwrap();
    assert_eq!(ids(&job.rows()), Vec::from_iter(0..9));
}

pub fn a_wrong_setup_is_fatal(server: &S3) {
    let untrusted = json!({ "endpoint": server.tls_endpoint(), "ca_file": server.certificates().other_ca });
    for (more, cause) in [
        (untrusted.clone(), "invalid peer certificate"),
        (with(untrusted, json!({ "ca_file": "missing.pem" })), "cannot read `ca_file` \"missing.pem\""),
        (json!({ "access_key_id": "unknown" }), "authentication failed"),
        (json!({ "secret_access_key": { "file": "missing" } }), "`secret_access_key`"),
        (json!({ "url": "s3://missing/a/" }), "does not exist"),
    ] {
        let mut job = writing_ids(server, "refused/", more);
        job.feed(&id_lines(0..1));
        let error = job.run().unwrap_err();
        assert!(error.contains(cause), "{error}");
        assert!(!job.log().contains(S3::SECRET_ACCESS_KEY));
    }
}

pub fn a_recovery_commits_the_output_that_is_staged_in_the_bucket(server: &S3) {
    let mut job = Job::killed_after_staging(options(server, "staging/", json!({})));
    assert_eq!((server.keys("staging/.squall/staged").len(), visible(server, "staging").len()), (1, 0));

    job.run().unwrap();
    assert_eq!(query(server, "staging", "SELECT count(*), count(DISTINCT id) FROM '*.jsonl'"), "34|34");
    assert_eq!(server.keys("staging/.squall/staged"), [""; 0]);
}
