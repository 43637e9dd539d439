//! The Kafka source and sink, against a real broker.

#[cfg(feature = "avro")]
mod avro;
mod commits;
mod epochs;
mod losses;
mod oauth;
mod options;
mod patterns;
mod sink;
mod soak;
mod source;

use serde_json::{Value, json};
use squall_test_servers::Kafka;

use crate::job::{Job, id_lines, ids, run_cases, with};

/// Returns the options of a source or sink for `topic`, with those of `more`.
fn connector(kafka: &Kafka, topic: &str, more: Value) -> Value {
    with(json!({ "type": "kafka", "brokers": kafka.brokers(), "topic": topic }), more)
}

/// Returns a job that reads the field `id` from `topic`.
fn reader(kafka: &Kafka, topic: &str, more: Value) -> Job {
    Job::reading(connector(kafka, topic, with(json!({ "fields": { "id": "int" } }), more)))
}

/// Returns the messages of a topic in `kcat`'s `format`.
fn consume(kafka: &Kafka, topic: &str, format: &str) -> String {
    kafka.kcat(&["-C", "-e", "-X", "fetch.wait.max.ms=10", "-t", topic, "-f", format], "")
}

#[test]
fn source_and_sink() {
    let mut kafka = Kafka::start();
    run_cases!(&kafka;
        source::reads_keys_headers_timestamps_and_positions,
        source::a_header_name_that_is_not_text_rejects_only_its_message,
        source::a_keyed_topic_is_read_as_changes,
        source::an_ambiguous_decimal_holds_the_source,
        source::tombstones_differ_from_empty_values,
        source::commits_only_acked_offsets_and_resumes_from_the_group,
        source::reads_across_the_gaps_of_compaction,
        source::compaction_before_a_restore_skips_no_message,
        source::replays_a_failed_record_that_kafka_has_deleted,
        source::a_final_transaction_marker_leaves_no_lag,
        source::deleted_offsets_are_reported,
        source::added_partitions_are_read_from_their_beginning,
    );
    run_cases!(&kafka;
        patterns::matching_topics_are_read_once_across_a_crash,
        patterns::later_topics_are_read_from_their_beginning,
        patterns::a_topic_that_was_read_to_its_end_may_be_deleted,
        patterns::a_topic_that_is_deleted_unread_is_a_loss,
        source::no_retraction_is_repeated_after_a_crash,
        source::back_pressure_does_not_evict_the_consumer,
        source::a_full_fetch_queue_does_not_stall_reading,
        source::pausing_a_partition_neither_loses_nor_repeats,
        source::a_missing_topic_is_named_until_it_exists,
        source::a_group_with_members_is_reported,
        sink::writes_keys_headers_timestamps_and_tombstones,
        sink::an_upsert_that_leaves_the_result_is_a_tombstone,
        sink::partitions_keys_as_the_java_client_does,
        sink::rejects_only_the_rows_that_the_broker_refuses,
    );
    run_cases!(&kafka;
        every_compression_works,
        every_authentication_works,
        oauth::tokens_are_fetched_and_refreshed,
        an_untrusted_broker_is_refused,
        the_systems_authorities_are_trusted,
        losses::a_position_of_release_0_2_0_is_resumed,
        losses::reading_resumes_where_a_rewritten_log_diverges,
        losses::a_rewritten_log_is_noticed_without_its_last_message,
        losses::a_missing_last_message_without_an_epoch_is_a_possible_loss,
        losses::an_open_transaction_is_not_silence,
        commits::restored_commits,
        sink::a_sink_that_fails_commits_nothing_after_the_row,
        sink::batches_shrink_to_the_limit_of_the_topic,
        sink::a_compacted_topic_holds_back_a_sink_without_a_key,
    );
    #[cfg(feature = "avro")]
    avro::a_registry_outage_delays_messages_and_rejects_none(&kafka);
    #[cfg(feature = "avro")]
    avro::schema_ids_are_read_from_headers(&kafka);
    #[cfg(all(feature = "avro", feature = "protobuf"))]
    avro::the_source_reads_what_the_sink_has_registered(&kafka);
    #[cfg(feature = "default")]
    crate::problems::kafka_refuses_a_password_or_a_topic(&kafka);
    sink::retries_neither_repeat_nor_reorder(&kafka);
    let readers = epochs::Readers::before_a_restart(&kafka);
    kafka.enable_acls();
    commits::lost_markers_are_repaired_after_a_restart(&mut kafka, |kafka| readers.truncate(kafka));
    readers.only_a_truncation_is_a_loss(&kafka);
    sink::nothing_is_written_until_the_sink_may_read_its_topic(&kafka);
}

