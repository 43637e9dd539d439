//! Tests that slot logs stay within their limits and can be read through the masters.

use std::collections::BTreeSet;
use std::path::Path;

use squall_proto::slot;
use squall_tests::books::Oracle;
use squall_tests::until;
use squall_tests::whole::{SOON, SlotProcess, Whole};

use super::guard::{is, is_beyond, numbers, slow};

#[tokio::test]
async fn a_slot_rotates_its_log_while_its_daemon_is_down() {
    let cluster = Whole::with_worker(&["--slots-log-size", "32KiB", "--slots-log-files", "2"], None);
    slow(&cluster).await;
    let folder = cluster.member("worker-1").data_dir.join("slots/0");
    let log = folder.join(slot::STDOUT);
    is_beyond(&log, 0).await;
    cluster.kill("worker-1");
    let told = numbers(&log).last().copied().expect("it has begun");
    // Wait until the lines that the daemon saw have rotated into the oldest file and beyond.
    is_beyond(&slot::earlier(&log, 2), told).await;
    let _again = cluster.start_all_again(&["worker-1".to_owned()]);
    is(&cluster, "worker-1", "alive").await;
    let lengths = [log.clone(), slot::earlier(&log, 1), slot::earlier(&log, 2)]
        .map(|it| std::fs::metadata(it).map(|it| it.len()));
    assert!(lengths.iter().flatten().all(|length| *length < 256 << 10), "{lengths:?}");
    assert!(!slot::earlier(&log, 3).exists());
    // The files read as one log, with no gap between them.
    let said = cluster.squall(&["logs", "slow", "--grep", "[.]{1000}", "--tail", "50"]);
    let said = String::from_utf8_lossy(&said.stdout).into_owned();
    let read: Vec<u64> = said.lines().filter_map(number_of).collect();
    assert_eq!(read.len(), 50, "{said}");
    assert!(read.windows(2).all(|pair| pair[1] == pair[0] + 1), "{read:?}");
}

/// The number in a line of `squall logs`.
fn number_of(line: &str) -> Option<u64> {
    let line: serde_json::Value = serde_json::from_str(line).ok()?;
    line["line"].as_str()?.split_once(' ')?.0.parse().ok()
}

#[tokio::test]
async fn lines_of_all_slots_are_read_through_the_masters_and_followed() {
    let cluster = Whole::start(1, 2);
    let oracle = Oracle::submit(&cluster);
    let before = cluster.running("oracle").await;
    oracle.makes_progress().await;
    let told = |line: &[&str]| cluster.text(line);
    let all = told(&["logs", "oracle", "--grep", "running$"]);
    for slot in &before {
        let worker = format!("\"worker\":\"{}\"", slot.worker);
        assert!(all.lines().any(|line| line.contains(&worker) && line.contains("\"stderr\"")), "{all}");
    }
    assert_eq!(told(&["logs", "oracle", "--grep", "no such line"]), "");
    assert_eq!(told(&["logs", "oracle", "--tail", "0"]), "");
    let refused = cluster.squall(&["logs", "oracle", "--grep", "("]);
    assert!(!refused.status.success());
    assert!(String::from_utf8_lossy(&refused.stderr).contains("SQ8014"), "{refused:?}");

    let file = cluster.folder().join("followed");
    let mut following = cluster.start_verb(&["logs", "oracle", "-f", "--tail", "1"], &file);
    let followed = || std::fs::read_to_string(&file).expect("it was made first");
    let of_all = || async {
        let said = followed();
        if before.iter().all(|slot| said.contains(&slot.worker)) { Ok(()) } else { Err(said) }
    };
    until("the last line of each slot, from where on it is followed", SOON, of_all).await;
    let told = followed().len();
    let victim = before.iter().next().expect("there are two");
    squall_tests::whole::kill(victim.pid);
    // The next incarnation logs its start at the end of the same file.
    let next = || async {
        let said = followed().split_off(told);
        let found = said.lines().any(|line| line.contains("running") && line.contains(&victim.worker));
        if found { Ok(()) } else { Err(said) }
    };
    until("the word of the next life", SOON, next).await;
    assert!(cluster.squall(&["kill", "oracle", "--after", "1s"]).status.success());
    let over = || std::future::ready(following.have_succeeded().then_some(()).ok_or("it hasn't ended well"));
    until("the end of the lines, with that of their topology", SOON, over).await;
}

#[tokio::test]
async fn lines_of_all_slots_are_read_during_an_election() {
    let cluster = Whole::start(3, 2);
    let _oracle = Oracle::submit(&cluster);
    let slots = cluster.running("oracle").await;

    cluster.kill(&cluster.leader().await);
    let output = cluster.squall(&["logs", "oracle"]);

    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{output:?}");
    for slot in slots {
        assert!(text.lines().any(|line| line.contains(&slot.worker) && line.contains("\"stderr\"")), "{output:?}");
    }
}

