//! A fake master with fixed responses, which keeps the transcripts deterministic.

use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use squall_proto::v1::blobs_server::{Blobs, BlobsServer};
use squall_proto::v1::cluster_server::{Cluster, ClusterServer};
use squall_proto::v1::topologies_server::{Topologies, TopologiesServer};
use squall_proto::{Failure, v1};
use squall_types::{Code, Retry, codes};
use tokio_stream::wrappers::TcpListenerStream;
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Request, Response, Status, Streaming};

use crate::commands::answers;

/// The state of the fake cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterState {
    /// The cluster has no topologies or workers.
    Empty,
    /// All is well.
    Healthy,
    /// The cluster is degraded.
    Amber,
    /// The cluster is failing.
    Red,
    /// There is no quorum, so answers are stale.
    Stale,
    /// Every call is refused because of the cluster's state.
    Refusing,
    /// Every call is denied.
    Denying,
    /// The cluster has no leader.
    Leaderless,
    /// The master has not formed a cluster.
    Unformed,
    /// The leader steps down during each log stream, unless the request resumes an earlier one.
    Electing,
}

impl ClusterState {
    pub fn named(name: &str) -> Self {
        match name {
            "empty" => Self::Empty,
            "healthy" => Self::Healthy,
            "amber" => Self::Amber,
            "red" => Self::Red,
            "stale" => Self::Stale,
            "refusing" => Self::Refusing,
            "denying" => Self::Denying,
            "leaderless" => Self::Leaderless,
            "unformed" => Self::Unformed,
            "electing" => Self::Electing,
            _ => panic!("no mood is called {name}"),
        }
    }
}

/// A master that gives fixed answers. It ends with the test.
pub struct Fake {
    address: String,
    cluster_state: Arc<Mutex<ClusterState>>,
    _runtime: tokio::runtime::Runtime,
}

impl Fake {
    pub fn start() -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let cluster_state = Arc::new(Mutex::new(ClusterState::Healthy));
        let service = Service(cluster_state.clone(), Arc::default());
        let server = tonic::transport::Server::builder()
            .add_service(ClusterServer::new(service.clone()))
            .add_service(TopologiesServer::new(service.clone()))
            .add_service(BlobsServer::new(service));
        runtime.spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
        Self { address, cluster_state, _runtime: runtime }
    }

    pub fn address(&self) -> &str {
        &self.address
    }

    pub fn is(&self, cluster_state: ClusterState) {
        *self.cluster_state.lock().unwrap() = cluster_state;
    }
}

#[derive(Clone)]
struct Service(Arc<Mutex<ClusterState>>, Arc<AtomicU64>);

type Answer<T> = Result<Response<T>, Status>;
type Many<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

fn refusal(grpc: tonic::Code, code: Code, cause: &str, next_step: &str, retry: Retry) -> Status {
    let (cause, next_step) = (cause.to_owned(), next_step.to_owned());
    Failure { grpc, code, cause, next_step, retry, leader: None }.into()
}

/// Returns a log stream that breaks, or its continuation. Only the first file's lines have a position, and with `tail`
/// none do.
fn interrupted_logs(request: &v1::LogsRequest) -> Many<v1::LogsResponse> {
    let mut files = answers::logs(ClusterState::Healthy, request);
    if !request.after.is_empty() {
        return Box::pin(tokio_stream::iter(files.into_iter().skip(1).map(Ok)));
    }

    files[0].mark = request.tail.is_none().then_some(v1::LogMark { file: 1, offset: 26 });
    let error = refusal(tonic::Code::Unavailable, codes::NOT_LEADER, "not the leader", "try again", Retry::Later);
    let items = files.into_iter().take(2).map(Ok).chain([Err(error)]);
    // The pauses make the server send the lines before it sees the error.
    Box::pin(tokio_stream::iter(items).then(|item| async move {
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        item
    }))
}

