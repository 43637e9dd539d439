//! Rotates the stdout and stderr logs of slots and serves them to the leader.

mod reader;
mod service;

pub(crate) use service::{Logs, Ticket};

use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use rustix::fs::OFlags;
use squall_proto::slot;

/// Opens a file of a slot's folder for reading. The folder is the slot's to write: what isn't a plain file there is none.
pub(crate) fn open(path: &Path) -> io::Result<File> {
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
    let file = File::options().read(true).custom_flags(flags).open(path)?;
    if file.metadata()?.is_file() { Ok(file) } else { Err(io::ErrorKind::NotFound.into()) }
}

/// Begins new files of stdout and stderr in place of those that are longer than so many bytes, and keeps so many earlier ones of each: a
/// process that ends at once can't see to that itself.
pub(crate) fn make_room(folder: &Path, (bytes, kept): (u64, u32)) {
    for name in [slot::STDOUT, slot::STDERR] {
        let log = folder.join(name);
        if std::fs::symlink_metadata(&log).is_ok_and(|it| it.len() > bytes)
            && let Err(error) = rotate(&log, kept)
        {
            tracing::warn!(error = error.to_string(), "cannot rotate {}", log.display());
        }
    }
}

/// Does what a [rotation](slot::rotation) asks for.
fn rotate(log: &Path, kept: u32) -> io::Result<()> {
    for (from, to) in slot::rotation(log, kept) {
        let done = to.map_or_else(|| std::fs::remove_file(&from), |to| std::fs::rename(&from, to));
        done.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })?;
    }
    Ok(())
}
