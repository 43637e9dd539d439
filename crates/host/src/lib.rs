//! Runs a topology's program as a slot process under a worker, and connects slots over [gRPC](grpc).
//!
//! The worker passes a private directory in the environment. The process locks it and listens on a socket there. The
//! topology keeps running while the worker restarts, and the newest connection wins. Commands are idempotent. The thread
//! that talks to the worker runs no user code, so heartbeats continue whatever the topology does.

mod clock;
mod control;
mod controller;
mod desired;
mod error;
mod generations;
pub mod grpc;
mod live;
mod logs;
mod orders;
mod outcome;
mod port;
mod service;
mod stats;
mod store;
#[cfg(test)]
mod tests;

use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use rustix::fs::FlockOperation;
use squall_component::program::Program;
use squall_proto::slot;
use squall_types::topology::Topology;

pub use controller::{ControllerEvent, SlotController};
pub use desired::{Part, Wanted};
pub use error::HostError;
pub use generations::Setup;
pub use live::LiveSlot;
pub use outcome::{ControllerChange, Ended};
pub use squall_component::builder::Misfit;

use control::Control;

/// Builds the program for a topology's description. The same binary produced the description, but its settings may have
/// been changed.
pub type Build<'a> = dyn Fn(Topology) -> Result<Program, Misfit> + 'a;

/// Changes the level of the process's logs. `None` restores the default.
pub type SetLogLevel<'a> = dyn Fn(Option<tracing::Level>) + 'a;

/// Runs this process as a slot until it is asked to stop.
///
/// # Errors
/// Fails if the folder cannot be used or the topology cannot start.
pub fn run(folder: &Path, build: &Build<'_>, set_log_level: &SetLogLevel<'_>) -> Result<Ended, HostError> {
    #[cfg(target_os = "linux")]
    squall_runtime::huge_pages::defer();

    let unusable = |what| move |source| HostError::Folder { folder: folder.to_owned(), what, source };
    let _lock = Lock::take(folder)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(unusable("event loop"))?;
    let ended = runtime.block_on(async {
        let live = LiveSlot::default();
        let attached = service::listen(&folder.join(slot::SOCKET), live.clone()).map_err(unusable("socket"))?;
        Control::new(folder, build, set_log_level, attached, live).map_err(unusable("signal handlers"))?.run().await
    });
    runtime.shutdown_background();
    ended
}

/// The lock on the slot's folder, which this process holds until it exits.
struct Lock {
    _file: std::fs::File,
}

impl Lock {
    fn take(folder: &Path) -> Result<Self, HostError> {
        let path: PathBuf = folder.join(slot::LOCK);
        let unusable = |source| HostError::Folder { folder: folder.to_owned(), what: "lock", source };
        let file = std::fs::File::options().create(true).truncate(false).write(true).open(path).map_err(unusable)?;
        match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {
                // The pid helps a daemon that finds the folder locked and no listener at the socket. On a full disk,
                // the slot runs without it.
                let pid = std::process::id().to_string();
                match file.set_len(0).and_then(|()| (&file).write_all(pid.as_bytes())) {
                    Err(error) if !matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
                        Err(unusable(error))
                    }
                    Ok(()) | Err(_) => Ok(Self { _file: file }),
                }
            }
            Err(rustix::io::Errno::WOULDBLOCK) => Err(HostError::Taken { folder: folder.to_owned() }),
            Err(error) => Err(unusable(error.into())),
        }
    }
}
