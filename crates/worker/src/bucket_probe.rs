//! Shows the leader that this worker can use a bucket.

use std::sync::Arc;

use squall_daemon::s3::{S3, write_and_read};
use squall_proto::internal::bucket_probe_server::BucketProbe;
use squall_proto::internal::{BucketProbeRequest, BucketProbeResult};
use tonic::{Request, Response, Status};

use crate::logs::Ticket;

/// The `BucketProbe` service of a worker.
pub(crate) struct ProbeService {
    pub s3: Arc<dyn S3>,
    pub ticket: Ticket,
    pub tls: bool,
}

#[tonic::async_trait]
impl BucketProbe for ProbeService {
    async fn probe(&self, request: Request<BucketProbeRequest>) -> Result<Response<BucketProbeResult>, Status> {
        if !self.ticket.admits(&request, self.tls) {
            return Err(Status::permission_denied("only the leader may ask for a probe"));
        }

        let BucketProbeRequest { put_url, get_url } = request.into_inner();
        let error = write_and_read(&*self.s3, put_url, get_url).await.err();
        Ok(Response::new(BucketProbeResult { error: error.map_or_default(|error| error.0) }))
    }
}
