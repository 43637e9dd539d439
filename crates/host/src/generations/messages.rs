//! The messages of a control session. Both ends run the same program, so they need no version.
//!
//! They are MessagePack with field names, because they hold manifest entries, which leave out their empty fields.

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use squall_component::checkpoint::{Command, Generation, Report};
use squall_types::cluster::Placement;

/// Opens a session.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Invitation {
    /// The coordinator's [`Setup::fingerprint`](super::Setup::fingerprint).
    pub fingerprint: String,
    /// Asks the slot to refuse the session if it is still taking its last checkpoint for another coordinator.
    pub patient: bool,
}

/// A message from the coordinator.
#[derive(Serialize, Deserialize)]
pub(super) enum ToMember {
    /// The first message: restore this generation's state and connect to the other slots.
    Start(Box<Start>),
    Command(Command),
    /// All sources have finished, and their output is committed.
    Finished,
    /// The last checkpoint is committed. Close the components, then the session. The field is the placement of the
    /// next generation, or `None` if this version stops.
    End(Option<Box<Placement>>),
}

/// The definition of a generation.
#[derive(Serialize, Deserialize)]
pub(super) struct Start {
    pub generation: Generation,
    pub placement: Placement,
    /// Only tests the restore. The slot connects to no peer and is never started.
    pub trial: bool,
    /// The version may still be rolled back, so the slot sends [`ToCoordinator::Rejected`].
    pub reports_rejections: bool,
}

/// A message to the coordinator.
#[derive(Serialize, Deserialize)]
pub(super) enum ToCoordinator {
    Report(Report),
    /// The slot's process is stopping and asks for a last checkpoint.
    Leaving,
    /// The slot has rejected records since its previous checkpoint. Its [`Report::Saved`] follows.
    Rejected,
}

pub(super) fn encode(message: &impl Serialize) -> Bytes {
    rmp_serde::to_vec_named(message).expect("control messages are plain data").into()
}

/// Returns the next message, or `None` if the session has ended or the message is invalid. Cancel safe.
pub(super) async fn receive<T: DeserializeOwned>(receiver: &mut BoxStream<'static, Bytes>) -> Option<T> {
    let decoded = rmp_serde::from_slice(&receiver.next().await?);
    decoded.inspect_err(|error| tracing::error!("ending a control session after an invalid message: {error}")).ok()
}
