//! Adapts the replicated cluster state to Raft's state machine interface.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::RwLock;
use squall_control::{Author, Envelope, Line, Outcome, RaftMember, State, Supported};
use squall_raft::{Fatal, MemberRole, Members, StateMachine};
use squall_types::cluster::{ClusterId, RaftId, Revision, UnixMillis};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::stores::cluster_time::ClusterTime;
use crate::stores::shared::Shared;

/// The state machine to which the Raft host applies commands.
pub(crate) struct Machine {
    state: Arc<RwLock<State>>,
    applied: watch::Sender<Revision>,
    time: Arc<ClusterTime>,
    supported: Supported,
    #[cfg(feature = "simulation")]
    injected_bugs: Option<crate::injected_bugs::MachineBugs>,
}

impl Machine {
    pub(crate) fn new(state: State, supported: Supported) -> (Self, Shared) {
        let (sender, applied) = watch::channel(state.revision());
        let state = Arc::new(RwLock::new(state));
        let time = Arc::<ClusterTime>::default();
        let machine = Self {
            state: state.clone(),
            applied: sender,
            time: time.clone(),
            supported,
            #[cfg(feature = "simulation")]
            injected_bugs: None,
        };
        (machine, Shared::new(state, applied, time))
    }

    #[cfg(feature = "simulation")]
    pub(crate) fn with_planted(self, env: &crate::env::Env) -> Self {
        Self { injected_bugs: Some(crate::injected_bugs::MachineBugs::of(env)), ..self }
    }

    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let (revision, now, done) = {
            let mut state = self.state.write();
            let before = state.now();
            let done = change(&mut state);
            // Check for a rewind explicitly, because its target may be later than the state's time, yet earlier than
            // this clock.
            if state.now() < before || state.was_just_rewound() {
                self.time.reset();
            }
            (state.revision(), state.now(), done)
        };
        // Followers also read the clock, so that a new leader knows how long ago the last command was applied.
        self.time.read(now, Instant::now());
        self.applied.send_replace(revision);
        done
    }
}

impl StateMachine for Machine {
    type Reply = Outcome;

    fn apply(&mut self, index: Revision, command: &[u8]) -> Result<Outcome, Fatal> {
        let envelope = Envelope::decode(command, self.supported).map_err(fatal)?;
        #[cfg(feature = "simulation")]
        let envelope = match &self.injected_bugs {
            Some(injected_bugs) => injected_bugs.applied(envelope),
            None => envelope,
        };
        Ok(self.change(|state| state.apply(index, &envelope)))
    }

    fn snapshot(&self) -> Vec<u8> {
        let state = self.state.read();
        #[cfg(feature = "simulation")]
        if let Some(bytes) = self.injected_bugs.as_ref().and_then(|injected_bugs| injected_bugs.snapshot(&state)) {
            return bytes;
        }
        state.encode()
    }

    fn restore(&mut self, _: Revision, bytes: &[u8]) -> Result<(), Fatal> {
        let restored = State::decode(bytes, self.supported).map_err(fatal)?;
        self.change(|state| *state = restored);
        Ok(())
    }

    fn members_changed(&mut self, index: Revision, members: &Members) {
        self.members_changed_by(index, members, &[]);
    }

    fn members_changed_by(&mut self, index: Revision, members: &Members, note: &[u8]) {
        let (memberships, author) = (memberships(members), Author::decode(note));
        self.change(|state| state.members_changed_by(index, &memberships, author.as_ref()));
    }
}

/// Returns a placeholder state. Every log begins with a snapshot, which replaces it.
pub(crate) fn empty(cluster: ClusterId) -> State {
    let members = BTreeMap::new();
    State::new(squall_control::Seed { cluster, at: UnixMillis::ZERO, level: Supported::OLDEST, members })
}

/// Converts Raft's members to those of the replicated state.
pub(crate) fn memberships(members: &Members) -> BTreeMap<RaftId, RaftMember> {
    let membership = |(member, status): (&squall_raft::Member, MemberRole)| {
        let address = Line::lossy(&member.address);
        (member.id, RaftMember { name: member.name.clone(), address, voter: status == MemberRole::Voter })
    };
    members.iter().map(membership).collect()
}

fn fatal(error: squall_control::DecodeError) -> Fatal {
    Fatal { code: error.code(), next_step: error.next_step().to_owned(), source: Box::new(error) }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use squall_control::{Audit, Command};
    use squall_types::cluster::RequestId;

    use super::*;

    #[test]
    fn a_follower_knows_the_cluster_time_as_soon_as_it_becomes_the_leader() {
        const AT: UnixMillis = UnixMillis::new(1_790_000_000_000);
        let (mut machine, shared) = Machine::new(empty(ClusterId::new(1).unwrap()), Supported::newest());
        let command = Command::Audit(Audit::BackupTaken);
        let request = RequestId::new(AT, 1);
        let envelope = Envelope { request, at: AT, actor: None, origin: None, expected: None, command };
        machine.apply(Revision::new(1), &envelope.encode().unwrap()).unwrap();
        let applied = Instant::now();
        while applied.elapsed() < Duration::from_millis(3) {
            std::hint::spin_loop();
        }
        assert!(shared.cluster_time() > AT.plus(Duration::from_millis(1)));
    }
}
