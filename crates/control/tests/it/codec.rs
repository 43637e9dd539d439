//! Tests that the encoding stays readable by later releases and that decoding tolerates arbitrary bytes.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use crate::common::{Log, samples, submission};
use proptest::prelude::*;
use squall_control::{Command, DecodeError, Envelope, MAX_COMMAND_BYTES, State, Submit, Supported};
use squall_types::cluster::FeatureLevel;
use squall_types::{Code, codes};
use xxhash_rust::xxh3::xxh3_64;

const HEADER: usize = 21;

/// Returns a history with one command of each kind, and the resulting log.
fn history() -> (Vec<Envelope>, Log) {
    history_up_to(Supported::NEWEST)
}

/// Like `history`, but only with the commands that `level` supports.
fn history_up_to(level: FeatureLevel) -> (Vec<Envelope>, Log) {
    let mut log = Log::new();
    let mut envelopes = Vec::new();
    for command in samples::all().into_iter().filter(|command| command.level() <= level) {
        let mut envelope = log.envelope(command);
        if envelopes.len() % 3 == 0 {
            (envelope.actor, envelope.origin) = (None, None);
        }
        log.apply(&envelope);
        envelopes.push(envelope);
    }
    (envelopes, log)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").unwrap();
        text
    })
}

fn unhex(text: &str) -> Vec<u8> {
    text.as_bytes().chunks(2).map(|pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap()).collect()
}

/// Returns a golden file's content. `SQUALL_WRITE_GOLDEN=1` rewrites the file when commands are added, but existing
/// entries must not change.
fn golden(file: &str, now: &str) -> String {
    let path: PathBuf = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(file);
    if crate::common::writes_golden() {
        std::fs::write(&path, now).unwrap();
    }
    std::fs::read_to_string(&path).unwrap()
}

#[test]
fn there_is_a_sample_of_each_kind_of_command() {
    let kinds: BTreeSet<_> = [
        samples::all(),
        samples::level_6(),
        samples::level_7(),
        samples::level_8(),
        samples::level_13(),
        samples::level_14(),
        crate::registry::samples(),
    ]
    .iter()
    .flatten()
    .map(samples::kind)
    .collect();
    assert_eq!(kinds.len(), 35);
}

#[test]
fn commands_of_earlier_releases_keep_their_encoding() {
    matches_golden("commands.txt", history().0);
}

#[test]
fn commands_of_level_6_keep_their_encoding() {
    let mut log = Log::new();
    matches_golden("commands-6.txt", samples::level_6().into_iter().map(|command| log.envelope(command)).collect());
}

#[test]
fn commands_of_level_9_keep_their_encoding() {
    let mut log = Log::new();
    matches_golden(
        "commands-9.txt",
        crate::registry::samples().into_iter().map(|command| log.envelope(command)).collect(),
    );
}

#[test]
fn commands_of_level_10_keep_their_encoding() {
    let mut log = Log::new();
    let commands = crate::registry::rollout_samples();

    assert!(commands.iter().all(|command| command.level() == FeatureLevel::new(10)));
    matches_golden("commands-10.txt", commands.into_iter().map(|command| log.envelope(command)).collect());
}

#[test]
fn commands_of_level_11_keep_their_encoding() {
    let mut log = Log::new();
    let commands = crate::bucket::samples();

    assert!(commands.iter().all(|command| command.level() == FeatureLevel::new(11)));
    matches_golden("commands-11.txt", commands.into_iter().map(|command| log.envelope(command)).collect());
}

#[test]
fn commands_of_level_12_keep_their_encoding() {
    let command = crate::cluster::result_token();

    assert_eq!(command.level(), FeatureLevel::new(12));
    matches_golden("commands-12.txt", vec![Log::new().envelope(command)]);
}

#[test]
fn commands_of_level_14_keep_their_encoding() {
    let mut log = Log::new();
    matches_golden("commands-14.txt", samples::level_14().into_iter().map(|command| log.envelope(command)).collect());
}

#[test]
fn commands_of_level_13_keep_their_encoding() {
    let mut log = Log::new();
    matches_golden("commands-13.txt", samples::level_13().into_iter().map(|command| log.envelope(command)).collect());
}

#[test]
fn commands_of_level_7_keep_their_encoding() {
    let mut log = Log::new();
    assert!(samples::level_7().iter().all(|command| command.level() == FeatureLevel::new(7)));
    matches_golden("commands-7.txt", samples::level_7().into_iter().map(|command| log.envelope(command)).collect());
}

#[test]
fn commands_of_level_8_keep_their_encoding() {
    let mut log = Log::new();
    assert!(samples::level_8().iter().all(|command| command.level() == FeatureLevel::new(8)));
    matches_golden("commands-8.txt", samples::level_8().into_iter().map(|command| log.envelope(command)).collect());
}

