//! Converts Raft messages to and from the wire format, validating each field.

use protobuf::{Message as _, ProtobufEnum as _};
use raft::eraftpb;
use squall_proto::internal as wire;

use crate::store;

/// A malformed message from a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid Raft message: {0}")]
pub(crate) struct InvalidMessage(&'static str);

/// The maximum number of entries in a message, well above what Raft sends.
const MAX_ENTRIES: usize = 65_536;

pub(crate) fn to_wire(mut message: eraftpb::Message) -> wire::Message {
    let snapshot = message.has_snapshot().then(|| meta_to_wire(message.get_snapshot().get_metadata()));
    wire::Message {
        r#type: number(message.get_msg_type().value()),
        term: message.term,
        log_term: message.log_term,
        index: message.index,
        entries: message.take_entries().into_iter().map(entry_to_wire).collect(),
        commit: message.commit,
        commit_term: message.commit_term,
        request_snapshot: message.request_snapshot,
        reject: message.reject,
        reject_hint: message.reject_hint,
        context: message.take_context(),
        priority: message.priority,
        snapshot,
    }
}

fn number(value: i32) -> u32 {
    u32::try_from(value).expect("protobuf's enums start at 0")
}

fn entry_to_wire(mut entry: eraftpb::Entry) -> wire::Entry {
    let kind = number(entry.get_entry_type().value());
    wire::Entry {
        r#type: kind,
        term: entry.term,
        index: entry.index,
        data: entry.take_data(),
        context: entry.take_context(),
    }
}

fn meta_to_wire(meta: &eraftpb::SnapshotMetadata) -> wire::SnapshotMeta {
    let conf = conf_from_raft(meta.get_conf_state());
    let conf = wire::ConfState {
        voters: conf.voters,
        learners: conf.learners,
        voters_outgoing: conf.voters_outgoing,
        learners_next: conf.learners_next,
        auto_leave: conf.auto_leave,
    };
    wire::SnapshotMeta { index: meta.index, term: meta.term, conf_state: Some(conf) }
}

/// Validates a peer's message and converts it for Raft. Snapshot data is transferred separately.
pub(crate) fn from_wire(from: u64, to: u64, message: wire::Message) -> Result<eraftpb::Message, InvalidMessage> {
    let kind = i32::try_from(message.r#type)
        .ok()
        .and_then(eraftpb::MessageType::from_i32)
        .ok_or(InvalidMessage("unknown message type"))?;
    if is_local(kind) {
        return Err(InvalidMessage("local-only message type"));
    }
    if message.entries.len() > MAX_ENTRIES
        || message.entries.windows(2).any(|pair| pair[1].index != pair[0].index.wrapping_add(1))
    {
        return Err(InvalidMessage("invalid entries"));
    }
    check_shape(kind, &message)?;
    let mut raft = eraftpb::Message::default();
    raft.set_msg_type(kind);
    raft.from = from;
    raft.to = to;
    raft.term = message.term;
    raft.log_term = message.log_term;
    raft.index = message.index;
    raft.set_entries(message.entries.into_iter().map(entry_from_wire).collect::<Result<Vec<_>, _>>()?.into());
    raft.commit = message.commit;
    raft.commit_term = message.commit_term;
    raft.request_snapshot = message.request_snapshot;
    raft.reject = message.reject;
    raft.reject_hint = message.reject_hint;
    raft.context = message.context;
    raft.priority = message.priority;
    if let Some(meta) = message.snapshot {
        raft.mut_snapshot().set_metadata(meta_from_wire(meta));
    }
    Ok(raft)
}

/// Checks the assumptions about a message whose violation would make the `raft` crate panic.
fn check_shape(kind: eraftpb::MessageType, message: &wire::Message) -> Result<(), InvalidMessage> {
    let first = message.entries.first();
    let fits = match kind {
        eraftpb::MessageType::MsgReadIndex => message.entries.len() == 1,
        eraftpb::MessageType::MsgAppend => first.is_none_or(|first| first.index == message.index.wrapping_add(1)),
        _ => true,
    };
    if !fits {
        return Err(InvalidMessage("entries are not allowed for this message type"));
    }
    check_numbers(kind, message)
}

/// Checks terms and indexes. The `raft` crate treats a message with term 0 as local, adds to these numbers without
/// overflow checks, and uses term 0 for indexes outside its log.
fn check_numbers(kind: eraftpb::MessageType, message: &wire::Message) -> Result<(), InvalidMessage> {
    const MAX_NUMBER: u64 = 1 << 62;
    let wire::Message { term, log_term, index, commit, commit_term, request_snapshot, reject_hint, .. } = *message;
    if [term, log_term, index, commit, commit_term, request_snapshot, reject_hint]
        .iter()
        .any(|number| *number > MAX_NUMBER)
    {
        return Err(InvalidMessage("number out of range"));
    }
    let fits = match kind {
        // Raft forwards this message to the leader unchanged, which requires term 0.
        eraftpb::MessageType::MsgReadIndex => term == 0,
        eraftpb::MessageType::MsgAppend => {
            let terms = std::iter::once(log_term).chain(message.entries.iter().map(|entry| entry.term)).chain([term]);
            term > 0 && (index == 0) == (log_term == 0) && terms.is_sorted()
        }
        eraftpb::MessageType::MsgSnapshot => {
            let meta = message.snapshot.as_ref();
            meta.is_some_and(|meta| (1..=MAX_NUMBER).contains(&meta.index) && (1..=term).contains(&meta.term))
        }
        _ => term > 0,
    };
    if fits { Ok(()) } else { Err(InvalidMessage("inconsistent terms")) }
}

/// Returns `true` for local message types, with which a peer could control the host.
fn is_local(kind: eraftpb::MessageType) -> bool {
    use eraftpb::MessageType::{MsgBeat, MsgCheckQuorum, MsgHup, MsgPropose, MsgSnapStatus, MsgUnreachable};
    matches!(kind, MsgHup | MsgBeat | MsgUnreachable | MsgSnapStatus | MsgCheckQuorum | MsgPropose)
}

fn meta_from_wire(meta: wire::SnapshotMeta) -> eraftpb::SnapshotMetadata {
    let conf = meta.conf_state.unwrap_or_default();
    let conf = store::ConfState {
        voters: conf.voters,
        learners: conf.learners,
        voters_outgoing: conf.voters_outgoing,
        learners_next: conf.learners_next,
        auto_leave: conf.auto_leave,
    };
    let mut raft = eraftpb::SnapshotMetadata { index: meta.index, term: meta.term, ..Default::default() };
    raft.set_conf_state(conf_to_raft(conf));
    raft
}

fn entry_from_wire(entry: wire::Entry) -> Result<eraftpb::Entry, InvalidMessage> {
    let kind = i32::try_from(entry.r#type)
        .ok()
        .and_then(eraftpb::EntryType::from_i32)
        .ok_or(InvalidMessage("unknown entry type"))?;
    let mut raft = eraftpb::Entry { term: entry.term, index: entry.index, ..Default::default() };
    raft.set_entry_type(kind);
    raft.data = match kind {
        eraftpb::EntryType::EntryNormal => entry.data,
        // Raft decodes these with protobuf 2, so re-encode them from the output of our own decoder.
        eraftpb::EntryType::EntryConfChangeV2 => reencode_conf_change(&entry.data)?,
        eraftpb::EntryType::EntryConfChange => return Err(InvalidMessage("unsupported entry type")),
    };
    raft.context = entry.context;
    Ok(raft)
}

fn reencode_conf_change(data: &[u8]) -> Result<bytes::Bytes, InvalidMessage> {
    const CHANGE: InvalidMessage = InvalidMessage("malformed membership change");
    let parsed = <wire::ConfChangeV2 as prost::Message>::decode(data).map_err(|_| CHANGE)?;
    let mut change = eraftpb::ConfChangeV2::default();
    let enumerated = |value: u32| i32::try_from(value).map_err(|_| CHANGE);
    change.set_transition(eraftpb::ConfChangeTransition::from_i32(enumerated(parsed.transition)?).ok_or(CHANGE)?);
    for single in parsed.changes {
        let mut step = eraftpb::ConfChangeSingle { node_id: single.node_id, ..Default::default() };
        step.set_change_type(eraftpb::ConfChangeType::from_i32(enumerated(single.change_type)?).ok_or(CHANGE)?);
        change.mut_changes().push(step);
    }
    change.context = parsed.context;
    Ok(change.write_to_bytes().map_err(|_| CHANGE)?.into())
}

pub(crate) fn conf_from_raft(conf: &eraftpb::ConfState) -> store::ConfState {
    store::ConfState {
        voters: conf.get_voters().to_vec(),
        learners: conf.get_learners().to_vec(),
        voters_outgoing: conf.get_voters_outgoing().to_vec(),
        learners_next: conf.get_learners_next().to_vec(),
        auto_leave: conf.auto_leave,
    }
}

pub(crate) fn conf_to_raft(conf: store::ConfState) -> eraftpb::ConfState {
    let mut raft = eraftpb::ConfState::default();
    raft.set_voters(conf.voters);
    raft.set_learners(conf.learners);
    raft.set_voters_outgoing(conf.voters_outgoing);
    raft.set_learners_next(conf.learners_next);
    raft.auto_leave = conf.auto_leave;
    raft
}

pub(crate) fn entry_to_store(entry: &eraftpb::Entry) -> store::Entry {
    let kind = u8::try_from(entry.get_entry_type().value()).expect("there are three types of entry");
    store::Entry {
        index: entry.index,
        term: entry.term,
        kind,
        data: entry.data.to_vec(),
        context: entry.context.to_vec(),
    }
}

/// Converts a stored entry. Returns `None` if its type is unknown.
pub(crate) fn entry_from_store(entry: store::Entry) -> Option<eraftpb::Entry> {
    let mut raft = eraftpb::Entry { index: entry.index, term: entry.term, ..Default::default() };
    raft.set_entry_type(eraftpb::EntryType::from_i32(i32::from(entry.kind))?);
    raft.data = entry.data.into();
    raft.context = entry.context.into();
    Some(raft)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn change() -> eraftpb::Entry {
        let mut single = eraftpb::ConfChangeSingle { node_id: 9, ..Default::default() };
        single.set_change_type(eraftpb::ConfChangeType::AddLearnerNode);
        let mut change = eraftpb::ConfChangeV2::default();
        change.mut_changes().push(single);
        change.context = b"who".to_vec().into();
        let mut entry = eraftpb::Entry { term: 2, index: 6, ..Default::default() };
        entry.set_entry_type(eraftpb::EntryType::EntryConfChangeV2);
        entry.data = change.write_to_bytes().unwrap().into();
        entry
    }

    #[test]
    fn a_membership_change_round_trips() {
        assert_eq!(entry_from_wire(entry_to_wire(change())).unwrap(), change());
    }

    #[test]
    fn an_empty_membership_change_round_trips() {
        let mut entry = change();
        entry.data = bytes::Bytes::new();
        assert_eq!(entry_from_wire(entry_to_wire(entry.clone())).unwrap(), entry);
    }

    #[test]
    fn local_and_unknown_message_types_are_rejected() {
        for kind in [0, 1, 2, 10, 11, 12, 99, u32::MAX] {
            let message = wire::Message { r#type: kind, ..Default::default() };
            assert!(from_wire(1, 2, message).is_err(), "{kind}");
        }
    }

    #[test]
    fn impossible_terms_are_rejected() {
        let heartbeat = |term| wire::Message { r#type: 8, term, ..Default::default() };
        assert!(from_wire(1, 2, heartbeat(1)).is_ok());
        assert!(from_wire(1, 2, heartbeat(0)).is_err() && from_wire(1, 2, heartbeat(u64::MAX)).is_err());
        let append = |index, log_term, term| wire::Message { r#type: 3, index, log_term, term, ..Default::default() };
        assert!(from_wire(1, 2, append(5, 1, 2)).is_ok());
        assert!(from_wire(1, 2, append(5, 3, 2)).is_err() && from_wire(1, 2, append(5, 0, 2)).is_err());
    }

    #[test]
    fn entries_that_would_panic_raft_are_rejected() {
        let entry = wire::Entry { index: 7, term: 2, ..Default::default() };
        let message = |kind: eraftpb::MessageType, index, entries| wire::Message {
            r#type: number(kind.value()),
            term: 2,
            log_term: 1,
            index,
            entries,
            ..Default::default()
        };
        let read = eraftpb::MessageType::MsgReadIndex;
        assert!(from_wire(1, 2, message(read, 0, Vec::new())).is_err());
        let asked = message(read, 0, vec![entry.clone()]);
        assert!(from_wire(1, 2, wire::Message { term: 0, ..asked.clone() }).is_ok());
        assert!(from_wire(1, 2, asked).is_err(), "a forwarded read must have no term");
        let append = eraftpb::MessageType::MsgAppend;
        assert!(from_wire(1, 2, message(append, 9, vec![entry.clone()])).is_err());
        assert!(from_wire(1, 2, message(append, u64::MAX, vec![entry.clone()])).is_err());
        assert!(from_wire(1, 2, message(append, 6, vec![entry])).is_ok());
    }

    proptest! {
        #[test]
        fn messages_round_trip(kind in 3_i32..10, numbers: [u64; 8], reject: bool, context: Vec<u8>, data: Vec<Vec<u8>>) {
            let numbers = numbers.map(|number| number >> 2);
            let (term, log_term) = (numbers[0].max(numbers[1]) + 1, numbers[0].min(numbers[1]) + 1);
            let mut message = eraftpb::Message { from: 1, to: 2, term, log_term, ..Default::default() };
            message.set_msg_type(eraftpb::MessageType::from_i32(kind).unwrap());
            (message.commit, message.commit_term) = (numbers[3], numbers[4]);
            (message.request_snapshot, message.reject_hint, message.reject) = (numbers[5], numbers[6], reject);
            message.context = context.into();
            let first = numbers[2] % 1_000_000 + 2;
            message.index = first - 1;
            if kind == 7 {
                let mut meta = eraftpb::SnapshotMetadata { index: first, term: log_term, ..Default::default() };
                meta.mut_conf_state().set_voters(vec![1, 2]);
                message.mut_snapshot().set_metadata(meta);
            }
            let data = if kind == 9 { vec![Vec::new()] } else { data };
            let entries: Vec<_> = data.into_iter().zip(first..).map(|(data, index)| eraftpb::Entry { index, term: log_term, data: data.into(), ..Default::default() }).collect();
            message.set_entries(entries.into());
            prop_assert_eq!(from_wire(1, 2, to_wire(message.clone())).unwrap(), message);
        }

        #[test]
        fn decoding_arbitrary_bytes_never_panics(bytes: Vec<u8>) {
            use prost::Message as _;
            if let Ok(message) = wire::Message::decode(&*bytes) {
                let _ = from_wire(1, 2, message);
            }
            if let Ok(envelope) = wire::Envelope::decode(&*bytes) {
                let _ = envelope.message.map(|message| from_wire(envelope.from, envelope.to, message));
            }
            let _ = wire::SnapshotChunk::decode(&*bytes);
        }

        #[test]
        fn decoding_arbitrary_entries_never_panics(kind in 0_u32..4, data: Vec<u8>, context: Vec<u8>) {
            let _ = entry_from_wire(wire::Entry { r#type: kind, term: 1, index: 1, data: data.into(), context: context.into() });
        }
    }
}
