//! Tests the messages and next steps of rejected commands.

use std::collections::BTreeSet;

use crate::common::{blob, executor, name, raft_id, slot, worker};
use squall_control::{
    BlobUse, Compacted, DecodeError, Envelope, LevelBlocker, Limit, Misfit, Phase, Refusal, Step, Subject, Supported,
    TokenId,
};
use squall_types::cluster::{
    AssignmentVersion, FeatureLevel, Revision, TopologyVersion, UnixMillis, WorkerIncarnation,
};
use squall_types::{Code, Retry, codes};

/// Returns refusals with their expected messages.
#[allow(clippy::too_many_lines, reason = "a table with one entry for each refusal")]
fn messages() -> Vec<(Refusal, &'static str)> {
    let words = || name("word-count");
    let (early, late) = (UnixMillis::new(1_790_000_000_000), UnixMillis::new(1_790_000_150_000));
    vec![
        (
            Refusal::UnknownTopology { name: name("wrod-count"), nearest: Some(words()) },
            "topology wrod-count not found; did you mean word-count?",
        ),
        (Refusal::UnknownTopology { name: name("x"), nearest: None }, "topology x not found"),
        (
            Refusal::UnknownWorker { name: worker("nod-1"), nearest: Some(worker("node-1")) },
            "worker nod-1 not found; did you mean node-1?",
        ),
        (
            Refusal::RequestTooOld { made_at: early, now: late },
            "request expired: it was created 150 s before the cluster's current time and may already have been applied",
        ),
        (
            Refusal::RevisionMismatch {
                subject: Subject::Topology(words()),
                expected: Revision::new(790),
                actual: Revision::new(812),
            },
            "topology word-count was last changed at revision 812, not 790",
        ),
        (
            Refusal::RequestFromTheFuture { made_at: late, now: early },
            "the request's timestamp is 150 s ahead of the cluster's time",
        ),
        (
            Refusal::NotAllowedInPhase { name: words(), phase: Phase::Killed, step: Step::Activate },
            "topology word-count is killed, so this operation is not allowed: activate",
        ),
        (
            Refusal::UnknownVersion {
                name: words(),
                version: TopologyVersion::new(3),
                oldest: TopologyVersion::new(5),
                current: TopologyVersion::new(14),
            },
            "topology word-count has no version 3 to roll back to; the oldest retained version is 5 and the current version is 14",
        ),
        (
            Refusal::Unreadable { name: words(), line: 12, column: 7 },
            "cannot parse the description of topology word-count at line 12, column 7",
        ),
        (
            Refusal::Invalid { name: words(), problem: codes::ZERO_PARALLELISM, others: 2 },
            "topology word-count is not valid: SQ1014 and 2 more",
        ),
        (
            Refusal::Invalid { name: words(), problem: codes::ZERO_PARALLELISM, others: 0 },
            "topology word-count is not valid: SQ1014",
        ),
        (
            Refusal::WorkerInUse { name: worker("node-1"), topology: words() },
            "cannot forget worker node-1: executors of topology word-count are placed on it",
        ),
        (
            Refusal::StaleWorker {
                name: worker("node-1"),
                known: WorkerIncarnation::new(5),
                given: WorkerIncarnation::new(4),
            },
            "worker node-1 sent incarnation 4, but 5 is registered",
        ),
        (Refusal::NameTaken(words()), "topology word-count already exists"),
        (
            Refusal::KeyGroupsChanged { name: words(), current: 1_024, asked: 64 },
            "topology word-count has 1024 key groups, but the new version has 64; the number of key groups cannot change",
        ),
        (Refusal::UnknownBlob(blob(0xab)), "package abababababab not found"),
        (
            Refusal::StaleAssignment {
                name: words(),
                parent: AssignmentVersion::new(7),
                current: AssignmentVersion::new(8),
            },
            "the assignment of topology word-count is based on version 7, but the current version is 8",
        ),
        (
            misfit(Misfit::SlotTaken { slot: slot("node-1", 2), topology: name("other") }),
            "invalid assignment for topology word-count: slot node-1/2 belongs to topology other",
        ),
        (
            Refusal::WaitNotOver { name: words(), stops_at: late, now: early },
            "the kill wait of topology word-count lasts until 2026-09-21T14:15:50.000Z; the current time is 2026-09-21T14:13:20.000Z",
        ),
        (
            Refusal::BlobInUse {
                id: blob(0xab),
                blocker: BlobUse::Referred { topology: words(), version: TopologyVersion::new(3) },
            },
            "cannot delete package abababababab yet: word-count@3 refers to it",
        ),
        (
            Refusal::BlobInUse { id: blob(0xab), blocker: BlobUse::Recent(early) },
            "cannot delete package abababababab yet: it has been unused only since 2026-09-21T14:13:20.000Z",
        ),
        (
            Refusal::NotNewer { given: Revision::new(811), current: Revision::new(812) },
            "the command has log revision 811, but revision 812 is already applied",
        ),
        (Refusal::UnknownToken(TokenId::new(0xab)), "token 00000000000000ab not found"),
        (
            Refusal::TokenTaken(TokenId::new(0xab)),
            "a token with the same ID or secret as 00000000000000ab already exists",
        ),
        (Refusal::UnknownMaster(raft_id(0xab)), "no master has Raft ID 00000000000000ab"),
        (
            level(LevelBlocker::Member { name: "b".parse().unwrap(), reported: FeatureLevel::new(1) }),
            "cannot raise the cluster's feature level from 1 to 2: master b has reported level 1",
        ),
        (
            Refusal::NeedsHigherLevel { needed: FeatureLevel::new(4), current: FeatureLevel::new(3) },
            "this operation requires feature level 4, but the cluster is at level 3: not all masters support it yet",
        ),
        (
            level(LevelBlocker::NotHigher),
            "cannot raise the cluster's feature level from 1 to 2: the level can only increase",
        ),
        (
            Refusal::LimitExceeded { what: Limit::Description, most: 1_048_576 },
            "too many bytes in a topology's description: the limit is 1048576",
        ),
    ]
}