fn matches_golden(file: &str, envelopes: Vec<Envelope>) {
    let line = |it: &Envelope| format!("{} {}\n", samples::kind(&it.command), hex(&it.encode().unwrap()));
    let golden = golden(file, &envelopes.iter().map(line).collect::<String>());
    assert_eq!(golden.lines().count(), envelopes.len());
    for (line, envelope) in golden.lines().zip(envelopes) {
        let (kind, bytes) = line.split_once(' ').unwrap();
        let decoded = Envelope::decode(&unhex(bytes), Supported::newest()).unwrap();
        assert_eq!(decoded, envelope, "{kind}");
        assert_eq!(hex(&decoded.encode().unwrap()), bytes, "{kind}");
    }
}

/// Returns a state with every kind of object, in the form that builds of feature level 3 wrote.
fn full() -> State {
    let (_, mut log) = history_up_to(FeatureLevel::new(3));
    log.done(crate::common::store(2, &[3]));
    log.done(crate::common::with_package("second", 2, false));
    log.done(crate::common::register("w2", 1, 2));
    log.assign("second", &[crate::common::slot("w2", 1)]).reply.unwrap();
    log.done(crate::common::kill("second", 60_000));
    log.state
}

#[test]
fn states_of_earlier_releases_keep_their_encoding() {
    let state = full();
    let golden = golden("state.txt", &(hex(&state.encode()) + "\n"));
    let decoded = State::decode(&unhex(golden.trim()), Supported::newest()).unwrap();
    assert_eq!(decoded, state);
    assert_eq!(hex(&decoded.encode()), golden.trim());
}

#[test]
fn a_snapshot_with_cells_keeps_its_encoding_and_is_refused_by_level_5() {
    let mut log = crate::cells::running(6);
    crate::cells::put(&mut log, "positions/words", b"value");
    let bytes = unhex(golden("state-6.txt", &(hex(&log.state.encode()) + "\n")).trim());
    assert_eq!(State::decode(&bytes, Supported::newest()).unwrap(), log.state);
    assert_eq!(log.state.encode(), bytes);
    let error = State::decode(&bytes, Supported::level(FeatureLevel::new(5))).unwrap_err();
    assert_eq!(error.code(), codes::WRITTEN_BY_NEWER);
}

#[test]
fn a_snapshot_of_an_earlier_release_gains_cells_and_keeps_its_content() {
    let old = State::decode(&unhex(golden("state.txt", &(hex(&full().encode()) + "\n")).trim()), Supported::newest());
    let old = old.unwrap();
    let mut log = Log { revision: old.revision().get(), now: old.now().get(), requests: 1_000, state: old.clone() };
    crate::cells::raise_level(&mut log);
    let scope = crate::cells::scope(&log, "w2", "second");
    log.done(crate::cells::swap(&scope, "key", 0, b"value"));
    let new = State::decode(&log.state.encode(), Supported::newest()).unwrap();
    assert_eq!(*new.cell(&scope, "key").unwrap().unwrap().value, *b"value");
    assert_eq!((new.topologies(), new.workers(), new.blobs()), (old.topologies(), old.workers(), old.blobs()));
    assert!(new.tokens().eq(old.tokens()));
}

#[test]
fn the_digest_changes_with_the_state_and_matches_after_replay() {
    let (envelopes, log) = history();
    let mut again = Log::new();
    for envelope in &envelopes[..envelopes.len() - 1] {
        again.apply(envelope);
    }
    assert_ne!(again.state.digest(), log.state.digest());
    again.apply(&envelopes[envelopes.len() - 1]);
    assert_eq!(again.state.digest(), log.state.digest());
}

fn code_of(bytes: &[u8], supported: Supported) -> Code {
    let command = Envelope::decode(bytes, supported).unwrap_err();
    assert!(!command.next_step().is_empty());
    command.code()
}

#[test]
fn an_older_build_rejects_a_newer_command_and_names_the_level() {
    let old = Supported::level(FeatureLevel::new(1));
    let (envelopes, _) = history();
    for envelope in envelopes {
        let bytes = envelope.encode().unwrap();
        if envelope.command.level() <= old.get() {
            assert_eq!(Envelope::decode(&bytes, old).unwrap(), envelope);
        } else {
            assert_eq!(code_of(&bytes, old), codes::WRITTEN_BY_NEWER);
            let text = Envelope::decode(&bytes, old).unwrap_err().to_string();
            let needs = envelope.command.level();
            assert_eq!(text, format!("the command requires feature level {needs}; this build supports up to 1"));
        }
    }
}

#[test]
fn an_older_build_rejects_a_snapshot_of_a_newer_level() {
    let old = Supported::level(FeatureLevel::new(1));
    let before = Log::at_level(1).state;
    assert_eq!(State::decode(&before.encode(), old).unwrap(), before);
    let error = State::decode(&Log::at_level(2).state.encode(), old).unwrap_err();
    assert!(matches!(error, DecodeError::NewerLevel { what: "state", .. }), "{error}");
}

#[test]
fn the_level_in_a_snapshots_body_is_checked_despite_its_header() {
    let mut bytes = Log::at_level(2).state.encode();
    bytes[5..13].copy_from_slice(&1_u64.to_le_bytes());
    let error = State::decode(&bytes, Supported::level(FeatureLevel::new(1))).unwrap_err();
    assert!(matches!(error, DecodeError::NewerLevel { what: "state", .. }), "{error}");
}

