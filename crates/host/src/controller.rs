//! The slot controller: starts the topology, applies placements, runs upgrade steps and stops it.
//!
//! It does no I/O, so the slot process and the simulation share it.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use squall_component::health::{Health, Issue, Stage};
use squall_component::program::StartError;
use squall_proto::{internal, v1};
use squall_runtime::transport::Acceptor;
use squall_runtime::{Applied, DeliveryStats, Misread, Slot};
use squall_types::cluster::{AssignmentVersion, Placement, Revision};

use crate::generations::{self, Generations, Setup};
use crate::{ControllerChange, Ended, Part, Wanted};

type Work<T> = Pin<Box<dyn Future<Output = T>>>;

/// The state of the controller.
enum State {
    /// The process is waiting for its first desired state.
    Waiting,
    /// The process started while an upgrade had paused its version. It runs the topology only if that version resumes.
    Held,
    /// Components are being prepared.
    Starting { work: Work<Result<Slot, StartError>>, placement: Placement },
    /// The topology runs, and is applying a newer placement.
    Applying { work: Work<(Box<Slot>, Result<Applied, StartError>)>, placement: Placement },
    /// The topology runs. Any spouts in this slot are watched until they are done.
    Running { slot: Box<Slot>, spouts: Spouts, placement: Placement, done: AssignmentVersion },
    /// The slot is draining.
    Stopping(Work<DeliveryStats>),
    /// The topology has checkpoints. The process stays in this state until it ends.
    Generations(Box<Generations>),
}

/// The state of the spouts in this slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Spouts {
    /// The slot has none.
    Elsewhere,
    /// The spouts are emitting.
    Emit,
    /// The spouts have finished, and all their rows are processed.
    Done,
}

impl Spouts {
    fn of(slot: &Slot) -> Self {
        if slot.runs_spouts() { Self::Emit } else { Self::Elsewhere }
    }
}

/// The process's progress in an upgrade.
#[derive(Default)]
struct Upgrade {
    /// The slot's part in the upgrade step that it has started.
    part: Option<Part>,
    /// The work in progress for that step.
    work: Option<Work<Result<(), Misread>>>,
    /// The newest completed step.
    upgraded: Revision,
    /// The reason why the old version's state cannot be read, or empty.
    misread: String,
}

impl Upgrade {
    /// Records the result of the current part's work.
    fn done(&mut self, result: Result<(), Misread>) {
        self.work = None;
        match (result, &self.part) {
            (Ok(()), Some(part)) => self.upgraded = part.step(),
            (Ok(()), None) => {}
            (Err(Misread(why)), _) => {
                tracing::error!(code = %squall_types::codes::STATE_UNREADABLE, "cannot restore the previous version's keyed state: {why}");
                self.misread = why;
            }
        }
    }

    /// Starts the slot's part in an upgrade step, unless it has already started. `None` means that the upgrade is over,
    /// and reopens closed spouts.
    fn begin(&mut self, slot: &Slot, part: Option<&Part>) {
        if self.part.as_ref() == part {
            return;
        }
        let closed = matches!(self.part, Some(Part::Close(_) | Part::Keep(_)));
        (self.part, self.work, self.misread) = (part.cloned(), None, String::new());
        match part {
            Some(Part::Close(_)) => {
                let closing = slot.close_spouts();
                self.work = Some(Box::pin(async move {
                    closing.await;
                    Ok(())
                }));
            }
            Some(Part::Rest(_)) => {
                let resting = slot.rests();
                self.work = Some(Box::pin(async move {
                    resting.await;
                    Ok(())
                }));
            }
            Some(Part::Keep(step)) => {
                slot.keep(*step);
                self.upgraded = *step;
            }
            Some(Part::Take(step, source_slots)) if source_slots.iter().all(|(_, address)| !address.is_empty()) => {
                self.work = Some(Box::pin(slot.inherit(*step, source_slots.clone())));
            }
            // Some addresses are not known yet, so wait for later orders.
            Some(Part::Take(..)) => {}
            None if closed => slot.reopen(),
            None => {}
        }
    }
}

/// An event for [`SlotController::take`].
pub struct ControllerEvent(Event);

