//! A source task's part in a [rebuild](crate::checkpoint::rebuild) after the switch, or without a shadow.
//!
//! A [`Replay`] reads the history, and is dropped at the first barrier. The live instance of the source waits at the old
//! positions meanwhile, so it confirms nothing and needs no way to seek.

use std::time::Duration;

use squall_types::Timestamp;
use squall_types::codes::REBUILDING;

use super::SourceSettings;
use super::erased::SourceFactory;
use super::replay::Replay;
use super::shared::Shared;
use super::task::Task;
use super::window::Root;
use crate::api::{FailureExt as _, Next, Result, SpoutCollector, SpoutContext};
use crate::checkpoint::Rewindable as _;
use crate::checkpoint::format::TaskEntry;
use crate::checkpoint::rebuild::Mode;
use crate::health::{HealthReporter, Severity};
use crate::metrics::Gauge;

const REPORT_EVERY: Duration = Duration::from_secs(1);
const FROM_NOW_ON: &str = "--from-now-on applies an edit only to later rows";
const NEXT_STEP: &str = "wait; output continues when the rebuild is finished";

/// The work of one task before the first barrier.
pub(super) struct Rebuild {
    mode: Mode,
    has_snapshot: bool,
    replay: Option<Replay>,
    health: HealthReporter,
    report_at: Timestamp,
    /// Keeps the masters from taking the long wait for a stall, or from scaling by it.
    in_snapshot: Option<Gauge>,
}

/// Opens the replay of a task, if it has one in its generation.
///
/// # Errors
/// Fails if the history cannot be read. Nothing has changed at that point, so an update is undone.
pub(super) fn open_replay(
    make: &SourceFactory,
    settings: &SourceSettings,
    shared: &std::sync::Arc<Shared>,
    context: &mut SpoutContext<'_>,
) -> Result<Option<Replay>> {
    let part = context.info.rebuild.as_ref().filter(|part| part.mode == Mode::Replay);
    let Some((part, participant)) = part.zip(shared.participant.as_ref()) else { return Ok(None) };

    let generation = participant.generation();
    let earlier = generation.shadow_manifest().map_or(&[][..], |it| it.tasks_of(context.info.stored_name()));
    let replay = Replay::open(make(), (settings, shared), (generation.tasks_before(part), earlier), context);
    Ok(Some(replay.map_err(|error| format!("cannot rebuild: {}; {FROM_NOW_ON}", error.describe()))?))
}

impl Rebuild {
    /// Returns `None` unless the `live` task takes part in a rebuild.
    ///
    /// # Errors
    /// Fails like [`open_replay`].
    pub fn open(live: &mut Task, make: &SourceFactory, context: &mut SpoutContext<'_>) -> Result<Option<Self>> {
        let Some((part, participant)) = context.info.rebuild.as_ref().zip(live.shared.participant.as_ref()) else {
            return Ok(None);
        };

        // The first barrier ends the rebuild, so it must not wait for a long interval.
        participant.request_after(Duration::ZERO);
        if part.mode != Mode::Compute {
            live.opening = None;
        }

        let mut rebuild = Self {
            mode: part.mode,
            has_snapshot: part.has_snapshot,
            replay: open_replay(make, &live.settings, &live.shared, context)?,
            health: context.health(),
            report_at: context.now() + REPORT_EVERY,
            in_snapshot: None,
        };
        if rebuild.replay.is_some() {
            rebuild.in_snapshot.insert(context.summed_gauge("in_snapshot")).set(1);
        }
        Ok(Some(rebuild))
    }

    /// Restores the `live` task, whose stored name has the entries `own`.
    pub fn restore(&self, live: &mut Task, own: &[TaskEntry]) -> Result<(), String> {
        live.restore(self.replay.as_ref().map_or(own, |replay| &replay.old))?;

        // The result would be empty, and yet count as complete.
        if self.mode == Mode::Stored && self.has_snapshot && !live.has_loaded {
            return Err(
                "cannot rebuild before the first snapshot is complete; wait for it, or use --reset on the source"
                    .to_owned(),
            );
        }
        Ok(())
    }

    /// Returns the number of records so far, or `None` once the barrier may pass.
    pub fn progress(&self, live: &Task) -> Option<u64> {
        // A barrier is reported as waiting for a source only with a count above zero.
        match &self.replay {
            Some(replay) => (!replay.is_finished()).then(|| replay.progress().0.max(1)),
            None if self.mode != Mode::Compute => None,
            None if live.has_loaded || live.is_finished() => live.open_transaction(),
            None => live.barrier.as_ref().map(|barrier| barrier.records.max(1)),
        }
    }

    pub fn next(&mut self, live: &mut Task, out: &mut SpoutCollector<'_, Root>) -> Next {
        self.report(live, out.now());

        match &mut self.replay {
            Some(replay) => replay.next(out),
            None if self.mode == Mode::Compute => live.next(out),
            None => Next::Wait,
        }
    }

    fn report(&mut self, live: &Task, now: Timestamp) {
        if now < self.report_at {
            return;
        }
        self.report_at = now + REPORT_EVERY;

        let total = self.replay.as_ref().map(|replay| replay.progress().1);
        let cause = match (self.progress(live), total) {
            (Some(read), Some(total @ 1..)) => format!("rebuilding: a task has replayed {read} of {total} records"),
            (Some(read @ 2..), None) => format!("rebuilding: {read} records are loaded"),
            _ => "rebuilding".to_owned(),
        };
        self.health.raise(Severity::Amber, REBUILDING, &cause, NEXT_STEP);
    }

    /// Completes the `entry` that the `live` task has saved at the first barrier.
    pub fn finish(self, live: &Task, entry: &mut TaskEntry) {
        self.health.resolve(REBUILDING);
        self.in_snapshot.iter().for_each(|gauge| gauge.set(0));
        let Some(replay) = self.replay else { return };

        // The second instance has removed the index that both share.
        live.shared.limiter().local_tasks.insert(live.index);

        // No task has its splits yet, and the coordinator may know them under another stored name.
        entry.floor = replay.old_floor();
        if live.index == 0 {
            entry.splits.extend(replay.old.into_iter().flat_map(|task| task.splits));
        }
    }

    /// Closes the second instance.
    pub fn close(&mut self) {
        if let Some(replay) = &mut self.replay {
            replay.close();
        }
    }
}
