//! The sources of the dashboard's data: a master, or a topology in this process.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt as _, StreamExt as _};
use http::header::AUTHORIZATION;
use http::{HeaderValue, Request, Response};
use squall_daemon::RunToken;
use squall_daemon::certs::Peer;
use squall_proto::privacy::HIDE_ROWS;
use squall_proto::v1;
use squall_proto::v1::cluster_client::ClusterClient;
use squall_proto::v1::live_client::LiveClient;
use squall_proto::v1::pipelines_client::PipelinesClient;
use squall_proto::v1::topologies_client::TopologiesClient;
use squall_types::cluster::Role;
use tonic::Status;
use tonic::body::Body;

use crate::failure::Failure;

/// The size limit of a response. The metrics of all slots come in one message.
const MAX_RESPONSE_BYTES: usize = 256 << 20;

/// The source of the dashboard's data.
#[derive(Clone)]
pub enum Backend {
    /// The master that serves the dashboard.
    Cluster(Arc<dyn Gateway>),
    /// A topology that runs in this process.
    Local(Arc<dyn LocalRun>),
}

/// Serves gRPC requests in this process.
pub type Grpc = Arc<dyn Fn(Request<Body>) -> BoxFuture<'static, Response<Body>> + Send + Sync>;

/// A master's authentication and gRPC services, called in process.
pub trait Gateway: Send + Sync + 'static {
    /// Returns `true` if callers must present a token or certificate.
    fn requires_token(&self) -> bool;

    /// Identifies a caller that has at least the read role.
    ///
    /// # Errors
    /// Fails if the credentials are missing or invalid, or the master is not ready.
    fn authenticate(&self, credentials: &Credentials) -> Result<Principal, Status>;

    /// Returns credentials with which the master itself can read the cluster's state, if it has any.
    fn own_credentials(&self) -> Option<Credentials>;

    /// Serves a gRPC request, including its authorization and forwarding to the leader.
    fn call(&self, request: Request<Body>) -> BoxFuture<'static, Response<Body>>;
}

/// A topology that runs in this process.
pub trait LocalRun: Send + Sync + 'static {
    /// Returns the topology's description and state.
    fn topology(&self) -> v1::Topology;

    /// Returns the current metrics, or `None` before the topology has started.
    fn stats(&self) -> Option<v1::SlotStats>;

    /// Opens a tap.
    ///
    /// # Errors
    /// Fails if the request is invalid or the topology has not started.
    fn tap(&self, request: &v1::TapRequest) -> Result<BoxStream<'static, v1::TapBatch>, Status>;

    /// Streams the topology's views.
    ///
    /// # Errors
    /// Fails if the topology has not started.
    fn views(&self, topology: &str) -> Result<BoxStream<'static, v1::ViewUpdate>, Status>;

    /// Returns the `Results` service, if the run has results.
    fn results(&self) -> Option<Grpc>;

    /// Returns the token that other users of the machine need.
    fn token(&self) -> RunToken;
}

/// An authenticated caller.
#[derive(Clone, Debug)]
pub struct Principal {
    /// The user's name, unless the caller is anonymous.
    pub user: Option<String>,
    /// The caller's role.
    pub role: Role,
}

/// A caller's token and connection. It has no `Debug`, because the token is a secret.
#[derive(Clone, Default)]
pub struct Credentials {
    pub(crate) authorization: Option<HeaderValue>,
    pub(crate) peer: Option<Peer>,
    /// Whether responses must quote no rows, whatever the role of the token or certificate.
    pub(crate) hides_rows: bool,
}

impl Credentials {
    /// Creates credentials that consist of a connection's identity.
    pub fn of_peer(peer: Peer) -> Self {
        Self { authorization: None, peer: Some(peer), hides_rows: false }
    }

    /// Returns `true` if there is neither a token nor a certificate.
    pub fn is_anonymous(&self) -> bool {
        self.authorization.is_none() && self.peer.as_ref().is_none_or(|peer| matches!(peer.identity, Ok(None)))
    }

    /// Returns `true` if the connection belongs to a local user who needs credentials.
    pub fn is_other_user(&self) -> bool {
        self.peer.as_ref().is_some_and(|peer| peer.is_other_user)
    }

    fn token(&self) -> Option<&str> {
        self.authorization.as_ref()?.to_str().ok()?.rsplit(' ').next()
    }

    /// Adds the credentials to a request, as a gRPC server would find them.
    pub fn attach(&self, mut request: Request<Body>) -> Request<Body> {
        request.headers_mut().extend(self.authorization.clone().map(|value| (AUTHORIZATION, value)));
        if self.hides_rows {
            request.headers_mut().insert(HIDE_ROWS, HeaderValue::from_static("true"));
        }
        if let Some(peer) = &self.peer {
            request.extensions_mut().insert(peer.clone());
        }
        request
    }
}

