//! The leader's work on the bucket: listing it, deleting unused files, and removing it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use squall_control::State;
use squall_control::registry::{Bucket, BucketSettings};
use squall_types::cluster::Revision;
use tokio::time::Instant;

use super::client::Client;
use super::inventory::{Inventory, User};
use super::keys::{self, Object};
use super::removal;
use crate::api::fault::Answer;
use crate::core::Core;

const ROUND: Duration = Duration::from_secs(1);
/// The shortest interval between two listings of a bucket with files.
const LIST_EVERY: Duration = Duration::from_secs(60);
/// The interval for a bucket without files, in which only the upload of a replaced process can appear.
const LIST_EMPTY_EVERY: Duration = Duration::from_secs(60 * 60);
/// Listings take at most this fraction of the time.
const LISTING_FRACTION: u32 = 20;
const DELETIONS_PER_ROUND: usize = 4_096;
const CONCURRENT_DELETIONS: usize = 32;

/// The last complete listing.
struct Listed {
    /// The state of the bucket at that time. Any change of it calls for another listing.
    of: (Revision, BucketSettings, Option<Revision>),
    ended: Instant,
    duration: Duration,
}

impl Listed {
    fn is_current(&self, bucket: &Bucket, is_empty: bool, now: Instant) -> bool {
        let interval = if is_empty { LIST_EMPTY_EVERY } else { LIST_EVERY.max(self.duration * LISTING_FRACTION) };
        self.of == (bucket.since, bucket.settings.clone(), bucket.removing_since) && now < self.ended + interval
    }
}

/// Runs on the leader until its term ends.
pub(crate) async fn maintain(core: Arc<Core>) {
    let mut listed = None;
    loop {
        let bucket = core.read().bucket().cloned();
        match bucket {
            Some(bucket) => {
                let began = Instant::now();
                let cause = round(&core, &bucket, &mut listed).await.err().map(|fault| fault.failure().cause.clone());

                let mut inventory = core.bucket_files.lock();
                let inventory = inventory.of(bucket.since);
                if let (Some(cause), None) = (&cause, inventory.problem()) {
                    tracing::warn!("cannot maintain the bucket: {cause}");
                }
                inventory.record_problem(cause, began);
            }
            None => *core.bucket_files.lock() = Inventory::default(),
        }
        tokio::time::sleep(ROUND).await;
    }
}

async fn round(core: &Core, bucket: &Bucket, listed: &mut Option<Listed>) -> Answer<()> {
    let client = Client::of(core, &bucket.settings).await?;

    let began = Instant::now();
    let (is_listed, is_empty) = {
        let state = core.read();
        let mut inventory = core.bucket_files.lock();
        inventory.of(bucket.since).forget_losses(began, |object| user_of(&state, object));
        (inventory.is_listed(), inventory.is_empty() && inventory.loss().is_none())
    };
    if !is_listed || !listed.as_ref().is_some_and(|listed| listed.is_current(bucket, is_empty, began)) {
        let objects = list(core, &client).await?;
        core.bucket_files.lock().of(bucket.since).replace(objects, began);

        let of = (bucket.since, bucket.settings.clone(), bucket.removing_since);
        *listed = Some(Listed { of, ended: Instant::now(), duration: began.elapsed() });
    }

    discard_unused_lineages(core, bucket).await?;
    let deleted = delete_discarded(core, bucket, &client).await;
    match bucket.removing_since {
        // A key that can no longer delete must not prevent the removal.
        Some(since) => removal::copy_and_forget(core, bucket, since, &client).await,
        None => deleted,
    }
}

fn user_of(state: &State, object: &Object) -> Option<User> {
    if state.lineage_of(&object.topology) == Some(object.lineage) {
        return Some(User::Running);
    }
    state.needs_lineage(&object.topology, object.lineage).then_some(User::Stopped)
}

/// Lists all files of this and earlier epochs. Fails unless the listing is complete.
async fn list(core: &Core, client: &Client) -> Answer<Vec<(Object, u64)>> {
    let cluster = core.local.cluster;
    let epoch = core.read().epoch();
    let mut objects = Vec::new();
    let mut has_marker = false;

    let mut token = None;
    loop {
        let page = client.list(keys::root(cluster), token).await?;
        for (key, bytes) in page.objects {
            has_marker |= key == keys::marker(cluster);
            objects.extend(Object::parse(cluster, &key).filter(|it| it.epoch <= epoch).map(|it| (it, bytes)));
        }

        token = page.next;
        if token.is_none() {
            break;
        }
    }

    if !has_marker {
        let content = Bytes::from_static(b"This folder holds the checkpoint files of a Squall cluster.\n");
        client.put(keys::marker(cluster), content).await?;
    }
    Ok(objects)
}

/// Queues the files of the lineages that no head names. Within a lineage, slots decide what to delete.
async fn discard_unused_lineages(core: &Core, bucket: &Bucket) -> Answer<()> {
    let unused = |core: &Core| {
        let state = core.read();
        let mut inventory = core.bucket_files.lock();
        let inventory = inventory.of(bucket.since);

        let mut objects = Vec::new();
        for (topology, lineage) in inventory.lineages() {
            if !state.needs_lineage(&topology, lineage) {
                let all = inventory.objects(&topology, lineage, "");
                objects.extend(all.filter(|it| bucket.may_delete(it.epoch, state.epoch())).cloned());
            }
        }
        objects
    };
    if unused(core).is_empty() {
        return Ok(());
    }

    // A replaced leader could list the files of a lineage whose head it has not seen.
    core.barrier().await?;
    let objects = unused(core);
    core.bucket_files.lock().of(bucket.since).discard(objects);
    Ok(())
}

async fn delete_discarded(core: &Core, bucket: &Bucket, client: &Client) -> Answer<()> {
    let objects = core.bucket_files.lock().of(bucket.since).discarded(DELETIONS_PER_ROUND);
    let delete = |object: Object| async move { client.delete(object.key(core.local.cluster)).await.map(|()| object) };

    let mut deletions = stream::iter(objects).map(delete).buffer_unordered(CONCURRENT_DELETIONS);
    while let Some(object) = deletions.next().await {
        core.bucket_files.lock().of(bucket.since).record_deleted(&object?);
    }
    Ok(())
}