fn misfit(misfit: Misfit) -> Refusal {
    Refusal::Misfit { name: name("word-count"), misfit }
}

fn level(blocker: LevelBlocker) -> Refusal {
    Refusal::Level { asked: FeatureLevel::new(2), current: FeatureLevel::new(1), blocker }
}

#[test]
fn each_refusal_has_its_message() {
    for (refusal, message) in messages() {
        assert_eq!(refusal.to_string(), message);
    }
}

#[test]
fn each_refusal_code_has_a_message() {
    let seen: BTreeSet<_> = messages().iter().map(|(refusal, _)| refusal.code()).collect();
    let is_refusal = |code: &&Code| (5_001..=5_025).contains(&code.number()) && **code != codes::EVENTS_COMPACTED;
    assert!(Code::all().iter().filter(is_refusal).all(|code| seen.contains(code)), "a code without a message");
}

#[test]
fn compaction_and_decode_errors_have_their_codes_and_messages() {
    let compacted = Compacted { from: Revision::new(100), oldest: Revision::new(4_812) };
    assert_eq!(
        format!("{}: {compacted}", compacted.code()),
        "SQ5020: some events since revision 100 have been discarded; the oldest available revision is 4812 (COMPACTED)"
    );
    let level = FeatureLevel::new(3);
    let newer = DecodeError::NewerLevel { what: "command", level, supported: FeatureLevel::new(2) };
    assert_eq!(
        format!("{}: {newer}", newer.code()),
        "SQ5026: the command requires feature level 3; this build supports up to 2"
    );
    let damaged = DecodeError::Damaged { what: "state", found: 0xab, expected: 0xcd };
    assert_eq!(
        format!("{}: {damaged}", damaged.code()),
        "SQ5027: the state is corrupt: its checksum is 00000000000000ab, expected 00000000000000cd"
    );
}

