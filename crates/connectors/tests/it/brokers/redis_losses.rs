//! Entries that disappear from a Redis stream, against a real server.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use serde_json::{Value, json};
use squall_test_servers::{Broker, SchemaRegistry};

use super::redis::{cli, connector};
use super::{reader, wait_for_ids, wait_for_metric};
use crate::job::{Job, ids, run_cases, with};

const REPORT: &str = "SQ9012";
const NO_POSITION: &str = "has no saved position";

#[test]
fn every_loss_is_reported() {
    run_cases!(&Broker::redis();
        a_trim_while_catching_up_from_a_time,
        a_trim_between_the_check_and_the_read,
        a_kill_after_a_read_that_skips_a_gap,
        a_deleted_unread_entry,
        a_deletion_below_an_older_one_during_a_trim,
        a_deleted_stream,
        entries_that_are_trimmed_while_they_are_processed,
        a_claim_of_deleted_entries_fails_every_run,
        a_deletion_while_no_position_is_saved,
        a_trim_before_the_first_read_of_a_group_without_a_count,
        a_deleted_group_without_a_position_causes_a_warning,
    );
}

#[test]
fn no_loss_is_reported_without_one() {
    run_cases!(&Broker::redis();
        tasks_that_keep_up_with_a_capped_stream,
        entries_that_were_removed_before_the_group_existed,
        a_kill_after_a_read_that_skips_nothing,
        a_trim_while_an_older_deletion_lies_ahead,
        restarts_and_rescales_without_a_position,
    );
}

#[test]
fn a_stream_that_rolls_back_with_its_group_is_reported() {
    let broker = &Broker::redis();
    let mut job = strict(broker, "back", json!({}));
    job.spec.checkpoints = true;
    job.spec.durable = true;
    let read = |job: &Job, ids: Range<i64>| {
        add(broker, "back", ids.clone(), &[]);
        wait_for_id(job, ids.end - 1);
        job.wait_until("the acknowledgements", |_| cli(broker, "XPENDING back g").starts_with('0'));
    };

    job.start();
    read(&job, 0..10);
    cli(broker, "COPY back snapshot");
    read(&job, 10..20);
    job.stop();

    // A client that moves the group back loses nothing.
    cli(broker, &format!("XGROUP SETID back g {}", entry(14)));
    job.start();
    job.wait_until("the repeated rows", |job| job.rows().len() == 25);
    job.stop();

    // The entries 20 to 29 are never read, and later ones make the stream longer than it has ever been.
    add(broker, "back", 20..30, &["RENAME snapshot back"]);
    add(broker, "back", 30..60, &[]);
    job.start();
    fail_twice_then_skip(&mut job, "returned to an earlier state");
    wait_for_id(&job, 59);
    assert!(job.log().contains(REPORT), "{}", job.log());
}

/// Runs commands between a source's check and its next read of new entries.
struct Trap {
    commands: String,
    /// Whether the source never gets the answer to that read.
    drops_answer: bool,
}

/// Forwards connections to a server.
struct Relay {
    address: String,
    trap: Arc<Mutex<Option<Trap>>>,
}

impl Relay {
    fn start(broker: &Broker) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let relay = Self { address: listener.local_addr().unwrap().to_string(), trap: Arc::default() };