impl Service {
    /// Returns the response for the current state.
    fn answer<T>(&self, of: impl FnOnce(ClusterState) -> T) -> Answer<T> {
        let cluster_state = *self.0.lock().unwrap();
        match cluster_state {
            ClusterState::Refusing => Err(refusal(
                tonic::Code::NotFound,
                codes::UNKNOWN_TOPOLOGY,
                "topology wrod-count not found; did you mean word-count?",
                "check the name; `squall topologies` lists the topologies",
                Retry::No,
            )),
            ClusterState::Denying => Err(refusal(
                tonic::Code::PermissionDenied,
                codes::ROLE_TOO_WEAK,
                "ann has the role read, and this needs operate",
                "ask an admin for a token with the role operate",
                Retry::No,
            )),
            ClusterState::Leaderless => Err(refusal(
                tonic::Code::Unavailable,
                codes::NO_LEADER_IN_TIME,
                "no leader took the call within its deadline",
                "see squall masters: a majority of the masters has to run and reach each other",
                Retry::Later,
            )),
            ClusterState::Unformed => Err(refusal(
                tonic::Code::Unavailable,
                codes::NO_CLUSTER,
                "this master doesn't answer calls yet: it has no cluster yet",
                "do what it waits for; its log says more",
                Retry::Later,
            )),
            cluster_state => Ok(Response::new(of(cluster_state))),
        }
    }

    fn many<T: Send + 'static>(&self, of: impl FnOnce(ClusterState) -> Vec<T>) -> Answer<Many<T>> {
        self.answer(|cluster_state| -> Many<T> { Box::pin(tokio_stream::iter(of(cluster_state).into_iter().map(Ok))) })
    }

    fn applied(&self) -> Answer<v1::Applied> {
        self.answer(|_| answers::applied())
    }
}

#[tonic::async_trait]
impl Cluster for Service {
    type WatchStream = Many<v1::Event>;
    type BackupStream = Many<v1::BackupChunk>;

    async fn status(&self, _: Request<v1::StatusRequest>) -> Answer<v1::StatusResponse> {
        self.answer(answers::status)
    }
    async fn workers(&self, _: Request<v1::WorkersRequest>) -> Answer<v1::WorkersResponse> {
        self.answer(answers::workers)
    }
    async fn drain(&self, _: Request<v1::DrainRequest>) -> Answer<v1::Applied> {
        self.applied()
    }
    async fn undrain(&self, _: Request<v1::UndrainRequest>) -> Answer<v1::Applied> {
        self.applied()
    }
    async fn forget_worker(&self, _: Request<v1::ForgetWorkerRequest>) -> Answer<v1::Applied> {
        self.applied()
    }
    async fn masters(&self, _: Request<v1::MastersRequest>) -> Answer<v1::MastersResponse> {
        self.answer(answers::masters)
    }
    async fn add_master(&self, _: Request<v1::AddMasterRequest>) -> Answer<v1::Applied> {
        self.applied()
    }
    async fn remove_master(&self, _: Request<v1::RemoveMasterRequest>) -> Answer<v1::Applied> {
        self.applied()
    }
    async fn replace_master(&self, _: Request<v1::ReplaceMasterRequest>) -> Answer<v1::Applied> {
        self.applied()
    }
    async fn transfer_leadership(
        &self,
        _: Request<v1::TransferLeadershipRequest>,
    ) -> Answer<v1::TransferLeadershipResponse> {
        self.answer(|_| v1::TransferLeadershipResponse { leader: "m-2".to_owned() })
    }
    async fn watch(&self, request: Request<v1::WatchRequest>) -> Answer<Self::WatchStream> {
        self.many(|cluster_state| answers::events(cluster_state, request.get_ref()))
    }
    async fn why(&self, request: Request<v1::WhyRequest>) -> Answer<v1::WhyResponse> {
        self.answer(|cluster_state| answers::why(cluster_state, &request.get_ref().executor))
    }
    async fn backup(&self, _: Request<v1::BackupRequest>) -> Answer<Self::BackupStream> {
        self.many(|_| vec![v1::BackupChunk { data: "the whole state".into() }])
    }
    async fn create_token(&self, _: Request<v1::CreateTokenRequest>) -> Answer<v1::CreateTokenResponse> {
        self.answer(|_| answers::created_token())
    }
    async fn create_result_token(&self, _: Request<v1::CreateResultTokenRequest>) -> Answer<v1::CreateTokenResponse> {
        self.answer(|_| answers::created_token())
    }
    async fn tokens(&self, _: Request<v1::TokensRequest>) -> Answer<v1::TokensResponse> {
        self.answer(answers::tokens)
    }
    async fn revoke_token(&self, _: Request<v1::RevokeTokenRequest>) -> Answer<v1::Applied> {
        self.applied()
    }
}

#[tonic::async_trait]
impl Topologies for Service {
    type LogsStream = Many<v1::LogsResponse>;

