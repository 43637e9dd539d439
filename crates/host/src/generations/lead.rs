//! Starts, supervises and ends generations while this slot is the topology's coordinator.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::pending;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use squall_component::checkpoint::storage::Claim;
use squall_component::checkpoint::{Generation, Report};
use squall_runtime::checkpoint::{self, Coordinator, Ended};
use squall_runtime::transport::Session;
use squall_types::cluster::checkpoint_files::Trial;
use squall_types::cluster::{Peer, Placement, Revision, SlotId, Step};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::duty::{self, Role, Verdict};
use super::gate::Gate;
use super::held::{self, Held};
use super::messages::{Start, ToCoordinator, ToMember};
use super::slot_sessions::{Receivers, Senders, gather};
use super::status::{Failure, Origin, Status};
use super::{Context, takeover};
use crate::{Part, Wanted};

/// The longest that a migration or an upgrade waits for the last checkpoint. Masters undo an upgrade after 20 s.
const HANDOVER: Duration = Duration::from_secs(15);
/// The same limit while a sink keeps rows back.
const HANDOVER_WITH_BACKLOG: Duration = Duration::from_secs(1);
/// The longest wait for slots to close their components after the last checkpoint.
pub(super) const CLOSING: Duration = Duration::from_secs(4);
/// After this many failures without a commit, an upgrade goes ahead without a last checkpoint.
const FAILING: u32 = 3;

/// The slot's latest desired state, or `None` once its process is stopping.
pub(super) type Orders = watch::Receiver<Option<Wanted>>;

/// The end of a generation that did not fail.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    /// The last checkpoint is committed, and no row was processed after it.
    AtRest,
    /// The last checkpoint took too long.
    TimedOut,
    /// A new desired state made the generation obsolete.
    Abandoned,
}

/// A generation that has been claimed, and has its sessions.
struct Started {
    claim: Claim,
    senders: Senders,
    receivers: Receivers,
    /// The version's trial, if it may still be rolled back.
    trial: Option<Trial>,
}

/// Coordinates generations. Every slot has one, but it is active in only one slot of the topology.
pub(super) struct Lead {
    pub context: Rc<Context>,
    pub gate: Arc<Gate>,
    pub status: watch::Sender<Status>,
}

impl Lead {
    /// Follows the slot's desired state.
    pub(super) async fn run(self, mut orders: Orders) -> Infallible {
        let (mut closing_since, mut killed_at, mut taken_over) = (None, None, Revision::ZERO);
        loop {
            let current = orders.borrow_and_update().clone();
            let Some(wanted) = current else { pending::<Infallible>().await };
            if self.lead_shadow(&wanted, &mut orders).await {
                continue;
            }

            let own = &self.context.setup.membership.own;
            let upgraded = self.status.borrow().upgraded;
            // Keep the first step of a kill. The leader sends a new step when it shortens the wait, which must not
            // cause another final checkpoint.
            killed_at = if let Some(Part::Rest(step)) = wanted.part { killed_at.or(Some(step)) } else { None };
            let has_ended = killed_at.is_some_and(|step| step <= upgraded);
            let duty = if has_ended { Role::Idle } else { Role::of(&wanted, own, upgraded) };
            self.status.send_modify(|status| {
                (status.done, status.leads) = (wanted.placement.version, duty == Role::Run);
                status.misread.clear();
            });
            let is_closing = matches!(wanted.part, Some(Part::Close(_)));
            closing_since = is_closing.then(|| closing_since.unwrap_or_else(Instant::now));
            let give_up_at = closing_since.map(|since| since + HANDOVER);
            let gives_up = give_up_at.is_some_and(|at| at <= Instant::now())
                || is_closing && self.status.borrow().failures().count >= FAILING;
            let pause = match duty {
                Role::Run if !gives_up => self.run_generation(&wanted, &mut orders, give_up_at).await,
                Role::Run | Role::Idle => {
                    self.complete(wanted.part.as_ref().map(Part::step));
                    None
                }
                Role::Trial(step, source_slots) => tokio::select! {
                    biased;
                    () = changed(&mut orders, None) => Some(Duration::ZERO),
                    tried = self.trial(&wanted.placement, (step, source_slots), &mut taken_over) => self.judge(step, tried),
                },
            };
            let until = pause.map(|pause| Instant::now() + pause);
            if pause != Some(Duration::ZERO) {
                changed(&mut orders, until.map(|until| give_up_at.map_or(until, |at| at.min(until)))).await;
            }
        }
    }

