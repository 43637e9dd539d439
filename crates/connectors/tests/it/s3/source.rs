//! The objects that the source selects, and its positions.

use std::io::Write as _;

use serde_json::{Value, json};
use squall_test_servers::S3;

use super::options;
use crate::job::{Job, id_lines, ids, with};

fn reading(server: &S3, key: &str, more: Value) -> Job {
    Job::reading(options(server, key, with(json!({ "fields": { "id": "int" } }), more)))
}

pub fn a_url_names_an_object_a_prefix_or_a_pattern(server: &S3) {
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(id_lines([2]).as_bytes()).unwrap();
    server.put("urls/a é+.jsonl", id_lines([1]));
    server.put("urls/b/c.jsonl.gz", gzip.finish().unwrap());
    server.put("urls/_SUCCESS", "not a record");
    server.put("urls-other/d.csv", "id\n3\n");
    for (key, expected) in
        [("urls", &[1, 2][..]), ("urls/a é+.jsonl", &[1]), ("urls/*/*.gz", &[2]), ("urls-other/*.csv", &[3])]
    {
        let mut job = reading(server, key, json!({}));
        job.run().unwrap();
        assert_eq!((&ids(&job.rows())[..], job.rejected().len()), (expected, 0), "{key}");
    }
    let error = reading(server, "urls/missing", json!({})).run().unwrap_err();
    assert!(error.contains("no object matches s3://squall/urls/missing"), "{error}");
}

pub fn a_rerun_reads_only_new_and_replaced_objects(server: &S3) {
    let mut job = reading(server, "rerun/", json!({}));
    job.spec.durable = true;
    server.put("rerun/b", id_lines([1]));
    server.put("rerun/c", id_lines([2]));
    job.run().unwrap();
    server.put("rerun/a", id_lines([3]));
    server.put("rerun/c", id_lines([4]));
    job.run().unwrap();
    assert_eq!(ids(&job.rows()), [1, 2, 3, 4]);
}

/// There are more objects than a task keeps open, and each is paused while the others catch up.
pub fn tasks_share_objects_that_overlap_in_event_time(server: &S3) {
    for object in 0..80 {
        let line = |row: i64| format!("{{\"id\":{},\"at\":{}}}\n", object * 3 + row, row * 3_600);
        server.put(&format!("overlap/{object}"), (0..3).map(line).collect::<String>());
    }
    let fields = json!({ "id": "int", "at": { "type": "timestamp", "unit": "s" } });
    let mut job = reading(server, "overlap/", json!({ "fields": fields }));
    (job.spec.tasks, job.spec.event_time) = (Some(2), Some("at".to_owned()));
    job.run().unwrap();
    let mut found = ids(&job.rows());
    found.sort_unstable();
    assert_eq!(found, Vec::from_iter(0..240));
}

pub fn a_damaged_object_is_reported_until_it_is_replaced(server: &S3) {
    server.put("damaged/a", b"\x1f\x8b is not gzip");
    server.put("damaged/b", id_lines([1]));
    let error = reading(server, "damaged/", json!({})).run().unwrap_err();
    assert!(error.contains("cannot read damaged/a"), "{error}");

    let mut job = reading(server, "damaged/", json!({ "follow": true, "poll_interval": "100ms" }));
    job.start();
    job.wait_until("the other object", |job| ids(&job.rows()) == [1] && job.problem("source").is_some());
    server.put("damaged/a", id_lines([2]));
    job.wait_until("recovery", |job| ids(&job.rows()) == [1, 2] && job.problem("source").is_none());
    job.stop();
}

pub fn a_followed_object_whose_header_has_other_names_is_reported(server: &S3) {
    let mut job = reading(server, "names/*.csv", json!({ "follow": true, "poll_interval": "100ms" }));
    server.put("names/a.csv", "id\n1\n");
    job.start();
    job.wait_until("the first object", |job| ids(&job.rows()) == [1]);

    server.put("names/b.csv", format!("key,name\n{}", "2,ann\n".repeat(50)));
    server.put("names/c.csv", "id\n3");
    job.wait_until("the next object", |job| ids(&job.rows()) == [1, 3]);

    let cause = "names/b.csv: no CSV header names any of the fields";
    job.wait_until("the report", |job| job.problem("source").is_some_and(|it| it.contains(cause)));
}
