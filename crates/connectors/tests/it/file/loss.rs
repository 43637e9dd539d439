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
fn a_listed_file_that_cannot_be_examined_is_an_error() {
    let mut job = Job::reading(json!({ "type": "file", "path": "in/", "fields": { "id": "int" } }));
    fs::create_dir(job.path("in")).unwrap();
    fs::write(job.path("in/a"), id_lines([0])).unwrap();
    // Unlike a missing permission, a loop of links also stops root.
    std::os::unix::fs::symlink("b", job.path("in/b")).unwrap();

    let error = job.run().unwrap_err();
    assert!(error.contains("cannot read in/b"), "{error}");
}

#[test]
fn a_folder_that_cannot_be_examined_is_an_error_unless_the_pattern_skips_it() {
    for (path, cause) in [
        ("in/*/day/*.json", "cannot list in/b/day"),
        ("in/*/day/1.json", "cannot read in/b/day/1.json"),
        ("in/**/*.json", "cannot list in/b"),
    ] {
        let mut job = Job::reading(json!({ "type": "file", "path": path, "fields": { "id": "int" } }));
        fs::create_dir_all(job.path("in/a/day")).unwrap();
        fs::write(job.path("in/a/day/1.json"), id_lines([0])).unwrap();
        for name in ["b", "_hidden"] {
            std::os::unix::fs::symlink(name, job.path("in").join(name)).unwrap();
        }

        let error = job.run().unwrap_err();
        assert!(error.contains(cause), "{error}");

        fs::remove_file(job.path("in/b")).unwrap();
        job.run().unwrap();
        assert_eq!(ids(&job.rows()), [0]);
    }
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
    assert_eq!(job.metric("source.lost"), Some(2), "{}", job.log());
    job.spec.source["on_loss"] = "fail".into();
    job.run().unwrap();
}

#[test]
fn truncating_unread_records_is_skipped_and_counted_unless_on_loss_says_fail() {
    for on_loss in [None, Some("fail")] {
        let mut job = Job::reading(json!({ "type": "file", "path": "in", "follow": true, "fields": { "id": "int" } }));
        on_loss.into_iter().for_each(|action| job.spec.source["on_loss"] = action.into());
        // The sink cannot write while its file is locked, and the input is larger than the queues before the sink.
        let lock = fs::File::create(job.path("out.json")).unwrap();
        lock.lock().unwrap();
        let line = format!("{{\"id\":0,\"text\":\"{}\"}}\n", "x".repeat(16 << 10));
        job.spec.source["fields"]["text"] = "text".into();
        fs::write(job.path("in"), line.repeat(6 << 10)).unwrap();
        job.start();
        job.wait_until("the first records", |job| job.metric("source.records") > Some(0));
        fs::write(job.path("in"), id_lines(1..200)).unwrap();
        drop(lock);
        let cause = "in was truncated before it was read to its end";
        if on_loss.is_some() {
            job.wait_until("the error", |job| job.problem("source").is_some() && job.log().contains(cause));
            assert_eq!(job.metric("source.lost"), Some(0));
        } else {
            job.wait_until("the loss", |job| job.metric("source.lost") == Some(1));
            job.wait_until("the new rows", |job| ids(&job.rows()).last() == Some(&199));
            job.stop();
            assert!(job.log().contains(cause) && ids(&job.rows()).ends_with(&Vec::from_iter(1..200)), "{}", job.log());
        }
    }
}

#[test]
fn a_file_that_is_deleted_with_unread_records_is_counted_without_checkpoints() {
    let mut job = Job::reading(json!({ "type": "file", "path": "in/", "fields": { "id": "int" } }));
    fs::create_dir(job.path("in")).unwrap();
    for name in ["in/a", "in/b"] {
        fs::write(job.path(name), id_lines(0..10_000)).unwrap();
    }
    (job.spec.durable, job.spec.rate) = (true, Some(20.0));
    job.start();
    job.wait_until("some rows", |job| !job.rows().is_empty());
    job.stop();
    fs::remove_file(job.path("in/a")).unwrap();
    job.spec.rate = None;
    job.run().unwrap();
    assert_eq!(job.metric("source.lost"), Some(1), "{}", job.log());
}