    /// Records that this slot has no more work in an upgrade step.
    pub(super) fn complete(&self, step: Option<Revision>) {
        self.status.send_modify(|status| {
            status.upgraded = step.unwrap_or(status.upgraded);
            status.step_down();
        });
    }

    pub(super) fn wait_for(&self, reason: String, unanswered: Option<&SlotId>) {
        self.status.send_if_modified(|status| {
            status.wait_for(reason, unanswered.cloned());
            // Do not notify watchers: the reason appears only in metrics, so no heartbeat is needed.
            false
        });
    }

    /// Runs one generation to its end. Returns the pause before the next.
    async fn run_generation(
        &self,
        wanted: &Wanted,
        orders: &mut Orders,
        give_up_at: Option<Instant>,
    ) -> Option<Duration> {
        let layout = self.layout(&wanted.placement);
        let started = tokio::select! {
            biased;
            () = changed(orders, give_up_at) => return Some(Duration::ZERO),
            started = self.start(&layout, wanted.placement.step() == Some(Step::Switch)) => started,
        };
        let outcome = match started {
            Ok(started) => Box::pin(self.supervise(started, &layout, orders)).await,
            Err(failure) => Err(failure),
        };
        self.status.send_modify(|status| status.end(outcome.as_ref().err().cloned()));
        match outcome {
            Ok(outcome) => {
                let part = orders.borrow().as_ref().and_then(|wanted| wanted.part.clone());
                // A kill deletes the checkpoints, so only a confirmed commit completes it.
                if let (Some(Part::Close(step)), Outcome::AtRest | Outcome::TimedOut)
                | (Some(Part::Rest(step)), Outcome::AtRest) = (part, outcome)
                {
                    self.complete(Some(step));
                }
                Some(Duration::ZERO)
            }
            Err(failure) => {
                tracing::warn!("rolling back to the latest checkpoint: {}", failure.cause);
                let line = format!("rolling back to the latest checkpoint: {}", failure.public_cause);
                squall_component::public_log::write(tracing::Level::WARN, &line);
                Some(duty::backoff(self.status.borrow().failures().count, failure.origin == Origin::Peer))
            }
        }
    }

    /// Returns the layout of a placement, with this slot's own address, which the orders may not have yet.
    pub(super) fn layout(&self, placement: &Placement) -> Placement {
        let (setup, mut layout) = (&self.context.setup, duty::layout(placement));
        if let Some(own) = layout.slots.get_mut(&setup.membership.own) {
            own.address = Some(setup.address.clone());
        }
        layout
    }

    /// Opens a session with every slot, and then claims the next generation.
    async fn start(&self, layout: &Placement, is_moving: bool) -> Result<Started, Failure> {
        let Context { setup, storage, .. } = &*self.context;
        let topology = setup.program.topology();
        let version = setup.version.get();
        let (senders, receivers) = self.open_sessions(layout, is_moving).await;

        let trial = takeover::retry(async || Ok(storage.trial(version).await?)).await?;
        let mut claim = checkpoint::claim(storage, topology, self.token(layout)).await?;
        takeover::retry(async || Ok(claim.take_head_start(storage, topology, version).await?)).await?;
        Ok(Started { claim, senders, receivers, trial })
    }

    /// Returns the fencing token with which this process claims generations.
    pub(super) fn token(&self, layout: &Placement) -> u128 {
        u128::from(layout.version.get()) << 64 | u128::from(self.context.setup.membership.incarnation.get())
    }

