//! The web dashboard: a JSON API with server-sent events, and the embedded single-page UI.
//!
//! On a master, every action and stream is a gRPC call through the master's own middleware, with the viewer's
//! credentials. State that all viewers share is sampled once and served to callers with the read role. A local run
//! provides the same data directly.
//!
//! Invariants: history, streams and request bodies are bounded. A slow client loses its stream and delays nobody. Shared
//! state never contains a topology's configuration.

mod assets;
mod auth;
mod backend;
mod definition;
pub mod editor;
mod extract;
mod failure;
mod guard;
mod openapi;
mod pipeline;
mod results;
mod routes;
mod sse;
mod state;
mod types;

use std::convert::Infallible;
use std::sync::Arc;

use axum::serve::IncomingStream;
use axum::{Extension, Router};
use squall_daemon::Owner;
use squall_daemon::certs::Peer;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tower::Layer as _;

pub use backend::{Backend, Credentials, Gateway, Grpc, LocalRun, Principal};
pub use openapi::openapi;
pub use results::router as results_router;

/// The properties of the HTTP server that serves the dashboard.
#[derive(Clone, Debug, Default)]
pub struct Site {
    /// Host names that browsers may use, besides IP addresses and `localhost`.
    pub hosts: Vec<String>,
    /// The server uses TLS.
    pub tls: bool,
    /// The server's port. It is part of the cookie's name, because browsers share cookies between ports.
    pub port: u16,
}

/// A dashboard. Serve its [`router`](Self::router) while [`run`](Self::run) is running.
#[derive(Clone)]
pub struct Dashboard(Arc<App>);

/// The state that all requests share.
struct App {
    backend: Backend,
    site: Site,
    sampler: state::Sampler,
    streams: Arc<Semaphore>,
}

impl Dashboard {
    /// Creates a dashboard.
    pub fn new(backend: Backend, site: Site) -> Self {
        let streams = Arc::new(Semaphore::new(sse::MAX_STREAMS));
        Self(Arc::new(App { backend, site, sampler: state::Sampler::default(), streams }))
    }

    /// Returns the routes of the API and the UI.
    pub fn router(&self) -> Router {
        routes::router(self.0.clone())
    }

    /// Samples the backend and records history. Never returns.
    pub async fn run(&self) {
        self.0.sampler.run(&self.0.backend).await;
    }

    /// Samples the backend and serves plain HTTP, for a local run. Unlike [`router`](Self::router), this also serves the
    /// query editor, to callers that present `token`.
    ///
    /// # Errors
    /// Returns only if the server fails, or if `listener` can be reached from other machines.
    pub async fn serve(
        &self,
        listener: TcpListener,
        editor: Arc<dyn editor::QueryEditor>,
        token: &str,
    ) -> std::io::Result<()> {
        if !listener.local_addr()?.ip().is_loopback() {
            return Err(std::io::Error::other("the query editor is served only on a loopback address"));
        }
        let router = self.router().merge(routes::editor::router(self.0.clone(), editor, token));
        let connections = tower::service_fn(move |stream: IncomingStream<'_, TcpListener>| {
            // A socket without `TCP_NODELAY` still works, only more slowly.
            let _ = stream.io().set_nodelay(true);

            let peer = Peer::anonymous(Some(*stream.remote_addr()), Owner::of(stream.io()) == Owner::Other);
            std::future::ready(Ok::<_, Infallible>(Extension(peer).layer(router.clone())))
        });

        tokio::select! {
            served = axum::serve(listener, connections).into_future() => served,
            () = self.run() => Ok(()),
        }
    }
}
