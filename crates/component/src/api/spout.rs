//! The [`Spout`] trait, for sources of tuples.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use squall_engine::ledger::FailureKind;

use super::{Declarer, Result, SpoutCollector, SpoutContext};

/// Tells the runtime when to call [`Spout::next`] again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Call again as soon as there is capacity.
    More,
    /// Call again after this duration, or earlier if the spout is woken.
    WaitFor(Duration),
    /// Call again when the [`SpoutWaker`](super::SpoutWaker) wakes the spout.
    Wait,
    /// The spout has no more rows.
    Done,
}

/// A source of tuples.
///
/// The runtime polls `next`, which emits up to [`SpoutCollector::capacity`] rows and returns.
///
/// A row emitted with an ID is tracked: the runtime passes that ID to `ack` or `fail` exactly once. With at-most-once
/// delivery, no row is tracked and neither method is called.
pub trait Spout: Send + 'static {
    /// The ID of a tracked row. Use `()` if the spout does not track rows.
    type Id: Send + 'static;

    /// Declares the spout's output streams. Called once, on a temporary instance, when the topology is built.
    fn declare(&self, streams: &mut Declarer);

    /// Initializes the spout before the first `next`. Also called on the new instance after a panic.
    ///
    /// # Errors
    /// An error prevents the topology from starting. During a restart, the runtime retries later instead.
    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result {
        let _ = context;
        Ok(())
    }

    /// Emits a batch of rows. Must not block unless the spout is declared `blocking`.
    ///
    /// # Errors
    /// On error, the runtime discards the call's output and reports the error. It calls `next` again after a delay.
    fn next(&mut self, out: &mut SpoutCollector<'_, Self::Id>) -> Result<Next>;

    /// Called when every tuple in the row's tree has been acked.
    fn ack(&mut self, id: Self::Id) {
        let _ = id;
    }

    /// Called when the row fails, times out or is lost.
    fn fail(&mut self, id: Self::Id, kind: FailureKind) {
        let _ = (id, kind);
    }

    /// Like [`fail`](Self::fail), with the error message if known. The runtime calls this; wrapper spouts override it.
    #[doc(hidden)]
    fn fail_with(&mut self, id: Self::Id, kind: FailureKind, error: Option<Arc<str>>) {
        let _ = error;
        self.fail(id, kind);
    }

    /// Called when the topology starts or resumes, including after a cancelled [`drain`](Self::drain).
    fn activate(&mut self) {}

    /// Called when the topology pauses. `next` is not called again until `activate`.
    fn deactivate(&mut self) {}

    /// Returns `true` while a deactivated spout still has rows that it has read ahead. They count as pending, and `next`
    /// is called for them.
    #[doc(hidden)]
    fn is_pausing(&self) -> bool {
        false
    }

    /// Called before the topology stops or this task migrates. The spout must stop emitting new rows while in-flight
    /// rows finish.
    ///
    /// Return `true` if there are still rows to replay. The runtime then keeps calling `next` until it returns
    /// [`Next::Done`].
    fn drain(&mut self) -> bool {
        false
    }

    /// Called once on graceful shutdown.
    fn close(&mut self) {}

    /// Returns work that the lane must await after [`close`](Self::close).
    #[doc(hidden)]
    fn closing(&mut self) -> Option<Pin<Box<dyn Future<Output = ()> + Send>>> {
        None
    }

    /// Returns the number of rows that share the root with this ID. Admission control and metrics count each of these
    /// rows as one root.
    #[doc(hidden)]
    fn root_rows(_id: &Self::Id) -> usize
    where
        Self: Sized,
    {
        1
    }

    /// Returns the sum of [`root_rows`](Self::root_rows) over the pending roots, if roots can have several rows.
    #[doc(hidden)]
    fn pending_rows(&self) -> Option<usize> {
        None
    }

    /// Returns the interface for checkpoints, if the spout can resume from one.
    #[doc(hidden)]
    fn rewindable(&mut self) -> Option<&mut dyn crate::checkpoint::Rewindable> {
        None
    }

    /// Returns `false` if the spout's roots are exempt from the message timeout.
    #[doc(hidden)]
    fn times_out(&self) -> bool {
        true
    }

    /// Returns the number of failed rows that the spout has stopped retrying. Override this if the spout replays rows.
    ///
    /// With the default, `None`, every failed root counts as abandoned. A local run with abandoned roots exits with
    /// code 1.
    fn abandoned(&self) -> Option<u64> {
        None
    }
}
