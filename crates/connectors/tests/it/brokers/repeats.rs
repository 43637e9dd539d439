//! With checkpoints, a source skips the messages that its broker delivers again.

use std::collections::BTreeSet;

use serde_json::json;
use squall_test_servers::Broker;

use super::reader;
use crate::job::{Job, id_lines, ids, run_cases};

const MESSAGES: i64 = 1_500;

/// Makes a job read so slowly that its checkpoints cover messages which it has not acknowledged yet.
fn slow(mut job: Job) -> Job {
    job.spec.checkpoints = true;
    job.spec.durable = true;
    job.spec.rate = Some(200.0);
    job
}

/// Waits until the job has written a few more rows than `before`, or all.
fn wait_for_progress(job: &Job, before: usize) {
    job.wait_until("more rows", |job| job.rows().len() >= (before + 30).min(MESSAGES as usize));
}

/// Kills a run with each number of tasks, and starts a last one at full speed.
fn kill_repeatedly(job: &mut Job, tasks: &[u32]) {
    for tasks in tasks {
        let before = job.rows().len();
        job.spec.tasks = Some(*tasks);
        job.start();
        wait_for_progress(job, before);
        job.kill();
    }

    job.spec.tasks = Some(1);
    job.spec.rate = None;
    job.start();
}

/// Waits until the broker has nothing left to deliver, and asserts that each message has given one row.
#[track_caller]
fn assert_each_once(job: &mut Job, unacknowledged: impl Fn() -> usize) {
    job.wait_until("all rows", |job| BTreeSet::from_iter(ids(&job.rows())).len() == MESSAGES as usize);
    job.wait_until("the acknowledgements", |_| unacknowledged() == 0);
    job.stop();

    assert_eq!(job.rows().len(), MESSAGES as usize, "{}", job.log());
}

#[cfg(feature = "redis")]
mod redis {
    use super::*;
    use crate::brokers::redis::{add_lines, cli, pending, source};

    fn job(broker: &Broker, stream: &str) -> Job {
        add_lines(broker, stream, &id_lines(0..MESSAGES));
        slow(reader(source(broker, stream), json!({ "claim_after": "1s" })))
    }

    #[test]
    fn kills_repeat_no_entry() {
        run_cases!(&Broker::redis(); with_one_task, with_rescales);
    }

    fn with_one_task(broker: &Broker) {
        let mut job = job(broker, "one");
        kill_repeatedly(&mut job, &[1, 1, 1]);
        assert_each_once(&mut job, || pending(broker, "one"));
    }

    fn with_rescales(broker: &Broker) {
        let mut job = job(broker, "several");
        kill_repeatedly(&mut job, &[3, 2, 3, 1]);
        assert_each_once(&mut job, || pending(broker, "several"));
    }

    #[test]
    fn a_lost_connection_repeats_no_entry() {
        let broker = Broker::redis();
        let mut job = job(&broker, "cut");
        job.spec.rate = Some(500.0);
        job.start();
        wait_for_progress(&job, 0);

        cli(&broker, "CLIENT KILL TYPE normal");
        assert_each_once(&mut job, || pending(&broker, "cut"));
    }
}

#[cfg(feature = "nats")]
mod nats {
    use super::*;
    use crate::brokers::nats::{consumer_info, create_stream, source, stream_reader, with_client};

    fn job(broker: &Broker, stream: &str) -> Job {
        slow(stream_reader(broker, stream, 0..MESSAGES, json!({ "ack_wait": "1s" })))
    }

    fn pending(broker: &Broker, stream: &str) -> usize {
        consumer_info(broker, stream).num_ack_pending
    }

    #[test]
    fn kills_repeat_no_message() {
        run_cases!(&Broker::nats(None); with_one_task, with_a_filter);
    }

    fn with_one_task(broker: &Broker) {
        let mut job = job(broker, "one");
        kill_repeatedly(&mut job, &[1, 1, 1]);
        assert_each_once(&mut job, || pending(broker, "one"));
    }

    fn with_a_filter(broker: &Broker) {
        create_stream(broker, "filtered");
        with_client(broker, async |client, context| {
            for id in 0..MESSAGES {
                client.publish("filtered.other", "{}".into()).await.unwrap();
                client.publish("filtered.own", format!("{{\"id\":{id}}}").into()).await.unwrap();
            }
            context.publish("filtered.other", "{}".into()).await.unwrap().await.unwrap();
        });

        let mut job = slow(reader(source(broker, "filtered"), json!({ "ack_wait": "1s", "subject": "filtered.own" })));
        kill_repeatedly(&mut job, &[1, 1, 1]);
        assert_each_once(&mut job, || pending(broker, "filtered"));
    }

    #[test]
    fn a_lease_that_ends_repeats_no_message() {
        let broker = Broker::nats(None);
        let mut job = job(&broker, "late");
        job.spec.rate = Some(500.0);
        job.start();
        wait_for_progress(&job, 0);

        // The frozen process renews no lease, so the server repeats its messages once it pulls again.
        job.signal(rustix::process::Signal::STOP);
        let began = std::time::Instant::now();
        job.wait_until("the lease to pass", |_| began.elapsed().as_secs() >= 2);
        job.signal(rustix::process::Signal::CONT);

        assert_each_once(&mut job, || pending(&broker, "late"));
    }
}
