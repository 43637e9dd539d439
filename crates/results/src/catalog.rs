//! The checkpoint that is served for each pipeline.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use squall_proto::v1;
use squall_types::result::{Position, Scope};
use tokio::sync::watch;

use crate::error::{Error, Kind, Result, suggest};
use crate::freshness::{Condition, Verdict};
use crate::sources::{self, SourceTable};
use crate::table::Table;

/// The time for which a request waits for a position.
const POSITION_WAIT: Duration = Duration::from_secs(10);
/// The time for which a request waits until the server has loaded a pipeline for the first time.
const LOAD_WAIT: Duration = Duration::from_secs(3);

/// The results of one checkpoint.
pub(crate) struct Snapshot {
    pub position: Position,
    pub taken_at_ms: u64,
    pub tables: BTreeMap<String, Result<Arc<Table>>>,
    pub sources: BTreeMap<String, Result<Arc<SourceTable>>>,
    /// The results that a rollback has left incomplete.
    pub incomplete: Vec<String>,
    /// Becomes `true` if the server needs the room that this checkpoint takes after its replacement.
    pub recall: watch::Sender<bool>,
}

impl Snapshot {
    pub fn new(position: Position, taken_at_ms: u64, tables: BTreeMap<String, Result<Arc<Table>>>) -> Self {
        Self {
            position,
            taken_at_ms,
            tables,
            sources: BTreeMap::new(),
            incomplete: Vec::new(),
            recall: watch::Sender::new(false),
        }
    }
}

/// A table that a client has named.
pub(crate) enum Found {
    Result(Arc<Table>),
    /// Its rows must be loaded first.
    Source(Arc<SourceTable>),
}

impl Found {
    /// Returns a table with its columns and its size, which may lack the rows.
    pub fn outline(&self) -> &Arc<Table> {
        match self {
            Self::Result(table) => table,
            Self::Source(source) => &source.outline,
        }
    }
}

/// A pipeline at one moment.
#[derive(Clone, Default)]
pub(crate) struct View {
    pub pipeline: String,
    /// The results of its current version, which no checkpoint may have yet.
    pub declared: Vec<String>,
    /// The same for its keyed sources.
    pub declared_sources: Vec<String>,
    pub condition: Condition,
    pub snapshot: Option<Arc<Snapshot>>,
    /// Whether the pipeline has a checkpoint that is newer than `snapshot`.
    pub is_loading: bool,
    /// The reason why that checkpoint is not served.
    pub problem: Option<String>,
    pub verdict: Verdict,
}

