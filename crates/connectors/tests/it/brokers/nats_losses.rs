//! Messages that disappear from a JetStream stream, against a real server.

use std::fs;
use std::path::Path;
use std::time::Duration;

use async_nats::jetstream::consumer::pull;
use async_nats::jetstream::stream::{self, DiscardPolicy, RetentionPolicy};
use futures_util::StreamExt;
use rustix::process::Signal;
use serde_json::{Value, json};
use squall_test_servers::Broker;

use super::nats::{consumer_info, create_stream, publish, set_limit, source, stream_reader, with_client};
use super::{reader, wait_for_ids};
use crate::job::{Job, id_lines, ids, run_cases};

const REPORT: &str = "SQ9012";
const UNACKED: &str = "messages were removed before the consumer";
const PURGE_WARNING: &str = "set the stream's `deny_purge`";

#[test]
fn every_loss_is_reported_once() {
    run_cases!(&Broker::nats(None);
        a_gap_among_as_many_redeliveries,
        messages_that_are_discarded_while_a_killed_task_has_them,
        messages_that_are_discarded_before_their_redelivery,
        messages_that_expire_in_a_work_queue,
        a_purge_of_the_messages_that_a_task_has_from_a_work_queue,
        messages_that_are_discarded_before_a_first_position,
        messages_that_have_had_their_last_delivery,
        a_loss_just_before_a_stop,
    );
}

#[test]
fn rescales_second_crashes_and_purges_hide_no_loss() {
    run_cases!(&Broker::nats(None);
        messages_of_a_task_that_a_rescale_removes,
        messages_that_are_discarded_after_a_second_crash,
        a_purge_of_a_work_queue_before_a_redelivery,
        a_work_queue_that_can_be_purged_causes_a_warning,
        a_crash_without_a_position_or_a_note_causes_a_warning,
    );
}

#[test]
fn no_loss_is_reported_without_one() {
    run_cases!(&Broker::nats(None);
        tasks_that_keep_up_with_a_capped_stream,
        redelivered_messages_that_are_then_discarded,
        a_kill_with_a_work_queue,
        kills_with_a_work_queue_and_checkpoints,
        kills_and_rescales_that_lose_nothing,
        a_rescale_long_after_another,
    );
}

/// Keeps only the last `count` messages.
fn trim(broker: &Broker, stream: &str, count: i64) {
    set_limit(broker, stream, count, DiscardPolicy::Old);
    set_limit(broker, stream, -1, DiscardPolicy::Old);
}

/// Reads the ids 0 to 2 and saves that position. Then starts a run whose rows fail.
fn read_then_stall(broker: &Broker, stream: &str, mut job: Job) -> Job {
    job.spec.durable = true;
    job.start();
    wait_for_ids(&job, 0..3);
    job.stop();

    job.spec.gated = true;
    publish(broker, stream, &id_lines(3..6));
    job.start();
    job.wait_until("the deliveries", |job| job.metric("failed") > Some(0) && unacked(broker, stream) == 3);
    job
}

/// Returns a job that was killed while it had the ids 3 to 5, and whose next run fails at a loss.
fn killed_with_messages(broker: &Broker, stream: &str, tasks: u32, more: Value) -> Job {
    let mut job = stream_reader(broker, stream, 0..3, more);
    job.spec.tasks = Some(tasks);
    kill(read_then_stall(broker, stream, job))
}

fn kill(mut job: Job) -> Job {
    job.kill();
    job.open_gate();
    job.spec.source["on_loss"] = "fail".into();
    job
}

fn unacked(broker: &Broker, stream: &str) -> usize {
    consumer_info(broker, stream).num_ack_pending
}

/// Asserts that the running job fails, and so does the next run. The run after one with `"skip"` reports nothing.
#[track_caller]
fn fail_twice_then_skip(broker: &Broker, stream: &str, job: &mut Job) {
    for error in [job.wait().unwrap_err(), job.run().unwrap_err()] {
        assert!(error.contains(UNACKED) && error.contains("acknowledged them"), "{error}");
    }

    for (on_loss, id) in [("skip", 100), ("fail", 101)] {
        job.spec.source["on_loss"] = on_loss.into();
        publish(broker, stream, &id_lines([id]));
        job.start();
        job.wait_until("the new row", |job| ids(&job.rows()).contains(&id));
        job.stop();
        assert_eq!(job.log().contains(REPORT), on_loss == "skip", "{}", job.log());
    }
}

