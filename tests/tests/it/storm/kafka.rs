//! Tests that Storm's Kafka spouts keep their guarantees through stops and crashes.

use std::fs;

use squall_test_servers::{Broker, Kafka, Storm, ZooKeeper, wait_for};
use squall_tests::whole::Whole;

use super::support::{Project, files_in, metrics, quick_workers};

/// That none of the 2,000 records is lost was recorded from Storm 2.8.3 with Nimbus and supervisors. It ran `NoRetries`
/// through the same steps, with a further kill and submission in the place of the restart, which Storm lacks.
fn a_spout_without_retries_hears_no_failure_at_a_stop(kafka: &Kafka, cluster: &Whole) {
    let project = Project::new();
    kafka.create_topic("orders", 1);
    kafka.kcat(&["-P", "-t", "orders"], (0..2_000).map(|number| format!("{number}\n")).collect::<String>());

    let hold = project.path("hold");
    let submit = || {
        let mut command = cluster.verb(&["jar", "-c", &format!("out={}", project.out()), "-c", &quick_workers()]);
        command.args(["--jars", &files_in(&Storm::kafka_client()).join(","), "test.jar", "NoRetries"]);
        project.succeed(command.arg(kafka.brokers()).arg(&hold));
    };

    fs::write(&hold, "").unwrap();
    submit();
    project.await_lines("held", 100);
    wait_for("the lag", || {
        let spout = metrics(cluster, "orders", "orders")?;
        if spout["unread"] == 1_900 && spout["lag"] == 2_000 { Ok(()) } else { Err(spout.to_string()) }
    });

    cluster.json(&["restart", "orders"]).unwrap();
    project.await_lines("held", 200);
    cluster.json(&["kill", "orders", "-w", "0", "--wait"]).unwrap();

    fs::remove_file(&hold).unwrap();
    submit();
    project.await_messages(2_000);
    cluster.json(&["kill", "orders", "-w", "0"]).unwrap();
}

fn trident_counts_exactly_once(kafka: &Kafka, cluster: &Whole) {
    const WORDS: [&str; 4] = ["north", "east", "south", "west"];
    const COPIES: u64 = 50;

    let project = Project::new();
    let zookeeper = ZooKeeper::start();
    let redis = Broker::redis();
    kafka.create_topic("words", 2);

    let crash = project.path("crash");
    let jars = [files_in(&Storm::kafka_client()), files_in(&Storm::redis())].concat().join(",");
    let submit = || {
        let mut command = cluster.verb(&["jar", "--update", "-w", "0", "--jars", &jars, "-c", &quick_workers()]);
        command.args(["-c", r#"transactional.zookeeper.servers=["127.0.0.1"]"#]);
        command.args(["-c", &format!("transactional.zookeeper.port={}", zookeeper.port())]);
        command.args(["test.jar", "TridentCounts", &kafka.brokers(), &redis.port().to_string()]);
        project.succeed(command.arg(&crash));
    };

    // An opaque state has a transaction's number, the count, and the count before that transaction.
    let count = |word| {
        let state = serde_json::from_str::<serde_json::Value>(&redis.client("redis-cli", &["GET", word], ""));
        state.ok().and_then(|state| state[1].as_u64())
    };
    let add_round = |round: u64| {
        kafka.kcat(&["-P", "-t", "words"], (WORDS.join("\n") + "\n").repeat(COPIES as usize));
        wait_for("the counts", || {
            let counts = WORDS.map(count);
            assert!(counts.iter().all(|it| *it <= Some(round * COPIES)), "{counts:?} in round {round}");
            if counts == [Some(round * COPIES); 4] {
                return Ok(());
            }
            Err(format!("{counts:?} in round {round}: {}", cluster.text(&["status"])))
        });
    };

    submit();
    for round in 1..=2 {
        fs::write(&crash, "").unwrap();
        add_round(round);
        wait_for("the crash", || if crash.exists() { Err("the JVM runs") } else { Ok(()) });
    }

    // The new version must be able to read the transactions of the old one.
    submit();
    add_round(3);
}

mod soak {
    use super::*;

    /// The cases share a broker, and a cluster that then has the binary and Storm's jars.
    #[test]
    #[ignore = "soak"]
    fn stops_lose_no_record_and_trident_stays_exact() {
        let kafka = Kafka::start();
        let cluster = Whole::start(1, 2);
        a_spout_without_retries_hears_no_failure_at_a_stop(&kafka, &cluster);
        trident_counts_exactly_once(&kafka, &cluster);
    }
}
