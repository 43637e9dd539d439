//! Probes whether a daemon or slot is reachable.

use std::sync::Arc;
use std::time::Duration;

use squall_types::cluster::Fingerprint;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use crate::certs::Client;
use crate::{Network, Peers};

/// Probes daemons and slots. Cheap to clone.
#[derive(Clone)]
pub struct Prober {
    client: Client,
    daemons: Peers,
}

impl Prober {
    /// Creates a prober that secures its connections with `client`.
    pub fn new(network: &Arc<dyn Network>, client: Client) -> Self {
        let daemons = Peers::new(network.clone(), client.clone());
        Self { client, daemons }
    }

    /// Returns `true` if a process at `address` sends any gRPC response in time. A TCP connection is not enough,
    /// because the kernel accepts those for a hung process.
    ///
    /// If `slot` is set, the peer must present the certificate with that fingerprint.
    pub async fn answers(&self, address: &str, slot: Option<Fingerprint>, within: Duration) -> bool {
        let probe = async {
            match slot {
                None => answers(&self.daemons, address).await,
                // Each slot needs its own pinned certificate, so the connection is not cached.
                Some(fingerprint) => {
                    answers(&self.daemons.with_client(self.client.to_slot(fingerprint)), address).await
                }
            }
        };
        tokio::time::timeout(within, probe).await.unwrap_or(false)
    }
}

async fn answers(peers: &Peers, address: &str) -> bool {
    let mut client = HealthClient::new(peers.channel(address));
    match client.check(HealthCheckRequest::default()).await {
        Ok(_) => true,
        Err(refused) => !matches!(refused.code(), tonic::Code::Unavailable | tonic::Code::Unknown),
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;
    use crate::Machine;

    #[tokio::test]
    async fn a_probe_needs_a_grpc_response() {
        let network: Arc<dyn Network> = Arc::new(Machine);
        let prober = Prober::new(&network, Client::plain());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        // The kernel completes the TCP handshake, but nothing accepts the connection.
        assert!(!prober.answers(&address, None, Duration::from_millis(200)).await);
        let (_, service) = tonic_health::server::health_reporter();
        let incoming = futures_util::stream::unfold(listener, |listener| async move {
            let accepted = listener.accept().await.map(|(stream, _)| stream);
            Some((accepted, listener))
        });
        let serving = tonic::transport::Server::builder().add_service(service).serve_with_incoming(incoming);
        tokio::select! {
            served = serving => panic!("it ended: {served:?}"),
            answered = prober.answers(&address, None, Duration::from_secs(20)) => assert!(answered),
        }
    }
}
