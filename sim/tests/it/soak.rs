//! Tests that each invariant detects an injected bug, most within a few seeds.

use std::process::Command;

/// Returns the violation that a seed reports with this bug injected.
fn violation(seed: u64, bug: &str) -> Option<String> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_squall-sim"));
    let output = command.args(["run", &seed.to_string(), "--plant", bug]).output().unwrap();
    let stdout = String::from_utf8(output.stdout).unwrap();
    let report: serde_json::Value = serde_json::from_str(stdout.lines().last().unwrap()).unwrap();
    report["violation"].as_str().map(str::to_owned)
}

/// Tries 200 seeds, starting with the one that last detected the bug. More than one is needed, because any change to
/// the simulation changes what a seed does.
fn finds(bug: &str, last: u64) {
    assert!((last..last + 200).any(|seed| violation(seed, bug).is_some()), "{bug} was not found");
}

#[test]
#[ignore = "soak"]
fn a_sync_that_was_skipped_is_detected() {
    finds("skipped-sync", 0);
}

#[test]
#[ignore = "soak"]
fn a_vote_that_was_not_stored_is_detected() {
    finds("vote-not-stored", 123);
}

#[test]
#[ignore = "soak"]
fn a_read_without_a_quorum_is_detected() {
    finds("read-without-quorum", 29);
}

#[test]
#[ignore = "soak"]
fn a_stale_version_that_is_accepted_is_detected() {
    finds("stale-version-accepted", 0);
}

#[test]
#[ignore = "soak"]
fn a_snapshot_without_its_members_is_detected() {
    finds("snapshot-without-members", 0);
}

#[test]
#[ignore = "soak"]
fn a_snapshot_without_its_requests_is_detected() {
    finds("snapshot-without-requests", 0);
}

#[test]
#[ignore = "soak"]
fn a_log_cut_past_a_follower_is_detected() {
    finds("log-cut-past-follower", 0);
}

#[test]
#[ignore = "soak"]
fn a_learner_that_is_counted_is_detected() {
    finds("learner-counted", 0);
}

#[test]
#[ignore = "soak"]
fn a_wiped_disk_that_votes_is_detected() {
    finds("wiped-disk-votes", 0);
}

#[test]
#[ignore = "soak"]
fn a_clock_in_apply_is_detected() {
    finds("clock-in-apply", 0);
}
