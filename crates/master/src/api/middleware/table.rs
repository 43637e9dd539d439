//! Lists every gRPC method with its required permission and the master that serves it.

use squall_types::cluster::Role;

/// The callers that a method admits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// Anyone.
    Open,
    /// Callers whose token has this role or a stronger one.
    Role(Role),
    /// Users with the `read` role, and workers. The service restricts a worker to the packages that it runs.
    Package,
    /// Users with the `read` role, and tokens for results. The service restricts those to their results.
    Results,
    /// Worker daemons.
    Worker,
    /// Other masters.
    Master,
}

/// The master that serves a method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// The receiving master, even before it has a cluster.
    Always,
    /// The receiving master.
    Here,
    /// The leader.
    Leader,
    /// The leader. Without one, the receiving master responds from its own state and marks the response as stale.
    LeaderOrStale,
}

/// The number of messages that the caller sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sends {
    /// One message, which can be buffered and retried.
    One,
    /// A stream, which cannot be retried.
    Many,
}

/// A gRPC method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Call {
    /// The method's path, such as `/squall.v1.Cluster/Status`.
    pub path: &'static str,
    pub access: Access,
    pub place: Place,
    pub sends: Sends,
}

const fn one(path: &'static str, role: Role, place: Place) -> Call {
    Call { path, access: Access::Role(role), place, sends: Sends::One }
}

const fn to_leader(path: &'static str, access: Access) -> Call {
    Call { path, access, place: Place::Leader, sends: Sends::One }
}

const fn of_results(path: &'static str) -> Call {
    Call { path, access: Access::Results, place: Place::Here, sends: Sends::One }
}

const fn many(path: &'static str, access: Access, place: Place) -> Call {
    Call { path, access, place, sends: Sends::Many }
}

pub(super) const REVOKE_TOKEN: &str = "/squall.v1.Cluster/RevokeToken";
pub(super) const ACCESS_FILE: &str = "/squall.internal.v1.Store/AccessFile";

