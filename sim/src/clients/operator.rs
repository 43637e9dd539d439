//! A client that changes the set of masters one step at a time, as an operator would with `squall masters`.

use std::time::Duration;

use squall_proto::v1;
use squall_proto::v1::cluster_client::ClusterClient;
use squall_tests::Rng;
use squall_types::cluster::RequestId;
use tonic::Status;
use tonic::transport::Channel;

use super::{ClientState, Job};
use crate::environment::now;
use crate::master::{PORT, Site};
use crate::network;

/// The timeout of a call.
const CALL: Duration = Duration::from_secs(3);
/// The pause between attempts.
const PAUSE: Duration = Duration::from_millis(200);

pub struct Operator {
    masters: Vec<Channel>,
    rng: Rng,
    sites: Vec<Site>,
    client_state: ClientState,
}

impl Operator {
    pub fn new(masters: Vec<Channel>, rng: Rng, sites: Vec<Site>, client_state: ClientState) -> Self {
        Self { masters, rng, sites, client_state }
    }

    /// Performs the queued jobs forever.
    pub async fn run(mut self) {
        loop {
            tokio::time::sleep(PAUSE).await;
            let Some(job) = self.client_state.next() else { continue };
            // After an error or a timeout, the job is retried on a random master.
            if let Ok(Ok(true)) = tokio::time::timeout(CALL, self.carry_out(&job)).await {
                self.client_state.complete_job(job);
            }
        }
    }

    /// Takes a job's next step. Returns `true` once the job is complete.
    async fn carry_out(&mut self, job: &Job) -> Result<bool, Status> {
        let master = self.rng.pick(&self.masters).clone();
        let mut cluster = ClusterClient::new(master);
        let place = match *job {
            Job::Transfer => {
                let mutation = self.mutation();
                cluster.transfer_leadership(v1::TransferLeadershipRequest { mutation, ..Default::default() }).await?;
                return Ok(true);
            }
            Job::Replace(place) | Job::Remove(place) | Job::Add(place) => place,
        };
        let name = network::master(place);
        let all = cluster.masters(v1::MastersRequest {}).await?.into_inner();
        if all.stale {
            return Ok(false);
        }
        let there = all.masters.into_iter().find(|master| master.name == name);
        let mutation = self.mutation();
        match (job, there) {
            (Job::Remove(_), None) => return Ok(true),
            (Job::Remove(_), Some(it)) if it.role() == v1::MasterRole::Leader => {
                cluster.transfer_leadership(v1::TransferLeadershipRequest { mutation, ..Default::default() }).await?;
            }
            (Job::Remove(_), Some(_)) => {
                cluster.remove_master(v1::RemoveMasterRequest { mutation, name }).await?;
            }
            (_, Some(it)) if self.is_new(place, &it.raft_id) => return Ok(it.role() != v1::MasterRole::Learner),
            (_, Some(_)) => {
                cluster.replace_master(v1::ReplaceMasterRequest { mutation, name }).await?;
            }
            (_, None) => {
                let address = network::address(&name, PORT);
                cluster.add_master(v1::AddMasterRequest { mutation, address }).await?;
            }
        }
        Ok(false)
    }

    /// Returns `true` if `raft_id` is that of the master's current disk.
    fn is_new(&self, place: usize, raft_id: &str) -> bool {
        self.sites[place].disk().is_some_and(|id| format!("{id:016x}") == raft_id)
    }

    fn mutation(&mut self) -> Option<v1::Mutation> {
        let random = u128::from(self.rng.draw()) << 64 | u128::from(self.rng.draw());
        let request_id = RequestId::new(now(), random).to_string();
        Some(v1::Mutation { request_id, expected_revision: None })
    }
}
