//! Follows the feed, and loads the latest checkpoint of each pipeline.
//!
//! A loader takes no hold, which would keep the pipeline's old files. If a file is gone, it continues with the next
//! checkpoint, which shares most of the files that have been downloaded.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use parking_lot::Mutex;
use squall_component::checkpoint::format::{Checkpoint, Head, Manifest, ResultEntry, ResultRuns};
use squall_proto::internal::{FedPipeline, FeedUpdate};
use squall_proto::v1;
use squall_state::Pool;
use squall_types::Code;
use squall_types::result::{Position, Scope};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;

use crate::catalog::{Catalog, Snapshot, View, is_behind, not_ready};
use crate::error::{Error, Kind};
use crate::feed::Feed;
use crate::freshness::{Condition, now_ms};
use crate::limits::{Limits, Usage};
use crate::pins::Pins;
use crate::sources::{SourceCache, SourceTable};
use crate::table::{Table, layout_of};

const FALLS_BEHIND: Code = Code::new(7211);
/// The pause after a failed load, and before the feed is opened again.
const RETRY: Duration = Duration::from_millis(200);
/// Loads must fail for this long before that is a problem.
const PATIENCE: Duration = Duration::from_secs(5);
const REPORT_EVERY: Duration = Duration::from_secs(1);
/// The interval at which the age of results is judged, and the checkpoints that readers hold are counted.
const REVIEW_EVERY: Duration = Duration::from_secs(1);
const LOST_ROWS_ADVICE: &str = "apply the pipeline with --rebuild; if its sources cannot read again, --reset of the result's input starts from zero";

/// The resources that all loaders share.
pub(crate) struct Loaders {
    pub feed: Arc<dyn Feed>,
    pub catalog: Arc<Catalog>,
    pub pool: Arc<Pool>,
    pub limits: Limits,
    /// The size of each pipeline's results.
    pub usage: Mutex<BTreeMap<String, Usage>>,
    pub pins: Pins,
    pub sources: Arc<SourceCache>,
}

/// The checkpoint that a loader should serve.
#[derive(Clone, PartialEq)]
enum Wanted {
    Nothing,
    Checkpoint(Position, Checkpoint),
    Unreadable(String),
}

impl Wanted {
    fn of(pipeline: &FedPipeline, epoch: u64) -> Self {
        if pipeline.head.is_empty() {
            return Self::Nothing;
        }
        match Head::decode(&pipeline.head) {
            Ok(Head { lineage, latest: Some(latest), .. }) => {
                Self::Checkpoint(Position { epoch, lineage: lineage.get(), checkpoint: latest.id.number }, latest)
            }
            Ok(_) => Self::Nothing,
            Err(error) => Self::Unreadable(error.to_string()),
        }
    }
}

/// The handles to one pipeline's loader.
struct Followed {
    view: watch::Sender<Arc<View>>,
    wanted: watch::Sender<Wanted>,
    task: AbortHandle,
}

impl Followed {
    fn set_cut_off(&self, is_cut_off: bool) {
        if self.view.borrow().condition.is_cut_off != is_cut_off {
            edit(&self.view, |view| view.condition.is_cut_off = is_cut_off);
        }
    }
}

fn condition_of(fed: &FedPipeline, is_cut_off: bool) -> Condition {
    Condition {
        health: fed.health(),
        is_idle: fed.idle,
        is_at_rest: fed.is_at_rest,
        obstacle: Some(fed.obstacle.clone()).filter(|obstacle| !obstacle.is_empty()),
        overdue_after_ms: Some(fed.overdue_after_ms).filter(|limit| *limit > 0),
        is_cut_off,
    }
}

impl Loaders {
    /// Keeps the catalog up to date. While no master answers, it keeps the last checkpoints.
    pub async fn run(self: Arc<Self>) -> Infallible {
        tokio::select! {
            never = self.follow() => never,
            never = self.keep_reporting() => never,
            never = self.keep_freeing_room() => never,
        }
    }

