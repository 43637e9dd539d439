//! Opens gRPC connections to masters and adds the token and deadline to each request.

use std::time::Duration;

use hyper_util::rt::TokioIo;
use squall_daemon::Connector;
use squall_daemon::config::HostPort;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

/// The time allowed for the TCP and TLS handshakes. Name resolution has its own deadline.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The interval between keep-alive pings, which detect a hung master well before the request's deadline.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// The time that a master has to answer a keep-alive ping. It is long enough for a slow master.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(3);

/// A connection that adds the token and the deadline to each request.
pub type Link = InterceptedService<Channel, Bearer>;

/// Adds the token and the deadline to each request. A master without a leader uses the deadline to report that before
/// the client times out.
#[derive(Clone)]
pub struct Bearer {
    token: Option<MetadataValue<Ascii>>,
    within: Option<Duration>,
    hides_rows: bool,
}

impl Bearer {
    /// Creates an interceptor with an optional token. With `hides_rows`, it asks for responses that quote no rows.
    pub fn new(token: Option<&str>, hides_rows: bool) -> Self {
        let value = token.and_then(|token| format!("Bearer {token}").parse().ok());
        let token = value.map(|mut value: MetadataValue<Ascii>| {
            value.set_sensitive(true);
            value
        });
        Self { token, within: None, hides_rows }
    }

    /// Returns a copy with this deadline.
    pub fn within(&self, within: Option<Duration>) -> Self {
        Self { within, ..self.clone() }
    }
}

impl Interceptor for Bearer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(within) = self.within {
            request.set_timeout(within);
        }
        if let Some(value) = &self.token {
            request.metadata_mut().insert("authorization", value.clone());
        }
        if self.hides_rows {
            request.metadata_mut().insert(squall_proto::privacy::HIDE_ROWS, MetadataValue::from_static("true"));
        }
        Ok(request)
    }
}

/// Connects to one master. With TLS, this also verifies that it is a master.
pub async fn connect(connector: &Connector, address: &HostPort) -> Result<Channel, tonic::transport::Error> {
    // The connector handles TLS, so tonic sees plain HTTP.
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .keep_alive_while_idle(true);
    let (connector, address) = (connector.clone(), address.clone());
    let connector = tower::service_fn(move |_| {
        let (connector, address) = (connector.clone(), address.clone());
        async move { connector.connect(&address, CONNECT_TIMEOUT).await.map(TokioIo::new) }
    });
    endpoint.connect_with_connector(connector).await
}