#[test]
fn each_refusal_suggests_a_next_step() {
    for (refusal, _) in messages() {
        let step = refusal.next_step();
        assert!(step.len() > 15 && !step.ends_with('.'), "{refusal}: {step}");
    }
    let alive = Refusal::NotAllowedInPhase { name: name("x"), phase: Phase::Active, step: Step::Finish };
    assert!(alive.next_step().contains("squall describe"));
}

#[test]
fn only_transient_refusals_are_retryable() {
    let again: BTreeSet<_> =
        messages().into_iter().filter(|(refusal, _)| refusal.retry() == Retry::Later).map(|it| it.0.code()).collect();
    let expected = BTreeSet::from([
        codes::WAIT_NOT_OVER,
        codes::UNKNOWN_BLOB,
        codes::BLOB_IN_USE,
        codes::WORKER_IN_USE,
        codes::LEVEL_OUT_OF_REACH,
        codes::REQUEST_FROM_THE_FUTURE,
        codes::UNKNOWN_MASTER,
    ]);
    assert_eq!(again, expected);
}

#[test]
fn each_invalid_assignment_has_its_message() {
    let topology = |number| TopologyVersion::new(number);
    let misfits = [
        (
            Misfit::Version { given: topology(1), current: topology(2) },
            "it is for topology version 1, but the current version is 2",
        ),
        (
            Misfit::Gap { given: AssignmentVersion::new(9), next: AssignmentVersion::new(8) },
            "it has version 9, but version 8 must follow its parent",
        ),
        (Misfit::Missing(executor(3, 5)), "executor [3 5] is listed as neither placed nor unplaced"),
        (Misfit::Unknown(executor(3, 5)), "the topology has no executor [3 5]"),
        (Misfit::Twice(executor(3, 5)), "executor [3 5] is both placed and unplaced"),
        (Misfit::NoWorker(worker("node-9")), "worker node-9 is not registered"),
        (
            Misfit::NoSlot { slot: slot("node-1", 4), slots: 4 },
            "slot node-1/4 does not exist: the worker has 4 slot(s)",
        ),
    ];
    for (it, text) in misfits {
        assert_eq!(it.to_string(), text);
        assert_eq!(misfit(it).code(), codes::ASSIGNMENT_MISFIT);
    }
}

#[test]
fn each_limit_names_its_quantity() {
    for (limit, text) in [
        (Limit::AllDescriptions, "bytes in the descriptions of all versions of all topologies"),
        (Limit::Command, "bytes in a command"),
        (Limit::Config, "bytes in a topology's settings"),
        (Limit::Topologies, "topologies in the cluster"),
        (Limit::AntiAffinity, "topologies in an anti-affinity list"),
        (Limit::Workers, "workers in the cluster"),
        (Limit::Tags, "tags on a worker"),
        (Limit::Slots, "slots on a worker"),
        (Limit::Blobs, "packages in the cluster"),
        (Limit::Tokens, "tokens in the cluster"),
    ] {
        assert_eq!(
            Refusal::LimitExceeded { what: limit, most: 7 }.to_string(),
            format!("too many {text}: the limit is 7")
        );
    }
}

#[test]
fn a_malformed_body_error_keeps_its_source() {
    let mut bytes = b"SQCM\x01".to_vec();
    bytes.extend([0; 8]);
    bytes.extend(xxhash_rust::xxh3::xxh3_64(b"").to_le_bytes());
    let error = Envelope::decode(&bytes, Supported::newest()).unwrap_err();
    assert_eq!(error.to_string(), "the command has a valid checksum but cannot be decoded");
    assert!(std::error::Error::source(&error).is_some());
    assert_eq!(error.retry(), Retry::No);
}
