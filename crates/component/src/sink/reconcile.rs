//! Decides when a sink has written a complete result, and reports the stale keys of its target.
//!
//! A task whose input starts empty saves the keys of its first output in the checkpoint. If every task has such an entry
//! and all sources have loaded their input, those keys are the whole result. The first task reads them from the
//! committed manifest, so tasks need not wait for each other.

use std::time::Duration;

use squall_engine::state::encode_value;
use squall_types::Value;
use squall_types::topology::rebuild::{DELETE_STALE, Difference, SINK_OUTPUT, SinkOutput};
use squall_types::topology::{Component, Kind};

use super::findings::{self, Finding};
use super::parts::PartWriter;
use super::writer::size;
use super::{Chunk, CompleteResult, SinkCheckpoints, SinkError};
use crate::checkpoint::LaneReport;
use crate::checkpoint::format::{self, Head, Manifest, Section, SectionWriter, TargetEntry};
use crate::checkpoint::rebuild::{Mode, STALE_KEYS, mode_of, since_of};
use crate::health::{HealthReporter, Severity};
use crate::task::TaskInfo;

/// Keys are uploaded in parts of this size.
const PART_BYTES: usize = 1 << 20;
/// The status of a cluster forgets an issue that is not raised again.
pub(super) const REPORT_EVERY: Duration = Duration::from_secs(120);

/// The state of one task of a sink that can compare its target.
pub(super) struct Reconciler {
    checkpoints: SinkCheckpoints,
    health: HealthReporter,
    output: SinkOutput,
    /// The next entry, without its keys.
    entry: TargetEntry,
    /// The number of the next barrier.
    next: u64,
    /// Whether no barrier has followed a row of this result yet.
    collects: bool,
    /// Whether the task has saved keys at the last barrier.
    has_saved: bool,
    keys: Vec<Value>,
    bytes: usize,
    parts: Option<PartWriter>,
}

/// Returns the components whose rows can reach a task.
fn upstream(info: &TaskInfo) -> Vec<&Component> {
    info.topology.as_deref().map_or_default(|topology| format::upstream(topology, &info.component))
}

impl Reconciler {
    /// Returns `None` for a sink that does not look for stale keys.
    pub fn new(checkpoints: &SinkCheckpoints, health: HealthReporter) -> Option<Self> {
        let SinkCheckpoints { participant, info, .. } = checkpoints;
        let output = SINK_OUTPUT.get(&info.config)?;
        let manifest = participant.generation().manifest.as_ref();

        // The windows before a shortened replay are meant to stay.
        let is_shortened = since_of(info).is_some();
        let is_whole = info
            .rebuild
            .as_ref()
            .is_some_and(|it| it.mode == Mode::Rewrite && it.difference != Difference::ChangedRows);
        let ends_rebuild = is_whole && !(is_shortened && output.has_windows);
        let is_recent = |before: u64| manifest.is_none_or(|it| it.topology_version <= before.saturating_add(1));

        let entry = TargetEntry {
            name: output.reconciles.clone()?,
            ends_rebuild,
            is_shortened,
            deletes: DELETE_STALE.get(&info.config).is_some_and(|before| ends_rebuild || is_recent(before)),
            ..TargetEntry::default()
        };
        let mut this = Self {
            checkpoints: checkpoints.clone(),
            health,
            output,
            entry,
            next: participant.generation().first_checkpoint,
            collects: false,
            has_saved: false,
            keys: Vec::new(),
            bytes: 0,
            parts: None,
        };

        let starts_empty = this.output.follows_snapshots && manifest.is_none_or(|it| this.precedes_load(it));
        this.collects = this.entry.ends_rebuild || starts_empty;

        let saved = manifest.filter(|_| !this.collects).and_then(|it| this.entries(it).nth(info.index).flatten());
        if let Some(saved) = saved {
            this.entry.stale.clone_from(&saved.stale);
            this.entry.next_step.clone_from(&saved.next_step);
            this.entry.identity.clone_from(&saved.identity);
        }

        this.report();
        Some(this)
    }

