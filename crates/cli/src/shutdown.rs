//! Waits for a shutdown request: SIGTERM, Ctrl-C or the parent process closing stdin.

use std::os::fd::AsFd as _;

use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::error::CliError;

/// SIGTERM and Ctrl-C; and, where it is asked for, the end of whoever holds the other end of stdin.
pub(crate) struct Stop {
    terminate: Signal,
    interrupt: Signal,
    parent: Option<pipe::Receiver>,
    /// Whether it was SIGTERM last, which leaves time to end in order.
    in_order: bool,
}

impl Stop {
    /// From here on these signals come here. `until_stdin_ends`: stdin is a pipe, and its end counts like one.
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

    /// Returns when it is to end.
    pub(crate) async fn asked(&mut self) {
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

    /// Does what is to be done before the end, if there is time for it: whoever asks again doesn't wait.
    pub(crate) async fn first(&mut self, before: impl Future<Output = ()>) {
        if self.in_order {
            tokio::select! {
                () = before => {}
                () = self.asked() => {}
            }
        }
    }
}

/// Waits until nobody can write to it any more. What is written is nothing to us.
async fn ended(pipe: &mut pipe::Receiver) {
    let mut nothing = [0; 64];
    while pipe.read(&mut nothing).await.is_ok_and(|read| read > 0) {}
}
