//! Tells components whether their generation begins with a rebuild.
//!
//! A rebuild is the work before a generation's first barrier. Until that checkpoint commits, the latest one is still the
//! old version's, so a failure repeats the rebuild and a rollback finds the old state. A *shadow* can do most of that
//! work beforehand, beside the old version. It gives the generation a [head start](super::storage::HeadStart).

use std::sync::Arc;
use std::time::Duration;

pub use squall_types::topology::rebuild::Mode;
use squall_types::topology::rebuild::{Difference, PART, Part, REBUILD};
use squall_types::topology::{Checked, Component};
use squall_types::{Code, Timestamp};

use super::Generation;
use super::format::{Manifest, Section, SectionReader, TaskEntry};

use crate::rejected::ReadList;
use crate::store::Store;
use crate::task::TaskInfo;

/// A target has keys that are not in the sink's result.
pub(crate) const STALE_KEYS: Code = Code::new(9041);

/// A shadow takes a checkpoint after working for this long.
const SLICE: Duration = Duration::from_secs(5);

/// The start of the year 10000. As a watermark it closes every window, but does not end the input.
const AFTER_ALL_ROWS: i64 = 253_402_300_800_000_000;

impl Generation {
    /// Returns `true` in the round of a shadow that reads the bulk of the history.
    pub fn is_first_round(&self) -> bool {
        self.is_shadow && self.head_start.as_ref().is_none_or(|it| it.reached.is_none())
    }

    /// Returns the part of a component of `topology` in the rebuild with which this generation begins, if any.
    pub fn rebuild_part(&self, topology: &Checked, component: usize) -> Option<Part> {
        self.manifest.as_ref().filter(|manifest| manifest.precedes_rebuild(topology))?;

        let part = PART.get(&topology.component(component).config)?;
        let watermark = self.tasks_before(&part).iter().filter_map(|task| task.watermark).max();
        Some(Part { watermark, slice: self.is_shadow.then_some(SLICE), ..part })
    }

    /// Returns the checkpoint from which a bolt or a source restores its state.
    pub fn manifest_of(&self, topology: &Checked, component: usize) -> Option<&Manifest> {
        let mode = self.rebuild_part(topology, component).map(|part| part.mode);
        let is_computed = matches!(mode, Some(Mode::Compute | Mode::Replay));

        match self.shadow_manifest() {
            shadow if self.is_shadow => shadow,
            Some(shadow) if is_computed => Some(shadow),
            _ => self.manifest.as_ref(),
        }
    }

    /// Drops the references to the records that the shadow has rejected.
    pub fn forget_rejected(&mut self) {
        if let Some(round) = self.head_start.as_mut().and_then(|it| it.manifest.shadow.as_mut()) {
            round.rejected.clear();
        }
    }

    /// Iterates over all checkpoints whose state the generation reads.
    pub fn manifests(&self) -> impl Iterator<Item = &Manifest> {
        let reached = self.head_start.iter().flat_map(|it| &it.reached);
        self.manifest.iter().chain(self.shadow_manifest()).chain(reached)
    }

    /// Returns the latest checkpoint of the rebuild's shadow.
    pub fn shadow_manifest(&self) -> Option<&Manifest> {
        self.head_start.as_ref().map(|it| &it.manifest)
    }

    /// Returns `true` if a component needs the changes of the state that the old version has under its name.
    pub fn follows_old_state(&self, topology: &Checked, component: usize) -> bool {
        let Some(part) = self.rebuild_part(topology, component) else { return false };
        let own = topology.component(component);

        let is_reader = |it: &Component| PART.is_set(&it.config) && it.inputs.iter().any(|input| input.from == own.id);
        match part.mode {
            Mode::Stored => !own.keeps.is_empty() && topology.components().iter().any(is_reader),
            Mode::Rewrite => part.difference != Difference::Ignored,
            Mode::Compute | Mode::Replay | Mode::Mute => false,
        }
    }

    /// Returns `true` if the history is replayed to one of a component's inputs, although the component takes no
    /// part in the rebuild.
    pub fn is_bypassed(&self, topology: &Checked, component: usize, input: usize) -> bool {
        let sender = self.rebuild_part(topology, topology.source(component, input).component);
        sender.is_some_and(|it| it.is_shared || matches!(it.mode, Mode::Replay | Mode::Stored))
            && self.rebuild_part(topology, component).is_none()
    }

    /// Returns the entries that the old version has saved for a rebuilt component.
    pub fn tasks_before(&self, part: &Part) -> &[TaskEntry] {
        part.before.as_deref().map_or(&[], |name| self.tasks_of(name))
    }
}

/// Returns the highest watermark of a rebuild, given the one that the old version has `saved`.
pub fn ceiling(saved: Option<i64>) -> Timestamp {
    saved.map_or(Timestamp::MIN, |at| Timestamp::from_micros(at.min(AFTER_ALL_ROWS)))
}

pub(crate) fn mode_of(info: &TaskInfo) -> Option<Mode> {
    info.rebuild.as_ref().map(|part| part.mode)
}

pub(crate) fn since_of(info: &TaskInfo) -> Option<Timestamp> {
    info.rebuild.as_ref()?;
    REBUILD.get(&info.config)?.since.map(Timestamp::from_micros)
}

/// Returns the reader of a section with the records that a shadow has rejected.
pub(super) fn list_reader(store: Arc<dyn Store>, section: Section) -> ReadList {
    Arc::new(move || {
        let mut reader = SectionReader::new(store.clone(), &section);
        Box::pin(async move { Ok(reader.next().await?.map_or_default(|(_, bytes)| bytes)) })
    })
}
