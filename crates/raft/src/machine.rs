//! The interface of the replicated state machine.

use std::error::Error;

use squall_types::Code;
use squall_types::cluster::Revision;

use crate::members::Members;

/// A replicated state machine. Every master applies the same commands to it in the same order.
///
/// Only the host's task changes it. An implementation shares its state with readers by its own means.
pub trait StateMachine: Send + 'static {
    /// The result of a command, which is returned to its proposer.
    type Reply: Send + 'static;

    /// Applies the committed command at log position `index`.
    ///
    /// Must be deterministic: the result may depend only on the state and the command, never on a clock or randomness.
    ///
    /// # Errors
    /// Fails if this master cannot apply the command, for example because it is unknown. The master then stops rather
    /// than diverge.
    fn apply(&mut self, index: Revision, command: &[u8]) -> Result<Self::Reply, Fatal>;

    /// Serializes the whole state for [`restore`](Self::restore).
    fn snapshot(&self) -> Vec<u8>;

    /// Replaces the state with a [`snapshot`](Self::snapshot) from this master or another.
    ///
    /// # Errors
    /// Fails if this master cannot decode the snapshot. The master then stops.
    fn restore(&mut self, index: Revision, bytes: &[u8]) -> Result<(), Fatal>;

    /// Called when the membership changes at `index`, and after each [`restore`](Self::restore).
    fn members_changed(&mut self, index: Revision, members: &Members);

    /// Like [`members_changed`](Self::members_changed), with the change's [note](crate::ChangeConditions::note), which may be
    /// empty.
    fn members_changed_by(&mut self, index: Revision, members: &Members, note: &[u8]) {
        let _ = note;
        self.members_changed(index, members);
    }
}

/// The result of an applied command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Applied<R> {
    /// The command's log index.
    pub index: Revision,
    /// The state machine's reply.
    pub reply: R,
}

/// An unrecoverable error of the state machine.
#[derive(Debug, thiserror::Error)]
#[error("cannot apply the entry")]
pub struct Fatal {
    /// The stable error code.
    pub code: Code,
    /// Advice for the operator.
    pub next_step: String,
    /// The cause.
    #[source]
    pub source: Box<dyn Error + Send + Sync>,
}
