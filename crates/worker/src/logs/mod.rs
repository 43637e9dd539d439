//! Rotates the logs of slots and serves them to the leader.

pub(crate) mod archive;
mod reader;
mod service;

pub(crate) use service::{Logs, Ticket};

use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use rustix::fs::OFlags;
use squall_proto::slot;

/// Opens a file in a slot's directory for reading. The slot can write there, so anything but a regular file is
/// rejected.
pub(crate) fn open(path: &Path) -> io::Result<File> {
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
    let file = File::options().read(true).custom_flags(flags).open(path)?;
    if file.metadata()?.is_file() { Ok(file) } else { Err(io::ErrorKind::NotFound.into()) }
}

/// Rotates the logs that exceed `bytes`, and keeps `kept` older files of each. The worker must do
/// this because a process that exits immediately cannot rotate its own logs.
pub(crate) fn rotate_if_large(folder: &Path, (bytes, kept): (u64, u32)) {
    for name in slot::LOGS {
        let log = folder.join(name);
        if std::fs::symlink_metadata(&log).is_ok_and(|it| it.len() > bytes)
            && let Err(error) = rotate(&log, kept)
        {
            tracing::warn!(error = error.to_string(), "cannot rotate {}", log.display());
        }
    }
}

/// Performs the renames and deletions of a [rotation](slot::rotation).
fn rotate(log: &Path, kept: u32) -> io::Result<()> {
    for (from, to) in slot::rotation(log, kept) {
        let done = to.map_or_else(|| std::fs::remove_file(&from), |to| std::fs::rename(&from, to));
        done.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })?;
    }
    Ok(())
}