    pub(super) async fn open_sessions(&self, layout: &Placement, is_moving: bool) -> (Senders, Receivers) {
        let topology = self.context.setup.program.topology();
        if layout.slots.values().flat_map(Peer::tasks).count() < usize::from(topology.task_count()) {
            self.wait_for("executors that have no slot".to_owned(), None);
            return pending().await;
        }

        let since = self.status.borrow().waiting.as_ref().map_or_else(Instant::now, |(since, _)| *since);
        let patient_until = is_moving.then(|| since + HANDOVER);
        let waiting = |slot: &SlotId, cause: &str| self.wait_for(format!("slot {slot} ({cause})"), Some(slot));
        let sessions = gather((&self.context, &self.gate), layout, patient_until, waiting).await;

        self.wait_for("the checkpoint store".to_owned(), None);
        sessions
    }

    /// Runs a claimed generation until it fails, or a new desired state ends it.
    async fn supervise(&self, started: Started, layout: &Placement, orders: &mut Orders) -> Result<Outcome, Failure> {
        let Started { claim, senders, mut receivers, trial } = started;
        let setup = &self.context.setup;
        let held = Held::new(&self.context.storage, setup.version.get(), trial.is_some_and(|it| it.is_opening));

        let (generation, placement) = (Generation::of(&claim), layout.clone());
        let start = Start { generation, placement, trial: false, reports_rejections: trial.is_some() };
        senders.broadcast(&ToMember::Start(Box::new(start))).await;
        let (reporter, reports) = mpsc::channel(Session::CAPACITY);
        let (commanders, commands) = layout.slots.iter().map(|_| mpsc::channel(Session::CAPACITY)).unzip();
        let coordinator = Coordinator::new(claim, setup.program.topology(), commanders, reports);
        let coordinator = coordinator.topology_version(setup.version.get());
        let (handle, stopped) = (coordinator.handle(), CancellationToken::new());
        self.status.send_modify(|status| status.running = Some(handle.clone()));
        let stop = || {
            handle.stop();
            stopped.cancel();
        };
        let work = async {
            if matches!(coordinator.run().await?, Ended::Finished) {
                // Keep the generation running, so that the slots still serve their metrics. A lost slot is restored as
                // usual.
                senders.broadcast(&ToMember::Finished).await;
                stopped.cancelled().await;
            }
            Ok::<_, Failure>(())
        };
        tokio::select! {
            biased;
            outcome = self.follow(orders, layout, &stop) => return Ok(outcome),
            failure = self.relay(&mut receivers, layout, held, reporter, &stop) => return Err(failure),
            ended = work => ended?,
            () = senders.forward(commands) => {}
        }
        let next = match &*orders.borrow() {
            Some(Wanted { part: Some(_), .. }) => None,
            Some(wanted) => Some(wanted.placement.clone()),
            // Only this process is stopping.
            None => Some(layout.clone()),
        };
        senders.broadcast(&ToMember::End(next.map(Box::new))).await;
        // Continue after the timeout. A slot that closes late delays only its own part in the next generation.
        let _ = timeout(CLOSING, receivers.closed()).await;
        Ok(Outcome::AtRest)
    }

    /// Applies new orders to a running generation. Returns only when the generation must be abandoned.
    async fn follow(&self, orders: &mut Orders, layout: &Placement, stop: &impl Fn()) -> Outcome {
        let mut deadline = None;
        while deadline.is_none_or(|deadline| Instant::now() < deadline) {
            let current = orders.borrow_and_update().clone();
            // A stopping process sends `Leaving`, like any other slot.
            if let Some(wanted) = current {
                let verdict = Verdict::of(&wanted, layout);
                if matches!(verdict, Verdict::Continue | Verdict::Close) {
                    self.status.send_modify(|status| status.done = wanted.placement.version);
                }
                match verdict {
                    Verdict::Abandon => return Outcome::Abandoned,
                    Verdict::Continue => {}
                    // A kill waits for the commit without a limit.
                    Verdict::Close if matches!(wanted.part, Some(Part::Rest(_))) => stop(),
                    Verdict::Close | Verdict::Move => {
                        deadline.get_or_insert_with(|| Instant::now() + self.handover_limit());
                        stop();
                    }
                }
            }
            changed(orders, deadline).await;
        }
        tracing::warn!("the last checkpoint has taken too long; continuing from the one before");
        Outcome::TimedOut
    }

