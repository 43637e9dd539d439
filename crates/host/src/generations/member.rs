//! A slot's side of a control session: runs one [`Slot`] for each session, and stops it when the session ends.

use std::cell::{Cell, OnceCell};
use std::collections::BTreeSet;
use std::future::pending;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{LocalBoxFuture, OptionFuture};
use squall_component::checkpoint::{Participant, Report};
use squall_component::health::Stage;
use squall_component::program::ProgramExt as _;
use squall_runtime::transport::Session;
use squall_runtime::{Membership, Monitor, Slot, SlotExt as _};
use squall_types::TaskId;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::duty;
use super::gate::{Admitted, Gate};
use super::messages::{Start, ToCoordinator, ToMember, encode, receive};
use super::totals::Totals;
use super::{Context, held};
use crate::{ControllerChange, Ended, HostError, Part, Wanted};

/// The time that lanes have to stop in a rollback. After that the process exits, and its worker starts another.
const ROLLBACK_GRACE: Duration = Duration::from_secs(3);
/// The longest that a stopping process waits for a last checkpoint.
const LAST_CHECKPOINT: Duration = Duration::from_secs(3);

/// The progress of the current session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Progress {
    #[default]
    Starting,
    /// All slots are ready, and the coordinator has sent a command.
    Running,
    Finished,
}

pub(super) enum Event {
    Admitted(Admitted),
    Joined(Box<Slot>),
    Progressed,
    /// The session has ended. It is still open if the coordinator waits for a clean shutdown.
    SessionEnded(Option<Session>),
    /// The slot has stopped, or (`false`) one of its threads hangs.
    Stopped(bool),
}

/// Takes part in one generation after another.
pub(super) struct Member {
    context: Rc<Context>,
    gate: Arc<Gate>,
    sessions: mpsc::Receiver<Admitted>,
    /// The session that begins once the previous slot has stopped.
    next: Option<Admitted>,
    session: Option<LocalBoxFuture<'static, Option<Session>>>,
    joined: mpsc::Receiver<Box<Slot>>,
    progress: watch::Receiver<Progress>,
    slot: Option<Box<Slot>>,
    stopping: Option<LocalBoxFuture<'static, bool>>,
    active: bool,
    /// The tasks that this process may run in a later generation.
    tasks: BTreeSet<TaskId>,
    /// Cancelled when the process is asked to stop.
    leaving: CancellationToken,
    leave_by: Option<Instant>,
    pub totals: Totals,
    /// Whether the latest session runs a rebuild's shadow.
    is_shadow: Rc<Cell<bool>>,
}

impl Member {
    pub(super) fn new(context: Rc<Context>, gate: Arc<Gate>, sessions: mpsc::Receiver<Admitted>) -> Self {
        Self {
            context,
            gate,
            sessions,
            next: None,
            session: None,
            joined: mpsc::channel(1).1,
            progress: watch::channel(Progress::Starting).1,
            slot: None,
            stopping: None,
            active: false,
            tasks: BTreeSet::new(),
            leaving: CancellationToken::new(),
            leave_by: None,
            totals: Totals::new(),
            is_shadow: Rc::default(),
        }
    }

    pub(super) const fn slot(&self) -> Option<&Slot> {
        match &self.slot {
            Some(slot) => Some(slot),
            None => None,
        }
    }

    pub(super) fn progress(&self) -> Progress {
        if self.session.is_some() { *self.progress.borrow() } else { Progress::Starting }
    }

    /// Applies the slot's desired state. It must not be called once the process is stopping.
    pub(super) fn want(&mut self, wanted: &Wanted) {
        self.set_active(wanted.active);
        self.tasks = match wanted.part {
            Some(Part::Keep(_) | Part::Take(..)) => BTreeSet::new(),
            Some(Part::Close(_) | Part::Rest(_)) | None => self.context.own_tasks(&wanted.placement),
        };
        self.advance();
    }

    fn set_active(&mut self, active: bool) {
        self.active = active;
        match self.slot() {
            Some(slot) if active => slot.activate(),
            Some(slot) => slot.deactivate(),
            None => {}
        }
    }

