//! Coordinates the shadow of a new version, which replays the history while the old version runs.
//!
//! The leader switches once every slot reports the assignment as done, so this slot reports it only when the shadow has
//! caught up. The rounds go on until the old version has stopped.

use std::time::Duration;

use squall_component::checkpoint::Generation;
use squall_runtime::checkpoint::Coordinator;
use squall_runtime::transport::Session;
use squall_types::cluster::{Placement, Revision};
use squall_types::topology::rebuild::{REBUILD, ReplayProgress};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use super::held::Held;
use super::lead::{CLOSING, Lead, Orders, changed};
use super::messages::{Start, ToMember};
use super::rounds::Distance;
use super::status::{Failure, Origin, Status};
use super::{Context, duty, takeover};
use crate::{Part, Wanted};

/// The pause between the rounds of a shadow that has caught up. The switch usually begins within it.
const PAUSE: Duration = Duration::from_millis(500);

impl Lead {
    /// Takes the next step of a shadow. Returns `false` if this slot coordinates none.
    pub(super) async fn lead_shadow(&self, wanted: &Wanted, orders: &mut Orders) -> bool {
        let setup = &self.context.setup;
        let has_shadow = REBUILD.get(&setup.program.topology().topology().config).is_some_and(|it| it.has_shadow);
        let layout = duty::shadow_layout(wanted, &setup.membership.own).filter(|_| has_shadow);
        let is_done = wanted.part.as_ref().is_some_and(|part| part.step() <= self.status.borrow().upgraded);

        let Some(layout) = layout.filter(|_| !is_done) else {
            self.status.send_modify(Status::end_shadow);
            return false;
        };
        let layout = self.layout(&layout);
        self.status.send_modify(|status| {
            status.leads = true;
            status.shadow.get_or_insert_default();
        });

        let pause = match &wanted.part {
            Some(Part::Take(step, _)) => self.prepare_switch(*step, &layout, wanted, orders).await,
            _ => self.catch_up(&layout, wanted, orders).await,
        };
        if pause != Some(Duration::ZERO) {
            changed(orders, pause.map(|pause| Instant::now() + pause)).await;
        }
        true
    }

    /// Runs one round. Returns the pause before the next.
    async fn catch_up(&self, layout: &Placement, wanted: &Wanted, orders: &mut Orders) -> Option<Duration> {
        let began = Instant::now();
        let Some(result) = self.run_round(layout, wanted, orders).await else { return Some(Duration::ZERO) };
        let progress = match result {
            Ok(progress) => progress,
            Err(failure) => {
                return Some(duty::backoff(self.status.borrow().failures().count, failure.origin == Origin::Peer));
            }
        };

        let mut is_caught_up = false;
        self.status.send_modify(|status| {
            let rounds = status.shadow.get_or_insert_default();
            rounds.record(began.elapsed(), progress);
            is_caught_up = rounds.distance == Distance::CaughtUp;
            if is_caught_up {
                status.done = wanted.placement.version;
            }
        });

        tracing::debug!(records = progress.read, duration = ?began.elapsed(), "finished a round of the rebuild");
        Some(if is_caught_up { PAUSE } else { Duration::ZERO })
    }

    /// Finishes a round that the stop of the old version has interrupted. The first generation reads the rest.
    async fn prepare_switch(
        &self,
        step: Revision,
        layout: &Placement,
        wanted: &Wanted,
        orders: &mut Orders,
    ) -> Option<Duration> {
        let Context { setup, storage, .. } = &*self.context;
        let check =
            takeover::retry(async || Ok(storage.needs_round(setup.program.topology(), setup.version.get()).await?));
        let needs_round = tokio::select! {
            biased;
            () = changed(orders, None) => return Some(Duration::ZERO),
            needs_round = check => needs_round,
        };

        let result = match needs_round {
            Ok(true) => self.run_round(layout, wanted, orders).await.map(|result| result.map(drop)),
            other => Some(other.map(drop)),
        };
        result.map_or(Some(Duration::ZERO), |result| self.judge(step, result))
    }

    /// Returns `None` if new orders interrupt the round.
    async fn run_round(
        &self,
        layout: &Placement,
        wanted: &Wanted,
        orders: &mut Orders,
    ) -> Option<Result<ReplayProgress, Failure>> {
        let own = &self.context.setup.membership.own;
        let mut watched = orders.clone();
        let interrupted = async {
            loop {
                changed(&mut watched, None).await;
                let Some(new) = watched.borrow_and_update().clone() else { return };

                // Until the sessions are open, a new address of a slot matters too.
                let is_same = duty::shadow_layout(&new, own).is_some_and(|it| duty::same_layout(&it, layout));
                if !is_same || new.part != wanted.part || self.status.borrow().running.is_none() {
                    return;
                }
            }
        };

        let result = tokio::select! {
            biased;
            () = interrupted => None,
            result = Box::pin(self.replay(layout)) => Some(result),
        };

        let failure = result.as_ref().and_then(|result| result.as_ref().err());
        if let Some(failure) = failure {
            tracing::warn!("the rebuild continues from its latest checkpoint: {}", failure.cause);
        }
        self.status.send_modify(|status| status.end(failure.cloned()));
        result
    }

    /// Reads the history up to the running version's latest checkpoint.
    async fn replay(&self, layout: &Placement) -> Result<ReplayProgress, Failure> {
        let Context { setup, storage, .. } = &*self.context;
        let topology = setup.program.topology();
        let version = setup.version.get();

        let (senders, mut receivers) = self.open_sessions(layout, false).await;
        let claim = takeover::retry(async || storage.claim_round(topology, version, self.token(layout)).await).await?;
        let Some(claim) = claim else { return Ok(ReplayProgress::default()) };

        let generation = Generation::of(&claim);
        let start = Start { generation, placement: layout.clone(), trial: false, reports_rejections: false };
        senders.broadcast(&ToMember::Start(Box::new(start))).await;

        let holding = claim.keep_holding();
        let (reporter, reports) = mpsc::channel(Session::CAPACITY);
        let (commanders, commands) = layout.slots.iter().map(|_| mpsc::channel(Session::CAPACITY)).unzip();
        let coordinator = Coordinator::new(claim, topology, commanders, reports).topology_version(version);
        let handle = coordinator.handle();
        self.status.send_modify(|status| status.running = Some(handle.clone()));

        // A stopping process ends the round by closing its session.
        let held = Held::new(storage, version, false);
        tokio::select! {
            biased;
            failure = self.relay(&mut receivers, layout, held, reporter, &|| {}) => return Err(failure),
            ended = coordinator.run() => drop(ended?),
            () = senders.forward(commands) => {}
            never = holding => match never {},
        }

        senders.broadcast(&ToMember::End(None)).await;
        let _ = timeout(CLOSING, receivers.closed()).await;
        Ok(handle.stats().replay.unwrap_or_default())
    }
}