    async fn follow(self: &Arc<Self>) -> Infallible {
        let mut tasks = JoinSet::new();
        let mut followed = BTreeMap::new();

        loop {
            match self.feed.watch().await {
                Ok(mut updates) => {
                    let mut is_first = true;
                    while let Some(Ok(update)) = updates.next().await {
                        self.apply(update, std::mem::take(&mut is_first), &mut followed, &mut tasks);
                        while tasks.try_join_next().is_some() {}
                    }
                }
                Err(status) => tracing::debug!(cause = status.message(), "cannot watch the pipelines"),
            }

            for pipeline in followed.values() {
                pipeline.set_cut_off(true);
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    fn apply(
        self: &Arc<Self>,
        mut update: FeedUpdate,
        is_complete: bool,
        followed: &mut BTreeMap<String, Followed>,
        tasks: &mut JoinSet<()>,
    ) {
        if is_complete {
            let is_listed = |name: &&String| update.changed.iter().any(|pipeline| pipeline.name == **name);
            update.removed = followed.keys().filter(|name| !is_listed(name)).cloned().collect();
        }
        for name in &update.removed {
            if let Some(pipeline) = followed.remove(name) {
                pipeline.task.abort();
            }
            self.catalog.remove(name);
            self.usage.lock().remove(name);
        }

        for fed in update.changed {
            let pipeline = followed.entry(fed.name.clone()).or_insert_with(|| self.start(&fed.name, tasks));
            let wanted = Wanted::of(&fed, update.epoch);

            edit(&pipeline.view, |view| {
                view.condition = condition_of(&fed, update.is_cut_off);
                view.declared.clone_from(&fed.results);
                view.declared_sources.clone_from(&fed.sources);
                view.is_loading = is_new(view.position(), &wanted);

                // A pipeline with the name of a killed one has none of its rows.
                let is_same = |own: Position| matches!(wanted, Wanted::Checkpoint(new, _) if new.has_history_of(own));
                if !matches!(wanted, Wanted::Unreadable(_)) {
                    view.snapshot.take_if(|snapshot| !is_same(snapshot.position));
                }
            });
            pipeline.wanted.send_if_modified(|known| std::mem::replace(known, wanted.clone()) != wanted);
            self.catalog.insert(pipeline.view.subscribe());
        }

        for pipeline in followed.values() {
            pipeline.set_cut_off(update.is_cut_off);
        }
        self.catalog.is_listed.send_replace(true);
    }

    fn start(self: &Arc<Self>, name: &str, tasks: &mut JoinSet<()>) -> Followed {
        let view = watch::Sender::new(Arc::new(View { pipeline: name.to_owned(), ..View::default() }));
        let wanted = watch::Sender::new(Wanted::Nothing);

        let loader = Loader { all: Arc::clone(self), view: view.clone(), partial: BTreeMap::new() };
        let loading = loader.run(wanted.subscribe());
        let judging = keep_judging(view.clone());
        let task = tasks.spawn(async move {
            tokio::select! {
                () = loading => {}
                never = judging => match never {},
            }
        });
        Followed { view, wanted, task }
    }

    async fn keep_reporting(&self) -> Infallible {
        let mut reported = Vec::new();
        loop {
            tokio::time::sleep(REPORT_EVERY).await;

            let issues = Vec::from_iter(self.catalog.views(&Scope::default()).iter().flat_map(|view| issues(view)));
            if issues != reported {
                self.feed.report(issues.clone()).await;
                reported = issues;
            }
        }
    }

    async fn keep_freeing_room(&self) -> Infallible {
        loop {
            tokio::time::sleep(REVIEW_EVERY).await;
            self.sources.expire();

            let total = self.usage.lock().values().copied().sum();
            let served = self.catalog.views(&Scope::default()).into_iter().filter_map(|view| view.snapshot.clone());
            self.pins.enforce(&Vec::from_iter(served), total, &self.limits);
        }
    }

    /// Records the size of a pipeline's results, unless all results would then exceed a limit.
    fn reserve(&self, pipeline: &str, wanted: Usage) -> Result<(), Failure> {
        let mut usage = self.usage.lock();
        let others = || usage.iter().filter(|(name, _)| *name != pipeline).map(|(_, usage)| usage);

        if others().map(|it| it.disk).sum::<u64>() + wanted.disk > self.limits.disk {
            return Err(Failure::Full(format!(
                "the results exceed `results.disk`, which is {} MiB",
                self.limits.disk >> 20
            )));
        }
        if others().map(|it| it.memory).sum::<u64>() + wanted.memory > self.limits.index_memory() {
            let limit = self.limits.memory >> 20;
            return Err(Failure::Full(format!(
                "the results have too many rows for `results.memory`, which is {limit} MiB"
            )));
        }
        usage.insert(pipeline.to_owned(), wanted);
        Ok(())
    }
}

fn edit(view: &watch::Sender<Arc<View>>, change: impl FnOnce(&mut View)) {
    view.send_modify(|view| {
        let view = Arc::make_mut(view);
        change(view);
        view.judge(now_ms());
    });
}

/// Results turn stale when nothing happens, so their verdict needs a timer. Subscribers wake only if it changes.
async fn keep_judging(view: watch::Sender<Arc<View>>) -> Infallible {
    loop {
        tokio::time::sleep(REVIEW_EVERY).await;
        view.send_if_modified(|view| Arc::make_mut(view).judge(now_ms()));
    }
}

/// Returns `true` if a checkpoint should replace the one at `served`. Another master can report an older one.
fn is_new(served: Option<Position>, wanted: &Wanted) -> bool {
    match (served, wanted) {
        (_, Wanted::Nothing) => false,
        (Some(own), Wanted::Checkpoint(new, _)) => !own.has_history_of(*new) || is_behind(own, *new),
        _ => true,
    }
}

/// Explains why a result of a checkpoint is not complete.
fn incomplete(pipeline: &str, entry: &ResultEntry) -> Error {
    if entry.has_lost_rows {
        return lost_rows(pipeline, &entry.name);
    }
    match &entry.unopened_source {
        Some(source) => not_ready(pipeline, &entry.name, &format!("the source `{source}` has never reached its input")),
        None => not_ready(pipeline, &entry.name, "a source is reading its snapshot"),
    }
}

fn lost_rows(pipeline: &str, name: &str) -> Error {
    let cause =
        format!("the result `{pipeline}.{name}` is incomplete: a rollback has brought it back without its rows");
    Error::new(Kind::NotReady, cause, LOST_ROWS_ADVICE)
}

fn issues(view: &View) -> Vec<v1::Concern> {
    let amber = |code: Code, cause, next_step| v1::Concern {
        health: v1::Health::Amber.into(),
        code: code.to_string(),
        cause,
        next_step,
        ..v1::Concern::default()
    };

    let mut issues = Vec::new();
    if let Some(problem) = &view.problem {
        let cause = format!("the latest results of `{}` are not served: {problem}", view.pipeline);
        let next_step = "raise the limit in the master's configuration, free its disk, or shorten `keep`";
        issues.push(amber(FALLS_BEHIND, cause, next_step.to_owned()));
    }
    for name in view.snapshot.iter().flat_map(|snapshot| &snapshot.incomplete) {
        let error = lost_rows(&view.pipeline, name);
        issues.push(amber(error.code(), error.cause, error.next_step));
    }
    issues
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("{0}")]
    Full(String),
    #[error("{0}")]
    Store(#[from] squall_component::store::StoreError),
}

/// Loads the checkpoints of one pipeline.
struct Loader {
    all: Arc<Loaders>,
    view: watch::Sender<Arc<View>>,
    /// The downloads of loads that have failed, by result.
    partial: BTreeMap<String, ResultRuns>,
}

impl Loader {
    async fn run(mut self, mut wanted: watch::Receiver<Wanted>) {
        let mut failing_since = None;
        loop {
            let target = wanted.borrow_and_update().clone();
            let served = self.view.borrow().position();

            let loaded = match &target {
                Wanted::Checkpoint(position, latest) if is_new(served, &target) => {
                    self.load(*position, latest).await.map(Some)
                }
                Wanted::Unreadable(cause) => Err(Failure::Full(cause.clone())),
                _ => Ok(None),
            };

            let failure = match loaded {
                Ok(snapshot) => {
                    failing_since = None;
                    match snapshot {
                        Some(snapshot) => self.serve(snapshot, &wanted.borrow()),
                        None => self.set_problem(None, &wanted.borrow()),
                    }
                    if wanted.changed().await.is_err() {
                        return;
                    }
                    continue;
                }
                Err(failure) => failure,
            };

            let is_lasting = failing_since.get_or_insert_with(Instant::now).elapsed() >= PATIENCE;
            if is_lasting || matches!(failure, Failure::Full(_)) {
                self.set_problem(Some(failure.to_string()), &wanted.borrow());
            }
            if is_lasting && matches!(failure, Failure::Store(_)) {
                // The disk may be full, and results take precedence.
                self.all.sources.clear();
            }
            tracing::debug!(%failure, "cannot load a checkpoint");
            tokio::time::sleep(if is_lasting { 5 * RETRY } else { RETRY }).await;
        }
    }

    /// Changes the view in one step, so that no verdict sees a part of the change.
    fn serve(&self, snapshot: Snapshot, wanted: &Wanted) {
        self.all.pins.add(&snapshot);
        edit(&self.view, |view| {
            view.is_loading = is_new(Some(snapshot.position), wanted);
            view.snapshot = Some(Arc::new(snapshot));
            view.problem = None;
        });
    }

    fn set_problem(&self, problem: Option<String>, wanted: &Wanted) {
        let view = Arc::clone(&self.view.borrow());
        let is_loading = is_new(view.position(), wanted);
        if view.problem == problem && view.is_loading == is_loading {
            return;
        }

        if let (None, Some(problem)) = (&view.problem, &problem) {
            tracing::warn!(code = %FALLS_BEHIND, "cannot serve the latest results of `{}`: {problem}", view.pipeline);
        }
        edit(&self.view, |view| (view.problem, view.is_loading) = (problem, is_loading));
    }

    async fn load(&mut self, position: Position, checkpoint: &Checkpoint) -> Result<Snapshot, Failure> {
        let before = Arc::clone(&self.view.borrow());
        let pipeline = before.pipeline.as_str();
        let store = self.all.feed.store(pipeline)?;
        let manifest = Arc::new(Manifest::read(Arc::clone(&store), checkpoint).await?);

        let disk = manifest.results.iter().map(|entry| manifest.result_bytes(entry)).sum();
        let memory = manifest.results.iter().map(|entry| manifest.result_index_bytes(entry)).sum();
        self.all.reserve(pipeline, Usage { disk, memory })?;

        let mut tables = BTreeMap::new();
        for entry in &manifest.results {
            let table = match layout_of(entry) {
                Ok(_) if !entry.is_loaded => Err(incomplete(pipeline, entry)),
                Ok(layout) => {
                    let old = before.table(&entry.name, &Scope::default()).ok();
                    let none = ResultRuns::default();
                    let known = old.as_ref().map_or(&none, |old| &old.runs);

                    let partial = self.partial.entry(entry.name.clone()).or_default();
                    let runs = known.advance((&store, &self.all.pool), &manifest, entry, partial).await?;
                    let bytes = manifest.result_bytes(entry);
                    Ok(Arc::new(Table::new(entry.clone(), layout, runs, manifest.key_groups(), bytes)))
                }
                Err(error) => Err(error),
            };
            tables.insert(entry.name.clone(), table);
        }

        let mut sources = BTreeMap::new();
        for entry in &manifest.sources {
            sources.insert(entry.name.clone(), SourceTable::new(pipeline, position, &manifest, entry).map(Arc::new));
        }

        self.partial.clear();
        tracing::trace!(pipeline, %position, "loaded a checkpoint");
        let incomplete = manifest.results.iter().filter(|it| it.has_lost_rows).map(|it| it.name.clone()).collect();
        Ok(Snapshot { sources, incomplete, ..Snapshot::new(position, manifest.taken_at_ms, tables) })
    }
}
