//! The table of contents of one checkpoint.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use squall_proto::live::VIEW_SETTING;
use squall_types::KeyGroup;
use squall_types::cluster::checkpoint_files::{FORMAT_WITH_BACKLOG, FORMAT_WITH_LARGE_FILES, FORMAT_WITH_RUNS};
use squall_types::result::{RESULT, SOURCE_ROWS};
use squall_types::topology::rebuild::REBUILD;
use squall_types::topology::rebuild::ReplayProgress;
use squall_types::topology::settings::PLAN;
use squall_types::topology::{Checked, Component, Keying, key_groups_of_task};

use super::envelope::FORMAT;
use super::fit::{ComponentEntry, upstream};
use super::pack::Places;
use super::{
    Checkpoint, CheckpointId, OutboxEntry, OwedOutput, ReplayEntry, RunIndex, Runs, Section, SectionReader,
    SectionWriter, ShadowEntry, damaged,
};
use crate::store::{Store, StoreError};

/// Lists everything that a checkpoint contains, by stored name, key group and split.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The checkpoint's identity.
    pub id: CheckpointId,
    /// The name of the topology that wrote it.
    pub topology: String,
    /// The version of that topology. 0 in a local run.
    pub topology_version: u64,
    /// The time at which the checkpoint began, in Unix milliseconds.
    pub taken_at_ms: u64,
    /// The time from its start until all tasks had saved their state.
    pub duration_ms: u64,
    pub(super) key_groups: u16,
    pub(super) components: Vec<ComponentEntry>,
    /// The tasks, sorted by component and index.
    pub(super) tasks: Vec<TaskEntry>,
    /// Set only in a savepoint of a topology that will not run again, and in its import.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) abandoned: Option<Abandoned>,
    /// Set only in a savepoint, if a copy of the topology's rejected records follows its parts.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) has_records: bool,
    /// The plan of the pipeline that wrote it. Rust topologies and releases before 0.4 record none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<serde_json::Value>,
    /// The number of the pipeline's latest finished rebuild, or 0.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rebuild: u64,
    /// The results that clients can read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub results: Vec<ResultEntry>,
    /// The keyed sources, whose stored rows clients can read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sources: Vec<ResultEntry>,
    /// Set only in the checkpoints of a rebuild's shadow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shadow: Option<Box<ShadowEntry>>,
}

/// Describes a result, or the stored rows of a source, to the server that reads it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResultEntry {
    /// The name under which clients read it.
    pub name: String,
    /// The stored name of its bolt.
    pub component: String,
    /// Its [`Layout`](squall_types::result::Layout). A server of another release must be able to skip it.
    pub layout: serde_json::Value,
    /// The number of the first checkpoint since the result last started empty.
    pub since: u64,
    /// The same, but without counting complete rebuilds.
    pub complete_since: u64,
    /// Whether it is complete. It is not before all sources have read their first snapshot, or for a reason below.
    pub is_loaded: bool,
    /// A source before it that has never reached its input. Once all have, a later outage does not count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unopened_source: Option<String>,
    /// Whether a rollback has brought it back without its rows.
    #[serde(default, skip_serializing_if = "is_default")]
    pub has_lost_rows: bool,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The last committed output of another topology's sinks, which they may have left unfinished.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Abandoned {
    /// The checkpoint that staged the output.
    pub id: CheckpointId,
    /// The sinks' tasks. Only their staged output is set.
    pub tasks: Vec<TaskEntry>,
}

/// The saved state of one task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskEntry {
    /// The stored name of the task's component.
    pub component: String,
    /// The task's index within its component.
    pub index: u16,
    /// The in-memory tables and timers: one record per key group.
    pub state: Section,
    /// The tables and timers in the state store.
    #[serde(skip_serializing_if = "Runs::is_empty")]
    pub runs: Runs,
    /// A sink's output that may not be committed yet.
    pub staged: Section,
    /// The task's watermark, in microseconds.
    pub watermark: Option<i64>,
    /// The lowest time to which the task's watermark can go back, if its sources rewind.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub floor: Option<i64>,
    /// The highest watermark that the bolt or its receivers may have had, if its sources rewind.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peak: Option<i64>,
    /// A source's progress, by split ID.
    pub splits: BTreeMap<String, SplitEntry>,
    /// Whether a pipeline's source has read its first snapshot, or all its input.
    #[serde(skip_serializing_if = "is_default")]
    pub has_loaded: bool,
    /// Whether a pipeline's source has never reached its input.
    #[serde(skip_serializing_if = "is_default")]
    pub is_unopened: bool,
    /// Whether the task's component has rejected a row in this generation, or in the replay that it finishes.
    #[serde(skip_serializing_if = "is_default")]
    pub has_rejected: bool,
    /// Whether a sink with a `backlog` commits without regard to other tasks, as far as its target has shown.
    #[serde(skip_serializing_if = "is_default")]
    pub is_independent: bool,
    /// The end of the last window that the task has emitted, if its watermark can go back before that time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub emitted_until: Option<i64>,
    /// A sink's comparison of its result with its target.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<Box<TargetEntry>>,
    /// Describes a sink's `runs`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outbox: Option<Box<OutboxEntry>>,
    /// A sink's output from earlier checkpoints, oldest first, while its target is down. `staged` is then empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub owed: Vec<OwedOutput>,
    /// The task's progress in a shadow.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replay: Option<ReplayEntry>,
}