    /// Returns the time that a generation's last checkpoint may take. It waits for every target, even one that is down.
    fn handover_limit(&self) -> Duration {
        let has_backlog = self.status.borrow().running.as_ref().is_some_and(|handle| handle.stats().has_backlog);
        if has_backlog { HANDOVER_WITH_BACKLOG } else { HANDOVER }
    }

    /// Passes the slots' reports to the coordinator, until one of them fails.
    pub(super) async fn relay(
        &self,
        receivers: &mut Receivers,
        layout: &Placement,
        mut held: Held<'_>,
        reporter: mpsc::Sender<(usize, Report)>,
        stop: &impl Fn(),
    ) -> Failure {
        let mut starting: BTreeMap<usize, &SlotId> = layout.slots.keys().enumerate().collect();
        let show = |starting: &BTreeMap<usize, &SlotId>| match starting.values().next() {
            Some(slot) => self.wait_for(format!("slot {slot} to restore its state and connect"), None),
            None => self.status.send_modify(|status| status.waiting = None),
        };
        show(&starting);
        loop {
            let reports: Vec<_> = tokio::select! {
                biased;
                message = receivers.next() => match message {
                    Ok((index, ToCoordinator::Report(report))) => {
                        if matches!(report, Report::Ready) {
                            starting.remove(&index);
                            show(&starting);
                        }
                        held.filter(index, report).into_iter().collect()
                    }
                    Ok((index, ToCoordinator::Rejected)) if held.begin() => {
                        vec![(index, Report::Waiting { cause: held::CAUSE.to_owned(), indirect: false })]
                    }
                    Ok((_, ToCoordinator::Rejected)) => continue,
                    Ok((_, ToCoordinator::Leaving)) => {
                        stop();
                        continue;
                    }
                    Err(failure) => return failure,
                },
                released = held.released() => released,
            };
            for report in reports {
                // Ignore errors, because the coordinator has already returned if the sources have finished.
                let _ = reporter.send(report).await;
            }
        }
    }

    /// Makes every slot of this new version restore its state, without starting it or claiming a generation.
    async fn trial(
        &self,
        placement: &Placement,
        (step, source_slots): (Revision, &[(SlotId, String)]),
        taken_over: &mut Revision,
    ) -> Result<(), Failure> {
        let Context { setup, storage, .. } = &*self.context;
        let mut layout = duty::layout(&placement.other_side());
        if !source_slots.is_empty() && *taken_over != step {
            takeover::run(&self.context, layout.version, step, source_slots).await?;
            *taken_over = step;
        }
        let (senders, mut receivers) = gather((&self.context, &self.gate), &layout, None, |_, _| {}).await;
        let manifest = takeover::retry(async || Ok(storage.latest(setup.program.topology()).await?)).await?;
        layout.slots.values_mut().for_each(|peer| peer.address = None);
        let mut starting = layout.slots.len();
        let start = Start {
            generation: Generation::trial(manifest),
            placement: layout,
            trial: true,
            reports_rejections: false,
        };
        senders.broadcast(&ToMember::Start(Box::new(start))).await;
        while starting > 0 {
            starting -= usize::from(matches!(receivers.next().await?, (_, ToCoordinator::Report(Report::Ready))));
        }
        Ok(())
    }

    /// Reports the result of a trial. Returns the pause before the next, or `None` to wait for new orders.
    pub(super) fn judge(&self, step: Revision, tried: Result<(), Failure>) -> Option<Duration> {
        match tried {
            Ok(()) => self.complete(Some(step)),
            Err(failure) if failure.origin == Origin::Peer => return Some(duty::backoff(2, true)),
            Err(failure) => {
                tracing::error!("cannot restore the previous version's state: {}", failure.cause);
                self.status.send_modify(|status| status.misread = failure.brief());
            }
        }
        None
    }
}

/// Waits for a new desired state, or until the deadline.
pub(super) async fn changed(orders: &mut Orders, deadline: Option<Instant>) {
    tokio::select! {
        biased;
        Ok(()) = orders.changed() => {}
        Some(()) = OptionFuture::from(deadline.map(sleep_until)) => {}
        else => pending().await,
    }
}
