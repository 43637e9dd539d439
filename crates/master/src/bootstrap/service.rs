//! The `Formation` gRPC service: identifies this master and accepts a seed.

use std::sync::{Arc, OnceLock};

use squall_control::Supported;
use squall_proto::internal::{self, formation_server::Formation};
use squall_types::cluster::RaftId;
use tokio::sync::{mpsc, oneshot};
use tonic::{Request, Response, Status};

use super::LocalMaster;
use super::search::Offer;
use crate::core::{Core, Leader};
use crate::leader::pending_reports::PendingReports;

/// The `Formation` service, which is available before the master has a cluster.
#[derive(Clone)]
pub(crate) struct FormationService {
    pub local: Arc<LocalMaster>,
    pub supported: Supported,
    pub offers: mpsc::Sender<Offer>,
    /// The master's core. Set once this master has a cluster.
    pub formed: Arc<OnceLock<Arc<Core>>>,
}

#[tonic::async_trait]
impl Formation for FormationService {
    async fn identify(
        &self,
        request: Request<internal::IdentifyRequest>,
    ) -> Result<Response<internal::Identity>, Status> {
        let asker = RaftId::new(request.get_ref().raft_id);
        let core = self.formed.get();
        let status = core.map(|core| core.log.status().borrow().clone());
        let leader = core.map(|core| match &*core.leader.borrow() {
            Leader::Here => core.local.address.clone(),
            Leader::Remote { address, .. } => address.clone(),
            Leader::Unknown => String::new(),
        });
        let asked_by_leader = core.filter(|core| core.is_led_by(asker));
        let PendingReports { denials, wanted, lost } = asked_by_leader.map_or_default(|core| PendingReports::of(core));
        let knows_you = status.as_ref().zip(asker).is_some_and(|(status, asker)| status.members.get(asker).is_some());
        let undecided = status.as_ref().is_some_and(squall_raft::Status::is_undecided);
        // Use the replicated state, which follows a member that moves. Raft keeps the address that the member joined
        // with.
        let member_there = core.and_then(|core| {
            let state = core.read();
            let there = state.members().values().find(|it| it.membership.address.as_str() == request.get_ref().address);
            there.map(|it| it.membership.name.to_string())
        });
        let shortfall = core.map_or_default(|core| core.shortfalls.of(core.local.id));
        Ok(Response::new(internal::Identity {
            name: self.local.name.to_string(),
            address: self.local.address.clone(),
            raft_id: self.local.id.get(),
            cluster_id: core.map_or(0, |core| core.local.cluster.get()),
            term: status.map_or(0, |status| status.term.get()),
            leader: leader.unwrap_or_default(),
            feature_level: self.supported.get().get(),
            knows_you,
            denials,
            wanted_token: wanted,
            lost_packages: lost.iter().map(ToString::to_string).collect(),
            listed: self.local.listed.clone(),
            member_there: member_there.unwrap_or_default(),
            undecided,
            now_ms: core.map_or(0, |core| core.env.clock.now().get()),
            certificate_issues: core.map_or_default(|core| crate::health::certificates::own(core)),
            result_issues: core.map_or_default(|core| core.results.own_issues()),
            epoch: core.map_or(0, |core| core.read().epoch().get()),
            missing_checkpoint_files: shortfall.missing_files,
            is_disk_low: shortfall.is_disk_low,
            cleanup_error: shortfall.cleanup_error.unwrap_or_default(),
        }))
    }

    async fn seed(&self, request: Request<internal::SeedRequest>) -> Result<Response<internal::SeedResponse>, Status> {
        let refused = |reason: String| Response::new(internal::SeedResponse { accepted: false, reason });
        let (answer, answered) = oneshot::channel();
        let offer = Offer { request: request.into_inner(), answer };
        if self.formed.get().is_some() || self.offers.send(offer).await.is_err() {
            return Ok(refused("this master already belongs to a cluster".to_owned()));
        }
        Ok(match answered.await {
            Ok(Ok(())) => Response::new(internal::SeedResponse { accepted: true, reason: String::new() }),
            Ok(Err(reason)) => refused(reason),
            Err(_) => refused("this master has joined another cluster".to_owned()),
        })
    }
}