    /// Waits for the next event. Cancel safe.
    pub(super) async fn next(&mut self) -> Event {
        let deadline = self.leave_by.filter(|_| self.session.is_some());
        tokio::select! {
            biased;
            Some(stopped) = OptionFuture::from(self.stopping.as_mut()) => Event::Stopped(stopped),
            Some(slot) = self.joined.recv() => Event::Joined(slot),
            Some(open) = OptionFuture::from(self.session.as_mut()) => Event::SessionEnded(open),
            Ok(()) = self.progress.changed() => Event::Progressed,
            Some(()) = OptionFuture::from(deadline.map(sleep_until)) => Event::SessionEnded(None),
            Some(admitted) = self.sessions.recv() => Event::Admitted(admitted),
        }
    }

    pub(super) fn take(&mut self, event: Event) -> Option<ControllerChange> {
        match event {
            Event::Joined(slot) => {
                let monitor = slot.monitor();
                self.gate.set_generation(slot.acceptor());
                self.totals.begin(monitor.clone());
                self.slot = Some(slot);
                self.set_active(self.active);
                return Some(ControllerChange::Runs { acceptor: None, monitor });
            }
            Event::Admitted(_) if self.leaving.is_cancelled() => {}
            Event::Admitted(admitted) => {
                self.end_session(None);
                self.next = Some(admitted);
            }
            Event::Progressed => {}
            Event::SessionEnded(open) => self.end_session(open),
            Event::Stopped(stopped) => {
                self.stopping = None;
                self.totals.end(self.is_shadow.get());
                if !stopped {
                    tracing::error!("a component did not stop in time, so the process exits and is started again");
                    return Some(ControllerChange::Ended(Ended::Hung));
                }
            }
        }
        self.advance().map(ControllerChange::Ended)
    }

    /// Stops the process, after a last checkpoint if `drain` allows one. Returns `None` if that takes time.
    pub(super) fn stop(&mut self, drain: Duration) -> Option<Ended> {
        self.gate.close();
        self.leaving.cancel();
        self.tasks.clear();
        self.context.kept_spouts().set_staying([]);
        self.leave_by.get_or_insert(Instant::now() + drain.min(LAST_CHECKPOINT));
        if drain.is_zero() || self.progress() == Progress::Starting {
            self.end_session(None);
        }
        self.advance()
    }

    /// Begins the next session or ends the process, once the previous slot is gone.
    fn advance(&mut self) -> Option<Ended> {
        if self.session.is_some() || self.stopping.is_some() {
            return None;
        }
        // The next session may have a newer placement than the worker has sent, so it decides for itself.
        if (self.next.is_none() || self.leaving.is_cancelled())
            && let Some(closing) = self.context.kept_spouts().close_except(&self.tasks)
        {
            self.stopping = Some(Box::pin(closing.map(|()| true)));
            return None;
        }
        if self.leaving.is_cancelled() {
            // Delete the local state. The slot may never run this topology again, and the checkpoint store has the same
            // data.
            let folder = self.context.setup.program.store().and_then(|store| store.state_folder());
            let _ = folder.map(std::fs::remove_dir_all);
            return Some(Ended::Whole);
        }
        let admitted = self.next.take()?;
        let ((joined, slots), (progress, watched)) = (mpsc::channel(1), watch::channel(Progress::Starting));
        let run = Run {
            context: self.context.clone(),
            joined,
            progress,
            leaving: self.leaving.clone(),
            on_trial: OnceCell::new(),
            is_shadow: Rc::clone(&self.is_shadow),
        };
        self.session = Some(Box::pin(run.serve(admitted)));
        (self.joined, self.progress) = (slots, watched);
        None
    }

    /// Stops the slot. `open` is closed afterwards, which tells the coordinator that the shutdown is complete.
    fn end_session(&mut self, open: Option<Session>) {
        self.session = None;
        self.gate.set_generation(None);
        let Some(slot) = self.slot.take().or_else(|| self.joined.try_recv().ok()) else { return };
        self.totals.count(slot.traffic());
        let grace = if open.is_some() { self.context.health.deadline(Stage::Cleanup) } else { ROLLBACK_GRACE };
        self.stopping = Some(Box::pin(async move {
            let stopped = slot.end_generation(grace).await;
            drop(open);
            stopped
        }));
    }
}

