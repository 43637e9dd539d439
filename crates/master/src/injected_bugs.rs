//! Injected bugs that the simulation must detect. Compiled only with the `simulation` feature.

use std::sync::Arc;

use squall_control::{Envelope, State};
use squall_types::cluster::{MasterName, RaftId};

use crate::env::{Clock, Env};

/// A bug to inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedBug {
    /// A bug in the Raft host.
    Log(squall_raft::InjectedBug),
    /// A command is applied although its expected revision is stale.
    StaleVersionAccepted,
    /// A snapshot omits the record of applied requests.
    SnapshotWithoutRequests,
    /// Applying a command reads the clock.
    ClockInApply,
}

/// The bugs in the state machine.
pub(crate) struct MachineBugs {
    bug: Option<InjectedBug>,
    clock: Arc<dyn Clock>,
}

impl MachineBugs {
    pub(crate) fn of(env: &Env) -> Self {
        Self { bug: env.planted, clock: env.clock.clone() }
    }

    pub(crate) fn applied(&self, mut envelope: Envelope) -> Envelope {
        match self.bug {
            Some(InjectedBug::ClockInApply) => envelope.at = self.clock.now(),
            Some(InjectedBug::StaleVersionAccepted) => envelope.expected = None,
            _ => {}
        }
        envelope
    }

    pub(crate) fn snapshot(&self, state: &State) -> Option<Vec<u8>> {
        (self.bug == Some(InjectedBug::SnapshotWithoutRequests)).then(|| {
            let mut state = state.clone();
            state.forget_requests();
            state.encode()
        })
    }
}

/// Returns the Raft id that this bug makes a wiped disk reuse.
pub(crate) fn used_id(env: &Env, name: &MasterName) -> Option<RaftId> {
    let votes = env.planted == Some(InjectedBug::Log(squall_raft::InjectedBug::WipedDiskVotes));
    votes.then(|| name.as_str().bytes().fold(1, |sum: u64, byte| (sum << 8) | u64::from(byte))).and_then(RaftId::new)
}
