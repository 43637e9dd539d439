//! Followed files that stop growing before their header or their last record is complete.

use std::fs::{self, File};
use std::io::Write as _;

use serde_json::{Value, json};

use crate::job::{Job, id_lines, ids, run_cases, with};

#[test]
fn a_followed_file_that_stops_growing_is_read_as_it_is() {
    run_cases!(&();
        a_header_with_other_names,
        a_deleted_file_whose_header_has_other_names,
        a_header_that_lacks_a_column,
        a_last_line_without_an_ending,
        a_writer_that_pauses_inside_a_line,
        a_stray_quote,
        a_wrapped_array_that_pauses,
        a_few_bytes_that_may_start_another_kind_of_file,
        a_further_gzip_member,
        more_files_than_are_kept_open,
    );
}

/// Starts a job that follows the folder `in`.
fn follow(more: Value) -> Job {
    let source = json!({ "type": "file", "path": "in/", "follow": true, "fields": { "id": "int" } });
    let mut job = Job::reading(with(source, more));
    job.spec.durable = true;
    fs::create_dir(job.path("in")).unwrap();
    job.start();
    job
}

fn append(job: &Job, name: &str, content: impl AsRef<[u8]>) {
    let mut file = File::options().create(true).append(true).open(job.path(name)).unwrap();
    file.write_all(content.as_ref()).unwrap();
}

#[track_caller]
fn wait_for_rows(job: &Job, expected: &[i64]) {
    job.wait_until("the rows", |job| job.rows().len() >= expected.len());
    assert_eq!(ids(&job.rows()), expected);
}

/// Returns a job that has read one file, and that reports the header of `in/b.csv`.
fn follow_other_names() -> Job {
    let job = follow(json!({ "format": "csv" }));
    append(&job, "in/a.csv", "id\n1\n");
    wait_for_rows(&job, &[1]);

    append(&job, "in/b.csv", format!("key,name\n{}", "2,ann\n".repeat(50)));
    let cause = "in/b.csv: no CSV header names any of the fields";
    job.wait_until("the report", |job| job.problem("source").is_some_and(|it| it.contains(cause)));
    job
}

fn a_header_with_other_names((): &()) {
    let mut job = follow_other_names();
    append(&job, "in/a.csv", "3\n");
    wait_for_rows(&job, &[1, 3]);
    assert!(job.problem("source").is_some(), "{}", job.log());

    append(&job, "corrected", "id,name\n2,ann\n");
    fs::rename(job.path("corrected"), job.path("in/b.csv")).unwrap();
    wait_for_rows(&job, &[1, 3, 2]);
    job.wait_until("the recovery", |job| job.problem("source").is_none());
    job.stop();
    assert_eq!(job.metric("source.lost"), Some(0), "{}", job.log());
}

fn a_deleted_file_whose_header_has_other_names((): &()) {
    let job = follow_other_names();

    fs::remove_file(job.path("in/b.csv")).unwrap();
    job.wait_until("the loss", |job| job.metric("source.lost") == Some(1));
}

fn a_header_that_lacks_a_column((): &()) {
    let mut job = follow(json!({ "format": "csv", "fields": { "id": "int", "amount": "int" } }));
    append(&job, "in/a.csv", "id,total\n1,5\n");
    let cause = "in/a.csv: there is no column for the field `amount`";
    job.wait_until("the report", |job| job.problem("source").is_some_and(|it| it.contains(cause)));

    append(&job, "in/b.csv", "id,amount\n2,6\n");
    wait_for_rows(&job, &[2]);
    job.stop();

    job.spec.source["fields"]["amount"] = json!({ "type": "int", "path": ["amount", "total"] });
    job.start();
    wait_for_rows(&job, &[2, 1]);
    assert_eq!(job.rows()[1]["amount"], 5);
}

fn a_last_line_without_an_ending((): &()) {
    let mut job = follow(json!({}));
    append(&job, "in/a", r#"{"id":1}"#);
    wait_for_rows(&job, &[1]);

    append(&job, "in/a", "\n{\"id\":2}");
    wait_for_rows(&job, &[1, 2]);
    job.stop();

    job.start();
    append(&job, "in/a", "\n{\"id\":3}\n");
    wait_for_rows(&job, &[1, 2, 3]);
    job.stop();
    assert_eq!(job.rejected(), [Value::Null; 0]);
}

fn a_writer_that_pauses_inside_a_line((): &()) {
    let mut job = follow(json!({ "format": "csv" }));
    append(&job, "in/a", "id\n1\n");
    wait_for_rows(&job, &[1]);
    append(&job, "in/a", "2\n12");
    wait_for_rows(&job, &[1, 2]);
    job.stop();

    // The last line of a file that is delivered whole is read after a wait, which begins later than that for `a`.
    job.start();
    append(&job, "whole", "id\n3");
    fs::rename(job.path("whole"), job.path("in/b")).unwrap();
    wait_for_rows(&job, &[1, 2, 3]);

    append(&job, "in/a", "50\n7");
    wait_for_rows(&job, &[1, 2, 3, 1_250]);

    fs::rename(job.path("in/a"), job.path("rotated")).unwrap();
    append(&job, "in/a", "id\n8\n");
    wait_for_rows(&job, &[1, 2, 3, 1_250, 7, 8]);
}

fn a_stray_quote((): &()) {
    let job = follow(json!({ "format": "csv" }));
    append(&job, "in/a", "id,name\n1,\"ann\n2,bob\n3,eve\n");

    wait_for_rows(&job, &[2, 3]);
    job.wait_until("the rejection", |job| job.rejected().len() == 1);
    assert_eq!(job.rejected()[0]["position"], "in/a:2");
}

fn a_wrapped_array_that_pauses((): &()) {
    let mut job = follow(json!({ "records": "data" }));
    append(&job, "in/a", r#"{"data":[{"id":1},"#);
    job.wait_until("the rejection", |job| job.rejected().len() == 1);

    append(&job, "in/a", r#"{"id":2}]}"#);
    wait_for_rows(&job, &[1, 2]);
    job.stop();

    let rejected = job.rejected();
    assert!(rejected.len() == 1 && rejected[0]["reason"].as_str().unwrap().contains("closing `]`"), "{rejected:?}");
}

fn a_few_bytes_that_may_start_another_kind_of_file((): &()) {
    let job = follow(json!({}));
    append(&job, "in/a", "PK");

    job.wait_until("the rejection", |job| job.rejected().len() == 1);
}

fn a_further_gzip_member((): &()) {
    let job = follow(json!({}));

    for (id, expected) in [(1, &[1][..]), (2, &[1, 2])] {
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(id_lines([id]).as_bytes()).unwrap();
        append(&job, "in/a", gzip.finish().unwrap());
        wait_for_rows(&job, expected);
    }
}

fn more_files_than_are_kept_open((): &()) {
    let job = follow(json!({}));
    for id in 0..200 {
        append(&job, &format!("in/{id}"), format!("{{\"id\":{id}}}"));
    }

    job.wait_until("all rows", |job| job.rows().len() >= 200);
    let mut found = ids(&job.rows());
    found.sort_unstable();
    assert_eq!(found, Vec::from_iter(0..200));
}