/// The progress of a sink's task in finding the stale keys of its target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TargetEntry {
    /// Identifies the target and its key columns.
    pub(crate) name: String,
    /// The target as its server identifies it. A secret can hide a change of this from the plan.
    pub(crate) identity: Option<String>,
    /// The keys of this checkpoint's output, if no earlier checkpoint has had any of the same result.
    pub(crate) keys: Option<Section>,
    /// Whether the checkpoint ends a rebuild.
    pub(crate) ends_rebuild: bool,
    /// Whether that rebuild has replayed only a part of the history.
    pub(crate) is_shortened: bool,
    /// Whether the user has allowed deleting the other keys.
    pub(crate) deletes: bool,
    /// The finding of the last comparison, unless that has left no stale key.
    pub(crate) stale: Option<String>,
    /// The advice for that finding.
    pub(crate) next_step: Option<String>,
}

/// The part of a split that a pipeline has read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The position of the first record, as JSON.
    pub start: String,
    /// The number of records.
    pub records: u64,
}

/// The progress of one split of a source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SplitEntry {
    /// The position of the next record, as JSON.
    pub position: String,
    /// The highest event time before the position, in microseconds.
    pub event_time: Option<i64>,
    /// The number of records after the position that have already been read.
    pub skip: u64,
    /// Event times far ahead of `event_time` that later rows have not confirmed yet.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub jumps: Vec<i64>,
    /// The records before the position, unless they are unknown or cannot be read again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history: Option<History>,
}

impl TargetEntry {
    /// Returns the parts that later checkpoints repeat.
    pub fn findings(&self) -> Box<Self> {
        Box::new(Self { keys: None, ends_rebuild: false, ..self.clone() })
    }
}

impl TaskEntry {
    /// Returns the size of the task's data before compression.
    pub fn bytes(&self) -> u64 {
        let splits: usize = self.splits.iter().map(|(id, split)| id.len() + split.position.len()).sum();
        [self.state.bytes(), self.runs.bytes(), self.staged.bytes()]
            .into_iter()
            .fold(splits as u64, u64::saturating_add)
    }

    /// Returns `true` if the task has keyed state or timers.
    pub fn has_state(&self) -> bool {
        !self.state.is_empty() || !self.runs.is_empty()
    }

    /// Returns the number of rows that a sink keeps back until its target returns.
    pub fn waiting_rows(&self) -> u64 {
        self.outbox.as_ref().map_or(0, |outbox| outbox.rows)
    }

    /// Returns `true` if a sink has output that committing `staged` does not write.
    pub fn has_backlog(&self) -> bool {
        !self.owed.is_empty() || self.waiting_rows() > 0
    }

    /// Makes the sections that a lane or a sink has written refer to the large files that hold their parts.
    pub(crate) fn relocate(&mut self, places: &Places) {
        places.apply(&mut self.state);
        places.apply(&mut self.staged);
    }

    /// Returns `true` if releases before 0.5 cannot read the entry.
    fn has_large_files(&self) -> bool {
        let mut parts = self.sections().flat_map(|section| &section.parts);
        self.runs.indexes().next().is_some() || parts.any(|part| part.extent.is_some())
    }

    /// Iterates over all sections, apart from index files and the sections that those list.
    pub(super) fn sections(&self) -> impl Iterator<Item = &Section> {
        let keys = self.target.iter().flat_map(|target| &target.keys);
        let owed = self.owed.iter().map(|it| &it.staged);
        self.state_sections().chain(&self.runs.pending).chain([&self.staged]).chain(owed).chain(keys)
    }

