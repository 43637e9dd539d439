//! Converts between the worker's types and the protobuf messages exchanged with masters and slots.

use std::collections::{BTreeMap, BTreeSet};

use squall_daemon::Sha256;
use squall_proto::{internal, v1};
use squall_types::TaskId;
use squall_types::cluster::{
    AssignmentVersion, Attachments, Change, ClusterId, Epoch, ExecutorId, Fingerprint, Peer, Placement, Revision,
    SlotId, SlotIncarnation, Step, TopologyVersion, WorkerName,
};
use squall_types::topology::Topology;

use crate::config::Slots;
use crate::core::{
    Activity, Beat, Desired, DesiredSlot, HealthIssue, Identity, Orders, PartKind, Program, Report, State,
    StateVersion, UpgradePart,
};
use crate::keys::Keys;

/// An invalid field in a received message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid {what}: {value:?}")]
pub struct InvalidField {
    what: &'static str,
    value: String,
}

fn invalid(what: &'static str, value: impl ToString) -> InvalidField {
    InvalidField { what, value: value.to_string() }
}

fn to_u16(what: &'static str, number: u32) -> Result<u16, InvalidField> {
    u16::try_from(number).map_err(|_| invalid(what, number))
}

fn parse_field<T: std::str::FromStr>(what: &'static str, text: &str) -> Result<T, InvalidField> {
    text.parse().map_err(|_| invalid(what, text))
}

/// The parts of a topology description that the worker needs.
#[derive(Clone, Debug)]
struct Parsed {
    shape: u64,
    isolated: Option<std::time::Duration>,
    attachments: Attachments,
}

/// A cache of the parsed descriptions in the latest desired state. The next state usually repeats them, and each can be
/// a megabyte long.
#[derive(Debug, Default)]
pub(crate) struct Descriptions(BTreeMap<String, Parsed>);

impl Descriptions {
    fn parse(&mut self, description: &str) -> Result<Parsed, InvalidField> {
        if let Some(parsed) = self.0.get(description) {
            return Ok(parsed.clone());
        }
        let parsed = Parsed {
            shape: shape(description)?,
            isolated: isolation_timeout(description),
            attachments: Attachments::of(description).map_err(|error| invalid("attachments", error))?,
        };
        self.0.insert(description.to_owned(), parsed.clone());
        Ok(parsed)
    }
}

/// Converts the desired state that a master sent to worker `own`.
///
/// # Errors
/// Fails if a field is invalid.
#[cfg(any(test, feature = "planted"))]
pub fn desired(cluster: ClusterId, own: &WorkerName, state: v1::DesiredState) -> Result<Desired, InvalidField> {
    desired_with(cluster, own, state, &mut Descriptions::default())
}

/// Converts a desired state, and parses only the descriptions that are not in `known`.
pub(crate) fn desired_with(
    cluster: ClusterId,
    own: &WorkerName,
    state: v1::DesiredState,
    known: &mut Descriptions,
) -> Result<Desired, InvalidField> {
    known.0.retain(|description, _| state.slots.iter().any(|slot| slot.description == *description));
    let age = StateVersion { epoch: Epoch::new(state.epoch), revision: Revision::new(state.revision) };
    let peers = state.slots.iter().flat_map(|slot| &slot.peers).filter(|peer| peer.over);
    let lost = peers.map(|peer| slot_id(peer.slot.as_ref())).collect::<Result<_, _>>()?;
    let slots = state.slots.into_iter().map(|slot| {
        let number = to_u16("slot number", slot.number)?;
        let described = known.parse(&slot.description)?;
        Ok((number, desired_slot(&SlotId { worker: own.clone(), number }, slot, described)?))
    });
    Ok(Desired { cluster, age, slots: slots.collect::<Result<_, _>>()?, lost })
}