        let server = broker.address();
        let trap = relay.trap.clone();
        thread::spawn(move || {
            for client in listener.incoming() {
                Self::forward(client.unwrap(), server.clone(), trap.clone());
            }
        });
        relay
    }

    fn set_trap(&self, commands: &str, drops_answer: bool) {
        *self.trap.lock().unwrap() = Some(Trap { commands: commands.to_owned(), drops_answer });
    }

    fn forward(client: TcpStream, address: String, trap: Arc<Mutex<Option<Trap>>>) {
        let server = TcpStream::connect(&address).unwrap();
        let answers = (server.try_clone().unwrap(), client.try_clone().unwrap());
        let is_muted = Arc::new(AtomicBool::new(false));
        let mute = is_muted.clone();

        thread::spawn(move || copy(answers.0, answers.1, |_| !is_muted.load(Ordering::SeqCst)));
        thread::spawn(move || {
            copy(client, server, |request| {
                let reads_new_entries = request.windows(5).any(|bytes| bytes == b"\r\n>\r\n");
                if let Some(trap) = trap.lock().unwrap().take_if(|_| reads_new_entries) {
                    let mut other = TcpStream::connect(&address).unwrap();
                    other.write_all(format!("{}\nPING\n", trap.commands).as_bytes()).unwrap();
                    assert!(BufReader::new(other).lines().any(|line| line.unwrap() == "+PONG"));
                    mute.store(trap.drops_answer, Ordering::SeqCst);
                }
                true
            });
        });
    }
}

/// Copies the bytes that `passes` accepts, until either side closes.
fn copy(mut from: TcpStream, mut to: TcpStream, passes: impl Fn(&[u8]) -> bool) {
    let mut buffer = vec![0; 64 << 10];
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        if passes(&buffer[..count]) && to.write_all(&buffer[..count]).is_err() {
            break;
        }
    }

    // The other side may have closed already.
    let _ = to.shutdown(Shutdown::Both);
}

/// Returns a job that fails at a loss.
fn strict(broker: &Broker, stream: &str, more: Value) -> Job {
    reader(connector(broker, json!({ "stream": stream, "group": "g", "on_loss": "fail" })), more)
}

/// Returns the ID of the entry with a given `id` field. It is `id + 1` seconds after 1970.
fn entry(id: i64) -> String {
    format!("{}-0", (id + 1) * 1_000)
}

/// Adds entries and then runs the commands `then`, in one transaction.
fn add(broker: &Broker, stream: &str, ids: Range<i64>, then: &[&str]) {
    let mut transaction = redis::pipe();
    transaction.atomic();
    for id in ids {
        transaction.cmd("XADD").arg(stream).arg(entry(id)).arg("id").arg(id);
    }
    for command in then {
        let (name, arguments) = command.split_once(' ').unwrap();
        transaction.cmd(name).arg(Vec::from_iter(arguments.split(' ')));
    }
    broker.client("redis-cli", &["--pipe"], transaction.get_packed_pipeline());
}

/// Asserts that the running job fails, and so does the next run. Then starts the job with `"skip"`.
#[track_caller]
fn fail_twice_then_skip(job: &mut Job, cause: &str) {
    for error in [job.wait().unwrap_err(), job.run().unwrap_err()] {
        assert!(error.contains(cause) && error.contains("on_loss"), "{error}");
    }

    job.spec.source["on_loss"] = "skip".into();
    job.start();
}

fn wait_for_id(job: &Job, id: i64) {
    job.wait_until("the last row", |job| ids(&job.rows()).contains(&id));
}

