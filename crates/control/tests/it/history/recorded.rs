//! Replays histories recorded at earlier feature levels. During a rolling upgrade, masters of two releases apply the
//! same log and must reach the same state.
//!
//! Each file is written with `SQUALL_WRITE_GOLDEN=1` by the last build for which its level is the newest, and never
//! changes afterwards.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use super::*;

/// The lowest level with a recorded history.
const FIRST: u64 = 3;
/// The number of recorded steps.
const STEPS: usize = 190;

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden")
}

/// Applies a command and returns its golden line: the resulting state's digest, the outcome and the command's bytes.
fn line(state: &mut State, envelope: &Envelope) -> String {
    let outcome = state.apply(state.revision().next(), envelope);
    let came = match &outcome.reply {
        Err(refusal) => refusal.code().to_string(),
        Ok(_) if outcome.repeated => "again".to_owned(),
        Ok(_) => "done".to_owned(),
    };
    let mut line = format!("{:016x} {came} ", state.digest());
    for byte in envelope.encode().unwrap() {
        write!(line, "{byte:02x}").unwrap();
    }
    line
}

/// Records a history for this build, raising the level to the newest halfway through.
fn record() -> String {
    let steps = proptest::collection::vec(step(), STEPS).new_tree(&mut TestRunner::deterministic()).unwrap().current();
    let (mut log, mut envelopes) = (Log::at_level(1), Vec::new());
    let newest = Supported::NEWEST;
    for (number, step) in steps.iter().enumerate() {
        if number == STEPS / 2 {
            let memberships: Vec<_> = log.state.members().iter().map(|(id, it)| (*id, it.membership.clone())).collect();
            let report = |(raft_id, membership): (_, RaftMember)| Command::ReportMember {
                raft_id,
                name: membership.name,
                address: membership.address,
                level: newest,
            };
            for command in memberships.into_iter().map(report).chain([Command::RaiseLevel(newest)]) {
                let envelope = log.envelope(command);
                log.apply(&envelope);
                envelopes.push(envelope);
            }
        }
        write(step, &mut log, &mut envelopes);
    }
    let mut state = State::new(seed(1));
    envelopes.iter().map(|envelope| line(&mut state, envelope) + "\n").collect()
}

/// Returns all recorded histories, by level.
fn recorded() -> BTreeMap<u64, String> {
    let files = std::fs::read_dir(folder()).unwrap().map(|entry| entry.unwrap().path());
    let level = |file: &Path| file.file_stem()?.to_str()?.strip_prefix("history-")?.parse().ok();
    files.filter_map(|file| Some((level(&file)?, std::fs::read_to_string(&file).unwrap()))).collect()
}

#[test]
fn recorded_histories_replay_to_the_same_states() {
    let newest = Supported::NEWEST.get();
    if crate::common::writes_golden() {
        std::fs::write(folder().join(format!("history-{newest}.txt")), record()).unwrap();
    }
    let recorded = recorded();
    for level in FIRST..newest {
        assert!(recorded.contains_key(&level), "no history of level {level}: have the last build of it write one");
    }
    for (level, text) in recorded {
        // A build held at a level must decode the same data as a build of that level.
        let held = Supported::level(FeatureLevel::new(level));
        let mut state = State::new(seed(1));
        for (number, written) in text.lines().enumerate() {
            let bytes = unhex(written.rsplit(' ').next().unwrap());
            let envelope = Envelope::decode(&bytes, held).unwrap();
            assert_eq!(line(&mut state, &envelope), written, "line {} of level {level}: {envelope:?}", number + 1);
            assert_eq!(State::decode(&state.encode(), held).unwrap(), state);
        }
        assert_eq!(state.level().get(), level, "the history reaches its own level");
    }
}

fn unhex(text: &str) -> Vec<u8> {
    text.as_bytes().chunks(2).map(|pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap()).collect()
}
