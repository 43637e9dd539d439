//! The batching of sinks that send messages to a broker.

use std::time::Duration;

use squall::Batching;

/// Returns limits with which the rows that arrive during one delivery form the next batch.
///
/// A steady stream never pauses, so waiting for a pause would hold its rows until their batch is full or a second old.
pub(crate) fn for_messages() -> Batching {
    Batching::default().linger(Duration::ZERO)
}
