//! The internal `ResultFeed` gRPC service. It reads this master's state, so it also works without a leader.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, stream};
use squall_control::Deployed;
use squall_proto::internal::file_operation::Kind;
use squall_proto::internal::result_feed_server::ResultFeed;
use squall_proto::internal::{
    AuthenticateRequest, ConditionsRequest, DamagedFile, FedPipeline, FeedUpdate, FileRange, PipelineCondition,
    PipelineConditions, ReportIssuesRequest, ReportIssuesResponse, ResultScope, WatchFeedRequest,
};
use squall_proto::v1;
use squall_types::cluster::checkpoint_files::HEAD_KEY;
use squall_types::cluster::{Revision, Role, TopologyName};
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::{conditions, read};
use crate::api::fault::Fault;
use crate::core::Core;
use crate::results::{declared_results, declared_sources};
use crate::stores::bucket;
use crate::tokens::Caller;

/// The shortest time between two updates.
const PAUSE: Duration = Duration::from_millis(2);
/// The interval at which all topologies are examined for results. In between, only the heads of those are read.
const LIST_EVERY: Duration = Duration::from_millis(200);
/// The interval at which the master asks a quorum whether its state is current, and the time allowed for the answer.
const CONFIRM_EVERY: Duration = Duration::from_secs(1);
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval after a failure.
const CONFIRM_AGAIN: Duration = Duration::from_millis(200);
/// A checkpoint is overdue after this long, or after three intervals if that is longer.
const OVERDUE_AFTER: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(crate) struct FeedService {
    pub core: Arc<Core>,
    pub requires_tokens: bool,
    /// If the caller is this master's own server: the connection to it.
    pub own_server: Option<Channel>,
}

/// The names of the tables that a pipeline's current version has.
struct Tables {
    results: Vec<String>,
    sources: Vec<String>,
}

impl Tables {
    /// Returns `None` if the topology has none.
    fn of(topology: &Deployed) -> Option<Self> {
        let results = declared_results(topology);
        let sources = declared_sources(topology);
        (!results.is_empty() || !sources.is_empty()).then_some(Self { results, sources })
    }
}

struct Watcher {
    core: Arc<Core>,
    /// Whether the caller is this master's own server, which cannot move to another master.
    is_own: bool,
    applied: watch::Receiver<Revision>,
    conditions: watch::Receiver<HashMap<String, PipelineCondition>>,
    declared: Vec<(TopologyName, Tables)>,
    /// The time at which `declared` was read, and the state's revision then.
    listed: Option<(Instant, Revision)>,
    sent: BTreeMap<String, FedPipeline>,
    epoch: Option<u64>,
    confirm_at: Instant,
    is_cut_off: bool,
}