    /// Iterates over the sections that hold keyed state and timers, apart from those that index files list.
    pub(super) fn state_sections(&self) -> impl Iterator<Item = &Section> {
        std::iter::once(&self.state).chain(self.runs.sections())
    }
}

impl Manifest {
    /// Creates the manifest of a checkpoint of `topology`. Tasks that saved nothing need no entry.
    pub fn new(id: CheckpointId, topology: &Checked, mut tasks: Vec<TaskEntry>) -> Self {
        tasks.sort_by(|a, b| (&a.component, a.index).cmp(&(&b.component, b.index)));
        Self {
            id,
            topology: topology.topology().name.to_string(),
            topology_version: 0,
            taken_at_ms: 0,
            duration_ms: 0,
            key_groups: topology.topology().key_groups,
            components: (0..topology.components().len()).map(|index| ComponentEntry::of(topology, index)).collect(),
            tasks,
            abandoned: None,
            has_records: false,
            plan: PLAN.get(&topology.topology().config),
            rebuild: REBUILD.get(&topology.topology().config).map_or(0, |it| it.number),
            results: Vec::new(),
            sources: Vec::new(),
            shadow: None,
        }
    }

    /// Lists the results and the keyed sources of `topology`. `previous` has the results of the checkpoint before, and
    /// `restored_version` is the topology version that wrote the checkpoint from which this generation began.
    /// `ends_rebuild` says whether this checkpoint ends the topology's rebuild.
    pub fn list_results(
        &mut self,
        topology: &Checked,
        previous: &[ResultEntry],
        restored_version: u64,
        ends_rebuild: bool,
    ) {
        // Only a standby version that resumes has a lower number. No review has accepted the results that it lacks.
        let is_rollback = restored_version > self.topology_version && !ends_rebuild;
        let is_unopened = |it: &&Component| self.tasks_of(it.stored_name()).iter().any(|task| task.is_unopened);
        let is_complete = ends_rebuild && REBUILD.get(&topology.topology().config).is_some_and(|it| it.since.is_none());
        let has_loaded = |id: &String| self.has_loaded(topology, id);

        let mut results = Vec::new();
        for bolt in topology.components() {
            let Some(declared) = RESULT.get(&bolt.config) else { continue };
            let before = previous.iter().find(|it| it.name == declared.name);
            let continued = before.filter(|it| it.component == bolt.stored_name());
            let rebuilt = before.filter(|_| is_complete);

            let has_opened = before.is_some_and(|it| it.unopened_source.is_none());
            let unopened = upstream(topology, &bolt.id).into_iter().find(is_unopened).filter(|_| !has_opened);

            // A bolt keeps its rows when its result is renamed.
            let same_bolt = previous.iter().find(|it| it.component == bolt.stored_name());
            let has_lost_rows = same_bolt.map_or(is_rollback, |it| it.has_lost_rows);

            results.push(ResultEntry {
                component: bolt.stored_name().to_owned(),
                // The copy keeps the members that only the bolt's builder and the server know.
                layout: bolt.config[RESULT.key()]["layout"].clone(),
                since: continued.map_or(self.id.number, |it| it.since),
                complete_since: continued.or(rebuilt).map_or(self.id.number, |it| it.complete_since),
                is_loaded: declared.snapshots.iter().all(has_loaded) && unopened.is_none() && !has_lost_rows,
                // The reader of updating sources is named after the first of them.
                unopened_source: unopened.map(|it| it.id.as_str().trim_end_matches(".source").to_owned()),
                has_lost_rows,
                name: declared.name,
            });
        }
        self.results = results;
        self.sources = topology.components().iter().filter_map(|bolt| self.source_entry(topology, bolt)).collect();
    }

    /// Describes a bolt, if it stores the rows of a keyed source.
    fn source_entry(&self, topology: &Checked, bolt: &Component) -> Option<ResultEntry> {
        let declared = SOURCE_ROWS.get(&bolt.config)?;

        // A source with stored rows has reached its input in an earlier generation.
        let is_empty = !self.tasks_of(bolt.stored_name()).iter().any(TaskEntry::has_state);
        let is_unopened = |it: &&Component| self.tasks_of(it.stored_name()).iter().any(|task| task.is_unopened);
        let is_unopened = is_empty && upstream(topology, &bolt.id).iter().any(is_unopened);

        Some(ResultEntry {
            component: bolt.stored_name().to_owned(),
            layout: bolt.config[SOURCE_ROWS.key()]["layout"].clone(),
            // No subscriber follows these rows, so no earlier position counts.
            since: self.id.number,
            complete_since: self.id.number,
            is_loaded: declared.snapshots.iter().all(|id| self.has_loaded(topology, id)) && !is_unopened,
            unopened_source: is_unopened.then(|| declared.name.clone()),
            has_lost_rows: false,
            name: declared.name,
        })
    }

