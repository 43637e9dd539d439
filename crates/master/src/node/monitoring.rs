//! Serves the metrics, the health endpoints and the dashboard on a separate port.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use futures_util::future::OptionFuture;
use squall_dashboard::{Backend, Dashboard, Site};
use squall_types::cluster::Role;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::api::middleware::{DashboardGateway, Middleware};
use crate::certs::{Peer, Server};
use crate::config::MasterConfig;
use crate::core::Core;
use crate::error::NodeError;
use crate::http::{self, Monitoring, Readiness};
use crate::metrics::{Kind, Metrics};
use crate::tokens::{Caller, Denied};

/// The inputs of the HTTP server.
pub(super) struct HttpServer {
    pub server: Server,
    pub metrics: Metrics,
    pub readiness: watch::Receiver<Readiness>,
    pub formed: Arc<OnceLock<Arc<Core>>>,
    /// Whether callers must authenticate.
    pub tokens: bool,
}

/// The HTTP server, bound to its port.
pub(super) struct Bound {
    listener: TcpListener,
    address: SocketAddr,
    server: Server,
    monitoring: Monitoring,
    dashboard: Option<Dashboard>,
}

impl HttpServer {
    pub(super) async fn bind(self, address: Option<SocketAddr>) -> Result<Option<Bound>, NodeError> {
        let Some(address) = address else { return Ok(None) };
        let failed = |error| NodeError::Monitoring(Arc::new(error));
        let listener = http::bind(address).await.map_err(failed)?;
        let address = listener.local_addr().unwrap_or(address);
        let Self { server, metrics, readiness, formed, tokens } = self;
        let guard = Arc::new(move |authorization: Option<&str>, peer: &Peer| {
            allow(formed.get(), authorization, peer, tokens).map_err(|denied| http::Denied {
                unknown: denied.is_unknown_caller(),
                text: format!("{}: {denied}\n{}\n", denied.code(), denied.next_step()),
            })
        });
        let refused = metrics.refused.get_or_create(&Kind { kind: "monitoring" }).clone();
        let monitoring = Monitoring {
            metrics: Arc::new(move || metrics.text()),
            refused: Arc::new(move || {
                refused.inc();
            }),
            readiness,
            guard,
            app: None,
        };
        Ok(Some(Bound { listener, address, server, monitoring, dashboard: None }))
    }
}

impl Bound {
    pub(super) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Adds the dashboard to the server, and returns its URL.
    pub(super) fn add_dashboard(&mut self, config: &MasterConfig, tls: bool, middleware: &Arc<Middleware>) -> String {
        let advertised = config.advertised(self.address).with_port(self.address.port());
        let hosts = config.dashboard.hosts.iter().cloned().chain([advertised.host().to_owned()]).collect();
        let backend = Backend::Cluster(Arc::new(DashboardGateway(middleware.clone())));
        let dashboard = Dashboard::new(backend, Site { hosts, tls, port: self.address.port() });
        self.monitoring.app = Some(dashboard.router());
        self.dashboard = Some(dashboard);
        let address = if self.address.ip().is_unspecified() { advertised } else { self.address.into() };
        format!("{}://{address}/", if tls { "https" } else { "http" })
    }

    pub(super) async fn run(self, stop: CancellationToken) -> Result<(), NodeError> {
        tokio::select! {
            () = http::serve(self.listener, self.server, self.monitoring, stop.cancelled_owned()) => {}
            Some(()) = OptionFuture::from(self.dashboard.as_ref().map(|it| Box::pin(it.run()))) => {}
        }
        Ok(())
    }
}

/// Requires the `read` role. Before the master has a cluster there are no tokens, so only a certificate is accepted.
fn allow(core: Option<&Arc<Core>>, authorization: Option<&str>, peer: &Peer, tokens: bool) -> Result<(), Denied> {
    let identity = &peer.identity;
    let tokens = tokens || peer.is_other_user;
    let caller = match core {
        Some(core) => {
            let (state, now) = (core.read(), core.env.clock.now());
            let lookup = |hash: &_| state.token(hash, now).map(|(_, token)| token.clone());
            Caller::identify(authorization, identity, lookup, now, tokens)?
        }
        None => Caller::identify(authorization, identity, |_| None, squall_types::cluster::UnixMillis::ZERO, tokens)?,
    };
    caller.require_role(Role::Read)
}