    async fn logs(&self, request: Request<v1::LogsRequest>) -> Answer<Self::LogsStream> {
        if *self.0.lock().unwrap() == ClusterState::Electing {
            return Ok(Response::new(interrupted_logs(request.get_ref())));
        }
        self.many(|cluster_state| answers::logs(cluster_state, request.get_ref()))
    }
    async fn submit(&self, _: Request<Streaming<v1::SubmitRequest>>) -> Answer<v1::SubmitResponse> {
        self.answer(answers::submitted)
    }
    async fn plan(&self, _: Request<v1::PlanRequest>) -> Answer<v1::PlanResponse> {
        self.answer(answers::plan)
    }
    async fn list(&self, _: Request<v1::ListTopologiesRequest>) -> Answer<v1::ListTopologiesResponse> {
        self.answer(answers::topologies)
    }
    async fn get(&self, _: Request<v1::GetTopologyRequest>) -> Answer<v1::Topology> {
        self.answer(answers::topology)
    }
    async fn restart(&self, _: Request<v1::RestartRequest>) -> Answer<v1::SubmitResponse> {
        self.answer(answers::submitted)
    }
    async fn set_log_level(&self, _: Request<v1::SetLogLevelRequest>) -> Answer<v1::Applied> {
        self.applied()
    }
    async fn activate(&self, _: Request<v1::ActivateRequest>) -> Answer<v1::Applied> {
        self.applied()
    }
    async fn deactivate(&self, _: Request<v1::DeactivateRequest>) -> Answer<v1::Applied> {
        self.applied()
    }
    async fn rebalance(&self, _: Request<v1::RebalanceRequest>) -> Answer<v1::RebalanceResponse> {
        self.answer(|cluster_state| v1::RebalanceResponse {
            applied: Some(answers::applied()),
            unplaced: answers::submitted(cluster_state).unplaced,
            ..v1::RebalanceResponse::default()
        })
    }
    async fn autoscale(&self, _: Request<v1::AutoscaleRequest>) -> Answer<v1::AutoscaleResponse> {
        self.answer(|_| v1::AutoscaleResponse { applied: Some(answers::applied()), version: 0 })
    }
    async fn kill(&self, _: Request<v1::KillRequest>) -> Answer<v1::Applied> {
        self.applied()
    }
    async fn versions(&self, _: Request<v1::VersionsRequest>) -> Answer<v1::VersionsResponse> {
        self.answer(answers::versions)
    }
    async fn rollback(&self, _: Request<v1::RollbackRequest>) -> Answer<v1::SubmitResponse> {
        self.answer(|cluster_state| v1::SubmitResponse { version: 4, ..answers::submitted(cluster_state) })
    }
    async fn stats(&self, _: Request<v1::StatsRequest>) -> Answer<v1::StatsResponse> {
        // The counters grow between two calls.
        let asked = self.1.fetch_add(1, Ordering::Relaxed) % 2;
        self.answer(|cluster_state| answers::stats(cluster_state, asked))
    }
}

#[tonic::async_trait]
impl Blobs for Service {
    type GetStream = Many<v1::BlobChunk>;

    async fn put(&self, request: Request<Streaming<v1::PutBlobRequest>>) -> Answer<v1::PutBlobResponse> {
        let mut parts = request.into_inner();
        let first = parts.message().await?.and_then(|message| message.part);
        let Some(v1::put_blob_request::Part::Header(header)) = first else {
            return Err(Status::invalid_argument("no header"));
        };
        let mut received = header.offset;
        while let Some(message) = parts.message().await? {
            if let Some(v1::put_blob_request::Part::Chunk(chunk)) = message.part {
                received += chunk.len() as u64;
            }
        }
        // An interrupted upload has left three bytes, except in an empty cluster.
        self.answer(|cluster_state| {
            let there = if cluster_state == ClusterState::Empty { 0 } else { 3 };
            let received = if header.offset == header.size { there } else { received };
            v1::PutBlobResponse { id: header.id, size: header.size, received }
        })
    }
    async fn get(&self, _: Request<v1::GetBlobRequest>) -> Answer<Self::GetStream> {
        self.many(|_| vec![v1::BlobChunk { data: "some bytes".into(), size: 10 }])
    }
    async fn list(&self, _: Request<v1::ListBlobsRequest>) -> Answer<v1::ListBlobsResponse> {
        self.answer(answers::blobs)
    }
}