    /// Returns `true` if all tasks of a spout have read their first snapshot.
    fn has_loaded(&self, topology: &Checked, spout: &str) -> bool {
        let spout = topology.components().iter().find(|it| it.id.as_str() == spout);
        let tasks = spout.map_or(&[][..], |spout| self.tasks_of(spout.stored_name()));
        !tasks.is_empty() && tasks.iter().all(|task| task.has_loaded)
    }

    /// Reads the manifest of a committed checkpoint.
    ///
    /// # Errors
    /// Fails if the store fails, or the manifest is missing or damaged.
    pub async fn read(store: Arc<dyn Store>, checkpoint: &Checkpoint) -> Result<Self, StoreError> {
        let record = SectionReader::new(store, &checkpoint.manifest).next().await?;
        Self::decode(&record.map_or_default(|(_, json)| json))
    }

    /// Returns the number of key groups, which a topology must have to restore the checkpoint.
    pub const fn key_groups(&self) -> u16 {
        self.key_groups
    }

    /// Returns the checkpoint's size before compression.
    pub fn bytes(&self) -> u64 {
        self.tasks.iter().map(TaskEntry::bytes).fold(0, u64::saturating_add)
    }

    /// Returns the part of [`bytes`](Self::bytes) that no earlier checkpoint has written.
    pub fn new_bytes(&self) -> u64 {
        self.bytes().saturating_sub(self.tasks.iter().map(|task| task.runs.shared_bytes(self.id)).sum())
    }

    /// Returns the progress of the replay, if this is a checkpoint of a shadow.
    pub fn replay_progress(&self) -> Option<ReplayProgress> {
        let round = self.shadow.as_ref()?;

        let mut progress = ReplayProgress { read: round.read_before, ..ReplayProgress::default() };
        for task in &self.tasks {
            let replay = task.replay.unwrap_or_default();
            let outbox = task.outbox.as_deref().copied().unwrap_or_default();
            progress.read += replay.read;
            progress.left += replay.left;
            progress.writes += outbox.rows.saturating_sub(outbox.deletions);
            progress.deletions += outbox.deletions;
        }
        Some(progress)
    }

    /// Returns `true` if a task of a shadow has not finished its round.
    pub fn is_behind(&self) -> bool {
        self.tasks.iter().any(|task| task.replay.is_some_and(|it| it.is_behind))
    }

    /// Returns all entries, sorted by component and index.
    pub fn tasks(&self) -> &[TaskEntry] {
        &self.tasks
    }

    /// Returns the entries of one component, sorted by index.
    pub fn tasks_of(&self, component: &str) -> &[TaskEntry] {
        let rest = &self.tasks[self.tasks.partition_point(|task| task.component.as_str() < component)..];
        &rest[..rest.partition_point(|task| task.component == component)]
    }

