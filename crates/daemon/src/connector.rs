//! Opens connections to daemons: name resolution, TCP and TLS.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use crate::certs::{Client, Secured};
use crate::config::HostPort;
use crate::dns::Resolver;
use crate::{Connection, Network};

/// Connects to daemons by `host:port`. Clones share a DNS cache.
#[derive(Clone)]
pub struct Connector {
    network: Arc<dyn Network>,
    resolver: Resolver,
    client: Client,
}

impl Connector {
    /// Creates a connector that secures its connections with `client`.
    pub fn new(network: Arc<dyn Network>, client: Client) -> Self {
        Self { network, resolver: Resolver::default(), client }
    }

    /// Returns a connector with the same DNS cache and other TLS settings.
    pub(crate) fn with_client(&self, client: Client) -> Self {
        Self { client, ..self.clone() }
    }

    /// Tries each of the host's addresses for up to `timeout`. Name resolution has its own deadline.
    ///
    /// # Errors
    /// Fails if the name does not resolve, no address accepts the connection, or the TLS handshake fails.
    pub async fn connect(&self, address: &HostPort, timeout: Duration) -> io::Result<Secured<Connection>> {
        let mut failure = io::Error::from(io::ErrorKind::TimedOut);
        for resolved in self.resolver.resolve(&*self.network, address).await? {
            let attempt = async {
                let stream = self.network.connect(resolved).await?;
                Ok::<_, io::Error>(self.client.secure(stream, address).await)
            };
            match tokio::time::timeout(timeout, attempt).await {
                Ok(Ok(secured)) => return secured.map_err(io::Error::other),
                Ok(Err(error)) => failure = error,
                Err(_) => failure = io::ErrorKind::TimedOut.into(),
            }
        }
        Err(failure)
    }
}