fn a_gap_among_as_many_redeliveries(broker: &Broker) {
    let mut job = stream_reader(broker, "masked", 0..7, json!({}));
    job.spec.gated = true;

    // The limit keeps the server from delivering more than the first three messages.
    let config = pull::Config {
        durable_name: Some("squall".to_owned()),
        ack_wait: Duration::from_secs(300),
        max_ack_pending: 3,
        ..Default::default()
    };
    let replies: Vec<_> = with_client(broker, async |_, context| {
        let consumer = context.create_consumer_on_stream(config, "masked").await.unwrap();
        let messages = consumer.batch().max_messages(3).messages().await.unwrap();
        messages.map(|message| message.unwrap().reply.clone().unwrap()).collect().await
    });
    job.start();
    job.wait_until("a pull", |_| consumer_info(broker, "masked").num_waiting > 0);

    // The server redelivers three messages, and at once skips three others.
    with_client(broker, async |client, context| {
        let stream = context.get_stream("masked").await.unwrap();
        for reply in replies {
            client.request(reply, "-NAK".into()).await.unwrap();
        }
        job.wait_until("the redeliveries", |job| job.metric("source.records") == Some(3));
        stream.purge().sequence(7).await.unwrap();
    });
    job.wait_until("the loss", |job| job.metric("source.lost") == Some(3));
}

fn messages_that_are_discarded_while_a_killed_task_has_them(broker: &Broker) {
    for tasks in [1, 2] {
        let stream = &format!("killed_{tasks}");
        let mut job = killed_with_messages(broker, stream, tasks, json!({ "ack_wait": "2s" }));

        trim(broker, stream, 1);
        job.start();
        fail_twice_then_skip(broker, stream, &mut job);
    }
}

fn messages_that_are_discarded_before_their_redelivery(broker: &Broker) {
    for tasks in [1, 2] {
        let stream = &format!("waiting_{tasks}");
        let mut job = killed_with_messages(broker, stream, tasks, json!({ "ack_wait": "5m" }));
        publish(broker, stream, &id_lines([6]));
        job.start();
        job.wait_until("the newer row", |job| ids(&job.rows()).contains(&6));

        trim(broker, stream, 1);
        fail_twice_then_skip(broker, stream, &mut job);
    }
}

fn configure_work_queue(broker: &Broker, name: &str, max_age_millis: u64, exists: bool) {
    let config = stream::Config {
        name: name.to_owned(),
        subjects: vec![name.to_owned()],
        retention: RetentionPolicy::WorkQueue,
        max_age: Duration::from_millis(max_age_millis),
        ..Default::default()
    };
    with_client(broker, async |_, context| {
        if exists {
            context.update_stream(config).await.unwrap();
        } else {
            context.create_stream(config).await.unwrap();
        }
    });
}

/// Returns a job that has read the ids 0 to 2 of a work queue, and that has 3 to 5.
fn stalled_on_a_work_queue(broker: &Broker, stream: &str) -> Job {
    configure_work_queue(broker, stream, 3_600_000, false);
    publish(broker, stream, &id_lines(0..3));
    read_then_stall(broker, stream, reader(source(broker, stream), json!({ "ack_wait": "2s" })))
}

fn messages_that_expire_in_a_work_queue(broker: &Broker) {
    let mut job = kill(stalled_on_a_work_queue(broker, "expired"));
    configure_work_queue(broker, "expired", 100, true);
    job.wait_until("the expiry", |_| unacked(broker, "expired") == 0);

    let error = job.run().unwrap_err();
    assert!(error.contains(&format!("up to 3 {UNACKED}")), "{error}");
}

