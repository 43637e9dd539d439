//! The coordinator's sessions with all slots of a generation.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::error::Error;
use std::future::pending;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join_all, select_all};
use futures_util::stream::BoxStream;
use futures_util::{FutureExt as _, StreamExt as _};
use squall_component::checkpoint::{Command, Report};
use squall_runtime::transport::{Acceptor as _, ConnectError, Session};
use squall_types::Backoff;
use squall_types::cluster::{Placement, SlotId};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::Context;
use super::gate::Gate;
use super::messages::{Invitation, ToCoordinator, ToMember, encode, receive};
use super::status::Failure;

/// The pause before a slot is invited again.
const RETRY: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(160));

/// The sending ends of the sessions, in the order of the placement's slots.
pub(super) struct Senders(Vec<mpsc::Sender<Bytes>>);

/// The receiving ends of the sessions, in the order of the placement's slots.
pub(super) struct Receivers(Vec<(SlotId, BoxStream<'static, Bytes>)>);

/// Opens a session with each slot of a placement, and retries until all have accepted.
///
/// Until `patient_until`, slots may finish their previous generation first. `waiting` is told which slot is missing, and
/// why.
pub(super) async fn gather(
    (context, gate): (&Context, &Gate),
    placement: &Placement,
    patient_until: Option<Instant>,
    waiting: impl Fn(&SlotId, &str),
) -> (Senders, Receivers) {
    let missing = RefCell::new(BTreeMap::new());
    let note = |slot: &SlotId, cause: Option<String>| {
        let mut missing = missing.borrow_mut();
        match cause {
            Some(cause) => missing.insert(slot.clone(), cause),
            None => missing.remove(slot),
        };
        if let Some((slot, cause)) = missing.first_key_value() {
            waiting(slot, cause);
        }
    };
    let setup = &context.setup;
    let open = async |slot: &SlotId, address: Option<&str>| {
        let (hello, mut backoff) = (setup.membership.hello(placement.version, slot), RETRY);
        note(slot, Some("it has not answered".to_owned()));
        loop {
            let patient = patient_until.is_some_and(|until| Instant::now() < until);
            let invitation = encode(&Invitation { fingerprint: setup.fingerprint.clone(), patient });
            let session = match address {
                _ if *slot == hello.from => {
                    let (here, there) = Session::pair();
                    gate.coordinate(&hello, &invitation, there).map(|()| here).map_err(ConnectError::Refused)
                }
                Some(address) => setup.membership.transport.coordinate(address, &hello, invitation).await,
                None => Err(ConnectError::Unreachable("its process has not started".into())),
            };
            match session {
                Ok(Session { sender, receiver }) => {
                    note(slot, None);
                    return (sender, (slot.clone(), receiver));
                }
                Err(error) => note(slot, Some(root_cause(&error))),
            }
            sleep(backoff.delay()).await;
        }
    };
    let sessions = join_all(placement.slots.iter().map(|(slot, peer)| open(slot, peer.address.as_deref()))).await;
    let (senders, receivers) = sessions.into_iter().unzip();
    (Senders(senders), Receivers(receivers))
}

fn root_cause(mut error: &dyn Error) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

impl Senders {
    /// Sends a message to all slots. A failed session is reported by its receiver.
    pub(super) async fn broadcast(&self, message: &ToMember) {
        let message = encode(message);
        join_all(self.0.iter().map(|sender| sender.send(message.clone()))).await;
    }

    /// Forwards each slot's commands. Never returns.
    pub(super) async fn forward(&self, commands: Vec<mpsc::Receiver<Command>>) {
        let forward = async |sender: &mpsc::Sender<Bytes>, mut commands: mpsc::Receiver<Command>| {
            while let Some(command) = commands.recv().await {
                let _ = sender.send(encode(&ToMember::Command(command))).await;
            }
        };
        join_all(self.0.iter().zip(commands).map(|(sender, commands)| forward(sender, commands))).await;
        pending::<()>().await;
    }
}

impl Receivers {
    /// Returns the next message with its slot's index, or the failure that ends the generation. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<(usize, ToCoordinator), Failure> {
        let messages = self.0.iter_mut().map(|(_, receiver)| receive::<ToCoordinator>(receiver).boxed_local());
        let (message, index) = select_all(messages).map(|(message, index, _)| (message, index)).await;
        let slot = &self.0[index].0;
        match message {
            Some(ToCoordinator::Report(Report::Failed { cause })) => Err(Failure::in_slot(slot, &cause)),
            Some(message) => Ok((index, message)),
            None => Err(Failure::slot_lost(slot)),
        }
    }

    /// Waits until all slots have closed their sessions.
    pub(super) async fn closed(&mut self) {
        for (_, receiver) in &mut self.0 {
            while receiver.next().await.is_some() {}
        }
    }
}
