//! The rules for peer connections in a topology with checkpoints: only slots of the same generation connect, and no
//! channel is ever reopened.
//!
//! On a reopened channel, a barrier could arrive although earlier rows were lost. Every lost channel therefore ends the
//! generation.

use std::time::Duration;

use futures_util::future::BoxFuture;
use squall_component::health::Health;
use squall_component::program::{Program, StartError};
use squall_types::cluster::{AssignmentVersion, Refusal, SlotId};

use super::{Common, Membership};
use crate::control::Phase;
use crate::slot::{Options, Slot};
use crate::transport::Hello;

/// The prefix of the error message for a failure that another slot or the network caused.
pub const PEER_LOST: &str = "lost the connection";

impl Common {
    /// Returns the slot's generation, or 0 without checkpoints.
    pub fn generation(&self) -> u64 {
        self.control.participant.as_ref().map_or(0, |participant| participant.generation().number)
    }

    /// Returns `true` if a row that cannot be sent ends the generation, because it has no root to fail.
    pub fn rolls_back_for_rows(&self) -> bool {
        self.generation() != 0 && !self.topology.topology().keeps_acks()
    }

    /// Refuses a peer of another generation. The peer may retry, because either slot may be about to start the other's
    /// generation.
    pub fn check_generation(&self, hello: &Hello) -> Result<(), Refusal> {
        let is_other_placement = || hello.version != self.ask(|fence| fence.placement().version);
        if hello.generation != self.generation() || hello.generation != 0 && is_other_placement() {
            return Err(Refusal::NoSuchLane);
        }
        Ok(())
    }

    /// Ends the generation, if there is one.
    pub fn fail_generation(&self, cause: impl FnOnce() -> String) {
        if let Some(participant) = self.control.participant.as_ref().filter(|_| self.control.phase() != Phase::Stopping)
        {
            participant.fail(cause());
        }
    }

    /// Ends the generation, if there is one, because a channel to or from a peer has ended.
    pub fn lose_peer(&self, peer: &SlotId) {
        self.fail_generation(|| format!("{PEER_LOST} to slot {peer}"));
    }
}

/// The methods of [`Slot`] that only its host calls.
pub trait SlotExt: Sized {
    /// Like [`Slot::join`], but reports to `health`, which the caller can read while components are prepared.
    ///
    /// # Errors
    /// Fails if a component cannot be prepared or a thread cannot be spawned.
    fn join_with_health(
        program: &Program,
        options: &Options,
        membership: Membership,
        health: Health,
    ) -> impl Future<Output = Result<Self, StartError>> + Send;

    /// Waits until this slot can send to all its receivers. The future does not borrow the slot.
    fn linked(&self) -> BoxFuture<'static, ()>;

    /// Stops the slot without draining it. Returns `false` if a thread is still running after `grace`.
    fn end_generation(self, grace: Duration) -> impl Future<Output = bool> + Send;
}

impl SlotExt for Slot {
    async fn join_with_health(
        program: &Program,
        options: &Options,
        membership: Membership,
        health: Health,
    ) -> Result<Self, StartError> {
        Self::join_reporting_to(program, options, membership, health).await
    }

    fn linked(&self) -> BoxFuture<'static, ()> {
        let common = self.peers.as_ref().map(|peers| peers.common.clone());
        Box::pin(async move {
            if let Some(common) = common {
                // The wait cannot fail, because `common` owns the sender.
                let _ = common.done.subscribe().wait_for(|done| *done != AssignmentVersion::ZERO).await;
            }
        })
    }

    async fn end_generation(mut self, grace: Duration) -> bool {
        self.pool.stop();
        self.peers.iter_mut().for_each(super::Peers::end);
        self.pool.end(grace).await
    }
}
