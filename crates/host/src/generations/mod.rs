//! Runs a topology with checkpoints in a slot process, as a sequence of generations.
//!
//! A generation is one [`Slot`] in each process, on a fixed placement, started from the newest checkpoint. The slot
//! with task 1 coordinates: it holds a control session with every slot, and the generation lasts as long as all those
//! sessions. Recovery, migration and upgrades all work by starting the next generation.
//!
//! Invariant: that is always correct, whatever happened before. The checks here affect only how much work is repeated.

mod context;
mod duty;
mod gate;
mod held;
mod lead;
mod member;
mod messages;
mod rounds;
mod shadow;
mod slot_sessions;
mod status;
mod takeover;
mod totals;

use std::convert::Infallible;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use squall_component::health::{Health, Issue};
use squall_component::program::ProgramExt as _;
use squall_proto::{internal, v1};
use squall_runtime::Slot;
use squall_runtime::transport::Acceptor;
use tokio::sync::watch;

use crate::{ControllerChange, Ended, Wanted};
use context::Context;
pub use context::Setup;
use gate::Gate;
use lead::Lead;
use member::{Member, Progress};
use status::Status;

/// An event for [`Generations::take`].
pub(super) struct Event(Option<member::Event>);

/// A process's part in the generations of its topology.
pub(super) struct Generations {
    context: Rc<Context>,
    gate: Arc<Gate>,
    member: Member,
    lead: LocalBoxFuture<'static, Infallible>,
    /// The coordinator's input. `None` once the process is stopping.
    orders: watch::Sender<Option<Wanted>>,
    status: watch::Receiver<Status>,
    stopping: bool,
    /// Whether the process has run a generation, or has had nothing to run. This stays `true` during rollbacks.
    is_up: bool,
}

impl Generations {
    pub(super) fn new(setup: Setup, wanted: Wanted, health: Health) -> Self {
        let (gate, sessions) = Gate::new(setup.membership.identity(), setup.fingerprint.clone());
        let mut storage = setup.program.checkpoint_storage().keeping_output();
        let external = storage.watch_external();
        let context = Rc::new(Context { setup, storage, external, health });
        let ((orders, ordered), (status, watched)) = (watch::channel(None), watch::channel(Status::default()));
        let lead = Box::pin(Lead { context: context.clone(), gate: gate.clone(), status }.run(ordered));
        let member = Member::new(context.clone(), gate.clone(), sessions);
        let mut this = Self { context, gate, member, lead, orders, status: watched, stopping: false, is_up: false };
        this.want(wanted);
        this
    }

    /// Returns the acceptor, which lasts as long as the process.
    pub(super) fn acceptor(&self) -> Arc<dyn Acceptor> {
        self.gate.clone()
    }

    pub(super) const fn slot(&self) -> Option<&Slot> {
        self.member.slot()
    }

    pub(super) const fn is_stopping(&self) -> bool {
        self.stopping
    }

    pub(super) fn want(&mut self, wanted: Wanted) {
        if self.stopping {
            return;
        }
        let own = wanted.placement.slots.get(&self.context.setup.membership.own);
        self.is_up |= wanted.part.is_some() || own.is_none_or(|own| own.executors.is_empty());
        self.gate.learn(&wanted.placement);
        self.member.want(&wanted);
        self.orders.send_if_modified(|orders| orders.replace(wanted.clone()) != Some(wanted));
    }

    /// Waits for the next event. Cancel safe.
    pub(super) async fn next(&mut self) -> Event {
        tokio::select! {
            biased;
            never = &mut self.lead => match never {},
            event = self.member.next() => Event(Some(event)),
            Ok(()) = self.status.changed() => Event(None),
        }
    }

    pub(super) fn take(&mut self, event: Event) -> Option<ControllerChange> {
        let turn = self.member.take(event.0?);
        self.is_up |= self.member.progress() != Progress::Starting;
        turn
    }

    /// Stops the process. Returns `None` if that takes time.
    pub(super) fn stop(&mut self, drain: Duration) -> Option<Ended> {
        self.stopping = true;
        self.orders.send_replace(None);
        self.member.stop(drain)
    }

    pub(super) fn phase(&self) -> internal::Phase {
        match self.member.progress() {
            _ if self.stopping => internal::Phase::Stopping,
            Progress::Finished => internal::Phase::Finished,
            _ if self.is_up => internal::Phase::Running,
            Progress::Starting | Progress::Running => internal::Phase::Starting,
        }
    }

    /// Fills in the coordinator's part of a heartbeat. Returns its issues, and that of a silent store.
    pub(super) fn report(&self, beat: &mut internal::Beat) -> Vec<Issue> {
        let status = self.status.borrow();
        let failures = status.failures();
        (beat.done_version, beat.upgraded) = (status.done.get(), status.upgraded.get());
        (beat.misread, beat.failed_generations) = (status.misread.clone(), failures.by_components);
        crate::stats::add_unreached(beat, self.slot().map_or_default(Slot::unreached));
        if let Some(failure) = failures.last.filter(|_| beat.text.is_empty() && !self.stopping) {
            beat.text = format!("rolled back: {}", failure.brief());
        }

        let mut issues = status.warnings();
        issues.extend(self.context.external.as_ref().and_then(|store| store.issue()));
        issues
    }

    pub(super) fn stats(&self) -> v1::SlotStats {
        let mut stats = self.member.totals.read();

        // Tasks that only test a restore, or are being dropped, report no problem. That must not pass for having opened.
        if self.member.progress() == Progress::Starting {
            for component in &mut stats.components {
                component.stopped = true;
            }
        }
        let status = self.status.borrow();
        v1::SlotStats { checkpoints: status.stats(), shadow: status.shadow_stats(), ..stats }
    }
}
