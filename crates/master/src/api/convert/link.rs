//! Converts the messages on a worker's stream to and from the leader's types.

use std::collections::BTreeMap;

use bytes::Bytes;
use squall_control::leader::{
    DesiredSlot, DesiredState, Peer, Probe, ServerProbe, SlotReport, SlotState, UpgradePart, UpgradeRole,
};
use squall_control::{Assignment, Capacity, Shape};
use squall_proto::v1;
use squall_types::cluster::{AssignmentVersion, ExecutorId, Fingerprint, Revision, SlotId, Step, TopologyVersion};

/// Decodes a slot's report. Returns `None` if no slot can have its number.
pub fn slot_report(report: &v1::SlotReport) -> Option<SlotReport> {
    Some(SlotReport {
        number: u16::try_from(report.number).ok()?,
        topology: report.topology.clone(),
        topology_version: TopologyVersion::new(report.topology_version),
        assignment_version: AssignmentVersion::new(report.assignment_version),
        incarnation: report.incarnation,
        state: match report.state() {
            v1::SlotState::Unspecified => SlotState::Unknown,
            v1::SlotState::Starting => SlotState::Starting,
            v1::SlotState::Running => SlotState::Running,
            v1::SlotState::Stopping => SlotState::Stopping,
            v1::SlotState::Exited => SlotState::Exited,
            v1::SlotState::Waiting => SlotState::Waiting,
            v1::SlotState::Kept => SlotState::Kept,
        },
        pid: report.pid,
        address: report.address.clone(),
        certificate: Fingerprint::read(&report.certificate),
        text: report.text.clone(),
        failures: report.failures,
        failed_generations: report.failed_generations,
        done_version: AssignmentVersion::new(report.done_version),
        upgraded: Revision::new(report.upgraded),
        restore_error: report.misread.clone(),
        transferred: report.handed,
        lifecycle_busy: report.lifecycle_busy,
        active: report.active,
        finished: report.finished,
    })
}

pub(super) const fn slot_state(state: SlotState) -> v1::SlotState {
    match state {
        SlotState::Unknown => v1::SlotState::Unspecified,
        SlotState::Starting => v1::SlotState::Starting,
        SlotState::Running => v1::SlotState::Running,
        SlotState::Stopping => v1::SlotState::Stopping,
        SlotState::Exited => v1::SlotState::Exited,
        SlotState::Waiting => v1::SlotState::Waiting,
        SlotState::Kept => v1::SlotState::Kept,
    }
}

pub(crate) fn slot(slot: &SlotId) -> v1::Slot {
    slot.into()
}

/// Wraps a message to a worker.
pub(crate) fn message(kind: v1::master_message::Kind) -> v1::MasterMessage {
    v1::MasterMessage { kind: Some(kind) }
}

pub(crate) fn probe(probe: Probe) -> v1::Probe {
    let timeout_ms = u64::try_from(probe.timeout.as_millis()).unwrap_or(u64::MAX);
    v1::Probe { id: probe.id.0, address: probe.address, timeout_ms, certificate: certificate(probe.certificate) }
}

/// Encodes a request to probe a server.
pub(crate) fn server_probe(probe: &ServerProbe) -> v1::ServerProbe {
    let timeout_ms = u64::try_from(probe.timeout.as_millis()).unwrap_or(u64::MAX);
    v1::ServerProbe { address: Some((&probe.address).into()), timeout_ms }
}

/// Encodes a worker's desired state.
pub fn desired_state(desired: &DesiredState) -> v1::DesiredState {
    v1::DesiredState {
        epoch: desired.epoch.get(),
        revision: desired.revision.get(),
        slots: desired.slots.iter().map(desired_slot).collect(),
        finished: desired.finished.iter().map(ToString::to_string).collect(),
    }
}

fn desired_slot(slot: &DesiredSlot) -> v1::DesiredSlot {
    let checked = slot.shape.checked();
    let change = slot.migration.as_ref().map(|migration| v1::Change {
        step: match migration.step {
            Step::Prepare => v1::change::Step::Prepare,
            Step::Switch => v1::change::Step::Switch,
        }
        .into(),
        others: placed_executors(&slot.shape, &migration.other),
        parallelism: migration.other.parallelism(checked),
    });
    v1::DesiredSlot {
        number: slot.number.into(),
        topology: slot.topology.to_string(),
        topology_version: slot.version.get(),
        assignment_version: slot.assignment.version.get(),
        package: slot.package.map_or_else(String::new, |id| id.to_string()),
        active: slot.active,
        executors: if slot.runs_executors { placed_executors(&slot.shape, &slot.assignment) } else { Vec::new() },
        peers: slot.peers.iter().map(peer).collect(),
        description: description(slot),
        // A reader of results gets its token along with the secrets.
        has_secrets: slot.has_secrets || !squall_types::contract::read_by(checked.topology()).is_empty(),
        log_level: slot.controls.log_level.map_or_default(|level| level.to_string()),
        store_id: slot.store_id,
        parallelism: slot.assignment.parallelism(checked),
        change,
        upgrade: slot.upgrade.as_ref().map(upgrade_part),
    }
}

/// Returns the description for a slot. Workers of all releases replace a process when its description changes, so a
/// restart adds its revision as a key that slots ignore.
fn description(slot: &DesiredSlot) -> String {
    let description = slot.shape.description();
    match slot.controls.restarted {
        Some(revision) => description.replacen('{', &format!("{{\"restarted\":{},", revision.get()), 1),
        None => description.to_owned(),
    }
}

/// Decodes the measured use of a worker's slots.
pub(crate) fn slot_usage(usage: &v1::WorkerUsage) -> BTreeMap<u16, Capacity> {
    let amount = |it: &v1::Usage| Capacity { cpu_percent: it.cpu_percent, memory_mib: it.memory_bytes >> 20 };
    usage.slots.iter().filter_map(|(number, it)| Some((u16::try_from(*number).ok()?, amount(it)))).collect()
}

fn placed_executors(shape: &Shape, assignment: &Assignment) -> Vec<v1::Executor> {
    let checked = shape.checked();
    let executor = |(id, place): (&ExecutorId, &SlotId)| v1::Executor {
        component: checked.component_of(id.first).map_or_else(String::new, |it| checked.component(it).id.to_string()),
        first_task: id.first.get().into(),
        last_task: id.last.get().into(),
        slot: Some(slot(place)),
        reason: None,
    };
    assignment.places.iter().map(executor).collect()
}

fn upgrade_part(part: &UpgradePart) -> v1::UpgradePart {
    use v1::upgrade_part::Kind;
    let kind = match part.role {
        UpgradeRole::Close => Kind::Close,
        UpgradeRole::Keep => Kind::Keep,
        UpgradeRole::Take => Kind::Take,
        UpgradeRole::Rest => Kind::Rest,
    };
    v1::UpgradePart { kind: kind.into(), step: part.step.get(), others: part.others.iter().map(peer).collect() }
}

fn peer(peer: &Peer) -> v1::Peer {
    v1::Peer {
        slot: Some(slot(&peer.slot)),
        zone: peer.zone.clone(),
        incarnation: peer.incarnation,
        address: peer.address.clone(),
        certificate: certificate(peer.certificate),
        over: peer.fenced,
    }
}

fn certificate(fingerprint: Option<Fingerprint>) -> Bytes {
    fingerprint.map_or_default(|it| Bytes::copy_from_slice(it.as_bytes()))
}