/// All methods of Squall's own services.
pub(crate) const CALLS: &[Call] = &[
    many("/squall.v1.Topologies/Submit", Access::Role(Role::Operate), Place::Leader),
    one("/squall.v1.Topologies/Plan", Role::Read, Place::Leader),
    one("/squall.v1.Topologies/List", Role::Read, Place::LeaderOrStale),
    one("/squall.v1.Topologies/Get", Role::Read, Place::LeaderOrStale),
    one("/squall.v1.Topologies/Activate", Role::Operate, Place::Leader),
    one("/squall.v1.Topologies/Deactivate", Role::Operate, Place::Leader),
    one("/squall.v1.Topologies/Rebalance", Role::Operate, Place::Leader),
    one("/squall.v1.Topologies/Autoscale", Role::Operate, Place::Leader),
    one("/squall.v1.Topologies/Kill", Role::Operate, Place::Leader),
    one("/squall.v1.Topologies/Versions", Role::Read, Place::LeaderOrStale),
    one("/squall.v1.Topologies/Rollback", Role::Operate, Place::Leader),
    one("/squall.v1.Topologies/Logs", Role::Read, Place::Leader),
    one("/squall.v1.Topologies/Stats", Role::Read, Place::Leader),
    one("/squall.v1.Topologies/Restart", Role::Operate, Place::Leader),
    one("/squall.v1.Topologies/SetLogLevel", Role::Operate, Place::Leader),
    one("/squall.v1.Pipelines/Check", Role::Operate, Place::Leader),
    one("/squall.v1.Pipelines/Plan", Role::Operate, Place::Leader),
    one("/squall.v1.Pipelines/Apply", Role::Operate, Place::Leader),
    one("/squall.v1.Pipelines/Get", Role::Operate, Place::Leader),
    one("/squall.v1.Pipelines/Contracts", Role::Operate, Place::Leader),
    one("/squall.v1.Pipelines/RegisterRuntime", Role::Operate, Place::Leader),
    one("/squall.v1.Pipelines/Runtimes", Role::Operate, Place::Leader),
    one("/squall.v1.Secrets/Set", Role::Operate, Place::Leader),
    one("/squall.v1.Secrets/List", Role::Operate, Place::Leader),
    one("/squall.v1.Secrets/Delete", Role::Operate, Place::Leader),
    one("/squall.v1.Nodes/CreateJoinToken", Role::Admin, Place::Leader),
    one("/squall.v1.Nodes/Revoke", Role::Admin, Place::Leader),
    to_leader("/squall.v1.Nodes/Authority", Access::Open),
    to_leader("/squall.v1.Nodes/Join", Access::Open),
    to_leader("/squall.v1.Nodes/Renew", Access::Open),
    one("/squall.v1.Live/Tap", Role::Operate, Place::Leader),
    one("/squall.v1.Live/Views", Role::Read, Place::Leader),
    one("/squall.v1.Cluster/Status", Role::Read, Place::LeaderOrStale),
    one("/squall.v1.Cluster/Workers", Role::Read, Place::LeaderOrStale),
    one("/squall.v1.Cluster/Drain", Role::Operate, Place::Leader),
    one("/squall.v1.Cluster/Undrain", Role::Operate, Place::Leader),
    one("/squall.v1.Cluster/ForgetWorker", Role::Operate, Place::Leader),
    one("/squall.v1.Cluster/Masters", Role::Read, Place::LeaderOrStale),
    one("/squall.v1.Cluster/AddMaster", Role::Admin, Place::Leader),
    one("/squall.v1.Cluster/RemoveMaster", Role::Admin, Place::Leader),
    one("/squall.v1.Cluster/ReplaceMaster", Role::Admin, Place::Leader),
    one("/squall.v1.Cluster/TransferLeadership", Role::Admin, Place::Leader),
    one("/squall.v1.Cluster/Watch", Role::Read, Place::Here),
    one("/squall.v1.Cluster/Why", Role::Read, Place::LeaderOrStale),
    one("/squall.v1.Cluster/Backup", Role::Admin, Place::Leader),
    one("/squall.v1.Cluster/CreateToken", Role::Admin, Place::Leader),
    one("/squall.v1.Cluster/CreateResultToken", Role::Admin, Place::Leader),
    one("/squall.v1.Cluster/Tokens", Role::Admin, Place::Leader),
    one(REVOKE_TOKEN, Role::Admin, Place::Leader),
    many("/squall.v1.Blobs/Put", Access::Role(Role::Operate), Place::Leader),
    Call { path: "/squall.v1.Blobs/Get", access: Access::Package, place: Place::Here, sends: Sends::One },
    one("/squall.v1.Blobs/List", Role::Read, Place::LeaderOrStale),
    one("/squall.v1.Checkpoints/Get", Role::Read, Place::Leader),
    one("/squall.v1.Checkpoints/ReadFile", Role::Operate, Place::Leader),
    one("/squall.v1.Checkpoints/SetHold", Role::Operate, Place::Leader),
    one("/squall.v1.Checkpoints/ListKilled", Role::Read, Place::Leader),
    one("/squall.v1.Checkpoints/DeleteKilled", Role::Operate, Place::Leader),
    one("/squall.v1.Rejected/List", Role::Operate, Place::Leader),
    one("/squall.v1.Rejected/Read", Role::Operate, Place::Leader),
    one("/squall.v1.Rejected/Resend", Role::Operate, Place::Leader),
    one("/squall.v1.Rejected/Discard", Role::Operate, Place::Leader),
    one("/squall.v1.Rejected/AcceptLoss", Role::Operate, Place::Leader),
    one("/squall.v1.Bucket/Get", Role::Operate, Place::Leader),
    one("/squall.v1.Bucket/Set", Role::Admin, Place::Leader),
    one("/squall.v1.Bucket/Remove", Role::Admin, Place::Leader),
    one("/squall.v1.Bucket/Prune", Role::Admin, Place::Leader),
    of_results("/squall.v1.Results/List"),
    of_results("/squall.v1.Results/Read"),
    of_results("/squall.v1.Results/Query"),
    of_results("/squall.v1.Results/Follow"),
    one("/squall.internal.v1.ResultFeed/Watch", Role::Operate, Place::Here),
    one("/squall.internal.v1.ResultFeed/ReadFile", Role::Operate, Place::Here),
    one("/squall.internal.v1.ResultFeed/Authenticate", Role::Operate, Place::Here),
    one("/squall.internal.v1.ResultFeed/Report", Role::Operate, Place::Here),
    one("/squall.internal.v1.ResultFeed/ReportDamage", Role::Operate, Place::Leader),
    many("/squall.internal.v1.ResultFeed/Conditions", Access::Master, Place::Here),
    many("/squall.v1.WorkerLink/Link", Access::Worker, Place::Leader),
    to_leader("/squall.internal.v1.Store/Access", Access::Worker),
    to_leader(ACCESS_FILE, Access::Worker),
    to_leader("/squall.internal.v1.Store/BeginUpload", Access::Worker),
    to_leader("/squall.internal.v1.Store/EndUpload", Access::Worker),
    many("/squall.internal.v1.BucketAccess/Prove", Access::Master, Place::Here),
    to_leader("/squall.internal.v1.SecretDelivery/Values", Access::Worker),
    many("/squall.internal.v1.SecretDelivery/GetKey", Access::Master, Place::Here),
    many("/squall.internal.v1.SecretDelivery/FetchKey", Access::Master, Place::Here),
    many("/squall.internal.v1.FileReplicas/Access", Access::Master, Place::Here),
    many("/squall.internal.v1.Raft/Messages", Access::Master, Place::Here),
    many("/squall.internal.v1.Raft/InstallSnapshot", Access::Master, Place::Here),
    many("/squall.internal.v1.Formation/Identify", Access::Master, Place::Always),
    many("/squall.internal.v1.Formation/Seed", Access::Master, Place::Always),
    many("/squall.internal.v1.Packages/Fetch", Access::Master, Place::Here),
];