fn desired_slot(own: &SlotId, slot: v1::DesiredSlot, described: Parsed) -> Result<DesiredSlot, InvalidField> {
    let (mut slots, mut certificates) = (BTreeMap::<SlotId, Peer>::new(), BTreeMap::new());
    for peer in &slot.peers {
        let known = Peer {
            zone: peer.zone.clone(),
            incarnation: Some(peer.incarnation).filter(|it| *it > 0).map(SlotIncarnation::new),
            address: Some(peer.address.clone()).filter(|it| !it.is_empty()),
            ..Peer::default()
        };
        let slot = slot_id(peer.slot.as_ref())?;
        certificates.extend(Fingerprint::read(&peer.certificate).map(|known| (slot.clone(), known)));
        slots.insert(slot, known);
    }
    for executor in slot.executors.iter().filter(|it| it.slot.is_some()) {
        let id = self::executor(executor.first_task, executor.last_task)?;
        slots.entry(slot_id(executor.slot.as_ref())?).or_default().executors.insert(id);
    }
    let change = slot.change.as_ref().map(|change| self::change(change, &mut slots)).transpose()?.flatten();
    let upgrade = slot.upgrade.as_ref().map(|part| self::upgrade_part(part, &mut certificates)).transpose()?.flatten();
    let package =
        Some(slot.package).filter(|it| !it.is_empty()).map(|it| parse_field("package id", &it)).transpose()?;
    Ok(DesiredSlot {
        program: Program {
            topology: parse_field("topology name", &slot.topology)?,
            version: TopologyVersion::new(slot.topology_version),
            package,
            shape: described.shape,
            executors: slots.get(own).map_or_default(|peer| peer.executors.clone()),
        },
        latest: slots.get(own).and_then(|peer| peer.incarnation),
        active: slot.active,
        isolated: described.isolated,
        attachments: described.attachments,
        store_id: slot.store_id,
        has_secrets: slot.has_secrets,
        log_level: slot.log_level,
        description: slot.description,
        placement: Placement {
            version: AssignmentVersion::new(slot.assignment_version),
            slots,
            parallelism: slot.parallelism,
            change,
        },
        certificates,
        upgrade,
    })
}

/// Converts a slot's part in an upgrade, and adds the certificates of the other version's slots. Ignores an unknown
/// role.
fn upgrade_part(
    part: &v1::UpgradePart,
    certificates: &mut BTreeMap<SlotId, Fingerprint>,
) -> Result<Option<UpgradePart>, InvalidField> {
    let kind = match part.kind() {
        v1::upgrade_part::Kind::Unspecified => return Ok(None),
        v1::upgrade_part::Kind::Close => PartKind::Close,
        v1::upgrade_part::Kind::Keep => PartKind::Keep,
        v1::upgrade_part::Kind::Take => PartKind::Take,
        v1::upgrade_part::Kind::Rest => PartKind::Rest,
    };
    let mut others = Vec::new();
    for peer in &part.others {
        let slot = slot_id(peer.slot.as_ref())?;
        certificates.extend(Fingerprint::read(&peer.certificate).map(|known| (slot.clone(), known)));
        others.push((slot, Some(peer.address.clone()).filter(|it| !it.is_empty())));
    }
    Ok(Some(UpgradePart { kind, step: Revision::new(part.step), others }))
}

/// Returns the topology's isolation timeout. Ignores an invalid description, which the program itself rejects.
fn isolation_timeout(description: &str) -> Option<std::time::Duration> {
    serde_json::from_str::<Topology>(description).ok().and_then(|topology| topology.isolated)
}

/// Converts a migration in progress, and adds the slots that it mentions to `slots`. Ignores an unknown step.
fn change(change: &v1::Change, slots: &mut BTreeMap<SlotId, Peer>) -> Result<Option<Change>, InvalidField> {
    let step = match change.step() {
        v1::change::Step::Unspecified => return Ok(None),
        v1::change::Step::Prepare => Step::Prepare,
        v1::change::Step::Switch => Step::Switch,
    };
    let mut others: BTreeMap<SlotId, BTreeSet<ExecutorId>> = BTreeMap::new();
    for executor in change.others.iter().filter(|it| it.slot.is_some()) {
        let id = self::executor(executor.first_task, executor.last_task)?;
        let slot = slot_id(executor.slot.as_ref())?;
        slots.entry(slot.clone()).or_default();
        others.entry(slot).or_default().insert(id);
    }
    Ok(Some(Change { step, others, parallelism: change.parallelism.clone() }))
}

/// Hashes a topology description without its executor counts, which can change while it runs.
fn shape(description: &str) -> Result<u64, InvalidField> {
    let mut topology: serde_json::Value = match description {
        "" => serde_json::Value::Null,
        text => serde_json::from_str(text).map_err(|_| invalid("topology", "malformed JSON"))?,
    };
    let components = topology.get_mut("components").and_then(serde_json::Value::as_array_mut);
    for component in components.into_iter().flatten().filter_map(serde_json::Value::as_object_mut) {
        component.remove("parallelism");
    }
    let hash = Sha256::of(topology.to_string().as_bytes());
    Ok(hash.iter().take(8).fold(0, |number, byte| number << 8 | u64::from(*byte)))
}