fn a_purge_of_the_messages_that_a_task_has_from_a_work_queue(broker: &Broker) {
    configure_work_queue(broker, "purged", 0, false);
    publish(broker, "purged", &id_lines(0..3));
    let mut job = reader(source(broker, "purged"), json!({ "ack_wait": "2s" }));
    job.spec.checkpoints = true;
    job.spec.durable = true;
    job.start();
    wait_for_ids(&job, 0..3);
    job.stop();

    // This client stands for a task that dies before its first checkpoint.
    publish(broker, "purged", &id_lines(3..6));
    with_client(broker, async |_, context| {
        let stream = context.get_stream("purged").await.unwrap();
        let consumer = stream.get_consumer::<pull::Config>("squall").await.unwrap();
        assert_eq!(consumer.batch().max_messages(3).messages().await.unwrap().count().await, 3);
        stream.purge().await.unwrap();
    });

    job.spec.source["on_loss"] = "fail".into();
    let error = job.run().unwrap_err();
    assert!(error.contains(&format!("up to 3 {UNACKED}")), "{error}");
}

/// Returns a job without saved positions that was killed while it had all three messages of its stream.
fn killed_without_a_position(broker: &Broker, stream: &str, mut job: Job) -> Job {
    job.spec.gated = true;
    job.start();
    job.wait_until("the deliveries", |job| job.metric("failed") > Some(0) && unacked(broker, stream) == 3);
    kill(job)
}

fn messages_that_are_discarded_before_a_first_position(broker: &Broker) {
    let job = stream_reader(broker, "unsaved", 0..3, json!({}));
    let mut job = killed_without_a_position(broker, "unsaved", job);

    publish(broker, "unsaved", &id_lines([3]));
    trim(broker, "unsaved", 1);
    let error = job.run().unwrap_err();
    assert!(error.contains(&format!("up to 3 {UNACKED}")), "{error}");
}

fn messages_that_have_had_their_last_delivery(broker: &Broker) {
    let job = stream_reader(broker, "once", 0..3, json!({}));
    let config = pull::Config { durable_name: Some("squall".to_owned()), max_deliver: 1, ..Default::default() };
    with_client(broker, async |_, context| drop(context.create_consumer_on_stream(config, "once").await.unwrap()));

    let error = kill(read_then_stall(broker, "once", job)).run().unwrap_err();
    assert!(error.contains(&format!("up to 3 {UNACKED}")), "{error}");
}

/// Returns `true` if a file below `path` contains `text`.
fn contains(path: &Path, text: &str) -> bool {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| contains(&entry.path(), text)),
        Err(_) => String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).contains(text),
    }
}

fn wait_for_position(job: &Job, text: &str) {
    job.wait_until("a saved position", |job| contains(&job.path("state"), text));
}

