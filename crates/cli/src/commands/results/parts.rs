//! The parts that all result servers share.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::FutureExt as _;
use squall_daemon::certs::{self, DaemonCertificate};
use squall_daemon::config::{Size, Tls, TlsFiles};
use squall_daemon::http::{Monitoring, Readiness};
use squall_daemon::{Clock as _, Machine};
use squall_dashboard::{Grpc, Site};
use squall_master::config::Results;
use squall_proto::v1::results_server::ResultsServer;
use squall_results::{Callers, Feed, Limits, Server, Settings};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tower::ServiceExt as _;

use crate::error::CliError;

/// The most threads that scan results at once.
const SCAN_THREADS: usize = 8;
/// The most threads that answer connections.
const MAX_THREADS: usize = 8;
/// Pages that wait for HTTP clients take at most this fraction of the server's memory.
const PAGE_FRACTION: u64 = 16;

pub(super) fn failed(source: io::Error) -> CliError {
    CliError::System { what: "start the result server", source }
}

pub(super) fn runtime() -> Result<Runtime, CliError> {
    let threads = std::thread::available_parallelism().map_or(1, usize::from).min(MAX_THREADS);
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.worker_threads(threads).max_blocking_threads(SCAN_THREADS).enable_all().build().map_err(failed)
}

pub(super) fn server(feed: impl Feed, config: &Results, folder: PathBuf) -> Result<Server, CliError> {
    let limits = Limits {
        memory: config.memory.get(),
        disk: config.disk.get(),
        query_time: config.query_time,
        query_rows: config.query_rows.into(),
        queries: config.queries as usize,
    };

    let program = squall_daemon::own_binary::path().map_err(failed)?;
    Ok(Server::new(Arc::new(feed), Settings { limits, folder, program }))
}

/// Returns the service for the HTTP routes. It checks the tokens of their callers.
pub(super) fn grpc(server: &Server) -> Grpc {
    let service = ResultsServer::new(server.service(Callers::WithTokens));
    Arc::new(move |request| service.clone().oneshot(request).map(|Ok(response)| response).boxed())
}

pub(super) fn into_async(listener: std::net::TcpListener) -> Result<TcpListener, CliError> {
    listener.set_nonblocking(true).and_then(|()| TcpListener::from_std(listener)).map_err(failed)
}

/// Loads the certificate of a daemon of this kind. Returns its acceptor, and a future that reloads it and never ends.
pub(super) fn tls(
    files: Option<&TlsFiles>,
    kind: &'static str,
) -> Result<(certs::Server, impl Future<Output = ()> + use<>), CliError> {
    let load = |files| DaemonCertificate::load(files, kind, None, Tls::default().warn_before(), Machine.now());
    let certificate = files.map(load).transpose()?;
    let server = certificate.as_ref().map_or_else(certs::Server::plain, DaemonCertificate::server);

    let reloads = async move {
        if let Some(certificate) = certificate {
            certificate.watch(Arc::new(Machine), |_| {}).await;
        }
        std::future::pending::<()>().await;
    };
    Ok((server, reloads))
}

/// Serves the HTTP routes of results until it is dropped. `memory` is the limit of the whole server.
pub(super) async fn serve_http(
    listener: TcpListener,
    tls: certs::Server,
    grpc: Grpc,
    hosts: Vec<String>,
    memory: Size,
) {
    let page_memory = usize::try_from(memory.get() / PAGE_FRACTION).unwrap_or(usize::MAX);
    let site = Site { hosts, tls: tls.uses_tls(), port: 0 };
    let monitoring = Monitoring {
        metrics: Arc::new(|| "# EOF\n".to_owned()),
        refused: Arc::new(|| {}),
        readiness: watch::channel(Readiness::Ready).1,
        guard: Arc::new(|_, _| Ok(())),
        app: Some(squall_dashboard::results_router(grpc, site, false, page_memory)),
    };
    squall_daemon::http::serve(listener, tls, monitoring, std::future::pending()).await;
}
