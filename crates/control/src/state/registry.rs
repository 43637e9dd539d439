//! Holds the registry, and applies its commands for runtimes and for the processes of topologies.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use squall_types::cluster::{BlobId, Fingerprint, SecretName, SlotId, TopologyName, WorkerName};

use super::{CommandResult, Reply, State};
use crate::registry::{
    Controls, JoinToken, KilledCheckpoint, LogLevel, Node, RegistryCommand, RegistryEvent, Runtime, SecretKeyId,
    SlotAddress, StoredSecret,
};
use crate::{EventKind, Refusal, SecretHash, Step};

/// The part of the state that feature level 9 added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Registry {
    pub(super) secret_key: Option<SecretKeyId>,
    pub(super) secrets: BTreeMap<SecretName, StoredSecret>,
    pub(super) controls: BTreeMap<TopologyName, Controls>,
    /// In order of registration. An entry ends with its package.
    pub(super) runtimes: Vec<Runtime>,
    pub(super) join_tokens: BTreeMap<SecretHash, JoinToken>,
    pub(super) nodes: BTreeMap<WorkerName, Node>,
    pub(super) revoked_keys: BTreeSet<Fingerprint>,
    /// Oldest first.
    pub(super) killed: Vec<KilledCheckpoint>,
    /// Lets a new leader probe the slots of a worker whose daemon is down.
    pub(super) slot_addresses: BTreeMap<SlotId, SlotAddress>,
}

/// The events of an accepted command.
pub(super) type Applied = Result<Vec<RegistryEvent>, Refusal>;

impl Registry {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns `true` if a package is the newest runtime of its platform, which is kept even while nothing uses it.
    pub(super) fn pins(&self, package: BlobId) -> bool {
        let mut rest = self.runtimes.iter().skip_while(|it| it.package != package);
        rest.next().is_some_and(|runtime| rest.all(|later| later.platform != runtime.platform))
    }
}

impl State {
    /// Returns the runtimes, oldest first.
    pub fn runtimes(&self) -> &[Runtime] {
        &self.registry.runtimes
    }

    /// Returns the settings of a topology's processes.
    pub fn controls(&self, name: &TopologyName) -> Controls {
        self.registry.controls.get(name).copied().unwrap_or_default()
    }

    /// Returns the address of the last process that ran in a slot, or `None` if the slot is free or has not run.
    pub fn slot_address(&self, slot: &SlotId) -> Option<&SlotAddress> {
        self.registry.slot_addresses.get(slot).filter(|_| self.slots.contains_key(slot))
    }

    pub(super) fn change_registry(&mut self, command: &RegistryCommand) -> CommandResult {
        let events = match command {
            RegistryCommand::UseSecretKey(key) => self.use_secret_key(*key),
            RegistryCommand::SetSecret { name, key, sealed, topologies } => {
                self.set_secret(name, *key, sealed, topologies)
            }
            RegistryCommand::RollOutSecret(secret) => self.roll_out_secret(secret),
            RegistryCommand::StepSecrets(steps) => Ok(self.step_secrets(steps)),
            RegistryCommand::Bucket(command) => self.change_bucket(command),
            RegistryCommand::CreateResultToken(token, results) => return self.create_token(token, results),
            RegistryCommand::DeleteSecret(name) => self.delete_secret(name),
            RegistryCommand::Restart(name) => {
                self.require_phase(name, Step::Update)?;
                Ok(vec![self.restart(name, None)])
            }
            RegistryCommand::SetLogLevel(name, level) => self.set_log_level(name, *level),
            RegistryCommand::RegisterRuntime(runtime) => self.register_runtime(runtime),
            RegistryCommand::CreateJoinToken(hash, token) => self.create_join_token(*hash, token),
            RegistryCommand::AdmitNode(admission) => self.admit_node(admission),
            RegistryCommand::RevokeNode(name, daemons) => self.revoke_node(name, *daemons),
            RegistryCommand::DeleteKilledCheckpoint(lineage, reason) => {
                Ok(self.delete_killed_checkpoint(*lineage, *reason))
            }
            RegistryCommand::RecordSlotAddresses(addresses) => {
                self.record_slot_addresses(addresses);
                Ok(Vec::new())
            }
        }?;

        Ok((Reply::Done, events.into_iter().map(|event| EventKind::Registry(Box::new(event))).collect()))
    }

    pub(super) fn restart(&mut self, name: &TopologyName, secret: Option<SecretName>) -> RegistryEvent {
        self.registry.controls.entry(name.clone()).or_default().restarted = Some(self.revision);

        // Clients wait until the workers have applied the topology's revision.
        self.topologies.entry(name.clone()).and_modify(|topology| topology.revision = self.revision);
        RegistryEvent::Restarted(name.clone(), secret)
    }

    fn record_slot_addresses(&mut self, addresses: &BTreeMap<SlotId, SlotAddress>) {
        self.registry.slot_addresses.extend(addresses.clone());
        self.registry.slot_addresses.retain(|slot, _| self.slots.contains_key(slot));
    }

    fn set_log_level(&mut self, name: &TopologyName, level: Option<LogLevel>) -> Applied {
        self.topology(name).ok_or_else(|| self.unknown_topology(name))?;
        if self.controls(name).log_level == level {
            return Ok(Vec::new());
        }

        self.registry.controls.entry(name.clone()).or_default().log_level = level;
        Ok(vec![RegistryEvent::LogLevelSet(name.clone(), level)])
    }

    fn register_runtime(&mut self, runtime: &Runtime) -> Applied {
        if !self.blobs.contains_key(&runtime.package) {
            return Err(Refusal::UnknownBlob(runtime.package));
        }

        self.registry.runtimes.retain(|it| it.package != runtime.package);
        self.registry.runtimes.push(runtime.clone());

        // The platform's previous runtime now lasts only as long as a version uses it.
        for Runtime { package, .. } in &self.registry.runtimes {
            if let Some(blob) = self.blobs.get_mut(package) {
                let is_unused = blob.used_by.is_empty() && !self.registry.pins(*package);
                blob.unused_since = is_unused.then(|| blob.unused_since.unwrap_or(self.now));
            }
        }

        Ok(vec![RegistryEvent::RuntimeRegistered(runtime.clone())])
    }
}
