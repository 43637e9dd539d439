//! Input that disappears between a checkpoint and its restore.

use std::fs;

use serde_json::json;

use crate::job::{Job, id_lines, ids};

/// Returns a job that was killed inside its first batch. It has read part of `in/a`, and none of `in/b` and `in/c`.
fn interrupted() -> Job {
    let mut job = Job::reading(json!({ "type": "file", "path": "in/", "fields": { "id": "int" } }));
    fs::create_dir(job.path("in")).unwrap();
    for (name, ids) in [("in/a", 0..4_000), ("in/b", 4_000..4_001), ("in/c", 4_001..4_002)] {
        fs::write(job.path(name), id_lines(ids)).unwrap();
    }
    job.interrupt();
    job
}

#[test]
fn a_missing_file_with_unread_records_is_an_error_until_it_is_put_back() {
    let mut job = interrupted();
    for name in ["in/a", "in/b"] {
        fs::rename(job.path(name), job.path("away")).unwrap();
        let error = job.run().unwrap_err();
        assert!(error.contains(&format!("{name} was truncated, replaced or deleted")), "{error}");
        fs::copy(job.path("away"), job.path(name)).unwrap();
    }
    job.run().unwrap();
    let mut found = ids(&job.rows());
    found.sort_unstable();
    assert_eq!(found, Vec::from_iter(0..4_002));

    // A file that has been read may disappear.
    fs::remove_file(job.path("in/a")).unwrap();
    job.run().unwrap();
}

#[test]
fn skipping_a_loss_reads_the_replacement_in_full() {
    let mut job = interrupted();
    fs::write(job.path("in/a"), id_lines([-1])).unwrap();
    fs::remove_file(job.path("in/b")).unwrap();
    assert!(job.run().unwrap_err().contains("on_loss"));

    job.spec.source["on_loss"] = "skip".into();
    job.run().unwrap();
    let found = ids(&job.rows());
    assert!(found.contains(&-1) && found.contains(&4_001), "{found:?}");
    assert_eq!(job.log().matches("skipping its unread records").count(), 2, "{}", job.log());
    job.spec.source["on_loss"] = "fail".into();
    job.run().unwrap();
}
