//! The internal `Store` gRPC service, through which workers access the cells and files of their topologies.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use squall_control::{CellScope, Command, SwapCell};
use squall_proto::internal::file_operation::Kind;
use squall_proto::internal::store_server::Store;
use squall_proto::internal::{
    AccessFileRequest, AccessRequest, CellOperation, CellResult, CellSwap, FileResult, UploadGrant, UploadRequest,
    UploadResult,
};
use squall_types::cluster::{Revision, TopologyName};
use squall_types::codes;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use super::{link, read};
use crate::api::fault::{Answer, Fault};
use crate::core::Core;
use crate::stores::bucket::{self, Reader};
use crate::stores::checkpoint_files::{self, Pacing};

/// Serves cells and checkpoint files on the leader.
#[derive(Clone)]
pub(crate) struct StoreService(pub Arc<Core>);

#[tonic::async_trait]
impl Store for StoreService {
    async fn access(&self, request: Request<AccessRequest>) -> Result<Response<CellResult>, Status> {
        let caller = read::context(&request)?.caller;
        let AccessRequest { worker, topology, store_id, operation } = request.into_inner();
        let (worker, topology) = (read::parsed("worker", &worker)?, read::parsed("topology", &topology)?);
        link::may_be(&caller, &worker)?;
        let scope = CellScope { worker, topology, store_id };
        let CellOperation { key, swap } = operation.ok_or_else(|| Fault::field("operation", "required"))?;
        // Pass a read barrier first, so that a deposed leader cannot answer from stale state.
        self.0.barrier().await?;
        let result = match swap {
            None => self.get(&scope, &key)?,
            Some(CellSwap { expected, value }) => {
                self.swap(SwapCell { scope, key, expected: Revision::new(expected), value: value[..].into() }).await?
            }
        };
        Ok(Response::new(result))
    }

    async fn access_file(&self, request: Request<AccessFileRequest>) -> Result<Response<FileResult>, Status> {
        let AccessFileRequest { worker, topology, store_id, .. } = request.get_ref();
        let topology = self.admit(&request, worker, topology, *store_id).await?;

        let AccessFileRequest { operation, accepts_urls, .. } = request.into_inner();
        let operation = operation.and_then(|it| it.kind).ok_or_else(|| Fault::field("operation", "required"))?;
        let reader = if accepts_urls { Reader::Caller } else { Reader::Leader };
        let arrived = Instant::now();
        let is_small =
            matches!(&operation, Kind::Put(file) if file.data.len() <= checkpoint_files::MAX_SMALL_FILE_BYTES);
        let access = bucket::access(&self.0, &topology, operation, reader);
        let mut result = if is_small { self.paced(Pacing::file_wait, access).await? } else { access.await? };

        // A new topology deletes all files that it lists and does not own.
        if !result.names.is_empty() {
            let state = self.0.read();
            result.names.retain(|name| !checkpoint_files::is_of_killed(&state, name));
        }
        Ok(Response::new(self.with_permissions(&topology, arrived, result)))
    }

    async fn begin_upload(&self, request: Request<UploadRequest>) -> Result<Response<UploadGrant>, Status> {
        let UploadRequest { worker, topology, store_id, name, .. } = request.get_ref();
        let topology = self.admit(&request, worker, topology, *store_id).await?;
        Ok(Response::new(bucket::begin_upload(&self.0, &topology, name).await?))
    }

    async fn end_upload(&self, request: Request<UploadRequest>) -> Result<Response<UploadResult>, Status> {
        let UploadRequest { worker, topology, store_id, name, bytes, bucket_id } = request.get_ref();
        let topology = self.admit(&request, worker, topology, *store_id).await?;

        let is_written = bucket::end_upload(&self.0, &topology, name, *bytes, *bucket_id);
        let written = is_written.then(|| self.with_permissions(&topology, Instant::now(), FileResult::default()));
        Ok(Response::new(UploadResult { written }))
    }
}

impl StoreService {
    /// Passes a read barrier, and checks that a worker may access a topology's files. It may if it may access its cells.
    async fn admit<T: Sync>(
        &self,
        request: &Request<T>,
        worker: &str,
        topology: &str,
        store_id: u64,
    ) -> Answer<TopologyName> {
        let worker = read::parsed("worker", worker)?;
        link::may_be(&read::context(request)?.caller, &worker)?;
        let scope = CellScope { worker, topology: read::parsed("topology", topology)?, store_id };

        self.0.barrier().await?;
        self.get(&scope, "")?;
        Ok(scope.topology)
    }

    /// Adds what a topology may do in its next checkpoints to the result of a request that arrived at `now`.
    fn with_permissions(&self, topology: &TopologyName, now: Instant, result: FileResult) -> FileResult {
        let load = self.0.store_load.lock();
        FileResult {
            early_interval_ms: load.early_interval_ms(now, topology),
            least_interval_ms: load.pacing(now).least_interval().as_millis() as u32,
            large_files: true,
            ..result
        }
    }

    /// Performs a step of a small checkpoint with its round, and measures it.
    async fn paced<T>(&self, wait: fn(Pacing) -> Duration, step: impl Future<Output = T>) -> T {
        let wait = wait(self.0.store_load.lock().pacing(Instant::now()));
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }

        let began = Instant::now();
        let result = step.await;
        self.0.store_load.lock().record_step(began.elapsed());
        result
    }

    fn get(&self, scope: &CellScope, key: &str) -> Answer<CellResult> {
        let cell = self.0.read().cell(scope, key)?.cloned();
        Ok(cell.map_or_else(CellResult::default, |cell| CellResult {
            version: cell.version.get(),
            value: Bytes::from_owner(cell.value),
        }))
    }

    async fn swap(&self, swap: SwapCell) -> Answer<CellResult> {
        let decided = async {
            self.0.read().may_swap(&swap)?;
            let decide = async { self.0.decide(self.0.own(), Command::SwapCell(Box::new(swap))).await };
            self.paced(Pacing::head_wait, decide).await
        };
        match decided.await {
            Ok(outcome) => Ok(CellResult { version: outcome.revision.get(), value: Bytes::new() }),
            Err(fault) if fault.code() == codes::NOT_AS_EXPECTED => Ok(CellResult::default()),
            Err(fault) => Err(fault),
        }
    }
}