enum Event {
    Started(Result<Box<Slot>, StartError>),
    Applied(Box<Slot>, Result<Applied, StartError>),
    Finished,
    Stepped,
    Upgraded(Result<(), Misread>),
    Stopped(DeliveryStats),
    Generations(generations::Event),
}

/// Controls the topology of one slot process.
pub struct SlotController {
    wanted: Option<Wanted>,
    state: State,
    /// The newest assignment whose migration step is complete.
    done: AssignmentVersion,
    upgrade: Upgrade,
    /// The last known progress of state transfers.
    handed: u64,
    /// The drain time of a stop request that arrived during other work.
    stop: Option<Duration>,
    /// Whether the spouts may emit. Unset until the topology runs.
    active: Option<bool>,
    /// The health of the slot, readable while it starts and stops.
    pub(super) health: Health,
}

impl Default for SlotController {
    /// Creates a controller that waits for its first desired state.
    fn default() -> Self {
        let (done, upgrade) = (AssignmentVersion::ZERO, Upgrade::default());
        let health = Health::default();
        Self { wanted: None, state: State::Waiting, done, upgrade, handed: 0, stop: None, active: None, health }
    }
}

impl SlotController {
    /// Returns `true` until the first desired state arrives.
    pub const fn waits(&self) -> bool {
        matches!(self.state, State::Waiting)
    }

    /// Returns `true` if the topology runs and no stop was requested.
    pub const fn runs(&self) -> bool {
        matches!(self.state, State::Running { .. } | State::Applying { .. } | State::Generations(_)) && !self.ends()
    }

    /// Returns `true` if the topology is stopping, or a stop was requested.
    pub const fn ends(&self) -> bool {
        match &self.state {
            State::Generations(generations) => generations.is_stopping(),
            state => matches!(state, State::Stopping(_)) || self.stop.is_some(),
        }
    }

    /// Returns the slot, unless it is starting, stopping or applying a placement.
    pub const fn slot(&self) -> Option<&Slot> {
        match &self.state {
            State::Running { slot, .. } => Some(slot),
            State::Generations(generations) => generations.slot(),
            _ => None,
        }
    }

    /// Returns the current placement.
    pub const fn placement(&self) -> Option<&Placement> {
        match &self.state {
            State::Running { placement, .. } => Some(placement),
            _ => None,
        }
    }

    /// Sets the desired state. Returns `true` if the caller must now start the topology with [`begin`](Self::begin).
    pub fn want(&mut self, wanted: Wanted) -> bool {
        let rests = matches!(wanted.part, Some(Part::Close(_) | Part::Keep(_)));
        let begins = matches!(self.state, State::Waiting | State::Held) && !rests;
        if matches!(self.state, State::Waiting) && rests {
            self.state = State::Held;
        }
        self.wanted = Some(wanted);
        self.follow();
        begins
    }

    /// Starts the topology with this placement. `work` prepares its components.
    pub fn begin(&mut self, placement: Placement, work: impl Future<Output = Result<Slot, StartError>> + 'static) {
        self.state = State::Starting { work: Box::pin(work), placement };
    }

    /// Starts a topology with checkpoints, instead of [`begin`](Self::begin). Returns the process's only acceptor.
    pub fn begin_generations(&mut self, setup: Setup, wanted: Wanted) -> Arc<dyn Acceptor> {
        self.active = Some(wanted.active);
        let generations = Generations::new(setup, wanted, self.health.clone());
        let acceptor = generations.acceptor();
        self.state = State::Generations(Box::new(generations));
        acceptor
    }

    /// Returns the metrics of all generations, if the topology has checkpoints.
    pub fn generation_stats(&self) -> Option<v1::SlotStats> {
        match &self.state {
            State::Generations(generations) => Some(generations.stats()),
            _ => None,
        }
    }

    /// Waits for the next event to pass to [`take`](Self::take). Cancel safe.
    pub async fn next(&mut self) -> ControllerEvent {
        let Self { state, upgrade, .. } = self;
        ControllerEvent(tokio::select! {
            biased;
            event = at_work(state) => event,
            Some(done) = OptionFuture::from(upgrade.work.as_mut()) => Event::Upgraded(done),
        })
    }

