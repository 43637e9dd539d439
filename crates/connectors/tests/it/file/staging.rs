//! Output that is staged beside its file.

use std::fs;

use serde_json::json;

use crate::job::Job;

#[test]
fn a_recovery_waits_for_missing_staged_output_and_then_completes_the_file() {
    let mut job = Job::killed_after_staging(json!({ "type": "file", "path": "out.json" }));
    fs::File::options().write(true).open(job.path("out.json")).unwrap().set_len(1_000).unwrap();
    fs::rename(job.path(".squall"), job.path("away")).unwrap();

    job.start();
    job.wait_until("a report", |job| job.problem("sink").is_some_and(|it| it.contains(".squall/staged/")));
    fs::rename(job.path("away"), job.path(".squall")).unwrap();
    job.wait().unwrap();

    assert!(fs::read(job.path("out.json")).unwrap() == fs::read(job.path("in.json")).unwrap());
    assert_eq!(fs::read_dir(job.path(".squall/staged")).unwrap().count(), 0);
}