fn executor(first: u32, last: u32) -> Result<ExecutorId, InvalidField> {
    let task = |number| Ok(TaskId::new(to_u16("task id", number)?));
    Ok(ExecutorId { first: task(first)?, last: task(last)? })
}

fn slot_id(slot: Option<&v1::Slot>) -> Result<SlotId, InvalidField> {
    let slot = slot.ok_or_else(|| invalid("slot", "nothing"))?;
    Ok(SlotId { worker: parse_field("worker name", &slot.worker)?, number: to_u16("slot number", slot.number)? })
}

/// Shortens text from a slot's process, so that the reports of all slots fit in a heartbeat.
fn truncated(text: &str) -> String {
    const MAX_BYTES: usize = 8 << 10;
    text[..text.floor_char_boundary(MAX_BYTES)].to_owned()
}

/// Converts a slot's report for the masters.
pub fn report(report: &Report, certificate: Option<Fingerprint>) -> v1::SlotReport {
    let state = match report.state {
        State::Waiting => v1::SlotState::Waiting,
        State::Starting => v1::SlotState::Starting,
        State::Running => v1::SlotState::Running,
        State::Stopping => v1::SlotState::Stopping,
        State::Kept => v1::SlotState::Kept,
    };
    v1::SlotReport {
        number: report.number.into(),
        topology: report.program.topology.to_string(),
        topology_version: report.program.version.get(),
        assignment_version: report.version.get(),
        incarnation: report.incarnation.map_or(0, SlotIncarnation::get),
        state: state.into(),
        address: report.address.clone(),
        text: truncated(&report.text),
        pid: report.pid.unwrap_or(0),
        failures: report.failures,
        done_version: report.done.get(),
        handed: report.transfer_progress,
        lifecycle_busy: report.lifecycle_busy,
        active: report.active,
        failed_generations: report.failed_generations,
        finished: report.finished,
        certificate: certificate.map_or_default(|it| it.as_bytes().to_vec()).into(),
        upgraded: report.upgraded.get(),
        misread: truncated(&report.restore_error),
    }
}

/// Converts a health issue for the masters.
pub fn concern(worker: &WorkerName, concern: &HealthIssue) -> v1::Concern {
    let slot = concern.slot.as_ref();
    v1::Concern {
        health: v1::Health::Amber.into(),
        subject: format!("worker {worker}"),
        code: concern.code.to_string(),
        cause: truncated(&concern.cause),
        next_step: concern.next_step.clone(),
        consequence: false,
        topology: slot.map_or_default(|it| it.topology.to_string()),
        slot: slot.map(|it| v1::Slot { worker: worker.to_string(), number: it.number.into() }),
        peers: slot.iter().flat_map(|it| &it.peers).map(Into::into).collect(),
    }
}

/// The IP address that slots listen on, and the host that they advertise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Reach {
    pub listen: std::net::IpAddr,
    pub advertised: String,
}

/// Builds the instructions for a slot process.
pub(crate) fn orders(
    worker: &WorkerName,
    number: u16,
    orders: &Orders,
    reach: &Reach,
    slots: &Slots,
    keys: &Keys,
) -> internal::Orders {
    let Orders { identity, wanted, port } = orders;
    let credential = keys.credential(worker, number, &identity.program);
    let own = credential.as_ref().map(|it| (SlotId { worker: worker.clone(), number }, it.fingerprint()));
    let certificates: BTreeMap<_, _> = wanted.certificates.clone().into_iter().chain(own).collect();
    internal::Orders {
        identity: Some(internal::SlotIdentity {
            cluster_id: identity.cluster.to_string(),
            epoch: identity.epoch.get(),
            worker: worker.to_string(),
            number: number.into(),
            incarnation: identity.incarnation.get(),
            topology: identity.program.topology.to_string(),
            topology_version: identity.program.version.get(),
            package: identity.program.package.map_or_else(String::new, |id| id.to_string()),
            shape: identity.program.shape,
            executors: identity.program.executors.iter().map(placed_executor).collect(),
        }),
        description: wanted.description.clone(),
        active: wanted.active,
        placement: Some((&wanted.placement).into()),
        listen: std::net::SocketAddr::new(reach.listen, *port).to_string(),
        advertised_host: reach.advertised.clone(),
        log_bytes: slots.log_size.get(),
        log_files: slots.log_files,
        log_level: wanted.log_level.clone(),
        upgrade: wanted.upgrade.as_ref().map(upgrade_part_for_slot),
        certificates: if credential.is_some() { certificates.iter().map(certificate).collect() } else { Vec::new() },
        credential: credential.map(|it| internal::Credential {
            certificate: it.certificate.into(),
            key: it.key.into(),
            authorities: keys.authorities().into_iter().map(Into::into).collect(),
        }),
    }
}

