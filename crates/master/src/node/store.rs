//! Opens the Raft log at startup, and starts the Raft host on it once the master has a cluster.

use std::sync::Arc;

use squall_control::{Outcome, State, Supported};
use squall_raft::store::{Batch, seed};
use squall_raft::{Contents, Dial, Disk, Identity, Member, Running, Settings, StopReason, StorageError};
use squall_types::cluster::{ClusterId, MasterName, RaftId};
use tonic::transport::Channel;

use crate::bootstrap::{Founder, LocalMaster};
use crate::config::MasterConfig;
use crate::env::Env;
use crate::error::NodeError;
use crate::stores::machine::{Machine, empty};
use squall_daemon::Peers;

/// A master's Raft log, before the Raft host runs on it.
pub(super) struct Store {
    disk: Box<dyn Disk>,
    contents: Contents,
    identity: Identity,
}

impl Store {
    /// Opens the log, and returns it with the master's name. A master that was named after its address keeps that
    /// name when it moves.
    pub(super) fn open(config: &MasterConfig, name: MasterName, env: &Env) -> Result<(Self, MasterName), NodeError> {
        let (opened, name) = match Self::open_as(config, &name, env) {
            Err(NodeError::Log(reason)) => match &*reason {
                StopReason::Storage(StorageError::OtherMaster { found, .. }) if config.was_named(found) => {
                    tracing::info!("this master has a new address, and keeps its name {found}");
                    (Self::open_as(config, found, env), found.clone())
                }
                _ => return Err(NodeError::Log(reason)),
            },
            opened => (opened, name),
        };
        Ok((opened?, name))
    }

    /// Opens the log of the master `name`. A new disk gets a new Raft id.
    fn open_as(config: &MasterConfig, name: &MasterName, env: &Env) -> Result<Self, NodeError> {
        let (disk, contents) = env.disks.open(&config.log_file(), name).map_err(failed)?;
        if let Some(identity) = contents.identity.clone() {
            return Ok(Self { disk, contents, identity });
        }
        let id = RaftId::new(env.random.number() | 1).expect("an odd number is not 0");
        #[cfg(feature = "simulation")]
        let id = crate::injected_bugs::used_id(env, name).unwrap_or(id);
        let identity = Identity { name: name.clone(), id, cluster: None };
        let mut store = Self { disk, contents, identity: identity.clone() };
        store.write(Batch { identity: Some(identity), ..Batch::default() })?;
        Ok(store)
    }

    /// Returns the disk's Raft id.
    pub(super) fn id(&self) -> RaftId {
        self.identity.id
    }

    /// Returns the cluster that the disk belongs to.
    pub(super) fn cluster(&self) -> Option<ClusterId> {
        self.identity.cluster
    }

    /// Returns the state at the end of the log, if there is one. The Raft host reports a log that cannot be replayed.
    pub(super) fn state(&self) -> Option<State> {
        let (mut machine, shared) = Machine::new(empty(self.cluster()?), Supported::newest());
        squall_raft::replay(&self.contents, &mut machine).ok()??;

        let state = shared.read();
        Some(state.clone())
    }

    /// Records that the disk belongs to a cluster. The leader then sends it the log.
    pub(super) fn join(&mut self, cluster: ClusterId) -> Result<(), NodeError> {
        self.identity.cluster = Some(cluster);
        self.write(Batch { identity: Some(self.identity.clone()), ..Batch::default() })
    }

    /// Writes a new cluster's initial state to the disk.
    pub(super) fn seed(&mut self, cluster: ClusterId, founders: &[Founder], state: &State) -> Result<(), NodeError> {
        self.identity.cluster = Some(cluster);
        let voter = |it: &Founder| Member { id: it.id, name: it.name.clone(), address: it.address.clone() };
        self.write(seed(self.identity.clone(), founders.iter().map(voter).collect(), state.encode()))
    }

    fn write(&mut self, batch: Batch) -> Result<(), NodeError> {
        self.disk.write(&batch).map_err(failed)?;
        self.contents = Contents::of(batch);
        Ok(())
    }

    /// Starts the Raft host on the log.
    pub(super) fn start(
        self,
        local: &LocalMaster,
        env: &Env,
        peers: Peers,
        machine: Machine,
    ) -> Result<Running<Outcome>, NodeError> {
        let settings = Settings {
            contents: self.contents,
            writer: env.disks.writer(self.disk),
            address: local.address.clone(),
            dial: Arc::new(PeerDialer(peers)),
            seed: env.random.number(),
            retention: env.retention,
            #[cfg(feature = "simulation")]
            planted: env.planted.and_then(|bug| match bug {
                crate::injected_bugs::InjectedBug::Log(bug) => Some(bug),
                _ => None,
            }),
        };
        squall_raft::start(settings, machine).map_err(|reason| NodeError::Log(Arc::new(reason)))
    }
}

fn failed(error: StorageError) -> NodeError {
    NodeError::Log(Arc::new(StopReason::Storage(error)))
}

/// Provides the Raft host with channels to other masters.
struct PeerDialer(Peers);

impl Dial for PeerDialer {
    fn channel(&self, address: &str) -> Channel {
        self.0.channel(address)
    }
}
