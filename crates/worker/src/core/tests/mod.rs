//! Fixtures for the state machine's example and property tests.

mod cases;
mod world;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use squall_types::cluster::{
    AssignmentVersion, BlobId, ClusterId, Epoch, Placement, Revision, SlotIncarnation, TopologyVersion,
};

use super::*;

pub fn cluster(number: u64) -> ClusterId {
    ClusterId::new(number).unwrap()
}

pub fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

pub fn package(number: u8) -> BlobId {
    BlobId::from_bytes([number; 32])
}

/// Returns a program whose topology is named after its package.
pub fn program(number: u8) -> Program {
    Program {
        topology: format!("t{number}").parse().unwrap(),
        version: TopologyVersion::new(1),
        package: Some(package(number)),
        shape: 0,
        executors: BTreeSet::new(),
    }
}

pub fn desired_slot(number: u8, active: bool) -> DesiredSlot {
    DesiredSlot {
        certificates: BTreeMap::new(),
        isolated: None,
        upgrade: None,
        latest: None,
        attachments: squall_types::cluster::Attachments::default(),
        store_id: 0,
        has_secrets: false,
        log_level: String::new(),
        program: program(number),
        active,
        description: String::new(),
        placement: Placement::new(AssignmentVersion::new(1), BTreeMap::new()),
    }
}

/// Builds a desired state from pairs of slot number and program number.
pub fn desired(epoch: u64, revision: u64, slots: &[(u16, u8)]) -> Desired {
    Desired {
        cluster: cluster(1),
        age: StateVersion { epoch: Epoch::new(epoch), revision: Revision::new(revision) },
        slots: slots.iter().map(|(number, program)| (*number, desired_slot(*program, true))).collect(),
        lost: BTreeSet::new(),
    }
}

pub fn beat(activity: Activity) -> Beat {
    Beat {
        activity,
        address: "h:77".to_owned(),
        version: AssignmentVersion::new(1),
        done: AssignmentVersion::ZERO,
        upgraded: Revision::ZERO,
        restore_error: String::new(),
        transfer_progress: 0,
        lifecycle_busy: false,
        active: None,
        failed_generations: 0,
        issues: Vec::new(),
        unreachable_peers: Vec::new(),
        unreachable_slots: Vec::new(),
        text: String::new(),
    }
}

pub fn exit(how: &str) -> Exit {
    Exit { how: how.to_owned(), stderr: String::new() }
}

/// Returns the core of a new worker, with no persisted state.
pub fn fresh() -> Core {
    Core::new(Timeouts::DEFAULT, ms(0), 1_000, PersistedState::default(), BTreeSet::new())
}

pub fn slot_incarnation(number: u64) -> SlotIncarnation {
    SlotIncarnation::new(number)
}
