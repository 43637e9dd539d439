//! Performs an operation on the copies of several masters.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use squall_proto::internal::file_operation::Kind;
use squall_proto::internal::file_replicas_client::FileReplicasClient;
use squall_proto::internal::{FileOperation, FileResult, ReplicaRequest};
use squall_proto::{Failure, MAX_RESPONSE_BYTES};
use squall_types::cluster::checkpoint_files::transfer_time;
use squall_types::cluster::{RaftId, TopologyName};
use squall_types::codes;
use tokio::time::timeout;

use super::disk;
use crate::api::fault::{Answer, Fault};
use crate::core::Core;

/// The time allowed for one master.
const TIMEOUT: Duration = Duration::from_secs(4);
/// The time for which a listing or deletion waits for the remaining masters, so that their copies are deleted too.
const GRACE: Duration = Duration::from_millis(200);

/// A member of the cluster.
pub(super) struct Replica {
    id: RaftId,
    name: String,
    address: String,
    is_voter: bool,
}

/// Returns all members, including this master.
pub(super) fn replicas(core: &Core) -> Vec<Replica> {
    let state = core.read();
    let replicas = state.members().iter().map(|(id, member)| Replica {
        id: *id,
        name: member.membership.name.to_string(),
        address: member.membership.address.to_string(),
        is_voter: member.membership.voter,
    });
    replicas.collect()
}

impl Replica {
    /// Performs an operation on this replica. The cause of an error names the master.
    pub(super) async fn access(&self, core: &Core, topology: &TopologyName, operation: Kind) -> Answer<FileResult> {
        let limit = TIMEOUT + transfer_time(operation.written_bytes());
        let call = async {
            if self.id == core.local.id {
                return core.checkpoint_files.access(topology, operation).await;
            }
            let operation = Some(FileOperation { kind: Some(operation) });
            let request = ReplicaRequest { topology: topology.to_string(), operation };

            // A listing comes in one response if the caller or the other master has no pages.
            let client = FileReplicasClient::new(core.peers.channel(&self.address));
            let response = client.max_decoding_message_size(MAX_RESPONSE_BYTES).access(request).await;
            response.map(tonic::Response::into_inner).map_err(|status| match Failure::from_status(&status) {
                Some(failure) => Fault::new(failure.grpc, failure.code, failure.cause, ""),
                None => unavailable(status.message()),
            })
        };
        let result = timeout(limit, call).await.unwrap_or_else(|_| Err(unavailable("timed out")));
        result.map_err(|fault| with_cause(&fault, format!("master {}: {}", self.name, fault.failure().cause)))
    }
}

/// Performs an operation on the masters' store as a whole.
pub(crate) async fn access(core: &Core, topology: &TopologyName, operation: Kind) -> Answer<FileResult> {
    disk::validate(&operation)?;

    match operation {
        Kind::Get(_) | Kind::GetRange(_) => get(core, topology, &operation).await,
        Kind::List(ref request) => Ok(request.merge(on_majority(core, topology, &operation).await?)),
        Kind::Put(_) | Kind::Delete(_) => on_majority(core, topology, &operation).await.map(|_| FileResult::default()),
    }
}

/// Reads a file from any master. The file counts as missing only if every master lacks it, because the membership may
/// have changed since it was written.
async fn get(core: &Core, topology: &TopologyName, read: &Kind) -> Answer<FileResult> {
    let name = read.read().map_or("", |(name, _)| name);
    let (own, others): (Vec<_>, Vec<_>) = replicas(core).into_iter().partition(|replica| replica.id == core.local.id);
    let mut failed = None;
    for group in [own, others] {
        let mut reads = FuturesUnordered::new();
        for replica in &group {
            reads.push(replica.access(core, topology, read.clone()));
        }
        while let Some(result) = reads.next().await {
            match result {
                Ok(result) if result.data.is_some() => return Ok(result),
                Ok(_) => {}
                Err(fault) => failed = Some(fault),
            }
        }
    }
    failed.map_or_else(
        || Ok(FileResult::default()),
        |fault| Err(with_cause(&fault, format!("no available master has file {name}; {}", fault.failure().cause))),
    )
}

/// Sends an operation to all masters, and returns their responses once a majority of the voters has performed it.
async fn on_majority(core: &Core, topology: &TopologyName, operation: &Kind) -> Answer<Vec<FileResult>> {
    let replicas = replicas(core);
    let needed = replicas.iter().filter(|replica| replica.is_voter).count() / 2 + 1;
    let mut calls = FuturesUnordered::new();
    for replica in &replicas {
        calls.push(async move { (replica.is_voter, replica.access(core, topology, operation.clone()).await) });
    }

    let mut done = 0;
    let mut responses = Vec::new();
    let mut failed = unavailable("the cluster has no voters");
    while done < needed {
        match calls.next().await {
            Some((is_voter, Ok(result))) => {
                done += usize::from(is_voter);
                responses.push(result);
            }
            // A full disk is the most useful cause to report.
            Some((_, Err(_))) if failed.code() == codes::CHECKPOINT_STORE_FULL => {}
            Some((_, Err(fault))) => failed = fault,
            None => {
                let cause = &failed.failure().cause;
                return Err(with_cause(&failed, format!("{done} of the required {needed} masters succeeded; {cause}")));
            }
        }
    }
    if !matches!(operation, Kind::Put(_)) {
        let rest = async {
            while let Some((_, result)) = calls.next().await {
                responses.extend(result.ok());
            }
        };
        // A file that a late master keeps shows up in a later listing, and is deleted then.
        let _ = timeout(GRACE, rest).await;
    }
    Ok(responses)
}

fn unavailable(cause: &str) -> Fault {
    let next_step = "check `squall masters`: a majority must be running and have working disks";
    Fault::new(tonic::Code::Unavailable, codes::CHECKPOINT_STORE_FAILED, cause, next_step)
}

/// Reports `fault` as a full or an unavailable store, with a new cause.
fn with_cause(fault: &Fault, cause: String) -> Fault {
    if fault.code() != codes::CHECKPOINT_STORE_FULL {
        return unavailable(&cause);
    }
    Fault::new(tonic::Code::ResourceExhausted, fault.code(), cause, "free disk space on the masters")
}
