//! Starts, runs and stops a master or worker through one interface.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use squall_daemon::http::Readiness;

use super::ready::Ready;
use super::stop::Stop;
use crate::error::CliError;

/// A daemon in this process.
pub(super) trait Part: Sized {
    /// Its kind.
    const ROLE: &'static str;

    /// The name.
    fn called(&self) -> String;

    /// Where it listens, and where it is monitored, if it is.
    fn listens(&self) -> (SocketAddr, Option<SocketAddr>);

    /// Whether it can be used.
    fn readiness(&self) -> Readiness;

    /// Waits until it can be used, or is over.
    async fn ready(&self);

    /// Waits until it has ended by itself.
    async fn over(&self);

    /// How it has ended by itself.
    async fn ended(self) -> Result<(), CliError>;

    /// Has its work go elsewhere, before it ends.
    async fn retire(&self) {}

    /// Ends it in order.
    async fn end(self) -> Result<(), CliError>;
}

impl Part for squall_master::Node {
    const ROLE: &'static str = "master";

    fn called(&self) -> String {
        self.name().to_string()
    }

    fn listens(&self) -> (SocketAddr, Option<SocketAddr>) {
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

    async fn end(self) -> Result<(), CliError> {
        Ok(self.shutdown().await?)
    }
}

impl Part for squall_worker::Node {
    const ROLE: &'static str = "worker";

    fn called(&self) -> String {
        self.name().to_string()
    }

    fn listens(&self) -> (SocketAddr, Option<SocketAddr>) {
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

    async fn end(self) -> Result<(), CliError> {
        Ok(self.leave().await?)
    }
}

/// Builds the readiness announcement of a running daemon.
pub(super) fn said<P: Part>(part: &P, data_dir: PathBuf) -> Ready {
    let (grpc, http) = part.listens();
    Ready {
        role: P::ROLE,
        name: part.called(),
        pid: std::process::id(),
        grpc: grpc.to_string(),
        http: http.map(|address| address.to_string()),
        data_dir,
    }
}

/// Waits until a daemon can be used. None: it was told to end before.
pub(super) async fn ready<P: Part>(
    part: P,
    data_dir: PathBuf,
    stop: &mut Stop,
) -> Result<Option<(P, Ready)>, CliError> {
    let asked = tokio::select! {
        () = part.ready() => false,
        () = stop.asked() => true,
    };
    if asked {
        part.end().await?;
        return Ok(None);
    }
    if matches!(part.readiness(), Readiness::Failed { .. }) {
        part.ended().await?;
        return Ok(None);
    }
    let ready = said(&part, data_dir);
    Ok(Some((part, ready)))
}

/// Runs a daemon until it is told to end, or ends by itself.
pub(super) async fn run<P: Part>(part: P, stop: &mut Stop) -> Result<ExitCode, CliError> {
    tokio::select! {
        () = part.over() => {
            part.ended().await?;
            Ok(ExitCode::FAILURE)
        }
        () = stop.asked() => {
            stop.first(part.retire()).await;
            part.end().await?;
            Ok(ExitCode::SUCCESS)
        }
    }
}
