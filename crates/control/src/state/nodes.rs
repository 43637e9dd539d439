//! Applies the commands that admit nodes and revoke their keys.

use squall_types::cluster::{Fingerprint, UnixMillis, WorkerName};

use super::State;
use super::registry::Applied;
use super::topologies::check_limit;
use crate::registry::{Admission, Daemons, JoinToken, Node, RegistryEvent, RegistryRefusal};
use crate::{Limit, SecretHash};

/// The most join tokens that have not expired.
const MAX_JOIN_TOKENS: usize = 10_000;

impl State {
    /// Returns a node that has joined with a token.
    pub fn node(&self, name: &WorkerName) -> Option<&Node> {
        self.registry.nodes.get(name)
    }

    /// Returns `true` if the masters must refuse the holder of the public key with this hash.
    pub fn is_revoked(&self, key: Fingerprint) -> bool {
        self.registry.revoked_keys.contains(&key)
    }

    /// Returns a join token, unless it has expired at `now`.
    pub fn join_token(&self, hash: &SecretHash, now: UnixMillis) -> Option<&JoinToken> {
        self.registry.join_tokens.get(hash).filter(|token| now < token.expires_at)
    }

    /// Checks a request to join, so that the leader can keep a refused one out of the log. Returns `false` if it repeats
    /// a request that has succeeded.
    ///
    /// # Errors
    /// Fails if the token does not admit the node, or its name or a key is taken.
    pub fn may_admit(&self, admission: &Admission, now: UnixMillis) -> Result<bool, RegistryRefusal> {
        let Admission { token, name, node, is_founder } = admission;
        let token = self.join_token(token, now).filter(|token| token.admits_master || node.master_key.is_none());
        let token = token.ok_or(RegistryRefusal::InvalidJoinToken)?;

        // A node whose response was lost may ask again, but only until its daemons show their public keys to others.
        let has_daemon = self.workers.contains_key(name) || self.has_member(name);
        let is_repeat = self.node(name) == Some(node) && (!has_daemon || *is_founder);
        match &token.used_by {
            Some(user) if user == name && is_repeat => return Ok(false),
            Some(_) => return Err(RegistryRefusal::InvalidJoinToken),
            None if is_repeat => return Ok(true),
            None => {}
        }

        if self.node(name).is_some() || (has_daemon && !is_founder) {
            return Err(RegistryRefusal::NodeNameTaken(name.clone()));
        }

        // Revoking a copied key would lock out its owner.
        let is_known = |key| self.is_revoked(key) || self.registry.nodes.values().flat_map(keys).any(|it| it == key);
        if keys(node).any(is_known) || node.worker_key == node.master_key {
            return Err(RegistryRefusal::NodeKeyUnusable);
        }
        Ok(true)
    }

    pub(super) fn create_join_token(&mut self, hash: SecretHash, token: &JoinToken) -> Applied {
        let now = self.now;
        let tokens = &mut self.registry.join_tokens;
        let valid = tokens.values().filter(|token| now < token.expires_at).count();
        check_limit(Limit::Tokens, valid + 1, MAX_JOIN_TOKENS)?;

        tokens.retain(|_, token| now < token.expires_at);
        tokens.insert(hash, token.clone());
        Ok(vec![RegistryEvent::JoinTokenCreated(daemons(token.admits_master))])
    }

    pub(super) fn admit_node(&mut self, admission: &Admission) -> Applied {
        if !self.may_admit(admission, self.now)? {
            return Ok(Vec::new());
        }

        let Admission { token, name, node, .. } = admission;
        self.registry.join_tokens.entry(*token).and_modify(|token| token.used_by = Some(name.clone()));
        self.registry.nodes.insert(name.clone(), node.clone());
        Ok(vec![RegistryEvent::NodeAdmitted(name.clone(), daemons(node.master_key.is_some()))])
    }

    pub(super) fn revoke_node(&mut self, name: &WorkerName, daemons: Daemons) -> Applied {
        self.node(name).ok_or_else(|| RegistryRefusal::UnknownNode(name.clone()))?;

        // A member that cannot connect would count against the majority.
        if daemons != Daemons::Worker && self.has_member(name) {
            return Err(RegistryRefusal::NodeIsMember(name.clone()).into());
        }
        Ok(Vec::from_iter(self.revoke_keys(name, daemons)))
    }

    /// Revokes the selected keys that a node still has. A node without keys gives up its name.
    pub(super) fn revoke_keys(&mut self, name: &WorkerName, daemons: Daemons) -> Option<RegistryEvent> {
        let node = self.registry.nodes.get_mut(name)?;
        let worker_key = node.worker_key.take_if(|_| daemons != Daemons::Master);
        let master_key = node.master_key.take_if(|_| daemons != Daemons::Worker);
        if keys(node).next().is_none() {
            self.registry.nodes.remove(name);
        }
        self.registry.revoked_keys.extend(worker_key.into_iter().chain(master_key));

        let revoked = match (worker_key, master_key) {
            (Some(_), Some(_)) => Daemons::Both,
            (Some(_), None) => Daemons::Worker,
            (None, Some(_)) => Daemons::Master,
            (None, None) => return None,
        };
        Some(RegistryEvent::NodeRevoked(name.clone(), revoked))
    }

    fn has_member(&self, name: &WorkerName) -> bool {
        self.members.values().any(|member| member.membership.name.as_str() == name.as_str())
    }
}

fn keys(node: &Node) -> impl Iterator<Item = Fingerprint> + use<> {
    node.worker_key.into_iter().chain(node.master_key)
}

const fn daemons(has_master: bool) -> Daemons {
    if has_master { Daemons::Both } else { Daemons::Worker }
}
