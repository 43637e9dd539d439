//! The sources of a server's checkpoints and permissions: a cluster's masters, or the folder of a local run.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, stream};
use squall_component::store::{Cell, DirectoryStore, Store, StoreError, StoreFuture, Swap};
use squall_daemon::RunToken;
use squall_proto::internal::result_feed_client::ResultFeedClient;
use squall_proto::internal::{
    AuthenticateRequest, DamagedFile, FedPipeline, FeedUpdate, ReportIssuesRequest, WatchFeedRequest,
};
use squall_proto::{MAX_RESPONSE_BYTES, v1};
use squall_types::cluster::checkpoint_files::HEAD_KEY;
use squall_types::result::Scope;
use tokio::sync::watch;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tonic::{Request, Status};

/// The interval at which a folder's head is read.
const POLL: Duration = Duration::from_millis(20);
/// The time allowed for one call to a master.
const TIMEOUT: Duration = Duration::from_secs(20);
/// A master sends an update every second, and needs up to two more to find that it has no quorum.
const SILENCE: Duration = Duration::from_secs(5);

/// Tells a server which pipelines exist, and who may read them.
#[tonic::async_trait]
pub trait Feed: Send + Sync + 'static {
    /// Streams the pipelines that have results or keyed sources. The first update has all of them.
    async fn watch(&self) -> Result<BoxStream<'static, Result<FeedUpdate, Status>>, Status>;

    /// Returns a store from which a pipeline's files can be read.
    ///
    /// # Errors
    /// Fails if the pipeline has none.
    fn store(&self, pipeline: &str) -> Result<Arc<dyn Store>, StoreError>;

    /// Returns the results that a token may read. It is empty for a client without one.
    async fn authenticate(&self, token: &str) -> Result<Scope, Status>;

    /// Returns `true` if another user of this machine may go on to [`authenticate`](Self::authenticate) with `token`.
    fn admits_other_user(&self, token: &str) -> bool;

    /// Replaces the server's health issues.
    async fn report(&self, issues: Vec<v1::Concern>);
}

/// The masters of a cluster. It uses one of them until its stream ends, which it does without a quorum.
#[derive(Clone)]
pub struct Masters(Arc<Channels>);

struct Channels {
    all: Vec<Channel>,
    /// The number of streams that have been opened.
    watches: AtomicUsize,
    authorization: Option<AsciiMetadataValue>,
}

impl Masters {
    /// Creates a feed from at least one channel. The token needs the operate role.
    pub fn new(channels: Vec<Channel>, token: Option<&str>) -> Self {
        assert!(!channels.is_empty(), "a cluster has a master");
        let authorization = token.and_then(|token| format!("Bearer {token}").parse().ok());
        Self(Arc::new(Channels { all: channels, watches: AtomicUsize::new(0), authorization }))
    }

    fn client(&self) -> ResultFeedClient<Channel> {
        let current = self.0.watches.load(Ordering::Relaxed).saturating_sub(1) % self.0.all.len();
        ResultFeedClient::new(self.0.all[current].clone()).max_decoding_message_size(MAX_RESPONSE_BYTES)
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(TIMEOUT);
        if let Some(authorization) = &self.0.authorization {
            request.metadata_mut().insert("authorization", authorization.clone());
        }
        request
    }
}

#[tonic::async_trait]
impl Feed for Masters {
    async fn watch(&self) -> Result<BoxStream<'static, Result<FeedUpdate, Status>>, Status> {
        self.0.watches.fetch_add(1, Ordering::Relaxed);
        let updates = self.client().watch(self.request(WatchFeedRequest {})).await?.into_inner();

        let silent = |_| Err(Status::unavailable("the master has sent nothing"));
        Ok(tokio_stream::StreamExt::timeout(updates, SILENCE).map(move |update| update.unwrap_or_else(silent)).boxed())
    }

    fn store(&self, pipeline: &str) -> Result<Arc<dyn Store>, StoreError> {
        Ok(Arc::new(Files { masters: self.clone(), pipeline: pipeline.to_owned() }))
    }

    async fn authenticate(&self, token: &str) -> Result<Scope, Status> {
        let request = self.request(AuthenticateRequest { token: token.to_owned() });
        let scope = self.client().authenticate(request).await?.into_inner();
        Ok(Scope::new(scope.results).with_sources(scope.has_sources))
    }

    fn admits_other_user(&self, token: &str) -> bool {
        !token.is_empty()
    }

    async fn report(&self, issues: Vec<v1::Concern>) {
        // The server reports again soon.
        let _ = self.client().report(self.request(ReportIssuesRequest { issues })).await;
    }
}

