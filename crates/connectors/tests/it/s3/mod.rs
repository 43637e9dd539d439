//! The S3 source and sink on SeaweedFS, and Parquet and partitions in local folders.

mod options;
mod parquet;
mod services;
mod sink;
mod source;
mod uploads;

use serde_json::{Value, json};
use squall_test_servers::S3;

use crate::job::{run_cases, with};

/// Returns the options for a key or prefix at a loopback endpoint.
fn options_at(endpoint: &str, key: &str, more: Value) -> Value {
    let url = format!("s3://{}/{key}", S3::BUCKET);
    let (id, secret) = (S3::ACCESS_KEY_ID, S3::SECRET_ACCESS_KEY);
    with(
        json!({ "type": "s3", "url": url, "endpoint": endpoint, "access_key_id": id, "secret_access_key": secret }),
        more,
    )
}

pub fn options(server: &S3, key: &str, more: Value) -> Value {
    options_at(&server.endpoint(), key, more)
}

#[test]
fn on_seaweedfs() {
    let server = S3::start();
    run_cases!(&server;
        sink::every_format_is_partitioned_and_read_back,
        sink::objects_roll_by_size_and_names_never_repeat,
        sink::a_file_is_hidden_until_it_rolls_and_survives_a_kill,
        sink::a_large_object_is_uploaded_in_parts_and_read_back,
        sink::a_recovery_commits_the_output_that_is_staged_in_the_bucket,
        sink::a_wrong_setup_is_fatal,
        source::a_url_names_an_object_a_prefix_or_a_pattern,
        source::a_rerun_reads_only_new_and_replaced_objects,
        source::tasks_share_objects_that_overlap_in_event_time,
        source::a_damaged_object_is_reported_until_it_is_replaced,
        source::a_followed_object_whose_header_has_other_names_is_reported,
    );
    #[cfg(feature = "default")]
    crate::problems::s3_refuses_a_key_or_a_bucket(&server);
}
