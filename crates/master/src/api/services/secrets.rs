//! The public `Secrets` gRPC service, and the internal service that delivers secrets and their key.

use std::collections::BTreeSet;
use std::sync::Arc;

use squall_control::registry::{RegistryCommand, RegistryEvent, SecretKeyId};
use squall_control::{EventKind, Outcome, Refusal, State, Supported};
use squall_proto::internal::{self, secret_delivery_server::SecretDelivery};
use squall_proto::v1::{self, secrets_server::Secrets};
use squall_types::Code;
use squall_types::cluster::{SecretName, TopologyName};
use tonic::{Request, Response, Status};

use super::{dry_run, link, read, upgrade};
use crate::api::convert;
use crate::api::fault::{Answer, Fault};
use crate::api::request_context::RequestContext;
use crate::core::Core;
use crate::stores::secret_key;

const NEEDS_TLS: Code = Code::new(6212);
const MAX_VALUE_BYTES: usize = 32 << 10;

/// The `Secrets` and `SecretDelivery` services.
#[derive(Clone)]
pub(crate) struct SecretsService(pub Arc<Core>);

impl SecretsService {
    /// Returns a call's context, unless a secret would cross the network in plain text.
    fn private<T>(&self, request: &Request<T>) -> Answer<RequestContext> {
        let context = read::context(request)?;
        let are_masters_local = self.0.master_addresses().iter().all(|address| is_loopback(address));
        if self.0.uses_tls || (are_masters_local && is_loopback(context.origin.as_str())) {
            return Ok(context);
        }

        let cause = "stored secrets need TLS, because this cluster's connections leave the machine";
        let next_step = "turn on TLS, or use { env = \"NAME\" } or { file = \"PATH\" } in the pipeline";
        Err(Fault::new(tonic::Code::FailedPrecondition, NEEDS_TLS, cause, next_step))
    }
}

fn is_loopback(address: &str) -> bool {
    let is_loopback_ip = |address: std::net::SocketAddr| address.ip().to_canonical().is_loopback();
    address.starts_with("localhost:") || address.parse().is_ok_and(is_loopback_ip)
}

/// Names the topologies that a command has restarted.
fn restarted(outcome: &Outcome) -> Vec<String> {
    let mut restarted = Vec::new();
    for event in &outcome.events {
        if let EventKind::Registry(event) = &event.what
            && let RegistryEvent::Restarted(topology, _) = &**event
        {
            restarted.push(topology.to_string());
        }
    }
    restarted
}

/// Names the topologies whose running processes lack a secret's new value.
fn outdated(state: &State, secret: &SecretName, changed: &BTreeSet<TopologyName>, restarted: &[String]) -> Vec<String> {
    let running = changed.iter().filter_map(|name| state.topology(name)).filter(|it| it.needs_slots());
    let users = running.filter(|it| it.refers_to(secret) != Some(false)).map(|it| it.name().to_string());

    let warning = |name| format!("{name} has no checkpoints, so it gets the value only with `squall restart {name}`");
    users.filter(|name| !restarted.contains(name)).map(warning).collect()
}

#[tonic::async_trait]
impl Secrets for SecretsService {
    async fn set(&self, request: Request<v1::SetSecretRequest>) -> Result<Response<v1::SetSecretResponse>, Status> {
        let context = self.private(&request)?;
        let v1::SetSecretRequest { mutation, name, value, topologies } = request.into_inner();
        let meta = read::meta(mutation, context)?;
        let name: SecretName = read::parsed("name", &name)?;
        if value.is_empty() || value.len() > MAX_VALUE_BYTES || value.contains('\0') {
            let rule = format!("expected 1 byte to {} KiB of text without NUL characters", MAX_VALUE_BYTES >> 10);
            return Err(Fault::field("value", rule).into());
        }
        read::few("topologies", topologies.len())?;
        let listed = topologies.iter().map(|it| read::parsed("topologies", it)).collect::<Answer<BTreeSet<_>>>()?;

        self.0.barrier_at(Supported::REGISTRY).await?;
        let old = self.0.read().secrets().get(&name).cloned();
        let topologies = Some(listed).filter(|it| !it.is_empty()).or_else(|| Some(old.as_ref()?.topologies.clone()));
        let topologies = topologies.ok_or_else(|| Fault::field("topologies", "a new secret needs --for PIPELINE"))?;

        let (key, notice) = secret_key::establish(&self.0).await?;
        let (sealed, changed) = match old.filter(|old| key.open(name.as_str(), &old.sealed).as_ref() == Some(&value)) {
            Some(same) => (same.sealed, &topologies - &same.topologies),
            None => (key.seal(name.as_str(), &value, self.0.env.random.bytes()), topologies.clone()),
        };

        // A restart in the middle of an update would undo it.
        let mut finishes = Vec::new();
        for topology in &changed {
            finishes.extend(upgrade::await_trial(&self.0, topology).await?.map(|finish| (topology, finish)));
        }

        let command = RegistryCommand::SetSecret { name: name.clone(), key: SecretKeyId(key.id()), sealed, topologies };
        if !finishes.is_empty() {
            // Ending a standby period cannot be undone, so it is done only for a restart that will happen.
            let restarting = restarted(&dry_run::outcome(&self.0, command.clone().into())?);
            for (topology, finish) in finishes.into_iter().filter(|(it, _)| restarting.contains(&it.to_string())) {
                upgrade::end_standby(&self.0, topology, finish).await?;
            }
        }

        let outcome = self.0.decide(meta, command.into()).await?;
        let restarted = restarted(&outcome);
        let mut warnings = outdated(&self.0.read(), &name, &changed, &restarted);
        warnings.extend(notice);
        Ok(Response::new(v1::SetSecretResponse { applied: Some(convert::applied(&outcome)), restarted, warnings }))
    }

