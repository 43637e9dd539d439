//! Checks that every live master and worker can use a bucket, before the cluster relies on it.

use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _, stream};
use squall_daemon::s3::{Verb, write_and_read};
use squall_proto::internal::BucketProbeRequest;
use squall_proto::internal::bucket_access_client::BucketAccessClient;
use squall_proto::internal::bucket_probe_client::BucketProbeClient;
use squall_proto::{Failure, slot, v1};
use squall_types::codes;
use tokio::time::timeout;

use super::client::{Client, failed};
use super::keys;
use crate::api::fault::{Answer, Fault};
use crate::core::Core;

/// The time that one daemon gets for its proof.
const TIMEOUT: Duration = Duration::from_secs(10);
const CONCURRENT_PROOFS: usize = 128;

/// The answer of another daemon.
enum Proof {
    Passed,
    /// The daemon was not tested. The text tells the operator why.
    Skipped(String),
    Failed(String),
}

fn refused(cause: impl ToString) -> Fault {
    let next_step = "check the URL, --endpoint and --region, and that the key may read, write, list and delete there; \
                     nothing was changed";
    Fault::new(tonic::Code::FailedPrecondition, codes::BUCKET_CHANGE_REFUSED, cause, next_step)
}

/// Writes, reads, lists and deletes an object from this master.
pub(crate) async fn prove_here(core: &Core, client: &Client) -> Answer<()> {
    let key = keys::probe(core.local.cluster, core.env.random.number());
    let prove = async {
        // Some services create a missing bucket at the first write, which would hide a mistyped name.
        client.list(key.clone(), None).await?;

        let urls = sign_probe(client, &key).await?;
        write_and_read(&*core.env.s3, urls.put_url, urls.get_url).await.map_err(|error| failed(client.url(), error))?;
        client.delete(key.clone()).await
    };

    let proved = timeout(TIMEOUT, prove).await.unwrap_or_else(|_| Err(failed(client.url(), "no answer")));
    proved.map_err(|fault| refused(format!("master {} {}", core.local.name, fault.failure().cause)))
}

async fn sign_probe(client: &Client, key: &str) -> Answer<BucketProbeRequest> {
    let put_url = client.sign(Verb::Put, key.to_owned()).await?;
    Ok(BucketProbeRequest { put_url, get_url: client.sign(Verb::Get, key.to_owned()).await? })
}

/// Has every live daemon use a bucket. Returns a warning for each daemon that was not tested.
pub(crate) async fn prove_everywhere(
    core: &Core,
    client: &Client,
    settings: &v1::BucketSettings,
) -> Answer<Vec<String>> {
    prove_here(core, client).await?;
    require_own_files(core, client, settings).await?;

    let tickets = core.leading()?.view().await?.tickets;
    let mut proofs = Vec::new();
    {
        let state = core.read();
        for (_, member) in state.members().iter().filter(|(id, _)| **id != core.local.id) {
            let name = member.membership.name.to_string();
            let address = member.membership.address.to_string();
            proofs.push(prove_on_master(core, name, address, settings.clone()).boxed());
        }
        for (name, worker) in state.workers() {
            let address = worker.registration.address.to_string();
            proofs.push(prove_on_worker(core, client, name.to_string(), address, tickets.get(name).cloned()).boxed());
        }
    }

    let mut warnings = Vec::new();
    let mut proofs = stream::iter(proofs).buffered(CONCURRENT_PROOFS);
    while let Some(proof) = proofs.next().await {
        match proof {
            Proof::Passed => {}
            Proof::Skipped(warning) => warnings.push(warning),
            Proof::Failed(cause) => return Err(refused(cause)),
        }
    }
    Ok(warnings)
}

/// Refuses another endpoint or region if the cluster's files are not there. They would all count as lost.
async fn require_own_files(core: &Core, client: &Client, settings: &v1::BucketSettings) -> Answer<()> {
    let has_moved = {
        let state = core.read();
        let old = state.bucket().map(|bucket| &bucket.settings).filter(|_| state.bucket_user().is_some());
        old.is_some_and(|old| {
            old.endpoint.as_deref().unwrap_or_default() != settings.endpoint
                || old.region.as_deref().unwrap_or_default() != settings.region
        })
    };

    if has_moved && client.get(keys::marker(core.local.cluster), None).await?.is_none() {
        return Err(refused(format!("at that endpoint, {} does not have this cluster's files", client.url())));
    }
    Ok(())
}

async fn prove_on_master(core: &Core, name: String, address: String, settings: v1::BucketSettings) -> Proof {
    let mut master = BucketAccessClient::new(core.peers.channel(&address));
    match timeout(TIMEOUT + Duration::from_secs(1), master.prove(settings)).await {
        Ok(Ok(_)) => Proof::Passed,
        Ok(Err(status)) if let Some(failure) = Failure::from_status(&status) => Proof::Failed(failure.cause),
        Ok(Err(_)) | Err(_) => Proof::Skipped(format!("master {name} does not answer, so its access was not tested")),
    }
}

async fn prove_on_worker(core: &Core, client: &Client, name: String, address: String, ticket: Option<String>) -> Proof {
    let Some(ticket) = ticket.and_then(|ticket| ticket.parse().ok()) else {
        return Proof::Skipped(format!("worker {name} is not connected, so its access was not tested"));
    };
    let key = keys::probe(core.local.cluster, core.env.random.number());
    let mut request = match sign_probe(client, &key).await {
        Ok(urls) => tonic::Request::new(urls),
        Err(fault) => return Proof::Failed(fault.failure().cause.clone()),
    };
    request.metadata_mut().insert(slot::TICKET, ticket);

    let answer = timeout(TIMEOUT, BucketProbeClient::new(core.workers.channel(&address)).probe(request)).await;
    // An object that remains takes a few bytes, and nothing reads it.
    let _ = timeout(TIMEOUT, client.delete(key)).await;

    match answer.map(|answer| answer.map(|result| result.into_inner().error)) {
        Ok(Ok(error)) if error.is_empty() => Proof::Passed,
        Ok(Ok(error)) => Proof::Failed(format!("worker {name} cannot use the bucket {}: {error}", client.url())),
        Ok(Err(_)) | Err(_) => Proof::Skipped(format!("worker {name} does not answer, so its access was not tested")),
    }
}
