//! The faults of a Kafka broker that take minutes, because they need restarts or quotas.
//!
//! `SQUALL_SOAK_FAULTS` sets the number of kills, and `SQUALL_SOAK_SEED` repeats their schedule.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

use rdkafka::ClientConfig;
use rdkafka::error::KafkaResult;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::{Value, json};
use squall_test_servers::{Kafka, wait_for};

use super::{connector, consume, reader};
use crate::job::{Job, id_lines, ids, with};

const SINKS: usize = 5;

fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap())
}

/// Returns an exactly-once sink for a new topic. It follows its input.
fn sink(kafka: &Kafka, topic: &str, more: Value) -> Job {
    kafka.create_topic(topic, 3);
    let options = connector(kafka, topic, with(json!({ "key": ["id"] }), more));
    let mut job = Job::writing(json!({ "id": "int", "text": "text" }), options);
    (job.spec.checkpoints, job.spec.durable, job.spec.source["follow"]) = (true, true, true.into());
    job
}

fn assert_exactly_once(kafka: &Kafka, job: &Job, count: i64) {
    job.wait_until("all commits", |job| job.metric("sink.written") == Some(count));
    let topic = job.spec.sink["topic"].as_str().unwrap();
    let mut written = wait_for("all rows", || {
        let written = Vec::from_iter(consume(kafka, topic, "%k\n").lines().map(|id| id.parse::<i64>().unwrap()));
        let distinct = std::collections::BTreeSet::from_iter(&written).len();
        if distinct as i64 >= count { Ok(written) } else { Err(distinct) }
    });
    written.sort_unstable();
    assert!(written.into_iter().eq(0..count), "{}", job.log());
}

#[test]
#[ignore = "soak"]
fn the_connector_survives_the_faults_of_a_single_broker() {
    let mut kafka = Kafka::start();
    default_replication_factor_and_truncated_log(&mut kafka);
    produce_quota(&kafka);
    kills(&mut kafka);
}

/// The two faults share their restarts.
fn default_replication_factor_and_truncated_log(kafka: &mut Kafka) {
    kafka.create_topic("truncated", 1);
    kafka.kcat(&["-P", "-t", "truncated"], id_lines(0..60));
    let length = std::fs::metadata(kafka.log_file("truncated")).unwrap().len();
    kafka.kcat(&["-P", "-t", "truncated"], id_lines(60..100));
    let [mut running, mut stopped] = [(); 2].map(|()| reader(kafka, "truncated", json!({ "on_loss": "skip" })));
    for job in [&mut running, &mut stopped] {
        job.spec.durable = true;
        job.start();
        job.wait_until("all rows", |job| job.rows().len() == 100);
    }
    stopped.stop();
    kafka.kill();
    std::fs::File::options().write(true).open(kafka.log_file("truncated")).unwrap().set_len(length).unwrap();
    kafka.configure("transaction.state.log.replication.factor=3");
    kafka.restart();
    kafka.kcat(&["-P", "-t", "truncated"], id_lines(100..200));
    stopped.start();
    for job in [running, stopped] {
        job.wait_until("the new rows", |job| ids(&job.rows()).last() == Some(&199));
        assert!(ids(&job.rows()).into_iter().eq(0..200) && job.log().contains("from offset 60"), "{}", job.log());
    }

    let mut job = sink(kafka, "replicated", json!({}));
    job.feed(&id_lines(0..3));
    job.start();
    job.wait_until("a report", |job| job.log().contains("transaction.state.log.replication.factor"));
    kafka.configure("transaction.state.log.replication.factor=1");
    kafka.restart();
    assert_exactly_once(kafka, &job, 3);
}

/// The rows need more than twice the transaction timeout.
fn produce_quota(kafka: &Kafka) {
    kafka.set_produce_quota("throttled", 50_000);
    let properties = json!({ "client.id": "throttled", "transaction.timeout.ms": 20_000 });
    let mut job = sink(kafka, "throttled", json!({ "properties": properties }));
    job.feed(&String::from_iter((0..2_500).map(|id| format!("{}\n", json!({ "id": id, "text": "x".repeat(1_000) })))));
    let began = Instant::now();
    job.start();
    assert_exactly_once(kafka, &job, 2_500);
    println!("the throttled rows took {:.1?}\n{}", began.elapsed(), job.log());
}

/// Commits transactions with a plain producer until one fails or the test ends.
fn control(config: &ClientConfig, commits: &AtomicI64, is_over: &AtomicBool) -> KafkaResult<()> {
    let (producer, timeout) = (config.create::<BaseProducer>()?, Duration::from_secs(30));
    producer.init_transactions(timeout)?;
    while !is_over.load(Relaxed) {
        producer.begin_transaction()?;
        producer.send(BaseRecord::<(), _>::to("control").payload("x")).map_err(|(error, _)| error)?;
        producer.commit_transaction(timeout)?;
        commits.fetch_add(1, Relaxed);
    }
    Ok(())
}

/// Ends the threads of a test, even if it fails.
struct Finish<'a>(&'a AtomicBool);

impl Drop for Finish<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

/// Kills the broker at random points of the sinks' transactions. Their output must resume whenever the control's does.
fn kills(kafka: &mut Kafka) {
    let seed = setting("SQUALL_SOAK_SEED").unwrap_or_else(|| SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs());
    println!("SQUALL_SOAK_SEED={seed}");
    let delay = |draw: u64, most: u64| xxhash_rust::xxh3::xxh3_64_with_seed(&draw.to_le_bytes(), seed) % most;
    let mut jobs = Vec::from_iter((0..SINKS).map(|number| sink(kafka, &format!("killed-{number}"), json!({}))));
    jobs.iter_mut().for_each(Job::start);
    kafka.create_topic("control", 3);
    let mut config = kafka.client_config();
    config.set("transactional.id", "control");
    let (commits, fed, is_over) = (AtomicI64::new(0), AtomicI64::new(0), AtomicBool::new(false));
    let wait_for_output = || {
        let (began, committed, written) = (Instant::now(), commits.load(Relaxed), fed.load(Relaxed));
        wait_for("the control", || if commits.load(Relaxed) > committed + 1 { Ok(()) } else { Err("no commit") });
        let control = began.elapsed();
        jobs.iter().for_each(|job| job.wait_until("output", |job| job.metric("sink.written") > Some(written)));
        println!("the control committed after {control:.1?}, and the sinks after {:.1?}", began.elapsed());
    };
    std::thread::scope(|scope| {
        let _finish = Finish(&is_over);
        scope.spawn(|| {
            while control(&config, &commits, &is_over).is_err() && !is_over.load(Relaxed) {
                sleep(Duration::from_millis(100));
            }
        });
        scope.spawn(|| {
            while !is_over.load(Relaxed) {
                let first = fed.fetch_add(5, Relaxed);
                jobs.iter().for_each(|job| job.feed(&id_lines(first..first + 5)));
                sleep(Duration::from_millis(50));
            }
        });
        wait_for_output();
        for round in 0..setting("SQUALL_SOAK_FAULTS").unwrap_or(8) {
            sleep(Duration::from_millis(delay(2 * round, 500)));
            kafka.kill();
            sleep(Duration::from_millis(delay(2 * round + 1, 5_000)));
            kafka.restart();
            wait_for_output();
        }
    });
    for job in &jobs {
        assert_exactly_once(kafka, job, fed.load(Relaxed));
        println!("{}", job.log());
    }
}
