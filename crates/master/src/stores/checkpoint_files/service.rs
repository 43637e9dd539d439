//! The public `Checkpoints` gRPC service and the internal `FileReplicas` service.

use std::sync::Arc;

use bytes::Bytes;
use squall_proto::internal::file_operation::Kind;
use squall_proto::internal::file_replicas_server::FileReplicas;
use squall_proto::internal::{DeleteFiles, FileResult, PutFile, ReplicaRequest};
use squall_proto::v1;
use squall_proto::v1::checkpoints_server::Checkpoints;
use squall_types::cluster::TopologyName;
use squall_types::cluster::checkpoint_files::{HEAD_KEY, HOLD_PREFIX};
use tonic::{Request, Response, Status};

use super::access;
use crate::api::fault::{Answer, Fault};
use crate::api::services::read;
use crate::core::Core;

/// Lets operators list and copy checkpoints.
#[derive(Clone)]
pub(crate) struct CheckpointsService(pub Arc<Core>);

impl CheckpointsService {
    /// Returns the name of a topology that exists.
    async fn topology(&self, name: &str) -> Answer<TopologyName> {
        let name = read::parsed("topology", name)?;
        self.0.barrier().await?;
        let state = self.0.read();
        if state.topology(&name).is_some() { Ok(name) } else { Err(state.unknown_topology(&name).into()) }
    }
}

#[tonic::async_trait]
impl Checkpoints for CheckpointsService {
    async fn get(
        &self,
        request: Request<v1::GetCheckpointsRequest>,
    ) -> Result<Response<v1::GetCheckpointsResponse>, Status> {
        let topology = self.topology(&request.get_ref().topology).await?;
        let head = self.0.read().topology_cell(&topology, HEAD_KEY).map(|cell| Bytes::from_owner(cell.value.clone()));
        Ok(Response::new(v1::GetCheckpointsResponse { head }))
    }

    async fn read_file(
        &self,
        request: Request<v1::ReadCheckpointFileRequest>,
    ) -> Result<Response<v1::ReadCheckpointFileResponse>, Status> {
        let v1::ReadCheckpointFileRequest { topology, name } = request.into_inner();
        let data = access(&self.0, &self.topology(&topology).await?, Kind::Get(name)).await?.data;
        Ok(Response::new(v1::ReadCheckpointFileResponse { data }))
    }

    async fn set_hold(
        &self,
        request: Request<v1::SetCheckpointHoldRequest>,
    ) -> Result<Response<v1::SetCheckpointHoldResponse>, Status> {
        let v1::SetCheckpointHoldRequest { topology, name, release } = request.into_inner();
        let numbers = name.strip_prefix(HOLD_PREFIX).and_then(|rest| rest.split_once('-'));
        if !numbers.is_some_and(|(number, expiry)| [number, expiry].iter().all(|text| text.parse::<u64>().is_ok())) {
            return Err(Fault::field("name", "expected hold-NUMBER-EXPIRY").into());
        }
        let operation = if release {
            Kind::Delete(DeleteFiles { names: vec![name] })
        } else {
            Kind::Put(PutFile { name, data: Bytes::new() })
        };
        access(&self.0, &self.topology(&topology).await?, operation).await?;
        Ok(Response::new(v1::SetCheckpointHoldResponse {}))
    }
}

/// Gives other masters access to this master's copies.
#[derive(Clone)]
pub(crate) struct ReplicaService(pub Arc<Core>);

#[tonic::async_trait]
impl FileReplicas for ReplicaService {
    async fn access(&self, request: Request<ReplicaRequest>) -> Result<Response<FileResult>, Status> {
        let ReplicaRequest { topology, operation } = request.into_inner();
        let operation = operation.and_then(|it| it.kind).ok_or_else(|| Fault::field("operation", "required"))?;
        Ok(Response::new(self.0.checkpoint_files.access(&read::parsed("topology", &topology)?, operation).await?))
    }
}