    async fn list(&self, _: Request<v1::ListSecretsRequest>) -> Result<Response<v1::ListSecretsResponse>, Status> {
        self.0.barrier_at(Supported::REGISTRY).await?;

        let state = self.0.read();
        let secrets = state.secrets().iter().map(|(name, secret)| v1::Secret {
            name: name.to_string(),
            topologies: secret.topologies.iter().map(ToString::to_string).collect(),
            changed_at_ms: secret.changed_at.get(),
        });
        Ok(Response::new(v1::ListSecretsResponse { secrets: secrets.collect() }))
    }

    async fn delete(&self, request: Request<v1::DeleteSecretRequest>) -> Result<Response<v1::Applied>, Status> {
        let meta = read::meta(request.get_ref().mutation.clone(), read::context(&request)?)?;
        let command = RegistryCommand::DeleteSecret(read::parsed("name", &request.get_ref().name)?);
        Ok(Response::new(convert::applied(&self.0.decide(meta, command.into()).await?)))
    }
}

#[tonic::async_trait]
impl SecretDelivery for SecretsService {
    async fn values(
        &self,
        request: Request<internal::SecretValuesRequest>,
    ) -> Result<Response<internal::SecretValues>, Status> {
        let worker = read::parsed("worker", &request.get_ref().worker)?;
        let name: TopologyName = read::parsed("topology", &request.get_ref().topology)?;
        link::may_be(&self.private(&request)?.caller, &worker)?;

        self.0.barrier().await?;
        let id = self.0.read().secret_key();
        let Some(id) = id else { return Ok(Response::new(internal::SecretValues::default())) };
        let key = secret_key::obtain(&self.0, id).await?;

        let state = self.0.read();
        if !state.slots_on(&worker).any(|(_, topology)| *topology == name) {
            return Err(Fault::from(Refusal::NotAssigned { worker, name }).into());
        }
        let values =
            state.secrets_of(&name).map(|(name, it)| Some((name.to_string(), key.open(name.as_str(), &it.sealed)?)));
        let values = values.collect::<Option<_>>().ok_or_else(secret_key::missing)?;
        Ok(Response::new(internal::SecretValues { values }))
    }

    async fn get_key(&self, request: Request<internal::SecretKeyId>) -> Result<Response<internal::SecretKey>, Status> {
        self.private(&request)?;
        let key = self.0.secret_key.get(SecretKeyId(request.get_ref().id)).ok_or_else(secret_key::missing)?;
        Ok(Response::new(internal::SecretKey { key: key.reveal().into() }))
    }

    async fn fetch_key(
        &self,
        request: Request<internal::SecretKeyId>,
    ) -> Result<Response<internal::SecretKeyId>, Status> {
        self.private(&request)?;
        secret_key::obtain(&self.0, SecretKeyId(request.get_ref().id)).await?;
        Ok(Response::new(request.into_inner()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_addresses_are_private_without_tls() {
        assert!(["127.0.0.2:7400", "[::1]:1", "[::ffff:127.0.0.1]:1", "localhost:7400"].into_iter().all(is_loopback));
        assert!(!["192.0.2.1:7400", "localhost.example.org:1", "unknown"].into_iter().any(is_loopback));
    }
}
