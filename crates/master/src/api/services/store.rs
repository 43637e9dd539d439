//! The internal `Store` gRPC service, through which workers access the cells and files of their topologies.

use std::sync::Arc;

use bytes::Bytes;
use squall_control::{CellScope, Command, SwapCell};
use squall_proto::internal::store_server::Store;
use squall_proto::internal::{AccessFileRequest, AccessRequest, CellOperation, CellResult, CellSwap, FileResult};
use squall_types::cluster::Revision;
use squall_types::{codes, lock};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use super::{link, read};
use crate::api::fault::{Answer, Fault};
use crate::core::Core;
use crate::stores::checkpoint_files;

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
        let caller = read::context(&request)?.caller;
        let AccessFileRequest { worker, topology, store_id, operation } = request.into_inner();
        let (worker, topology) = (read::parsed("worker", &worker)?, read::parsed("topology", &topology)?);
        link::may_be(&caller, &worker)?;
        let scope = CellScope { worker, topology, store_id };
        let operation = operation.and_then(|it| it.kind).ok_or_else(|| Fault::field("operation", "required"))?;
        self.0.barrier().await?;
        // A worker may access a topology's files if it may access its cells.
        self.get(&scope, "")?;
        let mut result = checkpoint_files::access(&self.0, &scope.topology, operation).await?;
        result.early_interval_ms = lock(&self.0.store_load).early_interval_ms(Instant::now(), &scope.topology);

        // A new topology deletes all files that it lists and does not own.
        let state = self.0.read();
        result.names.retain(|name| !checkpoint_files::is_of_killed(&state, name));
        Ok(Response::new(result))
    }
}

impl StoreService {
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
            self.0.decide(self.0.own(), Command::SwapCell(Box::new(swap))).await
        };
        match decided.await {
            Ok(outcome) => Ok(CellResult { version: outcome.revision.get(), value: Bytes::new() }),
            Err(fault) if fault.code() == codes::NOT_AS_EXPECTED => Ok(CellResult::default()),
            Err(fault) => Err(fault),
        }
    }
}
