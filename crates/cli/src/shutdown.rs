//! Waits for a shutdown request: SIGTERM, Ctrl-C or the parent process closing stdin.

use std::os::fd::AsFd as _;

use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::error::CliError;

/// Receives SIGTERM and Ctrl-C, and optionally the end of stdin.
pub(crate) struct Stop {
    terminate: Signal,
    interrupt: Signal,
    parent: Option<pipe::Receiver>,
    /// Whether the last request was SIGTERM, which allows a graceful shutdown.
    in_order: bool,
}

impl Stop {
    /// Installs the signal handlers. With `until_stdin_ends`, stdin is a pipe whose end also requests a shutdown.
    pub(crate) fn new(until_stdin_ends: bool) -> Result<Self, CliError> {
        let of = |kind| signal(kind).map_err(|source| CliError::System { what: "install a signal handler", source });
        let parent = if until_stdin_ends {
            let unusable = |source| CliError::System { what: "watch stdin, which must be a pipe", source };
            let stdin = std::io::stdin().as_fd().try_clone_to_owned().map_err(unusable)?;
            Some(pipe::Receiver::from_owned_fd(stdin).map_err(unusable)?)
        } else {
            None
        };
        Ok(Self {
            terminate: of(SignalKind::terminate())?,
            interrupt: of(SignalKind::interrupt())?,
            parent,
            in_order: false,
        })
    }

    /// Waits for a shutdown request.
    pub(crate) async fn requested(&mut self) {
        let orphaned = async {
            match &mut self.parent {
                Some(parent) => ended(parent).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = self.terminate.recv() => self.in_order = true,
            _ = self.interrupt.recv() => self.in_order = false,
            () = orphaned => self.in_order = false,
        }
    }

    /// Runs `before` if the shutdown is graceful. A second request interrupts it.
    pub(crate) async fn run_if_graceful(&mut self, before: impl Future<Output = ()>) {
        if !self.in_order {
            return;
        }

        tokio::select! {
            () = before => {}
            () = self.requested() => {}
        }
    }
}

/// Waits until all writers have closed the pipe, and discards their data.
async fn ended(pipe: &mut pipe::Receiver) {
    let mut nothing = [0; 64];
    while pipe.read(&mut nothing).await.is_ok_and(|read| read > 0) {}
}