    /// Handles an event.
    ///
    /// # Errors
    /// Fails if the topology cannot start or apply a placement.
    pub fn take(&mut self, next_event: ControllerEvent) -> Result<Option<ControllerChange>, StartError> {
        match next_event.0 {
            Event::Started(started) => return Ok(Some(self.started(started?))),
            Event::Applied(slot, applied) => return Ok(self.applied(slot, applied?).map(ControllerChange::Ended)),
            Event::Finished => {
                tracing::info!("all spouts are done");
                if let State::Running { spouts, .. } = &mut self.state {
                    *spouts = Spouts::Done;
                }
            }
            Event::Stepped => {
                if let State::Running { slot, done, .. } = &mut self.state {
                    (*done, self.done) = (slot.done(), slot.done());
                }
            }
            Event::Generations(event) => {
                if let State::Generations(generations) = &mut self.state {
                    return Ok(generations.take(event));
                }
            }
            Event::Upgraded(result) => self.upgrade.done(result),
            Event::Stopped(stats) => {
                return Ok(Some(ControllerChange::Ended(if stats.hung.is_empty() {
                    Ended::Whole
                } else {
                    Ended::Hung
                })));
            }
        }
        Ok(None)
    }

    /// Moves a running topology towards the desired state.
    fn follow(&mut self) {
        let Some(wanted) = &self.wanted else { return };
        if matches!(self.state, State::Running { .. } | State::Generations(_)) {
            self.active = Some(wanted.active);
        }
        if let State::Generations(generations) = &mut self.state {
            return generations.want(wanted.clone());
        }
        match std::mem::replace(&mut self.state, State::Waiting) {
            State::Running { slot, placement, .. } if placement != wanted.placement => {
                set_active(&slot, wanted.active);
                self.state = apply(slot, wanted.placement.clone());
            }
            State::Running { slot, spouts, placement, done } => {
                set_active(&slot, wanted.active);
                self.upgrade.begin(&slot, wanted.part.as_ref());
                self.state = State::Running { slot, spouts, placement, done };
            }
            state => self.state = state,
        }
    }

    fn started(&mut self, slot: Box<Slot>) -> ControllerChange {
        tracing::info!("running");
        let (acceptor, monitor, spouts) = (slot.acceptor(), slot.monitor(), Spouts::of(&slot));
        if let State::Starting { placement, .. } = &self.state {
            self.state = State::Running { slot, spouts, placement: placement.clone(), done: self.done };
        }
        match self.stop.take() {
            Some(drain) => _ = self.stop(drain),
            // Applies the orders that arrived while components were being prepared.
            None => self.follow(),
        }
        ControllerChange::Runs { acceptor, monitor }
    }

    fn applied(&mut self, slot: Box<Slot>, applied: Applied) -> Option<Ended> {
        if let State::Applying { placement, .. } = &self.state {
            // The new placement may have added or removed spouts.
            let (placement, spouts) = (placement.clone(), Spouts::of(&slot));
            self.state = State::Running { slot, spouts, placement, done: self.done };
        }
        if applied == Applied::Restart {
            tracing::info!("executors were reassigned; the slot restarts with the remaining ones");
            return self.stop(Duration::ZERO);
        }
        match self.stop.take() {
            Some(drain) => return self.stop(drain),
            None => self.follow(),
        }
        None
    }

    /// Stops the topology, and gives rows in flight `drain` to finish. Returns `None` if that takes time.
    pub fn stop(&mut self, drain: Duration) -> Option<Ended> {
        match std::mem::replace(&mut self.state, State::Waiting) {
            State::Waiting | State::Held => return Some(Ended::Whole),
            State::Running { slot, .. } => {
                tracing::info!(?drain, "stopping");
                self.state = State::Stopping(Box::pin(slot.drain(drain)));
            }
            busy @ (State::Starting { .. } | State::Applying { .. }) => {
                self.state = busy;
                self.stop = Some(drain);
            }
            stopping @ State::Stopping(_) => self.state = stopping,
            State::Generations(mut generations) => {
                let ended = generations.stop(drain);
                self.state = State::Generations(generations);
                return ended;
            }
        }
        None
    }

