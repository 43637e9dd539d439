//! The public `Blobs` gRPC service and the internal `Packages` service.

use std::pin::Pin;
use std::sync::Arc;

use futures_util::Stream;
use squall_control::{Deployed, Refusal, State};
use squall_proto::internal::{self, packages_server::Packages};
use squall_proto::v1::{self, blobs_server::Blobs};
use squall_types::cluster::{BlobId, RaftId, WorkerName};
use squall_types::codes;
use tonic::{Request, Response, Status, Streaming};

use super::{Parts, Upload, copies, put};
use crate::api::fault::{Answer, Fault};
use crate::api::middleware::FORWARDED;
use crate::api::services::read;
use crate::core::Core;
use crate::stores::blobs::{BlobError, Download};
use crate::tokens::{Caller, Denied};

/// The `Blobs` service.
#[derive(Clone)]
pub(crate) struct BlobsService(pub Arc<Core>);

type Chunks = Pin<Box<dyn Stream<Item = Result<v1::BlobChunk, Status>> + Send>>;

#[tonic::async_trait]
impl Blobs for BlobsService {
    type GetStream = Chunks;

    async fn put(
        &self,
        request: Request<Streaming<v1::PutBlobRequest>>,
    ) -> Result<Response<v1::PutBlobResponse>, Status> {
        let context = read::context(&request)?;
        let mut parts = Parts::new(request.into_inner());
        let header = parts.header().await?;
        let id: BlobId = read::parsed("header.id", &header.id)?;
        if let Some(size) = copies::renew(&self.0, id).await? {
            return Ok(Response::new(v1::PutBlobResponse { id: id.to_string(), size, received: size }));
        }
        // Check this first, because the received size is stable only while no upload is in progress.
        if self.0.blobs.is_busy(id) {
            return Err(Fault::from(BlobError::Busy(id)).into());
        }
        let received = self.0.blobs.received(id);
        if header.offset != 0 && header.offset != received {
            return Ok(Response::new(v1::PutBlobResponse { id: id.to_string(), size: header.size, received }));
        }
        let by = self.0.on_behalf_of(context);
        let upload = Upload { id, size: header.size, offset: header.offset };
        let received = put(&self.0, by, upload, &mut parts).await?;
        Ok(Response::new(v1::PutBlobResponse { id: id.to_string(), size: header.size, received }))
    }

    async fn get(&self, request: Request<v1::GetBlobRequest>) -> Result<Response<Chunks>, Status> {
        let forwarded = request.metadata().contains_key(FORWARDED);
        let caller = read::context(&request)?.caller;
        let request = request.into_inner();
        let id: BlobId = read::parsed("id", &request.id)?;
        self.check_download(&caller, id).await?;
        if self.0.blobs.size(id).is_none() {
            // This master may be behind, so catch up and check again.
            self.0.barrier().await?;
            if !self.0.read().blobs().contains_key(&id) {
                return Err(unknown(id).into());
            }
        }
        match self.0.blobs.get(id, request.offset).await {
            Err(BlobError::Missing(_) | BlobError::Damaged(_)) if !forwarded => {
                Ok(Response::new(Box::pin(copies::elsewhere(&self.0, id, request.offset).await?)))
            }
            download => Ok(Response::new(chunks(download.map_err(Fault::from)?))),
        }
    }

    async fn list(&self, request: Request<v1::ListBlobsRequest>) -> Result<Response<v1::ListBlobsResponse>, Status> {
        let stale = read::context(&request)?.stale;
        if !stale {
            self.0.barrier().await?;
        }
        let state = self.0.read();
        let master = |id: &RaftId| state.members().get(id).map(|member| member.membership.name.to_string());
        let blob = |(id, blob): (&BlobId, &squall_control::Blob)| {
            let mut masters: Vec<_> = blob.held_by.iter().filter_map(master).collect();
            masters.sort();
            v1::Blob {
                id: id.to_string(),
                size: blob.size,
                used_by: blob.used_by.iter().map(|(name, version)| format!("{name}@{version}")).collect(),
                masters,
                stored_at_ms: blob.stored_at.get(),
            }
        };
        Ok(Response::new(v1::ListBlobsResponse { blobs: state.blobs().iter().map(blob).collect(), stale }))
    }
}