/// The work of one session.
struct Run {
    context: Rc<Context>,
    joined: mpsc::Sender<Box<Slot>>,
    progress: watch::Sender<Progress>,
    leaving: CancellationToken,
    /// The slot's metrics. Set only while the version is on trial, because the coordinator must then learn of rejected
    /// records.
    on_trial: OnceCell<Monitor>,
    is_shadow: Rc<Cell<bool>>,
}

impl Run {
    /// Relays between the session and the slot. Returns the session if the coordinator asked for a clean shutdown.
    async fn serve(self, admitted: Admitted) -> Option<Session> {
        let Admitted { session: Session { sender, mut receiver }, coordinator: _live } = admitted;
        let ToMember::Start(start) = receive(&mut receiver).await? else { return None };
        let mut generation = start.generation.clone();
        // One slot adopts the records that a shadow has rejected.
        if duty::coordinator(&start.placement) != Some(&self.context.setup.membership.own) {
            generation.forget_rejected();
        }

        let participant = Participant::new(self.context.storage.store().clone(), generation);
        let is_shadow = start.generation.is_shadow;
        self.is_shadow.set(is_shadow);
        let (commands, received) = mpsc::channel(Session::CAPACITY);
        let (reporter, mut reports) = mpsc::channel(Session::CAPACITY);
        let work = async {
            let join = async { reporter.send(self.join(*start, participant.clone()).await).await };
            let report = async {
                let mut reported = 0;
                while let Some(report) = reports.recv().await {
                    let monitor = self.on_trial.get().filter(|_| matches!(report, Report::Saved { .. }));
                    if let Some(rejections) = monitor.map(held::rejections).filter(|count| *count > reported) {
                        reported = rejections;
                        let _ = sender.send(encode(&ToCoordinator::Rejected)).await;
                    }
                    // Ignore errors, because a failed session also ends `run_commands`.
                    let _ = sender.send(encode(&ToCoordinator::Report(report))).await;
                }
            };
            let leave = async {
                self.leaving.cancelled().await;
                sender.send(encode(&ToCoordinator::Leaving)).await
            };
            let _ = tokio::join!(join, participant.serve(received, reporter.clone()), report, leave);
            pending::<()>().await;
        };
        let run_commands = async {
            loop {
                match receive(&mut receiver).await? {
                    ToMember::Command(command) => {
                        // A shadow opens no sink, so it must not pass for a version that runs.
                        if !is_shadow {
                            self.progress.send_if_modified(|it| std::mem::replace(it, Progress::Running) != *it);
                        }
                        commands.send(command).await.ok()?;
                    }
                    ToMember::Finished => _ = self.progress.send_replace(Progress::Finished),
                    ToMember::End(next) => {
                        // A spout that runs elsewhere next must close now, before its successor opens.
                        let next = next.filter(|_| !self.leaving.is_cancelled());
                        self.context.kept_spouts().set_staying(next.map_or_default(|it| self.context.own_tasks(&it)));
                        return Some(());
                    }
                    ToMember::Start(_) => return None,
                }
            }
        };
        tokio::select! {
            biased;
            ended = run_commands => ended?,
            () = work => {}
        }
        Some(Session { sender, receiver })
    }

    /// Restores the slot's tasks and connects it. Returns the report for the coordinator.
    async fn join(&self, start: Start, participant: Participant) -> Report {
        let Context { setup, health, .. } = &*self.context;
        let tasks = self.context.own_tasks(&start.placement);
        OptionFuture::from(self.context.kept_spouts().close_except(&tasks)).await;
        self.context.kept_spouts().set_staying(tasks);

        let program = setup.program.clone().with_participant(participant);
        let membership = Membership { placement: start.placement, ..setup.membership.clone() };
        let slot = match Slot::join_with_health(&program, &setup.options, membership, health.clone()).await {
            Ok(slot) => slot,
            Err(error) => return Report::Failed { cause: HostError::from(error).line() },
        };
        if start.reports_rejections {
            self.on_trial.get_or_init(|| slot.monitor());
        }
        let linked = slot.linked();
        // This cannot fail, because the channel is empty and its receiver outlives this future.
        let _ = self.joined.try_send(Box::new(slot));
        if !start.trial {
            linked.await;
            if !start.generation.is_shadow {
                tracing::info!(generation = start.generation.number, "running");
            }
        }
        Report::Ready
    }
}
