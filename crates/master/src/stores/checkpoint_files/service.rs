//! The internal `FileReplicas` gRPC service.

use std::sync::Arc;

use squall_proto::internal::file_replicas_server::FileReplicas;
use squall_proto::internal::{FileResult, ReplicaRequest};
use tonic::{Request, Response, Status};

use crate::api::fault::Fault;
use crate::api::services::read;
use crate::core::Core;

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