/// Recomputes the checksum of a modified body, so that decoding reaches the body.
fn with_checksum(mut bytes: Vec<u8>) -> Vec<u8> {
    let sum = xxh3_64(&bytes[HEADER..]);
    bytes[HEADER - 8..HEADER].copy_from_slice(&sum.to_le_bytes());
    bytes
}

#[test]
fn each_kind_of_invalid_input_has_its_own_error() {
    let good = history().0[0].encode().unwrap();
    let changed = |at: usize, byte: u8| {
        let mut bytes = good.clone();
        bytes[at] = byte;
        bytes
    };
    let newest = Supported::newest();
    let error = |bytes: &[u8]| Envelope::decode(bytes, newest).unwrap_err();
    assert!(matches!(error(b""), DecodeError::Foreign { .. }));
    assert!(matches!(error(&full().encode()), DecodeError::Foreign { what: "command" }));
    assert!(matches!(error(&good[..HEADER - 1]), DecodeError::Length { bytes: 20, .. }));
    assert!(matches!(error(&changed(4, 2)), DecodeError::NewerFormat { format: 2, .. }));
    assert!(matches!(error(&changed(HEADER + 3, 0xff)), DecodeError::Damaged { .. }));
    assert!(matches!(error(&good[..good.len() - 1]), DecodeError::Damaged { .. }));
    let longer = with_checksum([good.as_slice(), &[0]].concat());
    assert!(matches!(error(&longer), DecodeError::Malformed { .. }), "trailing bytes are rejected");
    assert_eq!(code_of(&changed(4, 2), newest), codes::WRITTEN_BY_NEWER);
    assert_eq!(code_of(&longer, newest), codes::UNREADABLE_RECORD);
}

#[test]
fn an_oversized_command_is_neither_encoded_nor_decoded() {
    let mut log = Log::new();
    let description = "x".repeat(MAX_COMMAND_BYTES).into();
    let envelope = log.envelope(Command::Submit(Box::new(Submit { description, ..submission("words") })));
    assert_eq!(envelope.encode().unwrap_err().code(), codes::TOO_MUCH);
    let mut bytes = history().0[0].encode().unwrap();
    bytes.resize(MAX_COMMAND_BYTES + 1, 0);
    assert!(matches!(Envelope::decode(&bytes, Supported::newest()), Err(DecodeError::Length { .. })));
}

#[test]
fn a_corrupt_length_causes_no_huge_allocation() {
    let bytes = full().encode();
    for at in HEADER..bytes.len() {
        // Insert a varint of about 2⁶³ at each position. Some positions hold the length of a list or string.
        let huge = [&bytes[..at], &[0xff; 8], &[0x7f], &bytes[at..]].concat();
        let _ = State::decode(&with_checksum(huge), Supported::newest());
    }
}

/// Generates copies of `bytes` with random mutations and truncation.
fn changed(bytes: Vec<u8>) -> impl Strategy<Value = Vec<u8>> {
    let places = bytes.len() - HEADER;
    let changes = proptest::collection::vec((0..places, any::<u8>()), 0..6);
    (changes, 0..=places).prop_map(move |(changes, cut)| {
        let mut bytes = bytes.clone();
        for (place, byte) in changes {
            bytes[HEADER + place] = byte;
        }
        // Truncate only a quarter of the cases.
        if cut % 4 == 0 {
            bytes.truncate(HEADER + cut);
        }
        with_checksum(bytes)
    })
}

fn any_changed_command() -> impl Strategy<Value = Vec<u8>> {
    let encoded: Vec<_> = history().0.iter().map(|it| it.encode().unwrap()).collect();
    proptest::sample::select(encoded).prop_flat_map(changed)
}

proptest! {
    #[test]
    fn decoding_arbitrary_bytes_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..200), state: bool) {
        let magic: &[u8] = if state { b"SQST\x01" } else { b"SQCM\x01" };
        for bytes in [bytes.clone(), [magic, &bytes].concat()] {
            let _ = Envelope::decode(&bytes, Supported::newest());
            let _ = State::decode(&bytes, Supported::newest());
        }
    }

    #[test]
    fn any_decodable_command_round_trips_and_can_be_applied(bytes in any_changed_command()) {
        if let Ok(envelope) = Envelope::decode(&bytes, Supported::newest()) {
            let again = Envelope::decode(&envelope.encode().unwrap(), Supported::newest()).unwrap();
            prop_assert_eq!(&again, &envelope);
            let mut log = Log::with_words();
            let _ = log.apply(&envelope);
            prop_assert_eq!(State::decode(&log.state.encode(), Supported::newest()).unwrap(), log.state);
        }
    }

    #[test]
    fn any_decodable_state_handles_every_command(bytes in changed(full().encode())) {
        if let Ok(mut state) = State::decode(&bytes, Supported::newest()) {
            for envelope in history().0 {
                let revision = state.revision().next();
                let _ = state.apply(revision, &envelope);
            }
            prop_assert_eq!(State::decode(&state.encode(), Supported::newest()).unwrap().digest(), state.digest());
        }
    }
}
