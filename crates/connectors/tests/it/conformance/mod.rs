//! The behaviour that every connector must have when its server, its input or its own process fails.
//!
//! A [`Subject`] is one connector in a job whose other end is a file. To cover a new connector, implement the trait and
//! pass it to [`check`]. Subjects that share a server go through each case together, since restarts are slow.

#[cfg(any(feature = "mqtt", feature = "nats", feature = "redis"))]
mod brokers;
#[cfg(feature = "postgres")]
mod cdc;
mod checkpoints;
mod deleted;
mod faults;
#[cfg(all(feature = "avro", feature = "protobuf"))]
mod formats;
#[cfg(any(feature = "kafka", feature = "redis"))]
pub mod idleness;
#[cfg(any(feature = "kafka", feature = "nats", feature = "redis"))]
mod loss;
#[cfg(feature = "mysql")]
mod mysql;
#[cfg(feature = "s3")]
mod s3;
mod subjects;
#[cfg(all(feature = "bluesky", feature = "http-ingest", feature = "sse"))]
mod web;

use std::collections::BTreeSet;
use std::ops::Range;

use serde_json::{Value, json};

use crate::job::Job;

/// The number of records in the cases that kill a job. A rate limit makes them last until the kill.
const RECORDS: i64 = 5_000;
/// The input of the memory case is 96 MiB, which is more than a job may hold.
const LARGE_RECORDS: i64 = 6_144;
const LARGE_RECORD_BYTES: usize = 16 << 10;
const MAX_GROWTH_MIB: u64 = 64;

/// A connector under test. Its records have the fields of [`fields`].
trait Subject {
    /// Returns `source` or `sink`.
    fn component(&self) -> &'static str;

    /// Creates the topic or table `name`, and a job that uses it until it is stopped.
    fn create(&self, name: &str) -> Job;

    /// Adds JSON lines to the job's input.
    fn send(&self, job: &Job, lines: &str) {
        job.feed(lines);
    }

    /// Returns the ids in the job's output, with any repeats.
    fn received(&self, job: &Job) -> Vec<i64> {
        crate::job::ids(&job.rows())
    }

    /// Returns a line that the connector must reject, and part of the reason.
    fn bad_record(&self) -> (String, &'static str) {
        ("{\"id\": \"seven\"}\n".to_owned(), "`id`")
    }

    /// Returns a text that the rejected row of [`bad_record`](Self::bad_record) must show.
    fn bad_record_excerpt(&self) -> &'static str {
        "\"id\""
    }

    /// Returns a line that only the server refuses, so that a sink cannot reject it before the commit.
    fn refused_record(&self) -> String {
        self.bad_record().0
    }

    /// Returns `false` if a record can be repeated even with checkpoints, as when a broker redelivers it.
    fn is_exactly_once(&self) -> bool {
        true
    }

    /// Returns `false` for a source that notices a frozen server only after it has read all that the server sent.
    fn probes_while_throttled(&self) -> bool {
        true
    }

    /// Returns `true` for a source whose input tells how much of it is unread.
    fn measures_lag(&self) -> bool {
        false
    }

    /// Returns the number of tasks for a source that can have several while it follows its input.
    fn tasks(&self) -> Option<u32> {
        None
    }

    /// Returns the options that log in with a password, if the connector has a server.
    fn login(&self, _password: &str) -> Option<Value> {
        None
    }
}

/// A server that the cases can disturb.
trait Server {
    fn address(&self) -> String;
    /// Returns the password that [`Subject::login`] needs.
    fn password(&self) -> &'static str;
    fn kill(&self);
    fn restart(&self);
    fn freeze(&self);
    fn resume(&self);
}

fn fields() -> Value {
    json!({ "id": "int", "text": "text" })
}

/// Returns `true` if a metric has reached `count`. It may be higher only for a subject that repeats records.
fn has_count(subject: &dyn Subject, job: &Job, metric: &str, count: i64) -> bool {
    job.metric(metric).is_some_and(|found| found == count || found > count && !subject.is_exactly_once())
}

fn lines(ids: Range<i64>, text: &str) -> String {
    ids.map(|id| format!("{{\"id\":{id},\"text\":\"{text}\"}}\n")).collect()
}

/// One job for each subject.
struct Jobs<'a>(Vec<(&'a dyn Subject, Job)>);