/// The entry for the methods of other services: health and reflection.
const OTHER: Call = Call { path: "", access: Access::Open, place: Place::Always, sends: Sends::Many };

/// Looks up a method. Paths outside Squall's services are open: they are health, reflection or nonexistent.
pub(crate) fn call(path: &str) -> Option<&'static Call> {
    let known = CALLS.iter().find(|call| call.path == path);
    if path.starts_with("/squall.") { known } else { Some(&OTHER) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use prost::Message;

    use super::*;

    /// The services that only slots serve.
    const OF_SLOTS: [&str; 1] = ["Slot"];

    #[test]
    fn the_table_lists_each_method_once_and_knows_whether_it_streams() {
        let files = prost_types::FileDescriptorSet::decode(squall_proto::DESCRIPTORS).unwrap();
        let mut declared = BTreeSet::new();
        for file in &files.file {
            for service in file.service.iter().filter(|it| !OF_SLOTS.contains(&it.name())) {
                for method in &service.method {
                    let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                    let call = call(&path).unwrap_or_else(|| panic!("{path} isn't in the table"));
                    let streams = method.client_streaming() || matches!(call.access, Access::Master);
                    assert_eq!(call.sends == Sends::Many, streams, "{path}");
                    declared.insert(path);
                }
            }
        }
        let listed: Vec<_> = CALLS.iter().map(|call| call.path.to_owned()).collect();
        assert_eq!(listed.iter().cloned().collect::<BTreeSet<_>>(), declared);
        assert_eq!(listed.len(), declared.len());
    }

    #[test]
    fn an_unknown_method_of_a_squall_service_is_not_found() {
        assert_eq!(call("/squall.v1.Cluster/Nuke"), None);
        assert_eq!(call("/grpc.health.v1.Health/Check").map(|call| call.access), Some(Access::Open));
    }

    #[test]
    fn the_read_role_can_change_nothing() {
        let reading = [
            "Plan",
            "List",
            "Get",
            "Versions",
            "Status",
            "Workers",
            "Masters",
            "Watch",
            "Why",
            "Logs",
            "Stats",
            "Views",
            "ListKilled",
        ];
        for call in CALLS.iter().filter(|call| call.access == Access::Role(Role::Read)) {
            assert!(reading.iter().any(|name| call.path.ends_with(&format!("/{name}"))), "{}", call.path);
        }
    }
}
