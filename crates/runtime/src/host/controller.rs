//! The slot controller: starts the topology, applies placements, runs upgrade steps and stops it.
//!
//! It does no I/O, so the slot process and the simulation share it.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use squall_proto::{internal, v1};
use squall_types::cluster::{AssignmentVersion, Placement, Revision, SlotId};

use super::Ended;
use super::generations::{self, Generations, Setup};
use crate::health::{Health, Issue, Stage};
use crate::transport::Acceptor;
use crate::{Applied, DeliveryStats, Misread, Monitor, Slot, StartError};

type Work<T> = Pin<Box<dyn Future<Output = T>>>;

/// What is wanted of a process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// Where the topology's executors are.
    pub placement: Placement,
    /// Whether spouts may emit.
    pub active: bool,
    /// Its part in an upgrade, if it has any.
    pub part: Option<Part>,
}

/// A slot's part in an upgrade.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    /// Spouts stop, and are closed once their trees have finished.
    Close(Revision),
    /// All rests, and may be copied.
    Keep(Revision),
    /// Copies what slots of the version before keep, each at its address.
    Take(Revision, Vec<(SlotId, String)>),
    /// The topology is killed: spouts have stopped, and their trees finish.
    Rest(Revision),
}

impl Part {
    /// The step of the upgrade.
    pub const fn step(&self) -> Revision {
        match self {
            Self::Close(step) | Self::Keep(step) | Self::Take(step, _) | Self::Rest(step) => *step,
        }
    }
}

/// What the process does.
enum State {
    /// It waits to be told what to run.
    Waiting,
    /// It was started in the middle of an upgrade in which the version that it is of rests: it begins when that one goes on.
    Held,
    /// Components are prepared.
    Starting { work: Work<Result<Slot, StartError>>, placement: Placement },
    /// The topology runs, and takes a newer placement.
    Applying { work: Work<(Box<Slot>, Result<Applied, StartError>)>, placement: Placement },
    /// The topology runs. Its spouts here are watched, if there are any, until they are done.
    Running { slot: Box<Slot>, spouts: Spouts, placement: Placement, done: AssignmentVersion },
    /// What is in flight finishes.
    Stopping(Work<DeliveryStats>),
    /// The topology has checkpoints. The process stays in this state until it ends.
    Generations(Box<Generations>),
}

/// What is known of the spouts in this slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Spouts {
    /// There are none.
    Elsewhere,
    /// They emit.
    Emit,
    /// They are done, and what they emitted is too.
    Done,
}

impl Spouts {
    fn of(slot: &Slot) -> Self {
        if slot.runs_spouts() { Self::Emit } else { Self::Elsewhere }
    }
}

/// What the process does in an upgrade of its topology.
#[derive(Default)]
struct Upgrade {
    /// The part that has been begun.
    part: Option<Part>,
    /// What is under way of it.
    work: Option<Work<Result<(), Misread>>>,
    /// The newest step of which the part has been done.
    upgraded: Revision,
    /// Why what the version before keeps can't be read.
    misread: String,
}

impl Upgrade {
    /// What is under way of a part is done, or can't be.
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

    /// Begins the part that there is now. One that there is no more is over: what was closed is opened anew.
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
            Some(Part::Take(step, givers)) if givers.iter().all(|(_, address)| !address.is_empty()) => {
                self.work = Some(Box::pin(slot.inherit(*step, givers.clone())));
            }
            // Those that aren't known yet come with other orders.
            Some(Part::Take(..)) => {}
            None if closed => slot.reopen(),
            None => {}
        }
    }
}

/// Something has happened to the topology: for [`SlotController::take`].
pub struct Happened(Event);

enum Event {
    Started(Result<Box<Slot>, StartError>),
    Applied(Box<Slot>, Result<Applied, StartError>),
    Finished,
    Stepped,
    Upgraded(Result<(), Misread>),
    Stopped(DeliveryStats),
    Generations(generations::Event),
}

/// What it has come to.
pub enum Turn {
    /// The topology runs here.
    Runs {
        /// What lets others in.
        acceptor: Option<Arc<dyn Acceptor>>,
        /// What it counts.
        monitor: Monitor,
    },
    /// All is over.
    Ended(Ended),
}

/// What a process does with its topology.
pub struct SlotController {
    wanted: Option<Wanted>,
    state: State,
    /// The newest assignment whose step has been taken.
    done: AssignmentVersion,
    upgrade: Upgrade,
    /// How much has been handed over here, as it was last known.
    handed: u64,
    /// Asked to end while something else was under way.
    stop: Option<Duration>,
    /// Whether the spouts may emit. Unset until the topology runs.
    active: Option<bool>,
    /// The health of the slot, readable while it starts and stops.
    pub(super) health: Health,
}

