//! The TCP port on which a slot serves its peers and health checks.

use std::io;
use std::sync::{Arc, OnceLock};

use squall_proto::Services;
use squall_proto::internal::{peers_server, tuples_server};
use squall_runtime::transport::{Acceptor, Ask, Channel, Hello, Inbound, Session, StateResponse, Welcome};
use squall_types::cluster::Refusal;
use tokio::net::TcpListener;
use tokio::runtime::{Handle, Runtime};

use crate::grpc::{self, GrpcTransport, Security, Settings};

/// The slot's server for its peers. Dropping it aborts the calls in progress.
pub(super) struct Port {
    /// The port's own runtime. User code runs elsewhere, so that a slow `execute` cannot make this slot look dead to
    /// its peers.
    runtime: Option<Runtime>,
    acceptor: Arc<LateAcceptor>,
    security: Security,
    number: u16,
}

impl Port {
    /// Listens at `address:port`, or at any free port if that one is taken. Peers learn the actual port.
    pub(super) async fn open(listen: &str, security: Security) -> io::Result<Self> {
        let threads = std::thread::available_parallelism().map_or(1, std::num::NonZero::get).div_ceil(4);
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(threads).thread_name("squall-peers").enable_all().build()?;
        let acceptor = Arc::new(LateAcceptor::default());
        let (listen, shared, speaks) = (listen.to_owned(), acceptor.clone(), security.clone());
        let opened = runtime.spawn(async move {
            let listener = bind(&listen).await?;
            let number = listener.local_addr()?.port();
            let (health, service) = tonic_health::server::health_reporter();
            health.set_service_status("", tonic_health::ServingStatus::Serving).await;
            let served = Services::Only(&[peers_server::SERVICE_NAME, tuples_server::SERVICE_NAME]);
            let reflection = squall_proto::reflection(squall_proto::SLOT_DESCRIPTORS, served);
            let routes = grpc::services(shared, speaks.clone()).add_service(service);
            let routes = routes.add_service(reflection.0).add_service(reflection.1);
            // The task ends with the runtime.
            tokio::spawn(grpc::serve(listener, speaks, Settings::DEFAULT, routes, std::future::pending()));
            Ok::<_, io::Error>(number)
        });
        let number = opened.await.map_err(io::Error::other)??;
        Ok(Self { runtime: Some(runtime), acceptor, security, number })
    }

    /// Returns the port number.
    pub(super) const fn number(&self) -> u16 {
        self.number
    }

    /// Returns a transport for connecting to other slots.
    pub(super) fn transport(&self) -> GrpcTransport {
        let handle = self.runtime.as_ref().map_or_else(Handle::current, |runtime| runtime.handle().clone());
        GrpcTransport::new(Settings::DEFAULT, self.security.clone(), handle)
    }

    /// Starts accepting peers.
    pub(super) fn set_acceptor(&self, acceptor: Arc<dyn Acceptor>) {
        // A process sets its acceptor only once.
        let _ = self.acceptor.0.set(acceptor);
    }
}

impl Drop for Port {
    fn drop(&mut self) {
        // Calls in progress are not awaited.
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

async fn bind(listen: &str) -> io::Result<TcpListener> {
    match TcpListener::bind(listen).await {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            let host = listen.rsplit_once(':').map_or(listen, |(host, _)| host);
            TcpListener::bind(format!("{host}:0")).await
        }
        bound => bound,
    }
}

/// Refuses all peers until the topology runs.
#[derive(Default)]
struct LateAcceptor(OnceLock<Arc<dyn Acceptor>>);

impl LateAcceptor {
    fn acceptor(&self) -> Result<&Arc<dyn Acceptor>, Refusal> {
        // Peers retry after this refusal.
        self.0.get().ok_or(Refusal::NoSuchLane)
    }
}

impl Acceptor for LateAcceptor {
    fn greet(&self, hello: &Hello) -> Result<Welcome, Refusal> {
        self.acceptor()?.greet(hello)
    }

    fn accept(&self, from: &Hello, channel: Channel) -> Result<Box<dyn Inbound>, Refusal> {
        self.acceptor()?.accept(from, channel)
    }

    fn give(&self, ask: &Ask) -> Result<StateResponse, Refusal> {
        self.acceptor()?.give(ask)
    }

    fn coordinate(&self, hello: &Hello, invitation: &[u8], session: Session) -> Result<(), Refusal> {
        self.acceptor()?.coordinate(hello, invitation, session)
    }
}

#[cfg(test)]
mod tests {
    use tonic_health::pb::HealthCheckRequest;
    use tonic_health::pb::health_client::HealthClient;
    use tonic_reflection::pb::v1::ServerReflectionRequest;
    use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
    use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
    use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

    use super::*;

    #[tokio::test]
    async fn a_slot_listens_on_another_port_if_its_own_is_taken() {
        let taken = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = taken.local_addr().unwrap();
        let port = Port::open(&address.to_string(), Security::Plain).await.unwrap();
        assert_ne!(port.number(), address.port());
        let address = format!("http://127.0.0.1:{}", port.number());
        let channel = tonic::transport::Channel::from_shared(address).unwrap().connect().await.unwrap();
        let mut client = HealthClient::new(channel.clone());
        assert!(client.check(HealthCheckRequest::default()).await.is_ok());
        let question = MessageRequest::FileContainingSymbol("squall.internal.v1.Tuples".to_owned());
        let request = ServerReflectionRequest { host: String::new(), message_request: Some(question) };
        let mut client = ServerReflectionClient::new(channel);
        let mut answers = client.server_reflection_info(tokio_stream::iter([request])).await.unwrap().into_inner();
        let described = answers.message().await.unwrap().unwrap().message_response;
        assert!(matches!(described, Some(MessageResponse::FileDescriptorResponse(_))), "{described:?}");

        let question = MessageRequest::ListServices(String::new());
        let request = ServerReflectionRequest { host: String::new(), message_request: Some(question) };
        let mut answers = client.server_reflection_info(tokio_stream::iter([request])).await.unwrap().into_inner();
        let listed = answers.message().await.unwrap().unwrap().message_response;
        let Some(MessageResponse::ListServicesResponse(listed)) = listed else { panic!("{listed:?}") };
        let names: Vec<_> = listed.service.iter().map(|it| it.name.rsplit('.').next().unwrap()).collect();
        assert_eq!(names, ["Peers", "Tuples", "Health", "ServerReflection"]);
    }
}
