//! The internal `ResultFeed` gRPC service. It reads this master's state, so it also works without a leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, stream};
use squall_proto::internal::file_operation::Kind;
use squall_proto::internal::result_feed_server::ResultFeed;
use squall_proto::internal::{
    AuthenticateRequest, FedPipeline, FeedUpdate, FileRange, ReportIssuesRequest, ReportIssuesResponse, ResultScope,
    WatchFeedRequest,
};
use squall_proto::v1;
use squall_types::cluster::checkpoint_files::HEAD_KEY;
use squall_types::cluster::{Revision, TopologyName};
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::read;
use crate::api::fault::Fault;
use crate::core::Core;
use crate::results::{Condition, declared_results};
use crate::stores::bucket;
use crate::tokens::Caller;

/// The shortest time between two updates.
const PAUSE: Duration = Duration::from_millis(2);
/// The interval at which all topologies are examined for results. In between, only the heads of those are read.
const LIST_EVERY: Duration = Duration::from_millis(200);

#[derive(Clone)]
pub(crate) struct FeedService {
    pub core: Arc<Core>,
    pub requires_tokens: bool,
    /// If the caller is this master's own server: the connection to it.
    pub own_server: Option<Channel>,
}

struct Watcher {
    core: Arc<Core>,
    applied: watch::Receiver<Revision>,
    conditions: watch::Receiver<BTreeMap<String, Condition>>,
    declared: Vec<(TopologyName, Vec<String>)>,
    /// The time at which `declared` was read, and the state's revision then.
    listed: Option<(Instant, Revision)>,
    sent: BTreeMap<String, FedPipeline>,
    epoch: Option<u64>,
}

impl Watcher {
    /// Returns `None` once the master stops.
    async fn next(&mut self) -> Option<FeedUpdate> {
        loop {
            self.applied.mark_unchanged();
            if let Some(update) = self.read() {
                return Some(update);
            }

            let is_outdated = self.listed.is_some_and(|(_, revision)| revision != *self.applied.borrow());
            tokio::select! {
                changed = self.applied.changed() => changed.ok()?,
                changed = self.conditions.changed() => changed.ok()?,
                () = tokio::time::sleep(LIST_EVERY), if is_outdated => {}
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Returns the differences from the last update, if there are any.
    fn read(&mut self) -> Option<FeedUpdate> {
        let conditions = self.conditions.borrow_and_update();
        let state = self.core.read();
        if self.listed.is_none_or(|(at, revision)| revision != state.revision() && at.elapsed() >= LIST_EVERY) {
            let all = state.topologies().iter().map(|(name, topology)| (name.clone(), declared_results(topology)));
            self.declared = all.filter(|(_, results)| !results.is_empty()).collect();
            self.listed = Some((Instant::now(), state.revision()));
        }

        let mut current = BTreeMap::new();
        for (name, results) in self.declared.iter().filter(|(name, _)| state.topology(name).is_some()) {
            let head = state.topology_cell(name, HEAD_KEY).map(|cell| Bytes::from_owner(cell.value.clone()));
            let (health, idle) = conditions.get(name.as_str()).copied().unwrap_or_default();
            let pipeline = FedPipeline {
                name: name.to_string(),
                head: head.unwrap_or_default(),
                results: results.clone(),
                health: health.into(),
                idle,
            };
            current.insert(name.to_string(), pipeline);
        }

        let epoch = state.epoch().get();
        let is_first = self.epoch.replace(epoch) != Some(epoch);
        let changed = current.values().filter(|it| is_first || self.sent.get(&it.name) != Some(it)).cloned().collect();
        let removed = self.sent.keys().filter(|name| !current.contains_key(*name)).cloned().collect();
        self.sent = current;

        let update = FeedUpdate { epoch, changed, removed };
        (is_first || !update.changed.is_empty() || !update.removed.is_empty()).then_some(update)
    }
}

type Reply<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl ResultFeed for FeedService {
    type WatchStream = BoxStream<'static, Result<FeedUpdate, Status>>;

    async fn watch(&self, _: Request<WatchFeedRequest>) -> Reply<Self::WatchStream> {
        if let Some(server) = &self.own_server {
            self.core.results.channel.send_replace(Some(server.clone()));
        }

        let watcher = Watcher {
            core: Arc::clone(&self.core),
            applied: self.core.shared.applied(),
            conditions: self.core.results.conditions.subscribe(),
            declared: Vec::new(),
            listed: None,
            sent: BTreeMap::new(),
            epoch: None,
        };
        let updates = stream::unfold(watcher, |mut watcher| async move { Some((Ok(watcher.next().await?), watcher)) });
        Ok(Response::new(updates.boxed()))
    }

    async fn read_file(
        &self,
        request: Request<v1::ReadCheckpointFileRequest>,
    ) -> Reply<v1::ReadCheckpointFileResponse> {
        let v1::ReadCheckpointFileRequest { topology, name, offset, length } = request.into_inner();
        let read = if length == 0 { Kind::Get(name) } else { Kind::GetRange(FileRange { name, offset, length }) };
        let data = bucket::read_for_results(&self.core, &read::parsed("topology", &topology)?, read).await?.data;
        Ok(Response::new(v1::ReadCheckpointFileResponse { data }))
    }

    async fn authenticate(&self, request: Request<AuthenticateRequest>) -> Reply<ResultScope> {
        let token = &request.get_ref().token;
        let header = (!token.is_empty()).then(|| format!("Bearer {token}"));

        let now = self.core.env.clock.now();
        let lookup = |hash: &_| self.core.read().token(hash, now).map(|(_, token)| token.clone());
        let caller =
            Caller::identify(header.as_deref(), &Ok(None), lookup, now, self.requires_tokens).map_err(Fault::from)?;
        Ok(Response::new(ResultScope { results: caller.results().map_err(Fault::from)?.to_vec() }))
    }

    async fn report(&self, request: Request<ReportIssuesRequest>) -> Reply<ReportIssuesResponse> {
        if self.own_server.is_some() {
            let subject = format!("master {}", self.core.local.name);
            let issues = request.into_inner().issues.into_iter();
            self.core
                .results
                .set_issues(issues.map(|issue| v1::Concern { subject: subject.clone(), ..issue }).collect());
        }
        Ok(Response::new(ReportIssuesResponse {}))
    }
}