/// An in-process gRPC channel that calls with one caller's credentials.
#[derive(Clone)]
pub(crate) struct Channel {
    grpc: Grpc,
    credentials: Credentials,
}

impl tower::Service<Request<Body>> for Channel {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        (self.grpc)(self.credentials.attach(request)).map(Ok).boxed()
    }
}

impl Channel {
    pub fn new(grpc: Grpc, credentials: Credentials) -> Self {
        Self { grpc, credentials }
    }

    pub fn topologies(&self) -> TopologiesClient<Self> {
        TopologiesClient::new(self.clone()).max_decoding_message_size(MAX_RESPONSE_BYTES)
    }

    pub fn pipelines(&self) -> PipelinesClient<Self> {
        PipelinesClient::new(self.clone()).max_decoding_message_size(MAX_RESPONSE_BYTES)
    }

    pub fn cluster(&self) -> ClusterClient<Self> {
        ClusterClient::new(self.clone()).max_decoding_message_size(MAX_RESPONSE_BYTES)
    }
}

fn no_results() -> Status {
    let failure = squall_proto::Failure {
        grpc: tonic::Code::NotFound,
        code: squall_types::codes::UNKNOWN_RESULT,
        cause: "this run has no results".to_owned(),
        next_step: "add a [result.NAME] section to the pipeline's file".to_owned(),
        retry: squall_types::Retry::No,
        leader: None,
    };
    failure.into()
}

type Items<T> = BoxStream<'static, Result<T, Status>>;

impl Backend {
    /// Returns a channel to the cluster. Fails in a local run.
    pub(crate) fn channel(&self, credentials: &Credentials) -> Result<Channel, Failure> {
        match self {
            Self::Cluster(_) => Ok(Channel::new(self.grpc(), credentials.clone())),
            Self::Local(_) => Err(Failure::needs_cluster()),
        }
    }

    /// Returns the master's services, or the results of the local run.
    pub(crate) fn grpc(&self) -> Grpc {
        let backend = self.clone();
        Arc::new(move |request| match &backend {
            Self::Cluster(gateway) => gateway.call(request),
            Self::Local(run) => match run.results() {
                Some(results) => results(request),
                None => std::future::ready(no_results().into_http()).boxed(),
            },
        })
    }

    pub(crate) fn requires_token(&self) -> bool {
        matches!(self, Self::Cluster(gateway) if gateway.requires_token())
    }

    /// Returns `true` if this caller must sign in.
    pub(crate) fn requires_token_of(&self, caller: &Credentials) -> bool {
        self.requires_token() || caller.is_other_user()
    }

    pub(crate) fn authenticate(&self, credentials: &Credentials) -> Result<Principal, Failure> {
        match self {
            Self::Cluster(gateway) => Ok(gateway.authenticate(credentials)?),
            Self::Local(run) => {
                if credentials.is_other_user() && !run.token().accepts(credentials.token().unwrap_or_default()) {
                    return Err(Failure::other_user());
                }
                Ok(Principal { user: None, role: Role::Admin })
            }
        }
    }

    pub(crate) async fn tap(&self, caller: &Credentials, tap: v1::TapRequest) -> Result<Items<v1::TapBatch>, Failure> {
        if let Some(run) = self.local_run(&tap.topology)? {
            return Ok(run.tap(&tap)?.map(Ok).boxed());
        }
        Ok(LiveClient::new(self.channel(caller)?).tap(tap).await?.into_inner().boxed())
    }

    pub(crate) async fn views(&self, caller: &Credentials, topology: String) -> Result<Items<v1::ViewUpdate>, Failure> {
        if let Some(run) = self.local_run(&topology)? {
            return Ok(run.views(&topology)?.map(Ok).boxed());
        }
        Ok(LiveClient::new(self.channel(caller)?).views(v1::ViewsRequest { topology }).await?.into_inner().boxed())
    }

    /// Explains why a tap or view has ended without an error.
    pub(crate) fn ended(&self, topology: &str) -> Failure {
        match self {
            Self::Cluster(_) => Failure::unknown_topology(topology),
            Self::Local(_) => Failure::unavailable("the topology has restarted"),
        }
    }

    /// Returns the local run, or `None` on a cluster. Fails if the local topology has another name.
    pub(crate) fn local_run(&self, name: &str) -> Result<Option<&dyn LocalRun>, Failure> {
        match self {
            Self::Cluster(_) => Ok(None),
            Self::Local(run) if run.topology().summary.is_some_and(|it| it.name == name) => Ok(Some(&**run)),
            Self::Local(_) => Err(Failure::unknown_topology(name)),
        }
    }
}