async fn await_slots_on_both_workers(cluster: &Whole) {
    let on_both = |slots: &BTreeSet<SlotProcess>| {
        let runs_on = |worker| slots.iter().any(|slot| slot.worker == worker && slot.state == "running");
        runs_on("worker-1") && runs_on("worker-2")
    };
    cluster.slots_that("slots run on both workers", "oracle", on_both).await;
}

const EARLIER_LINE: &str = "the last line of an earlier version";

/// Writes the files that the oracle leaves in a slot that it no longer uses.
fn write_log_of_an_earlier_slot(cluster: &Whole, worker: &str) {
    let slots = cluster.member(worker).data_dir.join("slots");
    std::fs::create_dir(slots.join("9")).expect("the slot is unused");
    std::fs::write(slots.join("9.owner"), "oracle").expect("the folder is writable");
    std::fs::write(slots.join("9").join(slot::STDOUT), format!("{EARLIER_LINE}\n")).expect("the folder is writable");
}

#[tokio::test]
async fn lines_are_read_from_a_worker_that_reconnects_late_after_an_election() {
    let cluster = Whole::start(3, 2);
    let _oracle = Oracle::submit(&cluster);
    await_slots_on_both_workers(&cluster).await;
    write_log_of_an_earlier_slot(&cluster, "worker-2");

    let leader = cluster.leader().await;
    cluster.pause("worker-2");
    cluster.kill(&leader);

    let file = cluster.folder().join("read");
    let mut reading = cluster.start_verb(&["logs", "oracle"], &file);
    let has_lines_of = async |worker: &str| {
        let text = std::fs::read_to_string(&file).expect("it was made first");
        let is_found = text.lines().any(|line| line.contains(worker) && line.contains("\"stderr\""));
        if is_found { Ok(()) } else { Err(text) }
    };
    until("the lines of the connected worker", SOON, || has_lines_of("worker-1")).await;

    cluster.resume("worker-2");
    until("the lines of the late worker", SOON, || has_lines_of("worker-2")).await;

    let has_succeeded = || std::future::ready(reading.have_succeeded().then_some(()).ok_or("it has not succeeded"));
    until("the end of the command", SOON, has_succeeded).await;

    let text = std::fs::read_to_string(&file).unwrap();
    assert_eq!(text.matches(EARLIER_LINE).count(), 1, "{text}");
}

#[tokio::test]
async fn a_follower_gets_the_earlier_logs_of_a_worker_that_answers_late() {
    let cluster = Whole::start(1, 2);
    let _oracle = Oracle::submit(&cluster);
    await_slots_on_both_workers(&cluster).await;
    write_log_of_an_earlier_slot(&cluster, "worker-2");

    cluster.pause("worker-2");
    let file = cluster.folder().join("followed");
    let _following = cluster.start_verb(&["logs", "oracle", "-f"], &file);
    let contains = async |wanted: &str| {
        let text = std::fs::read_to_string(&file).unwrap();
        if text.contains(wanted) { Ok(()) } else { Err(text) }
    };
    until("the lines of the connected worker", SOON, || contains("worker-1")).await;

    cluster.resume("worker-2");
    until("the earlier log of the late worker", SOON, || contains(EARLIER_LINE)).await;
}

#[tokio::test]
async fn a_worker_that_stays_away_is_named_and_the_other_logs_are_read() {
    let cluster = Whole::start(1, 2);
    let _oracle = Oracle::submit(&cluster);
    await_slots_on_both_workers(&cluster).await;

    cluster.kill("worker-2");
    let output = cluster.squall(&["logs", "oracle"]);

    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("warning: slot worker-2/"), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stdout).contains("worker-1"), "{output:?}");
}

/// Returns the numbers that the follower has printed, ignoring an incomplete last line.
fn followed(file: &Path) -> Vec<u64> {
    let text = std::fs::read_to_string(file).expect("it was made first");
    let whole = text.rfind('\n').map_or("", |end| &text[..end]);
    whole.lines().filter_map(number_of).collect()
}

#[tokio::test]
async fn following_a_log_shows_each_line_once_when_the_leader_and_the_daemon_die() {
    let cluster = Whole::start(3, 1);
    slow(&cluster).await;
    let file = cluster.folder().join("followed");
    let _following = cluster.start_verb(&["logs", "slow", "-f", "--grep", "[.]{1000}"], &file);
    let goes_on = || async {
        let log = cluster.member("worker-1").data_dir.join("slots/0").join(slot::STDOUT);
        let written = numbers(&log).last().copied().unwrap_or(0);
        let beyond = || async {
            let last = followed(&file).last().copied();
            if last.is_some_and(|it| it > written) { Ok(()) } else { Err(format!("{last:?} after {written}")) }
        };
        until("lines that weren't there yet", SOON, beyond).await;
    };
    goes_on().await;
    let mut again = Vec::new();
    for name in [cluster.leader().await, "worker-1".to_owned()] {
        cluster.kill(&name);
        again.push(cluster.start_all_again(&[name]));
        goes_on().await;
    }
    let read = followed(&file);
    assert!(read.windows(2).all(|pair| pair[1] == pair[0] + 1), "{read:?}");
}