/// The files of one pipeline on the masters.
struct Files {
    masters: Masters,
    pipeline: String,
}

impl Files {
    async fn read(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>, StoreError> {
        let request = v1::ReadCheckpointFileRequest {
            topology: self.pipeline.clone(),
            name: name.to_owned(),
            offset: range.start,
            length: u32::try_from(range.end - range.start).map_err(StoreError::permanent)?,
        };
        let response = self.masters.client().read_file(self.masters.request(request)).await;
        Ok(response.map_err(|status| StoreError::unavailable(status.message()))?.into_inner().data)
    }
}

impl Store for Files {
    fn get<'a>(&'a self, _: &'a str) -> StoreFuture<'a, Option<Cell>> {
        Box::pin(async { Err(StoreError::permanent("a result server gets heads from its feed")) })
    }

    fn swap<'a>(&'a self, _: &'a str, _: Option<u64>, _: Bytes) -> StoreFuture<'a, Swap> {
        Box::pin(async { Err(StoreError::permanent("a result server only reads")) })
    }

    fn get_file<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Option<Bytes>> {
        Box::pin(self.read(name, 0..0))
    }

    fn get_range<'a>(&'a self, name: &'a str, range: Range<u64>) -> StoreFuture<'a, Option<Bytes>> {
        Box::pin(self.read(name, range))
    }

    fn report_damage<'a>(&'a self, name: &'a str) -> StoreFuture<'a, ()> {
        Box::pin(async move {
            let file = DamagedFile { topology: self.pipeline.clone(), name: name.to_owned() };
            let response = self.masters.client().report_damage(self.masters.request(file)).await;
            response.map(drop).map_err(|status| StoreError::unavailable(status.message()))
        })
    }
}

/// The state folder of a local run.
#[derive(Clone)]
pub struct Folder {
    run: Arc<watch::Sender<Option<LocalRun>>>,
    token: RunToken,
}

#[derive(Clone)]
struct LocalRun {
    pipeline: String,
    results: Vec<String>,
    sources: Vec<String>,
    path: PathBuf,
}

impl Folder {
    /// Creates a feed without a run. Other users need `token` to read its results.
    pub fn new(token: RunToken) -> Self {
        Self { run: Arc::new(watch::Sender::new(None)), token }
    }

    /// Replaces the run whose results and keyed sources are served.
    pub fn set(&self, pipeline: String, results: Vec<String>, sources: Vec<String>, path: PathBuf) {
        self.run.send_replace(Some(LocalRun { pipeline, results, sources, path }));
    }

    async fn describe(&self) -> Option<FedPipeline> {
        let run = self.run.borrow().clone()?;
        let head = async { DirectoryStore::observe(&run.path).ok()?.get(HEAD_KEY).await.ok()? }.await;
        let head = head.map_or_default(|cell| cell.value);
        Some(FedPipeline {
            name: run.pipeline,
            head,
            results: run.results,
            sources: run.sources,
            ..FedPipeline::default()
        })
    }
}

#[tonic::async_trait]
impl Feed for Folder {
    async fn watch(&self) -> Result<BoxStream<'static, Result<FeedUpdate, Status>>, Status> {
        let changes = stream::unfold((self.clone(), None::<FedPipeline>), |(folder, known)| async move {
            let mut current = folder.describe().await;
            while current == known {
                tokio::time::sleep(POLL).await;
                current = folder.describe().await;
            }

            let renamed = known.map(|it| it.name).filter(|name| current.as_ref().is_none_or(|it| it.name != *name));
            let changed = Vec::from_iter(current.clone());
            let update = FeedUpdate { changed, removed: Vec::from_iter(renamed), ..FeedUpdate::default() };
            Some((Ok(update), (folder, current)))
        });
        Ok(changes.boxed())
    }

    fn store(&self, _: &str) -> Result<Arc<dyn Store>, StoreError> {
        let run = self.run.borrow().clone().ok_or_else(|| StoreError::unavailable("the run has not started"))?;
        Ok(Arc::new(DirectoryStore::observe(run.path)?))
    }

    async fn authenticate(&self, _: &str) -> Result<Scope, Status> {
        Ok(Scope::default().with_sources(true))
    }

    fn admits_other_user(&self, token: &str) -> bool {
        self.token.accepts(token)
    }

    async fn report(&self, _: Vec<v1::Concern>) {}
}