    /// Iterates over the sink's tasks, and gives the entry of each that is about the present target.
    fn entries<'a>(&self, manifest: &'a Manifest) -> impl Iterator<Item = Option<&'a TargetEntry>> {
        let tasks = manifest.tasks_of(self.checkpoints.info.stored_name()).iter();
        tasks.map(|task| task.target.as_deref().filter(|entry| entry.name == self.entry.name))
    }

    /// Returns the keys of all tasks, unless one has written rows at an earlier checkpoint.
    fn sections(&self, manifest: &Manifest) -> Option<Vec<Section>> {
        let sections: Option<Vec<_>> = self.entries(manifest).map(|entry| entry?.keys.clone()).collect();
        sections.filter(|sections| !sections.is_empty())
    }

    fn is_loaded(&self, manifest: &Manifest) -> bool {
        let sources = upstream(&self.checkpoints.info).into_iter().filter(|it| it.kind == Kind::Spout);
        let mut tasks = sources.map(|source| manifest.tasks_of(source.stored_name()));

        self.entries(manifest).flatten().any(|entry| entry.ends_rebuild)
            || tasks.all(|tasks| !tasks.is_empty() && tasks.iter().all(|task| task.has_loaded))
    }

    /// Returns `true` if the sink had received no row of its present input at a checkpoint.
    fn precedes_load(&self, manifest: &Manifest) -> bool {
        let is_new = upstream(&self.checkpoints.info).iter().all(|it| manifest.tasks_of(it.stored_name()).is_empty());
        let has_no_rows = self.sections(manifest).is_some_and(|sections| sections.iter().all(Section::is_empty));

        is_new || has_no_rows && !self.is_loaded(manifest)
    }

    /// Records the keys of rows that the sink is about to write.
    pub async fn add(&mut self, chunk: &Chunk) -> Result<(), String> {
        if !self.collects {
            return Ok(());
        }

        let before = self.keys.len();
        for row in chunk.values.chunks_exact(chunk.schema.fields().len()) {
            self.keys.extend(self.output.key.iter().map(|column| row[*column].clone()));
        }

        self.bytes += size(&self.keys[before..]);
        if self.bytes >= PART_BYTES { self.upload().await } else { Ok(()) }
    }

    async fn upload(&mut self) -> Result<(), String> {
        let SinkCheckpoints { participant, info, .. } = &self.checkpoints;
        let parts = self.parts.get_or_insert_with(|| {
            let section =
                SectionWriter::named(participant.generation().id(self.next), format!("keys{}", info.task.get()));
            PartWriter::new(section, participant.store().clone(), self.health.clone())
        });

        self.bytes = 0;
        let encoded = encode_value(&std::mem::take(&mut self.keys)).map_err(|error| error.to_string())?;
        parts.push(vec![encoded.into()]).await
    }

    /// Returns the task's entry for a checkpoint, unless it has nothing to save.
    pub async fn save(&mut self, checkpoint: u64) -> Result<Option<Box<TargetEntry>>, String> {
        debug_assert!(
            !self.collects || checkpoint == self.next,
            "the files of the keys are named after their checkpoint"
        );
        if !self.keys.is_empty() {
            self.upload().await?;
        }

        let (section, files) = self.parts.take().map_or_default(PartWriter::finish);
        self.checkpoints.participant.upload(files);

        self.next = checkpoint + 1;
        self.has_saved = self.collects;
        self.collects &= section.is_empty() && !self.entry.ends_rebuild;

        let entry = TargetEntry { keys: self.has_saved.then_some(section), ..self.entry.clone() };
        self.entry.ends_rebuild = false;
        Ok((self.has_saved || entry.stale.is_some() || entry.identity.is_some()).then(|| Box::new(entry)))
    }

    /// Returns the result that a checkpoint of this generation writes, if it is complete and this task must compare it.
    pub async fn result_of(&mut self, checkpoint: u64) -> Result<Option<CompleteResult>, SinkError> {
        if !self.has_saved || self.checkpoints.info.index > 0 {
            return Ok(None);
        }

        // No further checkpoint begins before this task has committed.
        let participant = &self.checkpoints.participant;
        let head = Head::read(&**participant.store()).await.map_err(SinkError::retry)?;
        let latest =
            head.and_then(|(_, head)| head.latest).filter(|it| it.id == participant.generation().id(checkpoint));
        let latest = latest.ok_or_else(|| SinkError::retry("another process has taken over this task"))?;
        let manifest = Manifest::read(participant.store().clone(), &latest).await.map_err(SinkError::retry)?;

        let result = self.result_in(&manifest);
        let may_follow = result.is_none() && self.precedes_load(&manifest);
        if result.is_none() && !may_follow && self.entry.deletes {
            self.record(Some(findings::unknown("the first load took several checkpoints")));
        }

        if !may_follow {
            self.collects = false;
            self.keys.clear();
            self.parts = None;
        }
        Ok(result)
    }

    /// Like [`result_of`](Self::result_of), for a checkpoint whose manifest is known.
    pub fn result_in(&self, manifest: &Manifest) -> Option<CompleteResult> {
        let sections = self.sections(manifest).filter(|_| self.is_loaded(manifest))?;
        let is_shortened = self.entries(manifest).flatten().any(|entry| entry.is_shortened);

        // The key of a row that was rejected before the sink is unknown, so any key could be one.
        let has_rejected = |it: &&Component| manifest.tasks_of(it.stored_name()).iter().any(|task| task.has_rejected);
        let rejecter = upstream(&self.checkpoints.info).into_iter().find(has_rejected).map(|it| it.id.clone());

        Some(CompleteResult {
            sections,
            // A later version may repeat the commit in another database.
            deletes_stale: DELETE_STALE.is_set(&self.checkpoints.info.config)
                && self.entries(manifest).flatten().all(|entry| entry.deletes)
                && !is_shortened
                && rejecter.is_none(),
            is_shortened,
            rejecter,
            has_windows: self.output.has_windows,
            key: self.output.key.clone(),
            checkpoint: manifest.id,
            store: self.checkpoints.participant.store().clone(),
        })
    }

    /// Compares the target that the task has opened with that of the restored checkpoint.
    pub fn set_identity(&mut self, identity: String) {
        let before = self.entry.identity.replace(identity);
        if before.is_some() && before != self.entry.identity {
            self.record(Some(findings::replaced()));
        }
    }

    /// Records that the target has refused rows of a complete result, unless there is another finding.
    pub fn set_refused(&mut self, rows: usize) {
        if self.has_saved && self.entry.stale.is_none() && mode_of(&self.checkpoints.info) == Some(Mode::Rewrite) {
            self.record(findings::refused(rows));
        }
    }

    /// Replaces the finding about the target.
    pub fn record(&mut self, finding: Option<Finding>) {
        let (stale, next_step) = finding.map(|it| (it.cause, it.next_step)).unzip();
        self.entry.next_step = next_step;

        // The finding needs a checkpoint, even if the one that it follows was the last.
        if self.entry.stale != stale {
            self.entry.stale = stale;
            self.checkpoints.participant.report(LaneReport::Request);
        }
        self.report();
    }

    /// Returns `true` if the task's next commit may need the keys in the latest checkpoint.
    pub fn needs_manifest(&self) -> bool {
        self.collects || self.has_saved
    }

    pub fn has_stale_keys(&self) -> bool {
        self.entry.stale.is_some()
    }

    pub fn report(&self) {
        let next_step = self.entry.next_step.as_deref().unwrap_or_default();
        match &self.entry.stale {
            Some(cause) => self.health.raise(Severity::Amber, STALE_KEYS, cause, next_step),
            None => self.health.resolve(STALE_KEYS),
        }
    }
}
