//! Measures the latency from a Kafka producer, through `squall run --state`, to a consumer of committed messages.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::RDKafkaErrorCode;
use rdkafka::producer::{BaseRecord, DefaultProducerContext, ThreadedProducer};
use rdkafka::{Message as _, Offset, TopicPartitionList};
use serde::Deserialize;
use squall_test_servers::Kafka;
use squall_tests::whole::Started;

use crate::connectors::{FIELDS, ROWS, failed};
use crate::error::Error;
use crate::harness::{Figures, figures};
use crate::meter::percentile;

/// The producer sleeps this long when no message is due, or its queue is full.
const PAUSE: Duration = Duration::from_millis(1);

/// Finds the highest rate of the whole path, and then reports the latency at half that rate.
///
/// # Errors
/// Fails if a message is lost or repeated.
pub fn run(exactly_once: bool, seconds: f64) -> Result<Figures, Error> {
    let (kafka, folder) = (Kafka::start(), tempfile::tempdir().map_err(failed)?);
    kafka.create_topic("input", 1);
    kafka.create_topic("output", 1);
    let _squall = start_pipeline(&kafka, folder.path(), exactly_once)?;
    let mut clients = Clients::new(&kafka)?;
    let mut latencies = |count, rate| {
        clients.latencies(count, rate).map_err(|error| {
            let log = fs::read_to_string(folder.path().join("log")).unwrap_or_default();
            failed(format!("{error}; the pipeline logged: {log}"))
        })
    };
    // The first pass warms up the broker. Without a limit on the rate, the highest latency is the length of the pass.
    latencies(ROWS / 3, f64::INFINITY)?;
    let rate = ROWS as f64 * 1e9 / percentile(&latencies(ROWS, f64::INFINITY)?, 1.0) as f64 / 2.0;
    let sorted = latencies((rate * seconds) as u64, rate)?;
    let ms = |share| percentile(&sorted, share) as f64 / 1e6;
    Ok(figures([("mrows_s", rate / 1e6), ("p50_ms", ms(0.5)), ("p99_ms", ms(0.99))]))
}

fn start_pipeline(kafka: &Kafka, folder: &Path, exactly_once: bool) -> Result<Started, Error> {
    let server = format!("type = \"kafka\"\nbrokers = \"{}\"", kafka.brokers());
    let file = format!(
        "name = \"bench\"\n[checkpoints]\n[spout.messages]\n{server}\ntopic = \"input\"\n{FIELDS}\n\
         [bolt.converted]\nsql = \"SELECT id, device, temp * 1.8 + 32 AS temp, at FROM messages\"\n\
         [sink.out]\n{server}\ninput = \"converted\"\ntopic = \"output\"\nexactly_once = {exactly_once}\n"
    );
    fs::write(folder.join("bench.toml"), file).map_err(failed)?;
    let (mut squall, log) = (Command::new(squall_tests::binary::squall()), File::create(folder.join("log")));
    let log = log.map_err(failed)?;
    squall.args(["run", "bench.toml", "--state", "state"]).current_dir(folder);
    squall.stdout(log.try_clone().map_err(failed)?).stderr(log).spawn().map(Started::from).map_err(failed)
}

/// The messages of one pass, which have consecutive IDs and are due at a fixed rate.
#[derive(Clone, Copy)]
struct Schedule {
    first_id: u64,
    count: u64,
    began: Instant,
    rate: f64,
}

impl Schedule {
    fn due(self, index: u64) -> Instant {
        self.began + Duration::from_secs_f64(index as f64 / self.rate)
    }
}

struct Clients {
    producer: ThreadedProducer<DefaultProducerContext>,
    consumer: BaseConsumer,
    next_id: u64,
}

impl Clients {
    fn new(kafka: &Kafka) -> Result<Self, Error> {
        let producer = kafka.client_config().set("linger.ms", "1").create().map_err(failed)?;
        let mut config = kafka.client_config();
        config.set("group.id", "bench").set("enable.auto.commit", "false").set("fetch.queue.backoff.ms", "5");
        let consumer: BaseConsumer = config.set("isolation.level", "read_committed").create().map_err(failed)?;
        let mut partitions = TopicPartitionList::new();
        partitions.add_partition_offset("output", 0, Offset::Beginning).map_err(failed)?;
        consumer.assign(&partitions).map_err(failed)?;
        Ok(Self { producer, consumer, next_id: 0 })
    }

    /// Sends messages, and returns the sorted nanoseconds from when each was due until its result was read.
    fn latencies(&mut self, count: u64, rate: f64) -> Result<Vec<u64>, Error> {
        let schedule = Schedule { first_id: self.next_id, count, began: Instant::now(), rate };
        self.next_id += count;
        thread::scope(|scope| {
            let producing = scope.spawn(|| self.produce(schedule));
            let latencies = self.consume(schedule);
            producing.join().map_err(|_| failed("the producer panicked"))?.and(latencies)
        })
    }

    fn produce(&self, schedule: Schedule) -> Result<(), Error> {
        let mut text = String::new();
        for index in 0..schedule.count {
            while Instant::now() < schedule.due(index) {
                thread::sleep(PAUSE);
            }
            let (id, device, temp) = (schedule.first_id + index, index % 1_000, index % 97);
            text.clear();
            write!(text, r#"{{"id":{id},"device":"sensor-{device}","temp":{temp}.5,"at":"2026-01-31T12:00:00Z"}}"#)
                .map_err(failed)?;
            while let Err((error, _)) = self.producer.send(BaseRecord::<(), _>::to("input").payload(&text)) {
                if error.rdkafka_error_code() != Some(RDKafkaErrorCode::QueueFull) {
                    return Err(failed(error));
                }
                thread::sleep(PAUSE);
            }
        }
        Ok(())
    }

    fn consume(&self, schedule: Schedule) -> Result<Vec<u64>, Error> {
        #[derive(Deserialize)]
        struct Row {
            id: u64,
        }
        let mut latencies = vec![None; schedule.count as usize];
        for _ in 0..schedule.count {
            let polled = self.consumer.poll(Duration::from_secs(30)).ok_or_else(|| failed("no message for 30 s"))?;
            let message = polled.map_err(failed)?;
            let Row { id } = serde_json::from_slice(message.payload().unwrap_or_default()).map_err(failed)?;
            let index = id.wrapping_sub(schedule.first_id);
            match latencies.get_mut(index as usize) {
                Some(latency @ None) => *latency = Some(schedule.due(index).elapsed().as_nanos() as u64),
                _ => return Err(failed(format!("message {id} was repeated"))),
            }
        }
        let mut sorted: Vec<_> = latencies.into_iter().flatten().collect();
        sorted.sort_unstable();
        Ok(sorted)
    }
}
