//! Test fixtures: a cluster state built from commands, and Raft statuses.

#[path = "../../control/src/leader/tests/history.rs"]
mod history;

use std::sync::Arc;

pub(crate) use history::*;
use squall_raft::{Health, MemberRole, Members, Progress, Role, Status};
use squall_types::cluster::{ClusterId, Revision, Term};

/// Returns the Raft status of the leader `m1`, with all other members caught up.
pub(crate) fn leading(members: &[(u64, MemberRole)]) -> Status {
    let member = |number: u64| serde_json::json!({"id": number, "name": format!("m{number}"), "address": format!("m{number}:7400")});
    let list: serde_json::Map<_, _> =
        members.iter().map(|(number, role)| (number.to_string(), serde_json::json!([member(*number), role]))).collect();
    let list: Members = serde_json::from_value(serde_json::json!({"members": list, "removed": []})).unwrap();
    let progress =
        |number: u64| Progress { id: id(number), matched: Revision::new(1_000), recent_active: true, snapshot: false };
    Status {
        id: id(1),
        cluster: ClusterId::new(7).unwrap(),
        role: Role::Leader,
        term: Term::new(3),
        leader: Some(id(1)),
        established: Some(Revision::new(5)),
        commit: Revision::new(1_000),
        applied: Revision::new(1_000),
        last: Revision::new(1_000),
        members: Arc::new(list),
        announced_addresses: Arc::default(),
        progress: members.iter().filter(|(number, _)| *number != 1).map(|(number, _)| progress(*number)).collect(),
        health: Health::Running,
    }
}

/// Returns `count` voters, numbered from 1.
pub(crate) fn voters(count: u64) -> Vec<(u64, MemberRole)> {
    (1..=count).map(|number| (number, MemberRole::Voter)).collect()
}