impl View {
    /// Returns the names of the results in a scope.
    pub fn names<'a>(&'a self, scope: &Scope) -> Vec<&'a str> {
        let stored = self.snapshot.iter().flat_map(|snapshot| snapshot.tables.keys());
        let mut names = Vec::from_iter(stored.chain(&self.declared).map(String::as_str));
        names.retain(|name| scope.allows(&self.pipeline, name));
        names.sort_unstable();
        names.dedup();
        names
    }

    /// Returns the names of the sources in a scope, apart from those that a result's name hides.
    pub fn source_names<'a>(&'a self, scope: &Scope) -> Vec<&'a str> {
        let stored = self.snapshot.iter().flat_map(|snapshot| snapshot.sources.keys());
        let mut names = Vec::from_iter(stored.chain(&self.declared_sources).map(String::as_str));
        names.retain(|name| scope.has_sources() && self.is_source(name));
        names.sort_unstable();
        names.dedup();
        names
    }

    fn is_source(&self, name: &str) -> bool {
        let is_in = |declared: &[String]| declared.iter().any(|it| it == name);
        let snapshot = self.snapshot.as_deref();

        let is_result = is_in(&self.declared) || snapshot.is_some_and(|it| it.tables.contains_key(name));
        !is_result && (is_in(&self.declared_sources) || snapshot.is_some_and(|it| it.sources.contains_key(name)))
    }

    /// Returns the result with a name, or else the source.
    pub fn find(&self, name: &str, scope: &Scope) -> Result<Found> {
        let pipeline = &self.pipeline;
        if !self.is_source(name) || !scope.allows(pipeline, name) {
            return self.table(name, scope).map(Found::Result);
        }
        if !scope.has_sources() {
            let cause = format!("permission denied: `{pipeline}.{name}` is a source, whose rows need the operate role");
            return Err(Error::new(
                Kind::Forbidden,
                cause,
                "use a token with that role, or add a result that has the rows",
            ));
        }

        match self.snapshot.as_ref().and_then(|snapshot| snapshot.sources.get(name)) {
            Some(source) => source.clone().map(Found::Source),
            None => Err(sources::not_ready(pipeline, name, self.reason_for_absence())),
        }
    }

    /// Returns the reason why the served checkpoint lacks a table that the pipeline declares.
    fn reason_for_absence(&self) -> &str {
        match &self.problem {
            Some(problem) => problem,
            None if self.is_loading => "the server is loading its checkpoint",
            None => "no checkpoint has it yet",
        }
    }

    /// Returns the result with a name.
    pub fn table(&self, name: &str, scope: &Scope) -> Result<Arc<Table>> {
        let pipeline = &self.pipeline;
        if !scope.allows(pipeline, name) {
            return Err(forbidden(&format!("{pipeline}.{name}")));
        }
        if let Some(table) = self.snapshot.as_ref().and_then(|snapshot| snapshot.tables.get(name)) {
            return table.clone();
        }

        if !self.declared.iter().any(|declared| declared == name) {
            let next_step = if self.is_source(name) {
                format!("the changes of a source cannot be followed; add a result whose input is `{name}`")
            } else {
                let known = [self.names(scope), self.source_names(scope)].concat();
                suggest(name, known.into_iter(), "add a [result.NAME] section to its file")
            };
            return Err(Error::new(
                Kind::Unknown,
                format!("the pipeline `{pipeline}` has no result `{name}`"),
                next_step,
            ));
        }
        Err(not_ready(pipeline, name, self.reason_for_absence()))
    }

    pub fn position(&self) -> Option<Position> {
        self.snapshot.as_ref().map(|snapshot| snapshot.position)
    }

    /// Waits until a reader must release this checkpoint, because it has been replaced and takes too much room. The
    /// future itself holds none of it.
    pub fn recalled(&self) -> impl Future<Output = Error> + use<> {
        let recall = self.snapshot.as_ref().map(|snapshot| snapshot.recall.clone());

        async move {
            let Some(recall) = recall else { return std::future::pending().await };
            // The channel stays open, because this is one of its senders.
            let _ = recall.subscribe().wait_for(|is_recalled| *is_recalled).await;

            let cause = "the client reads so slowly that its checkpoint takes too much of the server's disk or memory";
            let next_step = "read faster, or raise `results.disk`; a subscriber can resume from its position";
            Error::new(Kind::Dropped, cause, next_step)
        }
    }

    pub fn describe(&self, name: &str, scope: &Scope) -> v1::ResultInfo {
        let info = v1::ResultInfo { pipeline: self.pipeline.clone(), name: name.to_owned(), ..Default::default() };
        let table = match self.find(name, scope) {
            Ok(found) => Arc::clone(found.outline()),
            Err(error) => return v1::ResultInfo { problem: error.cause, ..info },
        };

        let layout = &table.layout;
        v1::ResultInfo {
            columns: crate::json::describe(&layout.columns),
            key: layout.names(&layout.key),
            order: layout.names(layout.order.as_slice()).concat(),
            identity: layout.names(&layout.identity),
            bytes: table.bytes,
            freshness: Some(self.freshness()),
            ..info
        }
    }
}

pub(crate) fn not_ready(pipeline: &str, name: &str, reason: &str) -> Error {
    let cause = format!("the result `{pipeline}.{name}` cannot be read yet: {reason}");
    Error::new(Kind::NotReady, cause, format!("try again later; `squall why {pipeline}` explains a long wait"))
}

fn forbidden(name: &str) -> Error {
    let cause = format!("permission denied: the token cannot read `{name}`");
    Error::new(
        Kind::Forbidden,
        cause,
        "ask an admin for a token that lists it: `squall tokens create USER --results NAMES`",
    )
}

pub(crate) fn removed(pipeline: &str) -> Error {
    let cause = format!("the pipeline `{pipeline}` was killed, or no longer has results");
    Error::new(Kind::Unknown, cause, "check `squall topologies`")
}

/// Parses a position that may be empty.
pub(crate) fn parse_position(field: &str, text: &str) -> Result<Option<Position>> {
    if text.is_empty() {
        return Ok(None);
    }
    let invalid =
        |_| Error::new(Kind::BadRequest, format!("`{field}` is not a position"), "copy it from an earlier answer");
    text.parse().map(Some).map_err(invalid)
}