impl BlobsService {
    /// Checks that the caller may download a blob. A worker may fetch only what its slots need. The `read` role may
    /// fetch only programs: any other blob is or may become an attachment, which can hold secrets.
    async fn check_download(&self, caller: &Caller, id: BlobId) -> Answer<()> {
        let check = || match caller {
            Caller::Worker(worker) if runs(&self.0.read(), worker, id) => Ok(()),
            Caller::Worker(_) => Err(Denied::NotItsPackage { who: caller.to_string(), package: id }),
            _ if is_program(&self.0.read(), id) => Ok(()),
            _ => caller.require_role(self.0.settings_role),
        };
        if check().is_err() {
            // This master may be behind, so catch up and check again.
            self.0.barrier().await?;
            check()?;
        }
        Ok(())
    }
}

/// Returns `true` if a stored version of a topology has this blob as its program.
fn is_program(state: &State, id: BlobId) -> bool {
    state.topologies().values().flat_map(Deployed::versions).any(|version| version.package == Some(id))
}

/// Returns `true` if one of the worker's slots needs this package or attachment.
fn runs(state: &State, worker: &WorkerName, id: BlobId) -> bool {
    let mut versions = state.slots_on(worker).filter_map(|(slot, name)| state.version_in(slot, name));
    versions.any(|it| it.current().package == Some(id) || it.shape().attachments().blobs().any(|blob| blob == id))
}

/// Returns the error for a package that is not in the index.
fn unknown(id: BlobId) -> Fault {
    let next_step = "list packages with `squall blobs`; unreferenced packages are deleted after an hour";
    Fault::new(tonic::Code::NotFound, codes::UNKNOWN_BLOB, Refusal::UnknownBlob(id), next_step)
}

/// Splits a download into chunks. The first carries the size, so an empty package has one chunk too.
fn chunks(download: Download) -> Chunks {
    let size = download.size();
    let first = Some(size);
    Box::pin(futures_util::stream::unfold((download, first), |(mut download, first)| async move {
        let chunk = match download.next().await {
            Ok(Some(data)) => Ok(v1::BlobChunk { data, size: first.unwrap_or(0) }),
            Ok(None) => Ok(v1::BlobChunk { data: bytes::Bytes::new(), size: first? }),
            Err(error) => Err(Fault::from(error).into()),
        };
        Some((chunk, (download, None)))
    }))
}

/// The `Packages` service, which fetches packages at the leader's request.
#[derive(Clone)]
pub(crate) struct FetchService(pub Arc<Core>);

#[tonic::async_trait]
impl Packages for FetchService {
    async fn fetch(
        &self,
        request: Request<internal::FetchRequest>,
    ) -> Result<Response<internal::FetchResponse>, Status> {
        let request = request.into_inner();
        let id: BlobId = read::parsed("id", &request.id)?;
        copies::fetch(&self.0, id, request.size, &request.from).await?;
        Ok(Response::new(internal::FetchResponse {}))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{History, blob, slot, worker};

    #[test]
    fn a_worker_may_download_only_what_its_slots_run() {
        let mut history = History::new(1);
        (1..=2).for_each(|number| history.registers(&format!("w{number}"), 1, "w:7500"));
        (1..=2).for_each(|number| history.stores(blob(number), &[1]));
        history.submits("one", Some(blob(1)));
        history.submits("two", Some(blob(2)));
        assert!(!runs(&history.state, &worker("w1"), blob(1)), "it is nowhere yet");
        history.assigns("one", &[slot("w1", 0)]);
        history.assigns("two", &[slot("w2", 0)]);
        let may = |name, number| runs(&history.state, &worker(name), blob(number));
        assert_eq!([may("w1", 1), may("w1", 2), may("w2", 1), may("w2", 2)], [true, false, false, true]);
    }
}