fn messages_of_a_task_that_a_rescale_removes(broker: &Broker) {
    let mut job = stream_reader(broker, "shrunk", 0..3, json!({}));
    job.spec.tasks = Some(4);
    job.spec.durable = true;
    job.start();
    wait_for_ids(&job, 0..3);
    job.stop();

    job.spec.gated = true;
    job.start();
    job.wait_until("the pulls", |_| consumer_info(broker, "shrunk").num_waiting == 4);
    publish(broker, "shrunk", &id_lines([3]));
    job.wait_until("the delivery", |job| job.metric("failed") > Some(0));

    // The positions of the other tasks pass the message, so only that of its own task shows the loss.
    purge(broker, "shrunk");
    wait_for_position(&job, r#""floor":4"#);

    let mut job = kill(job);
    job.spec.tasks = Some(1);
    job.start();
    fail_twice_then_skip(broker, "shrunk", &mut job);
}

fn messages_that_are_discarded_after_a_second_crash(broker: &Broker) {
    let mut job = stream_reader(broker, "twice", 0..3, json!({ "ack_wait": "5m" }));
    job.spec.tasks = Some(2);
    let mut job = killed_without_a_position(broker, "twice", job);

    job.spec.durable = true;
    publish(broker, "twice", &id_lines([3]));
    job.start();
    wait_for_ids(&job, 3..4);
    wait_for_position(&job, r#""deliveries":4"#);
    job.wait_until("the positions of both tasks", |job| !contains(&job.path("state"), r#""cursor":null"#));
    job.kill();

    trim(broker, "twice", 1);
    job.start();
    fail_twice_then_skip(broker, "twice", &mut job);
}

fn purge(broker: &Broker, stream: &str) {
    with_client(broker, async |_, context| context.get_stream(stream).await.unwrap().purge().await.unwrap());
}

fn a_purge_of_a_work_queue_before_a_redelivery(broker: &Broker) {
    configure_work_queue(broker, "awaited", 0, false);
    publish(broker, "awaited", &id_lines(0..3));
    let job = reader(source(broker, "awaited"), json!({ "ack_wait": "5m" }));
    let mut job = kill(read_then_stall(broker, "awaited", job));

    publish(broker, "awaited", &id_lines([6]));
    job.start();
    job.wait_until("the newer row", |job| ids(&job.rows()).contains(&6));

    purge(broker, "awaited");
    let error = job.wait().unwrap_err();
    assert!(error.contains(&format!("up to 3 {UNACKED}")), "{error}");
}

fn a_work_queue_that_can_be_purged_causes_a_warning(broker: &Broker) {
    configure_work_queue(broker, "warned", 0, false);
    let mut job = reader(source(broker, "warned"), json!({ "on_loss": "fail" }));

    let runs = [(1, true, false, 0), (1, false, false, 1), (2, true, false, 1), (2, false, true, 0)];
    for (id, (tasks, checkpoints, deny_purge, warnings)) in (0..).zip(runs) {
        with_client(broker, async |_, context| {
            let config = context.get_stream("warned").await.unwrap().cached_info().config.clone();
            context.update_stream(stream::Config { deny_purge, ..config }).await.unwrap();
        });
        publish(broker, "warned", &id_lines([id]));

        job.spec.tasks = Some(tasks);
        job.spec.checkpoints = checkpoints;
        job.start();
        job.wait_until("the row", |job| ids(&job.rows()).contains(&id));
        job.wait_until("the pulls", |_| consumer_info(broker, "warned").num_waiting == tasks as usize);
        job.stop();
        assert_eq!(job.log().matches(PURGE_WARNING).count(), warnings, "{}", job.log());
    }
}

fn a_crash_without_a_position_or_a_note_causes_a_warning(broker: &Broker) {
    let job = stream_reader(broker, "own", 0..3, json!({}));
    let description = Some("Orders for the review team".to_owned());
    let config = pull::Config { durable_name: Some("squall".to_owned()), description, ..Default::default() };
    with_client(broker, async |_, context| drop(context.create_consumer_on_stream(config, "own").await.unwrap()));
    let mut job = killed_without_a_position(broker, "own", job);

    purge(broker, "own");
    job.start();
    job.wait_until("the warning", |job| job.log().contains("has no saved position"));
}

fn kills_and_rescales_that_lose_nothing(broker: &Broker) {
    create_stream(broker, "spared");
    configure_work_queue(broker, "spared_queue", 0, false);

    for (stream, is_durable) in [("spared", false), ("spared_queue", true)] {
        // Messages that were removed before the consumer existed are no loss.
        publish(broker, stream, &id_lines(0..3));
        purge(broker, stream);

        let mut job = reader(source(broker, stream), json!({ "ack_wait": "1s", "on_loss": "fail" }));
        job.spec.durable = is_durable;
        job.spec.gated = true;
        publish(broker, stream, &id_lines(0..3));
        for tasks in [3, 2, 1] {
            job.spec.tasks = Some(tasks);
            job.start();
            job.wait_until("a delivery", |job| job.metric("failed") > Some(0));
            job.kill();
            assert!(!job.log().contains(UNACKED), "{}", job.log());
        }

        job.spec.tasks = Some(2);
        job.open_gate();
        job.start();
        wait_for_ids(&job, 0..3);
        job.stop();
    }
}

fn a_rescale_long_after_another(broker: &Broker) {
    let mut job = stream_reader(broker, "regrown", 0..3, json!({ "on_loss": "fail" }));
    job.spec.durable = true;
    job.spec.tasks = Some(2);
    job.start();
    wait_for_ids(&job, 0..3);
    wait_for_position(&job, r#""tasks":2"#);
    job.stop();

    // The position of the second task stays behind these messages.
    job.spec.tasks = Some(1);
    publish(broker, "regrown", &id_lines(3..6));
    job.start();
    wait_for_position(&job, r#""floor":6"#);
    job.kill();
    purge(broker, "regrown");

    job.spec.tasks = Some(2);
    publish(broker, "regrown", &id_lines([6]));
    job.start();
    wait_for_ids(&job, 0..7);
    job.wait_until("the pulls", |_| consumer_info(broker, "regrown").num_waiting == 2);
    job.stop();
}

fn a_kill_with_a_work_queue(broker: &Broker) {
    let job = stalled_on_a_work_queue(broker, "queue");
    job.open_gate();
    job.wait_until("the acknowledgements", |_| unacked(broker, "queue") == 0);

    let mut job = kill(job);
    publish(broker, "queue", &id_lines([6]));
    job.start();
    wait_for_ids(&job, 0..7);
    job.stop();
}

fn kills_with_a_work_queue_and_checkpoints(broker: &Broker) {
    configure_work_queue(broker, "exact", 0, false);
    let mut job = reader(source(broker, "exact"), json!({ "ack_wait": "1s", "on_loss": "fail" }));
    job.spec.checkpoints = true;
    job.spec.durable = true;

    for end in [100, 200, 300] {
        publish(broker, "exact", &id_lines(end - 100..end));
        job.start();
        job.wait_until("the rows", |job| (0..end).all(|id| ids(&job.rows()).contains(&id)));
        job.kill();
        assert!(!job.log().contains(UNACKED), "{}", job.log());
    }
}

fn a_loss_just_before_a_stop(broker: &Broker) {
    for is_durable in [false, true] {
        let stream = &format!("last_{is_durable}");
        let mut job = stream_reader(broker, stream, 0..1, json!({}));
        job.spec.durable = is_durable;
        job.start();
        wait_for_ids(&job, 0..1);

        // The open pull can take only one batch of these.
        job.signal(Signal::STOP);
        publish(broker, stream, &id_lines(1..5_000));
        trim(broker, stream, 1);
        job.request_stop();
        job.signal(Signal::CONT);
        job.wait().unwrap();
        assert!(job.log().contains("read them"), "{}", job.log());

        // A position is saved with the rows of a pull. If the stop comes first, the next run finds the loss again.
        let may_repeat = is_durable && !ids(&job.rows()).contains(&4_999);

        publish(broker, stream, &id_lines([5_000]));
        job.start();
        job.wait_until("the new row", |job| ids(&job.rows()).contains(&5_000));
        job.stop();
        assert!(may_repeat || !job.log().contains("read them"), "{}", job.log());
    }
}

fn tasks_that_keep_up_with_a_capped_stream(broker: &Broker) {
    for tasks in [1, 3] {
        let stream = &format!("capped_{tasks}");
        let mut job = stream_reader(broker, stream, 0..10, json!({ "on_loss": "fail" }));
        job.spec.tasks = Some(tasks);
        job.spec.durable = true;
        job.start();
        wait_for_ids(&job, 0..10);
        job.stop();

        // Each batch replaces all messages that were read, the first while the job is stopped.
        set_limit(broker, stream, 10, DiscardPolicy::Old);
        for start in (10..100).step_by(10) {
            publish(broker, stream, &id_lines(start..start + 10));
            if start == 10 {
                job.start();
            }
            wait_for_ids(&job, 0..start + 10);
        }
        job.stop();
    }
}

fn redelivered_messages_that_are_then_discarded(broker: &Broker) {
    let mut job = killed_with_messages(broker, "returned", 1, json!({ "ack_wait": "2s" }));
    job.start();
    wait_for_ids(&job, 0..6);

    set_limit(broker, "returned", 1, DiscardPolicy::Old);
    publish(broker, "returned", &id_lines([6]));
    wait_for_ids(&job, 0..7);
    job.stop();
}