/// The pipelines that have results or keyed sources.
pub(crate) struct Catalog {
    /// A channel closes when its pipeline is removed.
    pipelines: RwLock<BTreeMap<String, watch::Receiver<Arc<View>>>>,
    /// Becomes `true` with the feed's first update.
    pub is_listed: watch::Sender<bool>,
}

impl Catalog {
    pub fn new() -> Self {
        Self { pipelines: RwLock::default(), is_listed: watch::Sender::new(false) }
    }

    pub fn insert(&self, view: watch::Receiver<Arc<View>>) {
        let name = view.borrow().pipeline.clone();
        self.pipelines.write().insert(name, view);
    }

    pub fn remove(&self, pipeline: &str) {
        self.pipelines.write().remove(pipeline);
    }

    /// Waits until the server knows the pipelines. Until then, a missing result would look like an unknown one.
    pub async fn listed(&self) -> Result<()> {
        if *self.is_listed.borrow() {
            return Ok(());
        }
        let mut is_listed = self.is_listed.subscribe();
        let waited = tokio::time::timeout(LOAD_WAIT, is_listed.wait_for(|is_listed| *is_listed)).await;
        waited.map(drop).map_err(|_| Error::failed("it has not reached a quorum of the masters since it started"))
    }

    /// Returns the pipelines that a scope reaches.
    pub fn views(&self, scope: &Scope) -> Vec<Arc<View>> {
        let pipelines = self.pipelines.read();
        pipelines.iter().filter(|(name, _)| scope.reaches(name)).map(|(_, view)| Arc::clone(&view.borrow())).collect()
    }

    pub fn watch(&self, pipeline: &str, scope: &Scope) -> Result<watch::Receiver<Arc<View>>> {
        if !scope.reaches(pipeline) {
            return Err(forbidden(pipeline));
        }

        let pipelines = self.pipelines.read();
        pipelines.get(pipeline).cloned().ok_or_else(|| {
            let known = pipelines.keys().map(String::as_str).filter(|name| scope.reaches(name));
            let next_step = suggest(pipeline, known, "apply a pipeline that has a [result.NAME] section");
            Error::new(Kind::Unknown, format!("no pipeline `{pipeline}` has results"), next_step)
        })
    }

    /// Waits until the server has replaced the checkpoint at `position`. Returns `false` if that takes too long.
    pub async fn moves_on(&self, pipeline: &str, position: Position, time: Duration) -> bool {
        let Some(mut views) = self.pipelines.read().get(pipeline).cloned() else { return true };
        tokio::time::timeout(time, views.wait_for(|view| view.position() != Some(position))).await.is_ok()
    }

    /// Returns a pipeline's latest view, which is at least as new as `after`.
    pub async fn view(&self, pipeline: &str, scope: &Scope, after: Option<Position>) -> Result<Arc<View>> {
        self.listed().await?;
        let mut views = self.watch(pipeline, scope)?;

        let is_settled = |view: &Arc<View>| view.snapshot.is_some() || !view.is_loading || view.problem.is_some();
        if !is_settled(&views.borrow()) {
            // The view explains a longer wait.
            let _ = tokio::time::timeout(LOAD_WAIT, views.wait_for(is_settled)).await;
        }
        let Some(after) = after else { return Ok(Arc::clone(&views.borrow())) };

        let is_decided = |view: &Arc<View>| view.position().is_some_and(|own| !is_behind(own, after));
        let view = match tokio::time::timeout(POSITION_WAIT, views.wait_for(is_decided)).await {
            Ok(view) => Arc::clone(&*view.map_err(|_| removed(pipeline))?),
            Err(_) => {
                let cause = format!("`{pipeline}` has not reached the position {after} within {POSITION_WAIT:?}");
                return Err(Error::new(Kind::Behind, cause, "try again, or use another master"));
            }
        };

        if view.position().is_some_and(|own| own.has_history_of(after)) {
            return Ok(view);
        }
        let cause =
            format!("the position {after} is of another pipeline, or `{pipeline}` was replaced or restored since");
        Err(Error::new(Kind::Behind, cause, "read without `after`"))
    }
}

/// Returns `true` if a server at the position `own` will still reach `wanted`.
pub(crate) fn is_behind(own: Position, wanted: Position) -> bool {
    own.has_history_of(wanted) && own.checkpoint < wanted.checkpoint
}
