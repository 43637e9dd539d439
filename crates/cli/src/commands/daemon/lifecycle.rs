//! Starts, runs and stops a master or worker through one interface.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use squall_daemon::http::Readiness;

use super::ready::Ready;
use crate::error::CliError;
use crate::shutdown::Stop;

/// A daemon in this process.
pub(super) trait Daemon: Sized {
    /// The daemon's role, as messages name it.
    const ROLE: &'static str;

    /// Returns the daemon's name.
    fn display_name(&self) -> String;

    /// Returns its gRPC address, and its HTTP address if it has one.
    fn listen_addresses(&self) -> (SocketAddr, Option<SocketAddr>);

    /// Returns the URL of its dashboard, if it serves one.
    fn dashboard_url(&self) -> Option<String> {
        None
    }

    /// Returns the address at which it serves PostgreSQL's protocol, if it does.
    fn postgres_address(&self) -> Option<SocketAddr> {
        None
    }

    /// Returns the daemon's readiness.
    fn readiness(&self) -> Readiness;

    /// Waits until it is ready or has stopped.
    async fn ready(&self);

    /// Waits until it stops by itself.
    async fn over(&self);

    /// Returns the result of a daemon that stopped by itself.
    async fn ended(self) -> Result<(), CliError>;

    /// Moves the daemon's work elsewhere before a shutdown.
    async fn retire(&self) {}

    /// Returns `true` if a shutdown would lose state.
    fn has_unsaved_state(&self) -> bool {
        false
    }

    /// Shuts the daemon down gracefully.
    async fn end(self) -> Result<(), CliError>;
}

impl Daemon for squall_master::Node {
    const ROLE: &'static str = "master";

    fn display_name(&self) -> String {
        self.name().to_string()
    }

    fn listen_addresses(&self) -> (SocketAddr, Option<SocketAddr>) {
        (self.address(), self.monitoring())
    }

    fn dashboard_url(&self) -> Option<String> {
        self.dashboard().map(str::to_owned)
    }

    fn postgres_address(&self) -> Option<SocketAddr> {
        self.postgres()
    }

    fn readiness(&self) -> Readiness {
        self.readiness().borrow().clone()
    }

    async fn ready(&self) {
        self.ready().await;
    }

    async fn over(&self) {
        self.over().await;
    }

    async fn ended(self) -> Result<(), CliError> {
        Ok(self.ended().await?)
    }

    async fn end(self) -> Result<(), CliError> {
        Ok(self.shutdown().await?)
    }
}

impl Daemon for squall_worker::Node {
    const ROLE: &'static str = "worker";

    fn display_name(&self) -> String {
        self.name().to_string()
    }

    fn listen_addresses(&self) -> (SocketAddr, Option<SocketAddr>) {
        (self.address(), self.monitoring())
    }

    fn readiness(&self) -> Readiness {
        self.readiness().borrow().clone()
    }

    async fn ready(&self) {
        self.ready().await;
    }

    async fn over(&self) {
        self.over().await;
    }

    async fn ended(self) -> Result<(), CliError> {
        Ok(self.ended().await?)
    }

    async fn retire(&self) {
        self.retire().await;
    }

    fn has_unsaved_state(&self) -> bool {
        self.has_unsaved_state()
    }

    async fn end(self) -> Result<(), CliError> {
        Ok(self.leave().await?)
    }
}

/// Builds the readiness announcement of a running daemon.
pub(super) fn announcement<P: Daemon>(daemon: &P, data_dir: PathBuf) -> Ready {
    let (grpc, http) = daemon.listen_addresses();
    Ready {
        role: P::ROLE,
        name: daemon.display_name(),
        pid: std::process::id(),
        grpc: grpc.to_string(),
        http: http.map(|address| address.to_string()),
        dashboard: daemon.dashboard_url(),
        postgres: daemon.postgres_address(),
        data_dir,
    }
}

/// Waits until a daemon is ready. Returns `None` if a shutdown is requested first.
pub(super) async fn ready<P: Daemon>(
    daemon: P,
    data_dir: PathBuf,
    stop: &mut Stop,
) -> Result<Option<(P, Ready)>, CliError> {
    let asked = tokio::select! {
        () = daemon.ready() => false,
        () = stop.requested() => true,
    };
    if asked {
        retire_before_ready(&daemon, stop).await;
        daemon.end().await?;
        return Ok(None);
    }
    if matches!(daemon.readiness(), Readiness::Failed { .. }) {
        daemon.ended().await?;
        return Ok(None);
    }
    let ready = announcement(&daemon, data_dir);
    Ok(Some((daemon, ready)))
}

/// Migrates the state of a daemon that is not ready yet. A worker has state then if it has adopted running slots.
pub(super) async fn retire_before_ready(daemon: &impl Daemon, stop: &mut Stop) {
    if daemon.has_unsaved_state() {
        stop.run_if_graceful(daemon.retire()).await;
    }
}

/// Runs a daemon until a shutdown is requested or it stops by itself.
pub(super) async fn run<P: Daemon>(daemon: P, stop: &mut Stop) -> Result<ExitCode, CliError> {
    tokio::select! {
        () = daemon.over() => {
            daemon.ended().await?;
            Ok(ExitCode::FAILURE)
        }
        () = stop.requested() => {
            stop.run_if_graceful(daemon.retire()).await;
            daemon.end().await?;
            Ok(ExitCode::SUCCESS)
        }
    }
}
