//! The spout that drives a [`Source`](super::Source).

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use squall_engine::ledger::FailureKind;

use super::SourceSettings;
use super::erased::{DynSource, SourceFactory};
use super::rebuild::{Rebuild, open_replay};
use super::shadow::Shadow;
use super::shared::Shared;
use super::task::{RESTARTED, Task};
use super::window::Root;
use crate::api::{Boxed, Declarer, Next, Result, Spout, SpoutCollector, SpoutContext};
use crate::checkpoint::format::TaskEntry;
use crate::checkpoint::{Rewindable, SaveOutcome};

/// Adapts a source to the [`Spout`] trait.
pub(crate) struct SourceSpout {
    /// The source, until it is open.
    source: Option<Box<dyn DynSource>>,
    task: Option<Task>,
    /// Set until the first barrier, if the generation begins with a rebuild.
    rebuild: Option<Box<Rebuild>>,
    /// Set instead of `task` if the generation is a round of a shadow, and the source is replayed.
    shadow: Option<Box<Shadow>>,
    make: SourceFactory,
    settings: SourceSettings,
    shared: Arc<Shared>,
}

impl SourceSpout {
    pub fn new(make: SourceFactory, settings: SourceSettings, shared: Arc<Shared>) -> Self {
        Self { source: Some(make()), task: None, rebuild: None, shadow: None, make, settings, shared }
    }
}

impl Spout for SourceSpout {
    type Id = Root;

    fn declare(&self, streams: &mut Declarer) {
        self.source.iter().for_each(|source| super::declare_streams(source.fields(), &self.settings, streams));
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result {
        if let Some(slice) = context.info.rebuild.as_ref().and_then(|part| part.slice)
            && let Some(replay) = open_replay(&self.make, &self.settings, &self.shared, context)?
        {
            self.shadow = Some(Box::new(Shadow::new(replay, context.clock(), slice)));
            return Ok(());
        }

        let source = self.source.take().ok_or("the source is already open")?;
        let task = self.task.insert(Task::open(source, &self.settings, self.shared.clone(), context)?);
        if self.shared.restarted_with_unacked_rows.load(Relaxed) {
            task.halt(RESTARTED);
        }

        self.rebuild = Rebuild::open(task, &self.make, context)?.map(Box::new);
        Ok(())
    }

    fn next(&mut self, out: &mut SpoutCollector<'_, Root>) -> Result<Next> {
        Ok(match (&mut self.task, &mut self.rebuild) {
            (Some(task), None) => task.next(out),
            (Some(task), Some(rebuild)) => rebuild.next(task, out),
            (None, _) => self.shadow.as_mut().map_or(Next::Done, |shadow| shadow.next(out)),
        })
    }

    fn ack(&mut self, root: Root) {
        self.task.iter_mut().for_each(|task| task.ack(root));
    }

    fn fail_with(&mut self, root: Root, kind: FailureKind, error: Option<Arc<str>>) {
        self.task.iter_mut().for_each(|task| task.fail(root, kind, error.as_deref()));
    }

    fn activate(&mut self) {
        if let Some(task) = &mut self.task {
            task.draining = false;
            task.begin_first_load();
            task.source.set_active(true);
        }
    }

    fn deactivate(&mut self) {
        if let Some(task) = &mut self.task {
            task.source.set_active(false);
        }
    }

    fn drain(&mut self) -> bool {
        self.task.iter_mut().for_each(|task| task.draining = true);
        self.task.as_ref().is_some_and(|task| !task.is_drained())
    }

    fn close(&mut self) {
        self.rebuild.iter_mut().for_each(|rebuild| rebuild.close());
        if let Some(shadow) = &mut self.shadow {
            shadow.replay.close();
        }
        if let Some(task) = &mut self.task {
            task.closed = true;
            task.source.close();
        }
    }

    fn closing(&mut self) -> Option<Boxed<'static, ()>> {
        let health = self.task.take()?.fatal.clone();
        let positions = self.shared.positions.clone();
        Some(Box::pin(async move { positions.save_on_close(&health).await }))
    }

    fn abandoned(&self) -> Option<u64> {
        Some(self.task.as_ref().map_or(0, |task| task.source.abandoned()))
    }

    fn root_rows(root: &Root) -> usize {
        root.rows
    }

    fn pending_rows(&self) -> Option<usize> {
        self.task.as_ref().map(|task| task.window.in_flight())
    }

    fn times_out(&self) -> bool {
        self.settings.replay
    }

    fn rewindable(&mut self) -> Option<&mut dyn Rewindable> {
        if self.shadow.is_some() {
            return self.shadow.as_deref_mut().map(|shadow| shadow as &mut dyn Rewindable);
        }
        if self.rebuild.is_some() {
            return Some(self);
        }
        self.task.as_mut().map(|task| task as &mut dyn Rewindable)
    }
}

/// Applies until the first barrier of a rebuild.
impl Rewindable for SourceSpout {
    fn restore(&mut self, tasks: &[TaskEntry]) -> Result<(), String> {
        self.rebuild.as_ref().zip(self.task.as_mut()).map_or(Ok(()), |(rebuild, task)| rebuild.restore(task, tasks))
    }

    fn open_transaction(&self) -> Option<u64> {
        self.rebuild.as_ref()?.progress(self.task.as_ref()?)
    }

    fn hold(&mut self) -> bool {
        // The lane asks before the load has begun, and the task must then keep reading.
        let may_hold = |task: &&mut Task| task.has_loaded || task.open_transaction().is_some() || task.is_finished();
        self.task.as_mut().filter(may_hold).is_none_or(Rewindable::hold)
    }

    fn save(&mut self, entry: &mut TaskEntry) -> SaveOutcome {
        let Some(task) = &mut self.task else { return SaveOutcome::Halted };

        let outcome = task.save(entry);
        self.rebuild.take().into_iter().for_each(|rebuild| rebuild.finish(task, entry));
        outcome
    }

    fn commit(&mut self) {}
}