fn upgrade_part_for_slot(part: &UpgradePart) -> internal::UpgradePart {
    let kind = match part.kind {
        PartKind::Close => internal::upgrade_part::Kind::Close,
        PartKind::Keep => internal::upgrade_part::Kind::Keep,
        PartKind::Take => internal::upgrade_part::Kind::Take,
        PartKind::Rest => internal::upgrade_part::Kind::Rest,
    };
    let source_slot = |(slot, address): &(SlotId, Option<String>)| internal::Giver {
        worker: slot.worker.to_string(),
        number: slot.number.into(),
        address: address.clone().unwrap_or_default(),
    };
    let givers = if part.kind == PartKind::Take { part.others.iter().map(source_slot).collect() } else { Vec::new() };
    internal::UpgradePart { kind: kind.into(), step: part.step.get(), givers }
}

fn certificate((slot, known): (&SlotId, &Fingerprint)) -> internal::SlotCertificate {
    internal::SlotCertificate {
        worker: slot.worker.to_string(),
        number: slot.number.into(),
        fingerprint: known.as_bytes().to_vec().into(),
    }
}

fn placed_executor(executor: &ExecutorId) -> internal::PlacedExecutor {
    internal::PlacedExecutor { first_task: executor.first.get().into(), last_task: executor.last.get().into() }
}

/// Converts the identity that a process reports.
pub(crate) fn identity(identity: &internal::SlotIdentity) -> Result<Identity, InvalidField> {
    let package = Some(&identity.package).filter(|it| !it.is_empty());
    let executors = identity.executors.iter().map(|it| executor(it.first_task, it.last_task));
    Ok(Identity {
        cluster: parse_field("cluster id", &identity.cluster_id)?,
        epoch: Epoch::new(identity.epoch),
        incarnation: SlotIncarnation::new(identity.incarnation),
        program: Program {
            topology: parse_field("topology name", &identity.topology)?,
            version: TopologyVersion::new(identity.topology_version),
            package: package.map(|it| parse_field("package id", it)).transpose()?,
            shape: identity.shape,
            executors: executors.collect::<Result<_, _>>()?,
        },
    })
}

/// Converts a process's heartbeat.
pub fn beat(beat: internal::Beat) -> Beat {
    let activity = match beat.phase() {
        internal::Phase::Running => Activity::Running,
        internal::Phase::Stopping => Activity::Stopping,
        internal::Phase::Failed => Activity::Failed,
        internal::Phase::Finished => Activity::Finished,
        // Phases from a newer protocol level count as starting.
        internal::Phase::Unspecified | internal::Phase::Starting => Activity::Starting,
    };
    Beat {
        activity,
        address: beat.address,
        version: AssignmentVersion::new(beat.assignment_version),
        done: AssignmentVersion::new(beat.done_version),
        upgraded: Revision::new(beat.upgraded),
        restore_error: beat.misread,
        transfer_progress: beat.handed,
        text: beat.text,
        unreachable_peers: beat.unreached,
        unreachable_slots: beat.unreached_slots.iter().filter_map(v1::Slot::id).take(MAX_UNREACHED).collect(),
        lifecycle_busy: beat.lifecycle_busy,
        active: beat.active,
        failed_generations: beat.failed_generations,
        issues: beat.issues.into_iter().filter_map(issue).take(MAX_SLOT_ISSUES).collect(),
    }
}

/// The most issues that are kept for one slot. Their number and size are limited because they come from the user's
/// process and are sent in every heartbeat.
const MAX_SLOT_ISSUES: usize = 8;
const MAX_ISSUE_BYTES: usize = 512;
const MAX_UNREACHED: usize = 64;

