//! The public `Secrets` gRPC service, and the internal service that delivers secrets and their key.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use squall_control::registry::{
    NewSecret, RegistryCommand, RegistryEvent, RegistryRefusal, SecretKeyId, StoredSecret, UseStage,
};
use squall_control::{Deployed, EventKind, Outcome, Refusal, State};
use squall_proto::internal::{self, secret_delivery_server::SecretDelivery};
use squall_proto::v1::{self, secrets_server::Secrets};
use squall_types::Code;
use squall_types::cluster::{SecretName, SecretPolicy, TopologyName};
use tonic::{Request, Response, Status};

use super::{dry_run, link, read, upgrade};
use crate::api::convert;
use crate::api::fault::{Answer, Fault};
use crate::api::request_context::RequestContext;
use crate::api::slot_token::Grant;
use crate::core::Core;
use crate::health::rollouts;
use crate::stores::secret_key;

const NEEDS_TLS: Code = Code::new(6212);
const MAX_VALUE_BYTES: usize = 32 << 10;

/// The `Secrets` and `SecretDelivery` services.
#[derive(Clone)]
pub(crate) struct SecretsService(pub Arc<Core>);

/// Returns a call's context, unless a secret would cross the network in plain text.
pub(super) fn private<T>(core: &Core, request: &Request<T>) -> Answer<RequestContext> {
    let context = read::context(request)?;
    let are_masters_local = core.master_addresses().iter().all(|address| is_loopback(address));
    if core.uses_tls || (are_masters_local && is_loopback(context.origin.as_str())) {
        return Ok(context);
    }

    let cause = "stored secrets need TLS, because this cluster's connections leave the machine";
    let next_step = "turn on TLS; or use { env = \"NAME\" } or { file = \"PATH\" } in a pipeline, and \
                     --instance-credentials for a bucket";
    Err(Fault::new(tonic::Code::FailedPrecondition, NEEDS_TLS, cause, next_step))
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

/// Names the topologies whose running processes lack a secret's new value, and that the leader does not restart.
fn outdated(state: &State, secret: &SecretName, changed: &BTreeSet<TopologyName>, restarted: &[String]) -> Vec<String> {
    let running = changed.iter().filter_map(|name| state.topology(name)).filter(|it| it.needs_slots());
    let users = running.filter(|it| it.refers_to(secret) != Some(false)).map(|it| it.name().to_string());

    let warning =
        |name| format!("{name} could lose rows or state, so it gets the value only with `squall restart {name}`");
    users.filter(|name| !restarted.contains(name)).map(warning).collect()
}

/// Names the topologies that the leader will restart in turn.
fn in_turn(state: &State, secret: &SecretName) -> Vec<String> {
    let mut names = Vec::new();
    for (name, used) in state.rollouts().get(secret).into_iter().flatten() {
        if used.stage == UseStage::Waiting && state.topology(name).is_some_and(Deployed::restarts_for_secrets) {
            names.push(name.to_string());
        }
    }
    names
}

/// Returns the topologies that get a secret after a request.
fn topologies_of(
    request: &v1::SetSecretRequest,
    name: &SecretName,
    old: Option<&StoredSecret>,
) -> Answer<BTreeSet<TopologyName>> {
    read::few("topologies", request.topologies.len())?;
    let listed = request.topologies.iter().map(|it| read::parsed("topologies", it)).collect::<Answer<BTreeSet<_>>>()?;

    match old {
        Some(old) if request.grant => Ok(&old.topologies | &listed),
        None if request.grant => Err(Refusal::from(RegistryRefusal::UnknownSecret(name.clone())).into()),
        Some(old) if listed.is_empty() => Ok(old.topologies.clone()),
        None if listed.is_empty() => Err(Fault::new(
            tonic::Code::InvalidArgument,
            squall_types::codes::BAD_REQUEST,
            format!("there is no secret {name} yet, and a new secret needs --for PIPELINE"),
            "check the name with `squall secrets`, or name the pipelines that may read it",
        )),
        _ => Ok(listed),
    }
}

fn check_value(request: &v1::SetSecretRequest) -> Answer<()> {
    let value = &request.value;
    if request.grant && (!value.is_empty() || request.erase_old) {
        return Err(Fault::field("grant", "a grant keeps the value, so it takes neither `value` nor `erase_old`"));
    }
    if !request.grant && (value.is_empty() || value.len() > MAX_VALUE_BYTES || value.contains('\0')) {
        let rule = format!("expected 1 byte to {} KiB of text without NUL characters", MAX_VALUE_BYTES >> 10);
        return Err(Fault::field("value", rule));
    }
    Ok(())
}

#[tonic::async_trait]
impl Secrets for SecretsService {
    async fn set(&self, request: Request<v1::SetSecretRequest>) -> Result<Response<v1::SetSecretResponse>, Status> {
        let context = private(&self.0, &request)?;
        let request = request.into_inner();
        let meta = read::meta(request.mutation.clone(), context)?;
        let name: SecretName = read::parsed("name", &request.name)?;
        check_value(&request)?;

        self.0.barrier().await?;
        let (old, rollout) = {
            let state = self.0.read();
            let rollout = state.rollouts().get(&name).cloned().unwrap_or_default();
            (state.secrets().get(&name).cloned(), rollout)
        };
        let topologies = topologies_of(&request, &name, old.as_ref())?;
        let mut changed = old.as_ref().map_or_else(|| topologies.clone(), |old| &topologies - &old.topologies);

        // The state compares encrypted values, so a value that it has keeps its bytes.
        let (key, notice) = secret_key::establish(&self.0).await?;
        let mut known = old.iter().map(|old| &old.sealed).chain(rollout.values().map(|used| &used.previous));
        let same =
            known.find(|sealed| request.grant || key.open(name.as_str(), sealed).as_ref() == Some(&request.value));
        let sealed =
            same.cloned().unwrap_or_else(|| key.seal(name.as_str(), &request.value, self.0.env.random.bytes()));

        // A restart in the middle of an update would undo it. The leader's own restarts wait for its end.
        let mut finishes = Vec::new();
        for topology in &changed {
            finishes.extend(upgrade::await_trial(&self.0, topology).await?.map(|finish| (topology, finish)));
        }

        let command = RegistryCommand::RollOutSecret(NewSecret {
            name: name.clone(),
            key: SecretKeyId(key.id()),
            sealed,
            topologies,
            erases_previous: request.erase_old,
        });
        if !finishes.is_empty() {
            // Ending a standby period cannot be undone, so it is done only for a restart that will happen.
            let restarting = restarted(&dry_run::outcome(&self.0, command.clone().into())?);
            for (topology, finish) in finishes.into_iter().filter(|(it, _)| restarting.contains(&it.to_string())) {
                upgrade::end_standby(&self.0, topology, finish).await?;
            }
        }

        let outcome = self.0.decide(meta, command.into()).await?;
        let state = self.0.read();
        let restarted = [restarted(&outcome), in_turn(&state, &name)].concat();

        let waiting = state.rollouts().get(&name).into_iter().flatten().filter(|(_, it)| it.stage == UseStage::Waiting);
        changed.extend(waiting.map(|(topology, _)| topology.clone()));
        let mut warnings = outdated(&state, &name, &changed, &restarted);
        warnings.extend(notice);
        Ok(Response::new(v1::SetSecretResponse { applied: Some(convert::applied(&outcome)), restarted, warnings }))
    }

    async fn list(&self, _: Request<v1::ListSecretsRequest>) -> Result<Response<v1::ListSecretsResponse>, Status> {
        self.0.barrier().await?;

        let state = self.0.read();
        let secrets = state.secrets().iter().map(|(name, secret)| {
            let rollout = state.rollouts().get(name).into_iter().flatten();
            v1::Secret {
                name: name.to_string(),
                topologies: secret.topologies.iter().map(ToString::to_string).collect(),
                changed_at_ms: secret.changed_at.get(),
                rollout: rollout.map(|(topology, used)| rollouts::describe(&state, topology, used)).collect(),
            }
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
        let worker: squall_types::cluster::WorkerName = read::parsed("worker", &request.get_ref().worker)?;
        let name: TopologyName = read::parsed("topology", &request.get_ref().topology)?;
        link::may_be(&read::context(&request)?.caller, &worker)?;

        self.0.barrier().await?;
        if let Err(fault) = private(&self.0, &request) {
            // A reader of results asks only for its token, and tries without one.
            let has_secrets = self.0.read().secrets_of(&name).next().is_some();
            return if has_secrets { Err(fault.into()) } else { Ok(Response::new(internal::SecretValues::default())) };
        }

        let store_id = self.0.read().topology(&name).map_or(0, Deployed::store_id);
        let token = Grant { topology: name.clone(), worker: worker.clone(), store_id }.token(&self.0).await?;

        let id = self.0.read().secret_key();
        let Some(id) = id else { return Ok(Response::new(internal::SecretValues::default())) };
        let key = secret_key::obtain(&self.0, id).await?;

        let state = self.0.read();
        if !state.slots_on(&worker).any(|(_, topology)| *topology == name) {
            return Err(Fault::from(Refusal::NotAssigned { worker, name }).into());
        }
        let values =
            state.secret_values(&name).map(|(name, sealed)| Some((name.to_string(), key.open(name.as_str(), sealed)?)));
        let mut values: HashMap<_, _> = values.collect::<Option<_>>().ok_or_else(secret_key::missing)?;

        for (secret, used) in state.secret_uses(&name) {
            if used.stage == UseStage::OnTrial {
                let previous = key.open(secret.as_str(), &used.previous).ok_or_else(secret_key::missing)?;
                values.insert(SecretPolicy::previous_name(secret.as_str()), previous);
            }
        }
        values.extend(token.map(|token| (squall_types::contract::SLOT_TOKEN.to_owned(), token)));
        Ok(Response::new(internal::SecretValues { values }))
    }

    async fn get_key(&self, request: Request<internal::SecretKeyId>) -> Result<Response<internal::SecretKey>, Status> {
        private(&self.0, &request)?;
        let key = self.0.secret_key.get(SecretKeyId(request.get_ref().id)).ok_or_else(secret_key::missing)?;
        Ok(Response::new(internal::SecretKey { key: key.reveal().into() }))
    }

    async fn fetch_key(
        &self,
        request: Request<internal::SecretKeyId>,
    ) -> Result<Response<internal::SecretKeyId>, Status> {
        private(&self.0, &request)?;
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
