//! Accepts connections, identifies their peers and serves the gRPC services through the middleware.

use std::sync::Arc;
use std::time::Duration;

use squall_daemon::accept_connections;
use squall_proto::internal::formation_server::FormationServer;
use tokio_util::sync::CancellationToken;
use tonic::transport::Server as Grpc;
use tonic_health::pb::health_server::{Health, HealthServer};

use crate::api::middleware::{Middleware, MiddlewareLayer};
use crate::bootstrap::FormationService;
use crate::certs::Server;
use crate::env::Incoming;
use crate::error::NodeError;
use crate::metrics::{Kind, Metrics};

/// The idle time before a keepalive ping, and the time that the client has to answer it.
const KEEPALIVE: Duration = Duration::from_secs(10);
/// The time that calls in flight have to finish when the master stops.
const GRACE: Duration = Duration::from_millis(200);

/// The inputs of the gRPC server.
pub(super) struct GrpcServer {
    pub server: Server,
    pub middleware: Arc<Middleware>,
    pub formation: FormationService,
    pub metrics: Metrics,
    pub streams: u32,
    pub message: usize,
    pub stop: CancellationToken,
}

impl GrpcServer {
    pub(super) async fn run<H: Health>(self, incoming: Incoming, health: HealthServer<H>) -> Result<(), NodeError> {
        let Self { server, middleware, formation, metrics, streams, message, stop } = self;
        let reflection = squall_proto::reflection(squall_proto::DESCRIPTORS, squall_proto::Services::All);
        let formation = FormationServer::new(formation).max_decoding_message_size(message);
        let refused = metrics.refused.get_or_create(&Kind { kind: "api" }).clone();
        let refused = move || {
            refused.inc();
        };
        let serving = Grpc::builder()
            .layer(MiddlewareLayer(middleware))
            .max_concurrent_streams(streams)
            .max_frame_size(squall_proto::FRAME_BYTES)
            .http2_keepalive_interval(Some(KEEPALIVE))
            .http2_keepalive_timeout(Some(KEEPALIVE))
            .add_service(health)
            .add_service(reflection.0)
            .add_service(reflection.1)
            .add_service(formation)
            .serve_with_incoming_shutdown(
                accept_connections(server, incoming, refused),
                stop.clone().cancelled_owned(),
            );
        let late = async {
            stop.cancelled().await;
            tokio::time::sleep(GRACE).await;
        };
        tokio::select! {
            served = serving => served.map_err(|error| NodeError::Serve(Arc::new(error))),
            () = late => Ok(()),
        }
    }
}