    /// Returns the entries of the saved tasks whose keys now belong to task `index` of a component of `topology`. For
    /// an unkeyed component that has been rescaled, returns the entries of all its saved tasks.
    pub fn predecessors<'a>(
        &'a self,
        topology: &Checked,
        component: usize,
        index: u16,
    ) -> impl Iterator<Item = &'a TaskEntry> + use<'a> {
        let name = topology.component(component).stored_name();
        let count = topology.tasks_of(component).count();
        let before = self.components.iter().find(|old| old.name == name).map_or(count, |old| old.tasks.max(1));
        let is_keyed =
            matches!(topology.keying(component), Keying::Keyed { fields: 1.. } | Keying::PartialKeyed { .. });
        let groups = key_groups_of_task(self.key_groups, count, index);
        self.tasks_of(name).iter().filter(move |task| {
            let old = key_groups_of_task(self.key_groups, before, task.index);
            if before == count {
                task.index == index
            } else {
                !is_keyed || old.start < groups.end && groups.start < old.end
            }
        })
    }

    /// Returns the key groups that task `index` of a component of `topology` takes from its predecessors.
    pub fn inherited_groups(&self, topology: &Checked, component: usize, index: u16) -> Range<u16> {
        let name = topology.component(component).stored_name();
        let count = topology.tasks_of(component).count();
        let is_same = self.components.iter().any(|old| old.name == name && old.tasks == count);
        if is_same { 0..u16::MAX } else { key_groups_of_task(self.key_groups, count, index) }
    }

    /// Returns a reader of the key groups that belong to task `index` of a component of `topology`.
    ///
    /// The component may have had another number of tasks, provided that [`check`](Self::check) accepts `topology`.
    pub fn read_state(&self, store: Arc<dyn Store>, topology: &Checked, component: usize, index: u16) -> SectionReader {
        let name = topology.component(component).stored_name();
        let count = topology.tasks_of(component).count();
        let saved = self.tasks_of(name).iter();
        let old = self.components.iter().find(|old| old.name == name);
        if let Some(table) = old.and_then(|old| old.tables.get(VIEW_SETTING)) {
            let fits = index == 0 && super::fit::view_table(topology, component).as_ref() == Some(table);
            return SectionReader::over(store, saved.filter(|_| fits).map(|task| &task.state), None);
        }
        if self.components.iter().any(|old| old.name == name && old.tasks == count) {
            return SectionReader::over(store, saved.filter(|task| task.index == index).map(|task| &task.state), None);
        }
        let groups = key_groups_of_task(topology.topology().key_groups, count, index);
        let sections = saved.map(|task| &task.state).filter(|section| section.overlaps(&groups));
        SectionReader::over(store, sections, Some(groups.clone()))
    }

    /// Returns the names of the files that other checkpoints may share, apart from those that index files list.
    pub fn run_files(&self) -> BTreeSet<String> {
        let sections = self.tasks.iter().flat_map(|task| task.runs.sections().chain(&task.runs.pending));
        let owed = self.tasks.iter().flat_map(|task| &task.owed).map(|it| &it.staged);
        let rejected = self.shadow.iter().flat_map(|shadow| &shadow.rejected);
        let indexes = self.indexes().map(|index| &index.section);
        sections.chain(owed).chain(rejected).chain(indexes).flat_map(Section::files).cloned().collect()
    }

    /// Iterates over the index files of all runs.
    pub(crate) fn indexes(&self) -> impl Iterator<Item = &RunIndex> {
        self.tasks.iter().flat_map(|task| task.runs.indexes())
    }

    /// Returns the lowest format number that can represent the manifest. An older release then refuses a manifest,
    /// instead of ignoring what it does not know.
    pub(super) fn format(&self) -> u16 {
        let abandoned = self.abandoned.iter().flat_map(|it| &it.tasks);
        if self.tasks.iter().any(TaskEntry::has_backlog) {
            FORMAT_WITH_BACKLOG
        } else if self.tasks.iter().chain(abandoned).any(TaskEntry::has_large_files) {
            FORMAT_WITH_LARGE_FILES
        } else if self.tasks.iter().all(|task| task.runs.is_empty()) {
            FORMAT
        } else {
            FORMAT_WITH_RUNS
        }
    }

    /// Stores the manifest, and returns the entry for the head.
    pub(crate) async fn write(&self, store: &dyn Store) -> Result<Checkpoint, StoreError> {
        let mut writer = SectionWriter::named(self.id, "manifest".to_owned());
        writer.push(KeyGroup::NONE, &self.encode()?);
        let (manifest, mut parts) = writer.finish_in_files();
        let format = self.format();
        for part in &mut parts {
            part.format = format;
        }
        try_join_all(parts.iter().map(|part| part.upload(store))).await?;
        let Self { id, topology_version, taken_at_ms, duration_ms, .. } = *self;
        // A backlog passes, so it must not make the masters refuse an update.
        let format = Some(format.min(FORMAT_WITH_LARGE_FILES)).filter(|it| *it > FORMAT_WITH_RUNS);
        let owes_output = self.tasks.iter().flat_map(|task| &task.owed).any(|it| !it.is_committed);
        Ok(Checkpoint {
            id,
            topology_version,
            taken_at_ms,
            duration_ms,
            bytes: self.bytes(),
            manifest,
            format,
            owes_output,
        })
    }

    pub(super) fn encode(&self) -> Result<Vec<u8>, StoreError> {
        serde_json::to_vec(self).map_err(StoreError::permanent)
    }

    pub(super) fn decode(json: &[u8]) -> Result<Self, StoreError> {
        let invalid = |cause: &dyn std::fmt::Display| damaged(format_args!("the manifest is damaged: {cause}"));
        let manifest: Self = serde_json::from_slice(json).map_err(|error| invalid(&error))?;
        let is_sorted = manifest.tasks.is_sorted_by_key(|task| (&task.component, task.index));
        if is_sorted { Ok(manifest) } else { Err(invalid(&"its tasks are out of order")) }
    }
}
