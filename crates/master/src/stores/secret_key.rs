//! Copies the key of the stored secrets between masters.
//!
//! Invariant: a secret is committed only after a majority of voters has its key on disk.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use squall_control::registry::{RegistryCommand, SecretKeyId};
use squall_daemon::SealingKey;
use squall_proto::internal;
use squall_proto::internal::secret_delivery_client::SecretDeliveryClient;
use squall_types::Code;

use crate::api::fault::{Answer, Fault};
use crate::core::Core;

pub(crate) const KEY_MISSING: Code = Code::new(6213);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval between checks that this master has the key.
const INTERVAL: Duration = Duration::from_secs(2);

pub(crate) fn missing() -> Fault {
    let cause = "too few masters have the key of the stored secrets";
    let next_step = "start the other masters, or copy the recovery key to secrets.key in each master's data directory";
    Fault::new(tonic::Code::Unavailable, KEY_MISSING, cause, next_step)
}

/// Returns the key with this ID, after copying it from another master if necessary.
pub(crate) async fn obtain(core: &Core, id: SecretKeyId) -> Answer<SealingKey> {
    if let Some(key) = core.secret_key.get(id) {
        return Ok(key);
    }

    let mut answers = FuturesUnordered::new();
    for address in core.master_addresses().into_iter().filter(|address| *address != core.local.address) {
        let mut client = SecretDeliveryClient::new(core.peers.channel(&address));
        let call = async move { client.get_key(internal::SecretKeyId { id: id.0 }).await };
        answers.push(tokio::time::timeout(CALL_TIMEOUT, call));
    }

    while let Some(answer) = answers.next().await {
        let Ok(Ok(answer)) = answer else { continue };
        let key = SealingKey::parse(&String::from_utf8_lossy(&answer.get_ref().key));
        if let Some(key) = key.filter(|key| key.id() == id.0) {
            return save(core, key).await;
        }
    }
    Err(missing())
}

/// Returns the cluster's key once a majority has it. Before the first secret, also returns a notice for the operator.
pub(crate) async fn establish(core: &Core) -> Answer<(SealingKey, Option<String>)> {
    let _alone = core.choosing_key.lock().await;
    let current = core.read().secret_key();
    let known = match current {
        Some(id) => obtain(core, id).await.ok(),
        None => core.secret_key.read(),
    };

    let has_secrets = core.read().sealed_values() > 0;
    let key = match known {
        Some(key) => key,
        None if has_secrets => return Err(missing()),
        None => save(core, SealingKey::new(core.env.random.bytes())).await?,
    };

    // The token of a slot can create the key, but a restore needs it only once it has encrypted a secret.
    let notice = (!has_secrets).then(|| {
        let path = core.secret_key.path();
        format!(
            "the recovery key is {} on master {}; keep a copy, because `squall masters restore` needs it",
            path.display(),
            core.local.name
        )
    });

    let id = SecretKeyId(key.id());
    if current != Some(id) {
        core.decide(core.own(), RegistryCommand::UseSecretKey(id).into()).await?;
    }
    replicate(core, id).await?;
    Ok((key, notice))
}

async fn replicate(core: &Core, id: SecretKeyId) -> Answer<()> {
    let mut answers = FuturesUnordered::new();
    for (_, member) in core.read().members().iter().filter(|(id, it)| it.membership.voter && **id != core.local.id) {
        let mut client = SecretDeliveryClient::new(core.peers.channel(member.membership.address.as_str()));
        let call = async move { client.fetch_key(internal::SecretKeyId { id: id.0 }).await };
        answers.push(tokio::time::timeout(CALL_TIMEOUT, call));
    }

    // This master completes the majority.
    let mut needed = answers.len().div_ceil(2);
    while needed > 0 {
        let answer = answers.next().await.ok_or_else(missing)?;
        needed -= usize::from(matches!(answer, Ok(Ok(_))));
    }
    Ok(())
}

async fn save(core: &Core, key: SealingKey) -> Answer<SealingKey> {
    let file = core.secret_key.clone();
    core.env.run_blocking(move || file.write(&key).map(|()| key)).await.map_err(|error| {
        let cause = format!("master {} cannot store the key of the secrets: {error}", core.local.name);
        Fault::new(tonic::Code::Internal, KEY_MISSING, cause, "check its free disk space")
    })
}

/// Keeps a copy of the cluster's key on this master. A leader also announces the key that `squall init` has written.
pub(crate) async fn maintain(core: Arc<Core>) {
    let has_initial_key = core.secret_key.read().is_some();
    loop {
        let id = core.read().secret_key();
        let may_announce = has_initial_key && core.leading().is_ok();
        let result = match id {
            Some(id) => obtain(&core, id).await.map(drop),
            None if may_announce => establish(&core).await.map(drop),
            None => Ok(()),
        };

        if let Err(fault) = result {
            tracing::debug!(code = %fault.code(), "{}", fault.failure().cause);
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
