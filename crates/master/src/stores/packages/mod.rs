//! Transfers packages between clients, this master's store and other masters.
//!
//! Invariant: a package enters the index only after a majority of voters has stored it.

mod copies;
mod local;
mod parts;
mod service;

pub(crate) use copies::{repair_copies, scrub, sweep};
pub(crate) use local::{open, store};
pub(crate) use parts::Parts;
pub(crate) use service::{BlobsService, FetchService};

use std::sync::Arc;

use squall_types::cluster::BlobId;

use crate::api::fault::{Answer, Fault};
use crate::core::{Core, ProposalMeta};
use crate::stores::blobs::BlobError;
use parts::Part;

/// Stores a package from a caller's stream. If the cluster already has it, the caller need not send its content.
pub(crate) async fn put_if_missing<T: Part>(
    core: &Arc<Core>,
    by: ProposalMeta,
    id: BlobId,
    size: u64,
    parts: &mut Parts<T>,
) -> Answer<()> {
    if copies::ensure_replicated(core, id).await?.is_some() {
        return Ok(());
    }
    put(core, by, Upload { id, size, offset: 0 }, parts).await.map(|_| ())
}

/// The package that a caller uploads, starting at `offset`.
struct Upload {
    id: BlobId,
    size: u64,
    offset: u64,
}

/// Stores a package from a caller's stream, and returns once a majority has it.
async fn put<T: Part>(core: &Arc<Core>, by: ProposalMeta, upload: Upload, parts: &mut Parts<T>) -> Answer<u64> {
    let Upload { id, size, offset } = upload;
    if core.blobs.size(id) != Some(size) {
        let mut upload = core.blobs.upload(id, size, offset).await?;
        while let Some(chunk) = parts.chunk().await? {
            upload.write(chunk).await?;
        }
        upload.finish().await?;
    }
    copies::replicate(core, by, id, size).await?;
    Ok(size)
}

impl From<BlobError> for Fault {
    fn from(error: BlobError) -> Self {
        let grpc = match &error {
            BlobError::TooLarge { .. } | BlobError::Length { .. } | BlobError::Mismatch { .. } => {
                tonic::Code::InvalidArgument
            }
            BlobError::Offset { .. } => tonic::Code::FailedPrecondition,
            BlobError::Busy(_) => tonic::Code::Aborted,
            BlobError::NoRoom(..) => tonic::Code::ResourceExhausted,
            BlobError::Missing(_) => tonic::Code::NotFound,
            BlobError::Damaged(_) | BlobError::Disk(_) => tonic::Code::Internal,
        };
        let cause = crate::error::chain(&error);
        Self::new(grpc, error.code(), cause, error.next_step()).with_retry(error.retry())
    }
}
