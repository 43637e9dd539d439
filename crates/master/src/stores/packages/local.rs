//! Stores and reads packages on behalf of the leader itself.

use std::sync::Arc;

use squall_control::Refusal;
use squall_types::cluster::BlobId;
use tokio::io::AsyncRead;

use super::copies;
use crate::api::fault::Answer;
use crate::core::Core;
use crate::stores::blobs::Download;

/// Makes sure that a majority has a package. Reads `contents` only if no master has it.
pub(crate) async fn store(core: &Arc<Core>, id: BlobId, size: u64, contents: impl AsyncRead + Unpin) -> Answer<()> {
    // An unused package could be deleted before the caller refers to it.
    let is_unused = core.read().blobs().get(&id).is_some_and(|blob| blob.unused_since.is_some());
    let stored = if is_unused { copies::renew(core, id).await? } else { copies::ensure_replicated(core, id).await? };
    if stored.is_some() {
        return Ok(());
    }

    if core.blobs.size(id) != Some(size) {
        core.blobs.store(id, size, contents).await?;
    }
    copies::replicate(core, core.own(), id, size).await
}

/// Opens a package, after fetching it from another master if necessary.
pub(crate) async fn open(core: &Core, id: BlobId) -> Answer<Download> {
    let blob = core.read().blobs().get(&id).cloned().ok_or(Refusal::UnknownBlob(id))?;
    if core.blobs.size(id).is_none() {
        copies::fetched_here(core, id, blob.size, &blob.held_by).await;
    }
    Ok(core.blobs.get(id, 0).await?)
}