    /// Returns the current heartbeat, without the address, or `None` before the first orders.
    pub fn next_beat(&mut self) -> Option<internal::Beat> {
        let phase = match &self.state {
            State::Waiting => return None,
            State::Starting { .. } | State::Held => internal::Phase::Starting,
            State::Running { spouts: Spouts::Done, .. } => internal::Phase::Finished,
            State::Running { .. } | State::Applying { .. } => internal::Phase::Running,
            State::Stopping(_) => internal::Phase::Stopping,
            State::Generations(generations) => generations.phase(),
        };
        let text = match (&self.state, phase) {
            (State::Held, _) => "paused during an upgrade; starts if the upgrade is rolled back",
            (_, internal::Phase::Finished) => "all its spouts are done",
            _ => "",
        };
        Some(self.beat_with(phase, text))
    }

    /// Returns a heartbeat with the given phase and text.
    pub fn beat_with(&mut self, phase: internal::Phase, text: &str) -> internal::Beat {
        let mut unreached = Vec::new();
        if let State::Running { slot, .. } = &self.state {
            self.handed = slot.handed();
            unreached = slot.unreached();
        }
        let mut beat = internal::Beat {
            phase: phase.into(),
            address: String::new(),
            assignment_version: self.wanted.as_ref().map_or(0, |wanted| wanted.placement.version.get()),
            text: text.to_owned(),
            done_version: self.done.get(),
            upgraded: self.upgrade.upgraded.get(),
            misread: match self.state {
                State::Held => "the slot process restarted and lost its keyed state".to_owned(),
                _ => self.upgrade.misread.clone(),
            },
            handed: self.handed,
            active: self.active,
            lifecycle_busy: match self.state {
                // A stopping slot enforces the deadline itself, and must live long enough to report an overrun.
                State::Stopping(_) => !self.health.in_stage(Stage::Cleanup).is_empty(),
                _ => self.health.is_busy(),
            },
            issues: self.health.issues().into_iter().map(issue).collect(),
            unreached: Vec::new(),
            unreached_slots: Vec::new(),
            failed_generations: 0,
        };
        crate::stats::add_unreached(&mut beat, unreached);

        if let State::Generations(generations) = &self.state {
            let warnings = generations.report(&mut beat);
            beat.issues.extend(warnings.into_iter().map(issue));
        }
        beat
    }
}

/// Waits until the slot's input has ended and its positions are stored. The leader then frees the slot, which loses its
/// right to write them.
async fn finished(slot: &Slot) {
    slot.ended().await;
    slot.flush_positions().await;
}

/// Waits for the current state's next event.
async fn at_work(state: &mut State) -> Event {
    match state {
        State::Starting { work, .. } => Event::Started(work.await.map(Box::new)),
        State::Applying { work, .. } => {
            let (slot, applied) = work.await;
            Event::Applied(slot, applied)
        }
        State::Running { slot, spouts: Spouts::Emit, done, .. } => tokio::select! {
            () = finished(slot) => Event::Finished,
            () = slot.done_after(*done) => Event::Stepped,
        },
        State::Running { slot, done, .. } => {
            slot.done_after(*done).await;
            Event::Stepped
        }
        State::Stopping(work) => Event::Stopped(work.await),
        State::Generations(generations) => Event::Generations(generations.next().await),
        State::Waiting | State::Held => std::future::pending().await,
    }
}

/// Applies a placement in the background, because new components may be slow to prepare and heartbeats must continue.
fn apply(mut slot: Box<Slot>, placement: Placement) -> State {
    let wanted = placement.clone();
    let work = async move {
        let applied = slot.apply(wanted).await;
        (slot, applied)
    };
    State::Applying { work: Box::pin(work), placement }
}

fn set_active(slot: &Slot, active: bool) {
    if active { slot.activate() } else { slot.deactivate() }
}

fn issue(Issue { code, cause, next_step }: Issue) -> internal::SlotIssue {
    internal::SlotIssue { code: code.number().into(), cause, next_step: next_step.to_owned() }
}