impl Watcher {
    /// Returns `None` once the master stops, or the caller should use another one.
    async fn next(&mut self) -> Option<FeedUpdate> {
        loop {
            let is_due = self.confirm_at <= Instant::now();
            if is_due {
                self.confirm().await;
            }
            if self.is_cut_off && !self.is_own {
                return None;
            }

            self.applied.mark_unchanged();
            if self.core.results.has_caught_up.load(Ordering::Relaxed) {
                let update = self.read();
                if is_due || !update.changed.is_empty() || !update.removed.is_empty() {
                    return Some(update);
                }
            }

            let is_outdated = self.listed.is_some_and(|(_, revision)| revision != *self.applied.borrow());
            tokio::select! {
                changed = self.applied.changed() => changed.ok()?,
                changed = self.conditions.changed() => changed.ok()?,
                () = tokio::time::sleep(LIST_EVERY), if is_outdated => {}
                () = tokio::time::sleep_until(self.confirm_at) => {}
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Finds out whether this master has all that a quorum has committed.
    async fn confirm(&mut self) {
        let confirmed = tokio::time::timeout(CONFIRM_TIMEOUT, self.core.barrier()).await;
        self.is_cut_off = !matches!(confirmed, Ok(Ok(_)));
        self.core.results.has_caught_up.fetch_or(!self.is_cut_off, Ordering::Relaxed);
        self.confirm_at = Instant::now() + if self.is_cut_off { CONFIRM_AGAIN } else { CONFIRM_EVERY };
    }

    /// Returns the differences from the last update.
    fn read(&mut self) -> FeedUpdate {
        let conditions = self.conditions.borrow_and_update();
        let state = self.core.read();
        if self.listed.is_none_or(|(at, revision)| revision != state.revision() && at.elapsed() >= LIST_EVERY) {
            let all = state.topologies().iter();
            self.declared = all.filter_map(|(name, topology)| Some((name.clone(), Tables::of(topology)?))).collect();
            self.listed = Some((Instant::now(), state.revision()));
        }

        let mut current = BTreeMap::new();
        for (name, tables) in &self.declared {
            let Some(topology) = state.topology(name) else { continue };
            let head = state.topology_cell(name, HEAD_KEY).map(|cell| Bytes::from_owner(cell.value.clone()));
            let condition = conditions.get(name.as_str()).cloned().unwrap_or_default();

            let pipeline = FedPipeline {
                name: name.to_string(),
                head: head.unwrap_or_default(),
                results: tables.results.clone(),
                sources: tables.sources.clone(),
                health: condition.health,
                idle: condition.idle,
                is_at_rest: condition.is_at_rest,
                obstacle: condition.obstacle,
                overdue_after_ms: u64::try_from(overdue_after(topology).as_millis()).unwrap_or(u64::MAX),
            };
            current.insert(name.to_string(), pipeline);
        }

        let epoch = state.epoch().get();
        let is_first = self.epoch.replace(epoch) != Some(epoch);
        let changed = current.values().filter(|it| is_first || self.sent.get(&it.name) != Some(it)).cloned().collect();
        let removed = self.sent.keys().filter(|name| !current.contains_key(*name)).cloned().collect();
        self.sent = current;

        FeedUpdate { epoch, changed, removed, is_cut_off: self.is_cut_off }
    }
}

fn overdue_after(topology: &Deployed) -> Duration {
    let checkpoints = topology.shape().checked().topology().checkpoints.as_ref();
    OVERDUE_AFTER.max(checkpoints.map_or_default(|it| it.interval.saturating_mul(3)))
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
            is_own: self.own_server.is_some(),
            applied: self.core.shared.applied(),
            conditions: self.core.results.conditions.subscribe(),
            declared: Vec::new(),
            listed: None,
            sent: BTreeMap::new(),
            epoch: None,
            confirm_at: Instant::now(),
            is_cut_off: true,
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
        let data = bucket::read_in_background(&self.core, &read::parsed("topology", &topology)?, read).await?.data;
        Ok(Response::new(v1::ReadCheckpointFileResponse { data }))
    }

    async fn authenticate(&self, request: Request<AuthenticateRequest>) -> Reply<ResultScope> {
        let token = &request.get_ref().token;
        let header = (!token.is_empty()).then(|| format!("Bearer {token}"));

        let now = self.core.env.clock.now();
        let lookup = |hash: &_| self.core.read().token(hash, now).map(|(_, token)| token.clone());
        let caller =
            Caller::identify(header.as_deref(), &Ok(None), lookup, now, self.requires_tokens).map_err(Fault::from)?;
        let results = caller.results().map_err(Fault::from)?.to_vec();
        Ok(Response::new(ResultScope { results, has_sources: caller.require_role(Role::Operate).is_ok() }))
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

    async fn report_damage(&self, request: Request<DamagedFile>) -> Reply<ReportIssuesResponse> {
        self.core.suspects.add(request.get_ref());
        Ok(Response::new(ReportIssuesResponse {}))
    }

    async fn conditions(&self, request: Request<ConditionsRequest>) -> Reply<PipelineConditions> {
        for file in &request.get_ref().damaged {
            self.core.suspects.add(file);
        }
        Ok(Response::new(PipelineConditions { conditions: conditions::judge(&self.core).await? }))
    }
}
