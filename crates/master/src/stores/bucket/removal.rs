//! Copies the bucket's files to the masters, so that the cluster can do without it.

use std::collections::BTreeSet;

use squall_control::registry::{Bucket, BucketCommand, RegistryCommand};
use squall_proto::files::Listing;
use squall_proto::internal::PutFile;
use squall_proto::internal::file_operation::Kind;
use squall_types::cluster::{Revision, TopologyName};

use super::client::{Client, failed};
use super::keys::{self, Object};
use crate::api::fault::{Answer, Fault};
use crate::core::Core;
use crate::stores::checkpoint_files;

/// Finishes the removal that began at `since`. The bucket must have been listed after that.
///
/// No object is deleted until the masters have all files, so a removal can be cancelled or repeated at any time.
pub(super) async fn copy_and_forget(core: &Core, bucket: &Bucket, since: Revision, client: &Client) -> Answer<()> {
    let is_cancelled = || core.read().bucket().is_none_or(|bucket| bucket.removing_since != Some(since));
    let mut copied = Vec::new();

    let lineages = core.bucket_files.lock().of(bucket.since).lineages();
    for (topology, lineage) in lineages {
        if !core.read().needs_lineage(&topology, lineage) {
            continue;
        }
        let objects = Vec::from_iter(core.bucket_files.lock().objects(&topology, lineage, "").cloned());
        let mut present = on_masters(core, &topology).await?;

        // The newest epoch comes first, because its file hides older ones of the same name.
        for object in objects.into_iter().rev() {
            if is_cancelled() {
                return Ok(());
            }
            if core.bucket_files.lock().contains(&object) && present.insert(object.name.clone()) {
                copy(core, client, &object).await?;
            }
            copied.push(object);
        }
    }

    // An object that is put back after the removal would not be found.
    if let Some(loss) = core.bucket_files.lock().loss() {
        let cause = format!("{loss}; put them back, or give them up with `squall masters bucket remove --force`");
        return Err(failed(client.url(), cause));
    }

    core.decide(core.own(), RegistryCommand::Bucket(BucketCommand::EndRemoval(since)).into()).await?;
    if core.read().bucket().is_some() {
        return Ok(());
    }

    let epoch = core.read().epoch();
    copied.retain(|object| bucket.may_delete(object.epoch, epoch));
    let cluster = core.local.cluster;
    for key in copied.iter().map(|object| object.key(cluster)).chain([keys::marker(cluster)]) {
        // The cluster may have got a bucket again, which this task must then serve.
        if core.read().bucket().is_some() {
            break;
        }
        if let Err(fault) = client.delete(key).await {
            tracing::warn!("unused files remain in the bucket that was removed: {}", fault.failure().cause);
            break;
        }
    }
    Ok(())
}

async fn on_masters(core: &Core, topology: &TopologyName) -> Answer<BTreeSet<String>> {
    let mut listing = Listing::default();
    while let Some(request) = listing.next_request() {
        listing.add(checkpoint_files::access(core, topology, Kind::List(request)).await?);
    }
    Ok(listing.into_names().into_iter().collect())
}

async fn copy(core: &Core, client: &Client, object: &Object) -> Answer<()> {
    // A file that is gone was deleted, or is lost wherever the cluster keeps its checkpoints.
    let Some(data) = client.get(object.key(core.local.cluster), None).await? else { return Ok(()) };

    let put = Kind::Put(PutFile { name: object.name.clone(), data });
    checkpoint_files::access(core, &object.topology, put).await.map(drop).map_err(|fault| {
        let failure = fault.failure();
        let cause = format!("cannot copy the files of {} to the masters: {}", client.url(), failure.cause);
        Fault::new(failure.grpc, failure.code, cause, &failure.next_step)
    })
}
