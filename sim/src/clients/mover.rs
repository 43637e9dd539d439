//! A client that triggers migrations: it drains and undrains workers, and rebalances and upgrades its own topology.

use std::time::Duration;

use squall_daemon::Sha256;
use squall_proto::v1;
use squall_proto::v1::cluster_client::ClusterClient;
use squall_proto::v1::submit_request::Part;
use squall_proto::v1::topologies_client::TopologiesClient;
use squall_tests::Rng;
use squall_tests::client::submission;
use squall_types::cluster::{BlobId, RequestId};
use tonic::Status;
use tonic::transport::Channel;

use super::{ClientState, SPAN};
use crate::environment::now;
use crate::network;

/// The topology that only this client changes.
const TOPOLOGY: &str = "moved";
/// The topology's program.
const PACKAGE: &[u8] = b"a program";
/// The timeout of a call.
const CALL: Duration = Duration::from_secs(2);

/// A change to request.
#[derive(Clone, Copy, Debug)]
enum Change {
    Drain(usize),
    Open(usize),
    Spread { executors: u32 },
    Submit { keep_old_ms: u64 },
    Kill,
}

/// Requests one change after another, and finally undrains all workers.
pub async fn run(masters: Vec<Channel>, workers: usize, mut rng: Rng, client_state: ClientState) {
    let mut turns = 0;
    while !client_state.closing() {
        let over = turmoil::sim_elapsed().is_some_and(|elapsed| elapsed > SPAN);
        let change = match rng.below(100) {
            // Keep undraining, because a drain that timed out may still be applied late.
            _ if over => Change::Open(turns % workers),
            _ if turns == 0 => Change::Submit { keep_old_ms: 0 },
            0..30 => Change::Drain(rng.below(workers)),
            30..60 => Change::Open(rng.below(workers)),
            60..75 => Change::Spread { executors: if rng.percent(50) { 1 } else { 2 } },
            75..95 => Change::Submit { keep_old_ms: rng.below(4_000) as u64 },
            _ => Change::Kill,
        };
        turns += 1;
        let master = rng.pick(&masters).clone();
        let request = RequestId::new(now(), u128::from(rng.draw()) << 64 | u128::from(rng.draw()));
        // Ignore errors: there may be no capacity or no leader, or another change may be in progress.
        let _ = tokio::time::timeout(CALL, carry_out(change, master, request)).await;
        let pause = if over { Duration::from_millis(250) } else { Duration::from_secs(2) };
        tokio::time::sleep(rng.between(Duration::from_millis(200), pause)).await;
    }
}

async fn carry_out(change: Change, master: Channel, request: RequestId) -> Result<(), Status> {
    let mutation = Some(v1::Mutation { request_id: request.to_string(), expected_revision: None });
    let (mut cluster, mut topologies) = (ClusterClient::new(master.clone()), TopologiesClient::new(master));
    let name = TOPOLOGY.to_owned();
    match change {
        Change::Drain(worker) => {
            drop(cluster.drain(v1::DrainRequest { mutation, worker: network::worker(worker) }).await?);
        }
        Change::Open(worker) => {
            cluster.undrain(v1::UndrainRequest { mutation, worker: network::worker(worker) }).await?;
        }
        Change::Spread { executors } => {
            let parallelism = [("count".to_owned(), executors)].into();
            let request = v1::RebalanceRequest { mutation, name, parallelism, evenly: true, ..Default::default() };
            topologies.rebalance(request).await?;
        }
        Change::Submit { keep_old_ms } => {
            let mut header = submission(TOPOLOGY, 0, mutation);
            header.package = BlobId::from_bytes(Sha256::of(PACKAGE)).to_string();
            header.package_size = PACKAGE.len() as u64;
            header.options = Some(v1::SubmitOptions {
                update: true,
                keep_old_ms: Some(keep_old_ms),
                ..v1::SubmitOptions::default()
            });
            let parts = [Part::Header(header), Part::Chunk(PACKAGE.into())];
            let parts = parts.map(|part| v1::SubmitRequest { part: Some(part) });
            topologies.submit(tokio_stream::iter(parts)).await?;
        }
        Change::Kill => drop(topologies.kill(v1::KillRequest { mutation, name, wait_ms: Some(500) }).await?),
    }
    Ok(())
}
