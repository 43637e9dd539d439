//! Serves the results of `squall run`, on loopback. Other users of the machine need a token.

use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;

use parking_lot::Mutex;
use squall_daemon::certs;
use squall_dashboard::Grpc;
use squall_master::config::{PORT, RESULTS_OFFSET, Results};
use squall_pipeline::Pipeline;
use squall_results::Folder;
use tokio::runtime::Runtime;

use super::parts::{self, failed};
use crate::client::Output;
use crate::error::{CliError, PipelineError};
use crate::output::write_stderr;

/// The dashboard's port, at which the results are also served without it.
const HTTP_PORT: u16 = 7480;

/// A server that starts with the first version of a file that has results. Dropping it stops the server.
pub struct LocalResults {
    folder: Folder,
    running: Mutex<Option<(Grpc, Runtime)>>,
}

/// Binds `port`, or else the usual port if that is free.
fn bind(port: Option<u16>, usual: u16) -> Result<TcpListener, CliError> {
    let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    let Some(port) = port else { return bind(usual).or_else(|_| bind(0)).map_err(failed) };

    let next_step = "choose another --pg-port; 0 picks a free one";
    bind(port).map_err(|error| {
        PipelineError::NotServed { cause: format!("cannot listen on port {port}: {error}"), next_step }.into()
    })
}

impl Default for LocalResults {
    fn default() -> Self {
        Self { folder: Folder::new(super::run_token()), running: Mutex::default() }
    }
}

impl LocalResults {
    /// Serves the results of a run from its state folder, and returns the service for a dashboard.
    pub fn show(
        &self,
        pipeline: &Pipeline,
        state: &Path,
        port: Option<u16>,
        has_dashboard: bool,
        output: Output,
    ) -> Result<Option<Grpc>, CliError> {
        let results = pipeline.results().into_iter().map(str::to_owned).collect();
        let sources = pipeline.keyed_sources().into_iter().map(str::to_owned).collect();
        self.folder.set(pipeline.name().to_owned(), results, sources, state.to_owned());

        let mut running = self.running.lock();
        if running.is_none() {
            *running = Some(self.start(port, has_dashboard, output)?);
        }
        Ok(running.as_ref().map(|(grpc, _)| grpc.clone()))
    }

    fn start(&self, port: Option<u16>, has_dashboard: bool, output: Output) -> Result<(Grpc, Runtime), CliError> {
        let runtime = parts::runtime()?;
        let entered = runtime.enter();
        let server = parts::server(self.folder.clone(), &Results::default(), std::env::temp_dir())?;
        let grpc = parts::grpc(&server);

        let postgres = parts::into_async(bind(port, PORT + RESULTS_OFFSET)?)?;
        let address = postgres.local_addr().map_err(failed)?;
        let acceptor = certs::Server::plain().checking_users(true);
        runtime.spawn(server.run(Some((postgres, acceptor.clone()))));

        let mut url = None;
        if !has_dashboard {
            let http = parts::into_async(bind(None, HTTP_PORT)?)?;
            url = Some(format!("http://{}/api/v1/results", http.local_addr().map_err(failed)?));
            runtime.spawn(parts::serve_http(http, acceptor, grpc.clone(), Vec::new(), Results::default().memory));
        }

        // With JSON, stderr has only the summary.
        if output != Output::Json {
            let or_http = url.map_or_default(|url| format!(", or {url}"));
            write_stderr(&format!("results: psql -h {} -p {}{or_http}\n", address.ip(), address.port()));
        }
        drop(entered);
        Ok((grpc, runtime))
    }
}