impl<'a> Jobs<'a> {
    fn create(subjects: &[&'a dyn Subject], case: &str) -> Self {
        eprintln!("case: {case}");
        let job = |subject: &&'a dyn Subject| (*subject, subject.create(&format!("{case}_{}", subject.component())));
        Self(subjects.iter().map(job).collect())
    }

    fn each(&mut self, mut step: impl FnMut(&dyn Subject, &mut Job)) -> &mut Self {
        self.0.iter_mut().for_each(|(subject, job)| step(*subject, job));
        self
    }

    fn start(&mut self) -> &mut Self {
        self.each(|_, job| job.start())
    }

    fn send(&mut self, ids: Range<i64>) -> &mut Self {
        self.send_to(&["source", "sink"], ids)
    }

    /// Sends records to some of the subjects. The input of a source cannot grow while its server is down.
    fn send_to(&mut self, components: &[&str], ids: Range<i64>) -> &mut Self {
        self.each(|subject, job| {
            if components.contains(&subject.component()) {
                subject.send(job, &lines(ids.clone(), ""));
            }
        })
    }

    /// Waits until the output has exactly these ids, in any order and with any repeats.
    fn receive(&mut self, ids: Range<i64>) -> &mut Self {
        let expected: BTreeSet<_> = ids.collect();
        self.each(|subject, job| {
            job.wait_until("all records", |job| BTreeSet::from_iter(subject.received(job)) == expected);
        })
    }

    /// Waits until each subject is unhealthy and has reported all `causes` in one message, which may not be its last.
    fn wait_for_problem(&mut self, causes: &[&str]) -> &mut Self {
        let names_cause = |line: &str| causes.iter().all(|cause| line.contains(cause));
        self.each(|subject, job| {
            job.wait_until(&format!("a report of {causes:?}"), |job| {
                job.problem(subject.component()).is_some() && job.log().lines().any(names_cause)
            });
        })
    }

    fn wait_for_recovery(&mut self) -> &mut Self {
        self.each(|subject, job| job.wait_until("recovery", |job| job.problem(subject.component()).is_none()))
    }

    fn wait_for_acks(&mut self, count: i64) -> &mut Self {
        self.each(|subject, job| job.wait_until("acks", |job| has_count(subject, job, "acked", count)))
    }

    fn assert_acked_at_most(&mut self, count: i64) -> &mut Self {
        self.each(|_, job| assert!(job.metric("acked").unwrap_or(0) <= count, "unwritten records were acked"))
    }

    fn assert_bad_record_rejected(&mut self) -> &mut Self {
        self.each(|subject, job| {
            let rejected = job.rejected();
            assert_eq!(rejected.len(), 1, "{rejected:?}");
            assert!(rejected[0]["reason"].as_str().unwrap().contains(subject.bad_record().1), "{rejected:?}");
            assert!(rejected[0]["record"].as_str().unwrap().contains(subject.bad_record_excerpt()), "{rejected:?}");
            assert_eq!(job.metric(&format!("{}.rejected", subject.component())), Some(1));
        })
    }

    fn stop(&mut self) {
        self.each(|_, job| job.stop());
    }
}

/// Runs every case that applies.
fn check(server: Option<&dyn Server>, subjects: &[&dyn Subject]) {
    bad_record(subjects);
    slot_killed(server, subjects);
    checkpoints::check(server, subjects);
    back_pressure(server, subjects);
    faults::lag_grows_under_back_pressure(subjects);
    if let Some(server) = server {
        wrong_password(server, subjects);
        server_absent_then_killed(server, subjects);
    }
}

fn bad_record(subjects: &[&dyn Subject]) {
    let mut jobs = Jobs::create(subjects, "bad_record");
    jobs.each(|it, job| it.send(job, &[lines(0..50, ""), it.bad_record().0, lines(50..100, "")].concat()));
    jobs.start().receive(0..100).stop();
    jobs.assert_bad_record_rejected();
}

/// Kills the process in the middle of its input, and checks that the next one continues without a gap.
fn slot_killed(server: Option<&dyn Server>, subjects: &[&dyn Subject]) {
    let mut jobs = Jobs::create(subjects, "slot_killed");
    jobs.each(|_, job| job.spec.durable = true).send(0..1_000).start().receive(0..1_000).stop();

    jobs.each(|_, job| job.spec.rate = Some(50.0)).send(1_000..RECORDS).start();
    jobs.each(|_, job| job.wait_until("some rows", |job| job.metric("sink.written") > Some(0)));
    server.inspect(|server| server.freeze());
    jobs.each(|_, job| job.kill());
    server.inspect(|server| server.resume());

    jobs.each(|_, job| job.spec.rate = None).start().receive(0..RECORDS).stop();
    jobs.each(|subject, job| {
        // A broker may repeat any message that was not acknowledged.
        let has_resumed = job.metric("source.records") <= Some(RECORDS - 1_000)
            || !subject.is_exactly_once() && subject.received(job).iter().filter(|id| **id < 1_000).count() == 1_000;
        assert!(has_resumed, "the first run's records were read again:\n{}", job.log());
    });
}

/// Offers more input than a job may hold, while a source is throttled or a sink's server is frozen.
fn back_pressure(server: Option<&dyn Server>, subjects: &[&dyn Subject]) {
    let mut jobs = Jobs::create(subjects, "back_pressure");
    let is_throttled = |subject: &dyn Subject| subject.component() == "source" || server.is_none();
    jobs.each(|subject, job| job.spec.rate = is_throttled(subject).then_some(20.0));
    jobs.send(0..1).start().receive(0..1).wait_for_acks(1);
    let baselines: Vec<_> = jobs.0.iter().map(|(_, job)| job.peak_memory()).collect();

    let large = lines(1..LARGE_RECORDS, &"x".repeat(LARGE_RECORD_BYTES));
    let mut throttled = Jobs(jobs.0.extract_if(.., |(subject, _)| is_throttled(*subject)).collect());
    throttled.each(|subject, job| subject.send(job, &large));
    throttled.each(|_, job| job.wait_until("some rows", |job| job.metric("source.records") > Some(40)));
    if let Some(server) = server {
        server.freeze();
        jobs.each(|subject, job| subject.send(job, &large));
        jobs.wait_for_problem(&["has not answered"]).assert_acked_at_most(1);
        let mut probing = Jobs(throttled.0.extract_if(.., |(it, _)| it.probes_while_throttled()).collect());
        probing.wait_for_problem(&[&server.address(), "has not answered"]);
        throttled.0.append(&mut probing.0);
    }
    // Sources come first in `subjects`, so the order is that of the baselines.
    for ((subject, job), baseline) in throttled.0.iter().chain(&jobs.0).zip(baselines) {
        let growth = job.peak_memory() - baseline;
        assert!(growth < MAX_GROWTH_MIB, "the {} job grew by {growth} MiB", subject.component());
    }
    server.inspect(|server| server.resume());
    throttled.wait_for_recovery();
    jobs.wait_for_acks(LARGE_RECORDS).wait_for_recovery().receive(0..LARGE_RECORDS).stop();
}

fn wrong_password(server: &dyn Server, subjects: &[&dyn Subject]) {
    let mut jobs = Jobs::create(subjects, "wrong_password");
    let log_in = |password: &'static str| {
        move |subject: &dyn Subject, job: &mut Job| {
            let options = if subject.component() == "source" { &mut job.spec.source } else { &mut job.spec.sink };
            *options = crate::job::with(options.take(), subject.login(password).unwrap());
        }
    };
    jobs.each(|_, job| job.spec.durable = true).each(log_in("not-the-password")).send(0..100).start();
    jobs.each(|_, job| {
        let error = job.wait().unwrap_err();
        assert!(error.to_lowercase().contains("authentication failed"), "{error}");
        assert!(!job.log().contains("not-the-password"), "{}", job.log());
    });
    jobs.assert_acked_at_most(0).each(log_in(server.password())).start().receive(0..100).stop();
}

fn server_absent_then_killed(server: &dyn Server, subjects: &[&dyn Subject]) {
    let address = server.address();
    let refused = [address.as_str(), "Connection refused"];
    let mut jobs = Jobs::create(subjects, "server_down");
    jobs.send(0..100);
    server.kill();
    jobs.start().wait_for_problem(&refused).assert_acked_at_most(0);
    server.restart();
    jobs.receive(0..100).wait_for_recovery().wait_for_acks(100);

    // The server dies with a sink's request in its socket buffer.
    server.freeze();
    jobs.send_to(&["sink"], 100..200);
    jobs.each(|subject, job| {
        let read = if subject.component() == "sink" { 200 } else { 100 };
        job.wait_until("the input to be read", |job| has_count(subject, job, "source.records", read));
    });
    server.kill();
    jobs.wait_for_problem(&[&address]).assert_acked_at_most(100);
    server.restart();
    jobs.send_to(&["source"], 100..200).receive(0..200).wait_for_recovery().wait_for_acks(200).stop();
}
