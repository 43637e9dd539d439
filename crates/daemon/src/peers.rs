//! Caches one lazily created gRPC channel per daemon address.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use tonic::transport::{Channel, Endpoint};

use crate::certs::Client;
use crate::config::HostPort;
use crate::{Connector, Network};

/// The time allowed for the TCP and TLS handshakes. Name resolution has its own deadline.
const CONNECT: Duration = Duration::from_secs(1);
/// After what silence a connection is asked whether it lives, and how long it may take to say so.
const KEEPALIVE: Duration = Duration::from_secs(1);

/// Channels by address. Cheap to clone.
#[derive(Clone)]
pub struct Peers {
    connector: Connector,
    channels: Arc<Mutex<BTreeMap<String, Channel>>>,
}

/// Channels that are kept. Whoever needs more has them made anew.
const MOST: usize = 64;

impl Peers {
    /// No channel yet; each is secured by `client`.
    pub fn new(network: Arc<dyn Network>, client: Client) -> Self {
        Self { connector: Connector::new(network, client), channels: Arc::default() }
    }

    /// Returns an empty set of channels that are secured by `client`. It shares this one's DNS cache.
    pub fn with_client(&self, client: Client) -> Self {
        Self { connector: self.connector.with_client(client), channels: Arc::default() }
    }

    /// The same, over connections of their own: what goes over these never stands before what goes over those.
    pub fn apart(&self) -> Self {
        Self { channels: Arc::default(), ..self.clone() }
    }

    /// The channel to this `host:port`. It connects when it is used, and again when that is needed.
    pub fn channel(&self, address: &str) -> Channel {
        let mut channels = self.channels.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        if let Some(channel) = channels.get(address) {
            return channel.clone();
        }
        if channels.len() >= MOST {
            channels.clear();
        }
        let channel = self.lazy(address);
        channels.insert(address.to_owned(), channel.clone());
        channel
    }

    fn lazy(&self, address: &str) -> Channel {
        let (connector, address) = (self.connector.clone(), address.parse::<HostPort>());
        let connector = tower::service_fn(move |_| {
            let (connector, address) = (connector.clone(), address.clone());
            async move {
                let address = address.map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
                connector.connect(&address, CONNECT).await.map(TokioIo::new)
            }
        });
        // The name is of no consequence: the connector knows where to go, and TLS whom to expect there.
        Endpoint::from_static("http://squall")
            .http2_keep_alive_interval(KEEPALIVE)
            .keep_alive_timeout(KEEPALIVE)
            .keep_alive_while_idle(true)
            .connect_with_connector_lazy(connector)
    }
}