impl Default for SlotController {
    /// It waits to be told what to run.
    fn default() -> Self {
        let (done, upgrade) = (AssignmentVersion::ZERO, Upgrade::default());
        let health = Health::default();
        Self { wanted: None, state: State::Waiting, done, upgrade, handed: 0, stop: None, active: None, health }
    }
}

impl SlotController {
    /// Whether it was never told what to run.
    pub const fn waits(&self) -> bool {
        matches!(self.state, State::Waiting)
    }

    /// Whether the topology runs, and nobody has asked for its end.
    pub const fn runs(&self) -> bool {
        matches!(self.state, State::Running { .. } | State::Applying { .. } | State::Generations(_)) && !self.ends()
    }

    /// Whether it ends, or is to.
    pub const fn ends(&self) -> bool {
        match &self.state {
            State::Generations(generations) => generations.is_stopping(),
            state => matches!(state, State::Stopping(_)) || self.stop.is_some(),
        }
    }

    /// The slot, while it runs and takes no other placement.
    pub const fn slot(&self) -> Option<&Slot> {
        match &self.state {
            State::Running { slot, .. } => Some(slot),
            State::Generations(generations) => generations.slot(),
            _ => None,
        }
    }

    /// The placement by which it runs.
    pub const fn placement(&self) -> Option<&Placement> {
        match &self.state {
            State::Running { placement, .. } => Some(placement),
            _ => None,
        }
    }

    /// This is wanted from now on. Returns whether the topology is to begin now, for which it has to be told how: [`begin`](Self::begin).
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

    /// The topology begins, by this placement, once its components are prepared.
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

    /// Returns when something has happened that is to be [taken](Self::take). May be dropped, and called again.
    pub async fn next(&mut self) -> Happened {
        let Self { state, upgrade, .. } = self;
        Happened(tokio::select! {
            biased;
            event = at_work(state) => event,
            Some(done) = OptionFuture::from(upgrade.work.as_mut()) => Event::Upgraded(done),
        })
    }

    /// Takes what has happened.
    ///
    /// # Errors
    /// The topology can't be started, or not go on as it is to.
    pub fn take(&mut self, happened: Happened) -> Result<Option<Turn>, StartError> {
        match happened.0 {
            Event::Started(started) => return Ok(Some(self.started(started?))),
            Event::Applied(slot, applied) => return Ok(self.applied(slot, applied?).map(Turn::Ended)),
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
            Event::Stopped(books) => {
                return Ok(Some(Turn::Ended(if books.hung.is_empty() { Ended::Whole } else { Ended::Hung })));
            }
        }
        Ok(None)
    }

    /// Brings a running topology to what is wanted.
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

    fn started(&mut self, slot: Box<Slot>) -> Turn {
        tracing::info!("running");
        let (acceptor, monitor, spouts) = (slot.acceptor(), slot.monitor(), Spouts::of(&slot));
        if let State::Starting { placement, .. } = &self.state {
            self.state = State::Running { slot, spouts, placement: placement.clone(), done: self.done };
        }
        match self.stop.take() {
            Some(drain) => _ = self.stop(drain),
            // What was learnt of others while components were prepared.
            None => self.follow(),
        }
        Turn::Runs { acceptor, monitor }
    }

    fn applied(&mut self, slot: Box<Slot>, applied: Applied) -> Option<Ended> {
        if let State::Applying { placement, .. } = &self.state {
            // Spouts may have come, or gone.
            let (placement, spouts) = (placement.clone(), Spouts::of(&slot));
            self.state = State::Running { slot, spouts, placement, done: self.done };
        }
        if applied == Applied::StartAnew {
            tracing::info!("executors were reassigned; the slot restarts with the remaining ones");
            return self.stop(Duration::ZERO);
        }
        match self.stop.take() {
            Some(drain) => return self.stop(drain),
            None => self.follow(),
        }
        None
    }

    /// Ends the topology; what is in flight may take so long. None: that takes a while.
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

    /// What there is to say of it, but for its address. Nothing while it waits.
    pub fn says(&mut self) -> Option<internal::Beat> {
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
        Some(self.said(phase, text))
    }

    /// The same, with other words.
    pub fn said(&mut self, phase: internal::Phase, text: &str) -> internal::Beat {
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
            unreached,
            failed_generations: 0,
        };
        if let State::Generations(generations) = &self.state {
            let warnings = generations.report(&mut beat);
            beat.issues.extend(warnings.into_iter().map(issue));
        }
        beat
    }
}

/// Waits for what the topology comes to next.
async fn at_work(state: &mut State) -> Event {
    match state {
        State::Starting { work, .. } => Event::Started(work.await.map(Box::new)),
        State::Applying { work, .. } => {
            let (slot, applied) = work.await;
            Event::Applied(slot, applied)
        }
        State::Running { slot, spouts: Spouts::Emit, done, .. } => tokio::select! {
            () = slot.ended() => Event::Finished,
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

/// Components of executors that come may take their time to be prepared; others hear the slot meanwhile.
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