/// Writes rows with the sink and reads them with the source, both with the options of `more`.
fn round_trip(kafka: &Kafka, topic: &str, lines: &str, more: &Value, sink_only: Value) -> Vec<i64> {
    let sink = connector(kafka, topic, with(more.clone(), sink_only));
    let mut writer = Job::writing(json!({ "id": "int", "text": "text" }), sink);
    writer.feed(lines);
    writer.run().unwrap();
    let mut reader = reader(kafka, topic, with(more.clone(), json!({ "bounded": true })));
    reader.run().unwrap();
    ids(&reader.rows())
}

fn every_compression_works(kafka: &Kafka) {
    let line = format!("{{\"id\":1,\"text\":\"{}\"}}\n", "x".repeat(100_000));
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        // The message fits only if it is compressed.
        kafka.create_topic_with(codec, 1, &[("max.message.bytes", "20000")]);
        let read = round_trip(kafka, codec, &line, &json!({}), json!({ "compression": codec }));
        assert_eq!(read, if codec == "none" { vec![] } else { vec![1] }, "{codec}");
    }
}

fn every_authentication_works(kafka: &Kafka) {
    let (files, dir) = (kafka.certificates(), tempfile::tempdir().unwrap());
    let password = json!({ "file": dir.path().join("password") });
    std::fs::write(dir.path().join("password"), format!("{}\n", Kafka::PASSWORD)).unwrap();
    let over_tls = json!({ "brokers": kafka.sasl_brokers(), "tls": { "ca_file": files.ca } });
    let sasl = |mechanism| json!({ "sasl": { "mechanism": mechanism, "username": Kafka::USER, "password": password } });
    let properties = json!({ "properties": {
        "security.protocol": "sasl_ssl", "sasl.mechanism": "PLAIN", "sasl.username": Kafka::USER,
        "sasl.password": password, "socket.timeout.ms": 50_000, "socket.nagle.disable": true,
    } });
    let certificate = json!({ "ca_file": files.ca, "cert_file": files.client_cert, "key_file": files.client_key });
    for (topic, options) in [
        ("plain", with(over_tls.clone(), sasl("PLAIN"))),
        ("scram256", with(over_tls.clone(), sasl("SCRAM-SHA-256"))),
        ("scram512", with(over_tls.clone(), sasl("SCRAM-SHA-512"))),
        ("properties", with(over_tls, properties)),
        ("certificate", json!({ "brokers": kafka.tls_brokers(), "tls": certificate })),
    ] {
        kafka.create_topic(topic, 1);
        assert_eq!(round_trip(kafka, topic, &id_lines(0..3), &options, json!({})), [0, 1, 2], "{topic}");
    }
}

fn an_untrusted_broker_is_refused(kafka: &Kafka) {
    let files = kafka.certificates();
    let by_name = kafka.tls_brokers().replace("127.0.0.1", "localhost");
    for (brokers, ca) in [(kafka.tls_brokers(), &files.other_ca), (by_name, &files.ca)] {
        let tls = json!({ "ca_file": ca, "cert_file": files.client_cert, "key_file": files.client_key });
        let properties = json!({ "broker.address.family": "v4" });
        let mut job = reader(kafka, "any", json!({ "brokers": brokers, "tls": tls, "properties": properties }));
        let error = job.run().unwrap_err();
        assert!(error.contains("certificate verify failed"), "{error}");
    }
}

/// The test cannot add to the system's own file, so it names another one, as an administrator can.
fn the_systems_authorities_are_trusted(kafka: &Kafka) {
    kafka.create_topic("trusted", 1);
    kafka.kcat(&["-P", "-t", "trusted"], id_lines(0..1));
    let sasl = json!({ "mechanism": "PLAIN", "username": Kafka::USER, "password": Kafka::PASSWORD });
    let options = json!({ "brokers": kafka.sasl_brokers(), "tls": {}, "sasl": sasl, "bounded": true });
    let mut job = reader(kafka, "trusted", options);
    assert!(job.run().unwrap_err().contains("certificate verify failed"));
    job.spec.env = vec![("SSL_CERT_FILE".to_owned(), kafka.certificates().ca.clone())];
    job.run().unwrap();
    assert_eq!(ids(&job.rows()), [0]);
}
