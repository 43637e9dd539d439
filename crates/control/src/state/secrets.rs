//! Applies the commands for stored secrets. The state holds only encrypted values, and never their key.

use std::collections::{BTreeMap, BTreeSet};

use squall_types::cluster::{SecretName, TopologyName};

use super::registry::Applied;
use super::topologies::check_limit;
use super::{Deployed, State};
use crate::registry::{BucketCredentials, RegistryEvent, RegistryRefusal, SecretKeyId, StoredSecret};
use crate::{Limit, Refusal};

const MAX_SECRETS: usize = 4_096;
/// The most bytes of secrets that one topology gets. They must fit into the environment of a process.
const MAX_TOPOLOGY_BYTES: usize = 128 << 10;

impl State {
    /// Returns the ID of the key that encrypts secrets, once one has been selected.
    pub fn secret_key(&self) -> Option<SecretKeyId> {
        self.registry.secret_key
    }

    /// Returns all secrets.
    pub fn secrets(&self) -> &BTreeMap<SecretName, StoredSecret> {
        &self.registry.secrets
    }

    /// Returns the number of encrypted values: the secrets, and the key of the cluster's bucket.
    pub fn sealed_values(&self) -> usize {
        let credentials = self.bucket().map(|bucket| &bucket.settings.credentials);
        self.secrets().len() + usize::from(matches!(credentials, Some(BucketCredentials::Key { .. })))
    }

    /// Returns the secrets that a topology gets.
    pub fn secrets_of(&self, topology: &TopologyName) -> impl Iterator<Item = (&SecretName, &StoredSecret)> {
        self.registry.secrets.iter().filter(move |(_, secret)| secret.topologies.contains(topology))
    }

    /// Drops all secrets from a backup whose key is lost.
    pub fn discard_secrets(&mut self) {
        self.registry.secret_key = None;
        self.registry.secrets.clear();
        self.rollouts.clear();

        if let Some(bucket) = self.bucket.as_mut().filter(|it| it.settings.credentials != BucketCredentials::Instance) {
            bucket.settings.credentials = BucketCredentials::Discarded;
        }
    }

    pub(super) fn use_secret_key(&mut self, key: SecretKeyId) -> Applied {
        if self.secret_key() != Some(key) && self.sealed_values() > 0 {
            return Err(RegistryRefusal::OtherSecretKey.into());
        }

        self.registry.secret_key = Some(key);
        Ok(Vec::new())
    }

    pub(super) fn set_secret(
        &mut self,
        name: &SecretName,
        key: SecretKeyId,
        sealed: &[u8],
        topologies: &BTreeSet<TopologyName>,
    ) -> Applied {
        let old = self.secrets().get(name).cloned();
        if !self.store_secret(name, key, sealed, topologies)? {
            return Ok(Vec::new());
        }

        let mut events = vec![RegistryEvent::SecretSet(name.clone())];
        for topology in topologies {
            match old.as_ref().filter(|old| old.topologies.contains(topology)) {
                None => events.extend(self.grant_secret(name, topology)),
                Some(old) if old.sealed == sealed => {}
                Some(_) if self.topology(topology).is_some_and(|it| restarts_for(it, name, false)) => {
                    events.push(self.restart(topology, Some(name.clone())));
                }
                Some(_) => {}
            }
        }
        Ok(events)
    }

    /// Checks and stores a secret. Returns `false` if neither its value nor its topologies change.
    pub(super) fn store_secret(
        &mut self,
        name: &SecretName,
        key: SecretKeyId,
        sealed: &[u8],
        topologies: &BTreeSet<TopologyName>,
    ) -> Result<bool, Refusal> {
        if self.secret_key() != Some(key) {
            return Err(RegistryRefusal::OtherSecretKey.into());
        }

        let old = self.secrets().get(name);
        let is_same_value = old.is_some_and(|old| old.sealed == sealed);
        let old_topologies = old.map_or_default(|old| old.topologies.clone());
        if is_same_value && old_topologies == *topologies {
            return Ok(false);
        }

        self.require_unused(name, old_topologies.difference(topologies))?;
        check_limit(Limit::Secrets, self.secrets().len() + usize::from(old.is_none()), MAX_SECRETS)?;
        for topology in topologies {
            let others = self.secrets_of(topology).filter(|(other, _)| *other != name);
            let bytes: usize = others.map(|(_, secret)| secret.sealed.len()).sum();
            check_limit(Limit::TopologySecretBytes, bytes + sealed.len(), MAX_TOPOLOGY_BYTES)?;
        }

        let secret = StoredSecret { sealed: sealed.to_vec(), topologies: topologies.clone(), changed_at: self.now };
        self.registry.secrets.insert(name.clone(), secret);
        Ok(true)
    }

    /// Hands a secret to a topology that did not have it. Returns `None` if the topology does not exist yet.
    pub(super) fn grant_secret(&mut self, name: &SecretName, topology: &TopologyName) -> Option<RegistryEvent> {
        let deployed = self.topology(topology)?;

        // A process from before a restore may hold a value that the restored state lacks. An epoch's number is also its
        // first revision.
        let is_first_value = deployed.current.revision.get() >= self.epoch.get();

        if restarts_for(deployed, name, is_first_value) {
            Some(self.restart(topology, Some(name.clone())))
        } else {
            Some(RegistryEvent::SecretGranted(topology.clone(), name.clone()))
        }
    }

    pub(super) fn delete_secret(&mut self, name: &SecretName) -> Applied {
        let secret = self.secrets().get(name).ok_or_else(|| RegistryRefusal::UnknownSecret(name.clone()))?;
        self.require_unused(name, secret.topologies.iter())?;

        self.registry.secrets.remove(name);
        self.rollouts.remove(name);
        Ok(vec![RegistryEvent::SecretDeleted(name.clone())])
    }

    fn require_unused<'a>(
        &self,
        secret: &SecretName,
        topologies: impl Iterator<Item = &'a TopologyName>,
    ) -> Result<(), Refusal> {
        for name in topologies {
            let mut versions = self.topology(name).into_iter().chain(self.standby(name).map(|it| &it.other));
            if versions.any(|version| version.refers_to(secret) == Some(true)) {
                return Err(RegistryRefusal::SecretInUse(secret.clone(), name.clone()).into());
            }
        }
        Ok(())
    }
}

impl Deployed {
    /// Returns whether this version uses a secret, or `None` if it is a program that does not declare its secrets.
    pub fn refers_to(&self, secret: &SecretName) -> Option<bool> {
        self.shape().origin().map(|origin| origin.secrets.contains(secret))
    }
}

/// Returns `true` if a topology restarts when it gets a value of `secret`.
fn restarts_for(topology: &Deployed, secret: &SecretName, is_first_value: bool) -> bool {
    match topology.refers_to(secret) {
        _ if topology.is_finished() => false,
        // A pipeline that lacked its secret has not worked so far, so it has no state to lose.
        Some(true) => topology.has_checkpoints() || is_first_value,
        Some(false) => false,
        None => topology.has_checkpoints(),
    }
}
