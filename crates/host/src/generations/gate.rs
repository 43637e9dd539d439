//! Admits coordinators, and passes data connections to the generation that currently runs.

use std::sync::{Arc, Weak};

use parking_lot::{Mutex, MutexGuard};
use squall_engine::fencing::Identity;
use squall_runtime::transport::{Acceptor, Channel, Hello, Inbound, Session, Welcome};
use squall_types::cluster::{AssignmentVersion, Placement, Refusal, SlotId};
use tokio::sync::mpsc;

use super::duty;
use super::messages::Invitation;

/// A session that the gate has admitted.
pub(super) struct Admitted {
    pub session: Session,
    /// The session's coordinator. The gate considers the session live for as long as this value exists.
    pub coordinator: Arc<SlotId>,
}

/// The acceptor of a slot process with checkpoints. It outlives the generations.
///
/// Its checks only keep an outdated coordinator from interrupting the topology. Correctness does not depend on them,
/// because the store rejects an outdated coordinator's commits.
pub(super) struct Gate {
    own: Identity,
    fingerprint: String,
    admitted: mpsc::Sender<Admitted>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The newest assignment that is known from orders or sessions, and its coordinator.
    newest: (AssignmentVersion, Option<SlotId>),
    live: Weak<SlotId>,
    closed: bool,
    generation: Option<Arc<dyn Acceptor>>,
}

impl Gate {
    pub(super) fn new(own: Identity, fingerprint: String) -> (Arc<Self>, mpsc::Receiver<Admitted>) {
        let (admitted, sessions) = mpsc::channel(4);
        (Arc::new(Self { own, fingerprint, admitted, state: Mutex::default() }), sessions)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Records the placement of the slot's desired state.
    pub(super) fn learn(&self, placement: &Placement) {
        let mut state = self.state();
        if placement.version >= state.newest.0 {
            state.newest = (placement.version, duty::coordinator(placement).cloned());
        }
    }

    /// Sets the acceptor of the running generation.
    pub(super) fn set_generation(&self, acceptor: Option<Arc<dyn Acceptor>>) {
        self.state().generation = acceptor;
    }

    /// Refuses all further sessions.
    pub(super) fn close(&self) {
        self.state().closed = true;
    }

    fn generation(&self) -> Result<Arc<dyn Acceptor>, Refusal> {
        // Peers retry after this refusal.
        self.state().generation.clone().ok_or(Refusal::NoSuchLane)
    }
}

impl Acceptor for Gate {
    fn greet(&self, hello: &Hello) -> Result<Welcome, Refusal> {
        self.generation()?.greet(hello)
    }

    fn accept(&self, from: &Hello, channel: Channel) -> Result<Box<dyn Inbound>, Refusal> {
        self.generation()?.accept(from, channel)
    }

    fn coordinate(&self, hello: &Hello, invitation: &[u8], session: Session) -> Result<(), Refusal> {
        let invitation: Invitation = rmp_serde::from_slice(invitation).map_err(|_| Refusal::Malformed)?;
        if hello.cluster != self.own.cluster {
            return Err(Refusal::OtherCluster);
        }
        if hello.topology != self.own.topology || invitation.fingerprint != self.fingerprint {
            return Err(Refusal::OtherTopology);
        }
        if hello.to != self.own.slot {
            return Err(Refusal::OtherSlot { here: self.own.slot.clone() });
        }
        let mut state = self.state();
        let version = state.newest.0;
        if state.closed {
            return Err(Refusal::Stopping);
        }
        if hello.version < version && state.newest.1.as_ref() != Some(&hello.from) {
            return Err(Refusal::NotOwner { version });
        }
        if invitation.patient && state.live.upgrade().is_some_and(|live| *live != hello.from) {
            return Err(Refusal::NotYet { version });
        }
        let coordinator = Arc::new(hello.from.clone());
        let live = Arc::downgrade(&coordinator);
        self.admitted.try_send(Admitted { session, coordinator }).map_err(|_| Refusal::NotYet { version })?;
        (state.newest, state.live) = ((version.max(hello.version), Some(hello.from.clone())), live);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use squall_types::cluster::{ClusterId, SlotIncarnation};

    use super::super::duty::tests::{placement, slot};
    use super::super::messages::encode;
    use super::*;

    fn gate() -> (Arc<Gate>, mpsc::Receiver<Admitted>) {
        let (cluster, topology) = (ClusterId::new(7).unwrap(), "t".parse().unwrap());
        Gate::new(Identity { cluster, topology, slot: slot(9), incarnation: SlotIncarnation::new(1) }, "v1".to_owned())
    }

    fn invite(gate: &Gate, (from, version): (u16, u64), fingerprint: &str, patient: bool) -> Result<(), Refusal> {
        let Identity { cluster, topology, slot: to, incarnation } = gate.own.clone();
        let version = AssignmentVersion::new(version);
        let hello = Hello { cluster, topology, version, from: slot(from), incarnation, to, generation: 0 };
        let invitation = encode(&Invitation { fingerprint: fingerprint.to_owned(), patient });
        gate.coordinate(&hello, &invitation, Session::pair().0)
    }

    #[test]
    fn a_replaced_coordinator_is_refused_but_one_with_older_orders_is_not() {
        let (gate, _sessions) = gate();
        gate.learn(&placement(5, &[0, 9]));
        let replaced = |version| Err(Refusal::NotOwner { version: AssignmentVersion::new(version) });
        assert_eq!(invite(&gate, (1, 4), "v1", false), replaced(5));
        assert_eq!(invite(&gate, (0, 4), "v1", false), Ok(()));
        assert_eq!(invite(&gate, (2, 6), "v1", false), Ok(()), "the slot's own orders may be behind");
        gate.learn(&placement(5, &[0, 9]));
        assert_eq!(invite(&gate, (0, 5), "v1", false), replaced(6));
    }

    #[test]
    fn a_patient_coordinator_waits_until_the_previous_session_has_ended() {
        let (gate, mut sessions) = gate();
        invite(&gate, (0, 1), "v1", false).unwrap();
        let previous = sessions.try_recv().unwrap();
        assert!(matches!(invite(&gate, (1, 2), "v1", true), Err(Refusal::NotYet { .. })));
        drop(previous);
        assert_eq!(invite(&gate, (1, 2), "v1", true), Ok(()));
    }

    #[test]
    fn another_program_is_refused_and_a_stopping_slot_refuses_all_callers() {
        let (gate, _sessions) = gate();
        assert_eq!(invite(&gate, (0, 1), "v2", false), Err(Refusal::OtherTopology));
        gate.close();
        assert_eq!(invite(&gate, (0, 1), "v1", false), Err(Refusal::Stopping));
    }
}
