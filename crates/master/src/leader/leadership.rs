//! Tracks the current leader, and runs the leader's tasks while this master holds leadership.

use std::sync::Arc;

use squall_control::Supported;
use squall_raft::{Health, Role, Status};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::core::{Core, Leader};
use crate::error::NodeError;
use crate::leader::handle::LeaderHandle;
use crate::leader::{Settings, Term};

/// Publishes the current leader and the leader handle, as their only writer.
pub(crate) struct Leadership {
    pub core: Arc<Core>,
    pub leader: watch::Sender<Leader>,
    pub leading: watch::Sender<Option<Arc<LeaderHandle>>>,
    pub settings: Settings,
    pub supported: Supported,
}

/// What a master's part in its cluster is at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Leads,
    Follows,
}

fn part(status: &Status) -> Part {
    if status.role == Role::Leader && status.established.is_some() { Part::Leads } else { Part::Follows }
}

impl Leadership {
    /// Follows until the log stops.
    ///
    /// # Errors
    /// If the log stopped by itself, or a part of what a leader runs did.
    pub(crate) async fn run(self) -> Result<(), NodeError> {
        let mut status = self.core.log.status();
        loop {
            let now = status.borrow_and_update().clone();
            match &now.health {
                Health::Running => {}
                Health::Shutdown => return Ok(()),
                Health::Stopped(reason) => return Err(NodeError::Log(reason.clone())),
            }
            match part(&now) {
                Part::Leads => self.lead(&mut status).await?,
                Part::Follows => {
                    self.publish(self.leader_of(&now));
                    if status.changed().await.is_err() {
                        return Ok(());
                    }
                }
            }
        }
    }

    /// Runs what a leader runs, for as long as this one leads.
    async fn lead(&self, status: &mut watch::Receiver<Status>) -> Result<(), NodeError> {
        let term = status.borrow().term;
        tracing::info!("this master became the leader in term {term}");
        let over = CancellationToken::new();
        let _over = over.clone().drop_guard();
        let Term { leading, watch, planner, recorder } = Term::begin(&self.core, self.settings, over);
        let mut parts = JoinSet::new();
        parts.spawn(watch.run());
        parts.spawn(planner.run());
        parts.spawn(recorder.run());
        parts.spawn(crate::leader::maintenance(self.core.clone(), self.supported));
        parts.spawn(crate::leader::member_poll(self.core.clone(), self.supported));
        parts.spawn(crate::leader::migrations(self.core.clone(), leading.clone()));
        parts.spawn(crate::leader::upgrades(self.core.clone(), leading.clone()));
        parts.spawn(crate::leader::kills(self.core.clone(), leading.clone()));
        parts.spawn(crate::leader::finishing(self.core.clone(), leading.clone()));
        parts.spawn(crate::stores::packages::chase(self.core.clone()));
        self.leading.send_replace(Some(leading));
        self.publish(Leader::Here);
        let lost = status
            .wait_for(|now| part(now) == Part::Follows || now.term != term || !matches!(now.health, Health::Running));
        let ended = tokio::select! {
            _ = lost => Ok(()),
            Some(ended) = parts.join_next() => Err(NodeError::part("a leader task", ended)),
        };
        tracing::info!("this master is no longer the leader");
        self.publish(Leader::Nobody);
        self.leading.send_replace(None);
        parts.shutdown().await;
        ended
    }

    fn leader_of(&self, status: &Status) -> Leader {
        let other = status.leader.filter(|id| *id != self.core.me.id);
        let reached = other.and_then(|id| Some((id, status.address(id)?.to_owned())));
        reached.map_or(Leader::Nobody, |(id, address)| Leader::There { id, address })
    }

    fn publish(&self, leader: Leader) {
        self.leader.send_if_modified(|known| {
            let changed = *known != leader;
            if let Leader::There { address, .. } = &leader
                && changed
            {
                tracing::info!("following the leader at {address}");
            }
            *known = leader;
            changed
        });
    }
}