fn a_trim_while_catching_up_from_a_time(broker: &Broker) {
    for has_checkpoints in [false, true] {
        let stream = &format!("since_{has_checkpoints}");
        let mut job = strict(broker, stream, json!({ "start_at": "1970-01-01T00:00:03Z" }));
        job.spec.checkpoints = has_checkpoints;
        job.spec.durable = has_checkpoints;

        // The source cannot read past an entry while the registry of its schema is down.
        let schema = json!({ "type": "record", "name": "R", "fields": [{ "name": "id", "type": "int" }] }).to_string();
        let answers = [("/schemas/ids/1".to_owned(), json!({ "schema": schema }).to_string())];
        let registry = SchemaRegistry::start(answers.into(), false);
        registry.set_down(true);
        let avro = json!({ "format": "avro", "payload_field": "avro", "schema_registry": { "url": registry.url() } });
        job.spec.source = with(job.spec.source.clone(), avro);
        for id in 0..10 {
            cli(broker, &format!(r#"XADD {stream} {} avro "\x00\x00\x00\x00\x01\x00""#, entry(id)));
        }
        job.start();
        job.wait_until("the first read", |job| job.problem("source").is_some());

        cli(broker, &format!("XTRIM {stream} MINID {}", entry(8)));
        registry.set_down(false);
        fail_twice_then_skip(&mut job, "an unknown number of entries");
        job.wait_until("the report", |job| job.log().contains(REPORT) && job.metric("source.lost") > Some(0));
    }
}

fn a_trim_between_the_check_and_the_read(broker: &Broker) {
    let mut job = strict(broker, "burst", json!({}));
    add(broker, "burst", 0..1, &[]);
    job.start();
    wait_for_metric(&job, "acked", 1);
    job.wait_until("the acknowledgement", |_| cli(broker, "XPENDING burst g").starts_with('0'));

    // This wakes a task that has found nothing wrong, and whose read then skips the gap.
    add(broker, "burst", 1..101, &["XTRIM burst MAXLEN 10"]);
    fail_twice_then_skip(&mut job, "90 entries were trimmed");
    wait_for_id(&job, 100);
    job.wait_until("the group's end", |_| cli(broker, "XINFO GROUPS burst").contains(&entry(100)));
    job.wait_until("the acknowledgements", |_| cli(broker, "XPENDING burst g").starts_with('0'));
    job.stop();
    assert_eq!(job.metric("source.lost"), Some(90), "{}", job.log());

    // The failed run had already read these entries, which must not arrive twice.
    let after_gap = Vec::from_iter(ids(&job.rows()).into_iter().filter(|id| *id > 0));
    assert_eq!(after_gap, Vec::from_iter(91..101));
}

/// Reads 10 entries of 20, keeps the last `kept`, and kills the job before it has the answer to its next read.
fn kill_during_a_read(broker: &Broker, stream: &str, kept: usize) -> Job {
    let relay = Relay::start(broker);
    let pending = || cli(broker, &format!("XPENDING {stream} g"));
    let mut job = strict(broker, stream, json!({ "server": relay.address }));
    add(broker, stream, 0..10, &[]);
    job.start();
    wait_for_ids(&job, 0..10);
    job.wait_until("the acknowledgements", |_| pending().starts_with('0'));

    relay.set_trap(&format!("XTRIM {stream} MAXLEN {kept}"), true);
    add(broker, stream, 10..20, &[]);
    job.wait_until("the read", |_| !pending().starts_with('0'));
    job.start();
    job
}

fn a_kill_after_a_read_that_skips_a_gap(broker: &Broker) {
    let mut job = kill_during_a_read(broker, "skipped", 5);
    fail_twice_then_skip(&mut job, "an unknown number of entries");
    wait_for_id(&job, 19);
    job.stop();
    assert_eq!(job.metric("source.lost"), Some(1), "{}", job.log());

    job.spec.source["on_loss"] = "fail".into();
    add(broker, "skipped", 20..21, &[]);
    job.start();
    wait_for_id(&job, 20);
    job.stop();
}

fn a_kill_after_a_read_that_skips_nothing(broker: &Broker) {
    let mut job = kill_during_a_read(broker, "unskipped", 10);
    wait_for_ids(&job, 0..20);
    job.stop();

    let consumers = cli(broker, "XINFO CONSUMERS unskipped g");
    assert!(!consumers.contains("reading"), "{consumers}");
}

/// Starts a job at the entry 5 of a stream that lacks the entry 15. `commands` run before its first read.
fn read_towards_a_deletion(broker: &Broker, stream: &str, tasks: u32, commands: &str) -> Job {
    let relay = Relay::start(broker);
    relay.set_trap(commands, false);
    add(broker, stream, 0..20, &[&format!("XDEL {stream} {}", entry(15))]);

    let mut job = strict(broker, stream, json!({ "server": relay.address, "start_at": "1970-01-01T00:00:06Z" }));
    job.spec.tasks = Some(tasks);
    job.start();
    job
}

fn a_deletion_below_an_older_one_during_a_trim(broker: &Broker) {
    let commands = format!("XTRIM below MINID {}\nXDEL below {}", entry(3), entry(10));
    let mut job = read_towards_a_deletion(broker, "below", 1, &commands);

    fail_twice_then_skip(&mut job, "an unknown number of entries");
    wait_for_id(&job, 19);
    job.stop();
    assert_eq!(job.metric("source.lost"), Some(1), "{}", job.log());
}

fn a_trim_while_an_older_deletion_lies_ahead(broker: &Broker) {
    let mut job = read_towards_a_deletion(broker, "ahead", 2, &format!("XTRIM ahead MINID {}", entry(3)));

    job.wait_until("all rows", |job| job.rows().len() == 14);
    job.stop();
    assert_eq!(cli(broker, "XLEN ahead"), "16");
}

fn a_deleted_unread_entry(broker: &Broker) {
    let mut job = strict(broker, "holes", json!({}));
    add(broker, "holes", 0..2, &[]);
    job.start();
    wait_for_ids(&job, 0..2);

    add(broker, "holes", 2..6, &[&format!("XDEL holes {}", entry(4))]);
    fail_twice_then_skip(&mut job, "entries were deleted from the stream");
    wait_for_id(&job, 5);
    job.stop();
    assert_eq!(job.metric("source.lost"), Some(1), "{}", job.log());
}

fn a_deleted_stream(broker: &Broker) {
    let mut job = strict(broker, "gone", json!({}));
    job.spec.tasks = Some(2);
    add(broker, "gone", 0..2, &[]);
    job.start();
    wait_for_ids(&job, 0..2);

    add(broker, "gone", 2..4, &["DEL gone"]);
    let error = job.wait().unwrap_err();
    assert!(error.contains("was deleted"), "{error}");
}

fn entries_that_are_trimmed_while_they_are_processed(broker: &Broker) {
    let hold_and_trim = |stream: &str| {
        let mut job = strict(broker, stream, json!({ "claim_after": "3s" }));
        job.spec.gated = true;
        add(broker, stream, 0..1, &[]);
        job.start();
        job.wait_until("a failed row", |job| job.metric("failed") > Some(0));

        cli(broker, &format!("XTRIM {stream} MAXLEN 0"));
        job.wait_until("a renewal", |_| cli(broker, &format!("XINFO CONSUMERS {stream} g")).contains("trimmed"));
        job
    };

    let mut killed = hold_and_trim("killed");
    killed.start();
    fail_twice_then_skip(&mut killed, "before they were acknowledged");
    wait_for_metric(&killed, "source.lost", 1);

    let mut finished = hold_and_trim("finished");
    finished.open_gate();
    wait_for_ids(&finished, 0..1);
    finished.stop();
    add(broker, "finished", 1..2, &[]);
    finished.start();
    wait_for_ids(&finished, 0..2);
    finished.stop();
}

fn a_claim_of_deleted_entries_fails_every_run(broker: &Broker) {
    let abandon = ["XGROUP CREATE claim g 0", "XREADGROUP GROUP g squall-7 STREAMS claim >", "XTRIM claim MAXLEN 0"];
    add(broker, "claim", 0..3, &abandon);

    let mut job = strict(broker, "claim", json!({ "claim_after": "1s" }));
    job.start();
    fail_twice_then_skip(&mut job, "deleted from the stream");
    job.wait_until("the report", |job| job.log().contains(REPORT));
}

/// Returns a job without saved positions that was killed after it had connected to an idle group. Another client has
/// created the group at `start`, so Redis has no count for it.
fn killed_before_a_read(broker: &Broker, stream: &str, start: &str) -> Job {
    cli(broker, &format!("XGROUP CREATE {stream} g {start} MKSTREAM"));
    let mut job = strict(broker, stream, json!({}));
    job.start();
    job.wait_until("the connection", |job| job.log().contains(NO_POSITION));
    job.kill();
    job
}

fn a_deletion_while_no_position_is_saved(broker: &Broker) {
    add(broker, "unsaved", 0..3, &[]);
    let mut job = killed_before_a_read(broker, "unsaved", "$");

    add(broker, "unsaved", 3..6, &[&format!("XDEL unsaved {}", entry(4))]);
    job.start();
    fail_twice_then_skip(&mut job, "entries were deleted from the stream");
    wait_for_id(&job, 5);
    job.stop();
    assert_eq!(job.metric("source.lost"), Some(1), "{}", job.log());
}

fn a_trim_before_the_first_read_of_a_group_without_a_count(broker: &Broker) {
    let mut job = killed_before_a_read(broker, "unused", "0");

    add(broker, "unused", 0..10, &["XTRIM unused MAXLEN 3"]);
    job.start();
    fail_twice_then_skip(&mut job, "7 entries were trimmed");
    wait_for_ids(&job, 7..10);
    job.stop();

    // Redis's count leaves the gap out, so only the mark shows that it has been reported.
    job.spec.source["on_loss"] = "fail".into();
    add(broker, "unused", 10..11, &["XTRIM unused MAXLEN 1"]);
    job.start();
    wait_for_ids(&job, 7..11);
    job.stop();
}

fn a_deleted_group_without_a_position_causes_a_warning(broker: &Broker) {
    let mut job = killed_before_a_read(broker, "forgotten", "0");
    job.spec.source["on_loss"] = "skip".into();

    add(broker, "forgotten", 0..3, &["XGROUP DESTROY forgotten g", "XTRIM forgotten MAXLEN 1"]);
    job.start();
    wait_for_ids(&job, 2..3);
    job.stop();
    assert!(job.log().lines().any(|line| line.contains("WARN") && line.contains(NO_POSITION)), "{}", job.log());
}

fn restarts_and_rescales_without_a_position(broker: &Broker) {
    let mut job = strict(broker, "stateless", json!({}));
    for (run, tasks) in (0..).zip([3, 1, 2, 1]) {
        add(broker, "stateless", run * 10..run * 10 + 10, &["XTRIM stateless MAXLEN 10"]);
        job.spec.tasks = Some(tasks);
        job.start();
        wait_for_ids(&job, 0..run * 10 + 10);
        job.wait_until("the acknowledgements", |_| cli(broker, "XPENDING stateless g").starts_with('0'));
        job.stop();
        assert_eq!(job.log().contains(NO_POSITION), run == 0, "{}", job.log());
    }

    let consumers = cli(broker, "XINFO CONSUMERS stateless g");
    assert_eq!(consumers.matches("-checked-").count(), 1, "{consumers}");
}

fn tasks_that_keep_up_with_a_capped_stream(broker: &Broker) {
    let mut job = strict(broker, "capped", json!({ "start_at": "1970-01-01T00:00:03Z" }));
    job.spec.tasks = Some(3);
    job.spec.checkpoints = true;
    job.spec.durable = true;
    add(broker, "capped", 0..10, &[]);
    job.start();
    wait_for_ids(&job, 2..10);

    // Each batch replaces all entries that were read, so only a count can show that none is missing.
    for start in (10..200).step_by(10) {
        if start == 100 {
            job.stop();
        }
        add(broker, "capped", start..start + 10, &["XTRIM capped MAXLEN 10"]);
        if start == 100 {
            job.start();
        }
        wait_for_ids(&job, 2..start + 10);
    }
    job.stop();
}

fn entries_that_were_removed_before_the_group_existed(broker: &Broker) {
    add(broker, "old", 0..20, &["XTRIM old MAXLEN 10", &format!("XDEL old {}", entry(15))]);

    for (group, start_at) in
        [("all", None), ("early", Some("1970-01-01T00:00:03Z")), ("late", Some("1970-01-01T00:00:13Z"))]
    {
        let mut job = strict(broker, "old", json!({ "group": group, "start_at": start_at }));
        job.spec.tasks = Some(2);
        job.start();
        wait_for_id(&job, 19);
        job.stop();
    }
}