fn issue(issue: internal::SlotIssue) -> Option<HealthIssue> {
    let number = u16::try_from(issue.code).ok().filter(|number| (1_000..10_000).contains(number))?;
    let short = |text: &str| text[..text.floor_char_boundary(MAX_ISSUE_BYTES)].to_owned();
    Some(HealthIssue {
        code: squall_types::Code::new(number),
        cause: short(&issue.cause),
        next_step: short(&issue.next_step),
        slot: None,
    })
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use prost::Message as _;

    use super::*;

    #[test]
    fn executors_and_peer_details_are_grouped_by_slot() {
        let slot = |number| Some(v1::Slot { worker: "w".to_owned(), number });
        let executor =
            |first_task, slot| v1::Executor { first_task, last_task: first_task, slot, ..v1::Executor::default() };
        let state = v1::DesiredState {
            epoch: 1,
            revision: 2,
            finished: Vec::new(),
            slots: vec![v1::DesiredSlot {
                number: 3,
                topology: "t".to_owned(),
                executors: vec![executor(1, slot(3)), executor(2, slot(4)), executor(5, None)],
                peers: vec![v1::Peer {
                    slot: slot(4),
                    incarnation: 9,
                    address: "h:1".to_owned(),
                    zone: "z".to_owned(),
                    certificate: vec![7; 32].into(),
                    over: true,
                }],
                ..v1::DesiredSlot::default()
            }],
        };
        let desired = desired(ClusterId::new(1).unwrap(), &"w".parse().unwrap(), state).unwrap();
        let placement = &desired.slots[&3].placement;
        let at = |number| &placement.slots[&SlotId { worker: "w".parse().unwrap(), number }];
        assert_eq!((at(3).executors.len(), at(3).address.as_deref()), (1, None));
        assert_eq!(
            (at(4).zone.as_str(), at(4).incarnation, at(4).address.as_deref()),
            ("z", Some(SlotIncarnation::new(9)), Some("h:1"))
        );
        assert_eq!(placement.slots.len(), 2);
        assert_eq!(desired.lost.iter().map(|slot| slot.number).collect::<Vec<_>>(), [4]);
        let known: Vec<_> = desired.slots[&3].certificates.iter().map(|(slot, it)| (slot.number, *it)).collect();
        assert_eq!(known, [(4, Fingerprint::from_bytes([7; 32]))]);
        assert_eq!(desired.slots[&3].program.executors, at(3).executors);
    }

    fn take(state: v1::DesiredState) -> Result<Desired, InvalidField> {
        desired(ClusterId::new(1).unwrap(), &"w".parse().unwrap(), state)
    }

    prop_compose! {
        fn executor()(first_task in 0_u32..70_000, last_task: u32, worker in "[a-z. ]{0,3}", number in 0_u32..70_000, placed: bool) -> v1::Executor {
            let slot = placed.then_some(v1::Slot { worker, number });
            v1::Executor { first_task, last_task, slot, ..v1::Executor::default() }
        }
    }

    prop_compose! {
        fn slot()(
            number in 0_u32..70_000, topology in "[a-z ]{0,4}", description in "(|\\{\"components\":(\\[\\{\\}\\]|7)\\}|\\PC{0,9})", step: i32,
            executors in vec(executor(), 0..4), others in vec(executor(), 0..4), parallelism in vec(any::<u32>(), 0..4), package in "[0-9a-f]{0,2}",
        ) -> v1::DesiredSlot {
            let change = Some(v1::Change { step: step % 4, others, parallelism: parallelism.clone() });
            v1::DesiredSlot { number, topology, description, executors, parallelism, package, change, ..v1::DesiredSlot::default() }
        }
    }

    proptest! {
        #[test]
        fn decoding_arbitrary_bytes_never_panics(bytes in vec(any::<u8>(), 0..120)) {
            let _ = v1::DesiredState::decode(&*bytes).map(take);
        }

        #[test]
        fn arbitrary_states_are_converted_or_rejected(slots in vec(slot(), 0..4)) {
            let numbers: BTreeSet<u32> = slots.iter().map(|it| it.number).collect();
            if let Ok(desired) = take(v1::DesiredState { slots, ..v1::DesiredState::default() }) {
                prop_assert!(desired.slots.keys().copied().map(u32::from).eq(numbers));
            }
        }
    }

    #[test]
    fn invalid_states_are_rejected() {
        let slot = |number, topology: &str| v1::DesiredSlot {
            number,
            topology: topology.to_owned(),
            ..v1::DesiredSlot::default()
        };
        for slot in [slot(70_000, "t"), slot(1, "a b"), v1::DesiredSlot { package: "x".to_owned(), ..slot(1, "t") }] {
            let state = v1::DesiredState { slots: vec![slot], ..v1::DesiredState::default() };
            assert!(take(state).is_err());
        }
    }
}
