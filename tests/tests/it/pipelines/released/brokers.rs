//! Resumes the positions in a pattern of Kafka topics, a Redis stream and a JetStream stream.

use squall_test_servers::{Broker, Kafka, wait_for};
use squall_tests::Daemon;

use super::rows::{Files, compare, read_expected, read_output};
use super::{case_of, resume_command};

/// Starts the broker that the release has read. A position is valid only for the topic with its ID.
pub(super) fn start_kafka() -> Kafka {
    Kafka::start_with_data(&case_of("0.5.0", "brokers/kafka.tar.gz"))
}

/// The totals show a message that is skipped or read again, and a source fails if it suspects a loss.
pub(super) fn the_sources_continue_from_their_positions(kafka: &Kafka) {
    let case = case_of("0.5.0", "brokers");
    let redis = Broker::redis().with_data(&case.join("redis.tar.gz"));
    let nats = Broker::nats(Some("")).with_data(&case.join("nats.tar.gz"));

    let folder = tempfile::tempdir().unwrap();
    let mut command = resume_command(&case, "state", folder.path());
    command.arg(format!("--param=kafka={}", kafka.brokers()));
    command.arg(format!("--param=redis={}", redis.address()));
    command.arg(format!("--param=nats={}", nats.address()));

    let run = Daemon::start(&mut command, &folder.path().join("log")).unwrap();
    let expected = read_expected(&case, "state");

    wait_for("the further messages", || {
        let rows = read_output(&folder.path().join("out"), Files::Finished);
        compare(&rows, &expected).map_err(|rows| format!("{rows}\n{}", run.said(20)))
    });
}
