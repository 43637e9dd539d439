//! Formats states and times as they appear in tables and JSON. A value from a newer release is `unknown`.

use squall_proto::v1;
use squall_types::Timestamp;
use squall_types::cluster::UnixMillis;

/// Returns the name of a topology's state.
pub fn topology_state(state: i32) -> &'static str {
    match v1::TopologyState::try_from(state) {
        Ok(v1::TopologyState::Active) => "active",
        Ok(v1::TopologyState::Inactive) => "inactive",
        Ok(v1::TopologyState::Killed) => "killed",
        Ok(v1::TopologyState::Finished) => "finished",
        Ok(v1::TopologyState::Restored) => "restored",
        Ok(v1::TopologyState::Unspecified) | Err(_) => "unknown",
    }
}

/// Returns the name of a worker's state.
pub fn worker_liveness(state: i32) -> &'static str {
    match v1::WorkerState::try_from(state) {
        Ok(v1::WorkerState::Alive) => "alive",
        Ok(v1::WorkerState::Suspect) => "suspect",
        Ok(v1::WorkerState::CutOff) => "cut-off",
        Ok(v1::WorkerState::Dead) => "dead",
        Ok(v1::WorkerState::Left) => "left",
        Ok(v1::WorkerState::Unspecified) | Err(_) => "unknown",
    }
}

/// Returns the name of a master's role.
pub fn master_role(role: i32) -> &'static str {
    match v1::MasterRole::try_from(role) {
        Ok(v1::MasterRole::Leader) => "leader",
        Ok(v1::MasterRole::Follower) => "follower",
        Ok(v1::MasterRole::Learner) => "learner",
        Ok(v1::MasterRole::Unspecified) | Err(_) => "unknown",
    }
}

/// Returns the name of the state of a slot's process.
pub fn slot_state(status: &v1::SlotStatus) -> &'static str {
    match status.state() {
        v1::SlotState::Unspecified => "unheard",
        v1::SlotState::Starting => "starting",
        v1::SlotState::Running => "running",
        v1::SlotState::Stopping => "stopping",
        v1::SlotState::Exited => "exited",
        v1::SlotState::Waiting => "waiting",
        v1::SlotState::Kept => "kept",
    }
}

/// Formats Unix milliseconds in RFC 3339, or returns `None` for 0.
pub fn optional_utc(at: u64) -> Option<String> {
    (at > 0).then(|| UnixMillis::new(at).utc().to_string())
}

/// Formats Unix milliseconds in RFC 3339, or returns `-` for 0.
pub fn utc(at: u64) -> String {
    optional_utc(at).unwrap_or_else(|| "-".to_owned())
}

/// Formats a watermark. The end of input is `end`.
pub fn watermark(at: Timestamp) -> String {
    if at == Timestamp::MAX { "end".to_owned() } else { at.to_string() }
}
