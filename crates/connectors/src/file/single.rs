//! Opens the file of a single-file sink, and remembers that the file belongs to the sink.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use squall::store::{Store, Swap};
use squall::{Logger, SinkError};
use squall_types::strip_bom_bytes;

use super::identity::parent;
use super::output::{Output, io_error, sync_parent};
use super::sink::IfExists;

/// The number of earlier paths whose claims a sink keeps.
const MAX_EARLIER: usize = 8;

/// The file that a sink has started to write.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Claim {
    path: PathBuf,
    inode: u64,
    /// The creation time, where the file system has one. It tells a reused inode from the original file.
    created: Option<std::time::SystemTime>,
    /// The length of the content that the file had before.
    start: u64,
    /// The claims of earlier versions, newest first. A rollback returns to one of their files.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    earlier: Vec<Self>,
}

impl Claim {
    /// Returns this claim and the earlier ones, newest first.
    fn into_history(mut self) -> Vec<Self> {
        let mut history = std::mem::take(&mut self.earlier);
        history.insert(0, self);
        history
    }
}

/// The places where a sink keeps its claim.
#[derive(Clone, Default)]
pub(super) struct Claims {
    /// Shared by the sink's instances in this process, so that it survives a panic.
    pub local: Arc<Mutex<Option<Claim>>>,
    /// The topology's store and the key of the cell, so that it survives the process.
    pub stored: Option<(Arc<dyn Store>, String)>,
}

impl Claims {
    /// Returns the claim and the version of its cell.
    async fn load(&self) -> Result<(Option<Claim>, Option<u64>), SinkError> {
        let local = self.local.lock().clone();
        let Some((store, key)) = &self.stored else { return Ok((local, None)) };
        let Some(cell) = store.get(key).await.map_err(SinkError::retry)? else { return Ok((local, None)) };
        Ok((Some(serde_json::from_slice(&cell.value).map_err(SinkError::fatal)?), Some(cell.version)))
    }

    async fn save(&self, claim: Claim, version: Option<u64>) -> Result<(), SinkError> {
        if let Some((store, key)) = &self.stored {
            let value = serde_json::to_vec(&claim).map_err(SinkError::fatal)?;
            if store.swap(key, version, value.into()).await.map_err(SinkError::retry)? == Swap::Conflict {
                return Err(SinkError::retry(io::Error::other("another instance of this sink is starting")));
            }
        }
        *self.local.lock() = Some(claim);
        Ok(())
    }
}

/// The open file of a single-file sink.
///
/// It is locked only during a write. After an update, the standby version keeps its sink open, and the active version
/// must be able to write.
pub(super) struct OpenFile {
    output: Output,
    /// The offset at which the sink's own records start.
    start: u64,
    is_csv: bool,
}

impl OpenFile {
    /// Returns a handle that can write at any offset, which one in append mode cannot.
    pub fn for_patches(self, path: &Path) -> io::Result<File> {
        if self.output.is_regular { File::options().read(true).write(true).open(path) } else { Ok(self.output.file) }
    }

    /// Appends and syncs `bytes`. A failed call keeps the lock, because its repetition removes the partial write.
    pub fn append(&mut self, header: &[u8], bytes: &[u8]) -> io::Result<()> {
        let output = &mut self.output;
        output.lock()?;
        output.discard_failed()?;
        let length = output.file.metadata()?.len();
        if output.is_regular && length > output.length {
            // Another version of the topology has written to the file, and may have crashed during a write.
            output.length = length;
            output.cut_torn_tail(self.start.min(length), self.is_csv)?;
        }
        output.append(header, bytes)?;
        output.unlock();
        Ok(())
    }
}

pub(super) struct SingleFile<'a> {
    pub path: &'a Path,
    pub if_exists: IfExists,
    /// Whether [`IfExists::Overwrite`] may empty the file now.
    pub may_truncate: bool,
    /// Whether an incomplete last record stays, because the repeated commit of a checkpoint completes it.
    pub keeps_tail: bool,
    pub is_csv: bool,
    /// The header line with its line feed, or nothing.
    pub header: &'a [u8],
}

impl SingleFile<'_> {
    /// Opens the file, ready for the next record. A failed call can be repeated.
    ///
    /// Returns `None`, and leaves the file unchanged, if it must be overwritten and `may_truncate` is not set.
    pub async fn open(&self, claims: &Claims, logger: &Logger) -> Result<Option<OpenFile>, SinkError> {
        let (path, io) = (self.path, |error| io_error(self.path, &error));
        let (claim, version) = claims.load().await?;
        fs::create_dir_all(parent(path)).map_err(io)?;
        let is_special = fs::metadata(path).is_ok_and(|metadata| !metadata.is_file());
        let file = File::options().read(!is_special).append(true).create(true).open(path);
        let mut output = file.and_then(Output::new).map_err(io)?;
        let mut start = 0;
        if output.is_regular {
            let metadata = output.file.metadata().map_err(io)?;
            let (inode, created) = (metadata.ino(), metadata.created().ok());
            let history = claim.map_or_default(Claim::into_history);
            if let Some(own) = history.iter().find(|it| it.path == path && it.inode == inode && it.created == created) {
                start = own.start.min(output.length);
                let torn = if self.keeps_tail { 0 } else { output.cut_torn_tail(start, self.is_csv).map_err(io)? };
                if torn > 0 {
                    logger.warn(&format!("removed {torn} bytes of an incomplete record from {}", path.display()));
                }
                self.check_header(&output)?;
            } else if self.if_exists == IfExists::Overwrite && output.length > 0 && !self.may_truncate {
                return Ok(None);
            } else {
                self.take_over(&mut output)?;
                start = output.length;
                sync_parent(path).map_err(io)?;
                let earlier = history.into_iter().filter(|it| it.path != path).take(MAX_EARLIER).collect();
                claims.save(Claim { path: path.to_owned(), inode, created, start, earlier }, version).await?;
            }
        }
        output.append(self.header, &[]).map_err(io)?;
        output.unlock();
        Ok(Some(OpenFile { output, start, is_csv: self.is_csv }))
    }

    /// Applies `if_exists` to a file that this sink has not written.
    fn take_over(&self, output: &mut Output) -> Result<(), SinkError> {
        let io = |error| io_error(self.path, &error);
        match self.if_exists {
            _ if output.length == 0 => Ok(()),
            IfExists::Fail => Err(self.refuse("already exists", "set `if_exists` to \"overwrite\" or \"append\"")),
            IfExists::Overwrite => output.truncate(0).map_err(io),
            IfExists::Append => {
                self.check_header(output)?;
                // A restored patch may complete the last line. A new patch adds the line feed itself.
                if !self.keeps_tail && output.end_of_lines().map_err(io)? < output.length {
                    output.append(&[], b"\n").map_err(io)?;
                }
                Ok(())
            }
        }
    }

    /// Refuses to add rows below the header of other columns.
    fn check_header(&self, output: &Output) -> Result<(), SinkError> {
        let Some(expected) = self.header.strip_suffix(b"\n").filter(|_| output.length > 0) else { return Ok(()) };
        let mut start = vec![0; output.length.min(expected.len() as u64 + 4) as usize];
        output.file.read_exact_at(&mut start, 0).map_err(|error| io_error(self.path, &error))?;
        match strip_bom_bytes(&start).strip_prefix(expected) {
            Some([] | [b'\n' | b'\r', ..]) => Ok(()),
            _ => {
                let cause = format!("does not start with the header {:?}", String::from_utf8_lossy(expected));
                Err(self.refuse(&cause, "write the same columns"))
            }
        }
    }

    fn refuse(&self, cause: &str, help: &str) -> SinkError {
        SinkError::fatal(io::Error::other(format!(
            "{} {cause}; remove it, change `path`, or {help}",
            self.path.display()
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appending_under_checkpoints_leaves_an_incomplete_line_to_the_restored_patch() {
        for (keeps_tail, expected) in [(true, "a\nb"), (false, "a\nb\n")] {
            let temporary = tempfile::NamedTempFile::new().unwrap();
            let (path, if_exists) = (temporary.path(), IfExists::Append);
            fs::write(path, "a\nb").unwrap();
            let mut output = Output::new(File::options().read(true).append(true).open(path).unwrap()).unwrap();
            let file = SingleFile { path, if_exists, may_truncate: false, keeps_tail, is_csv: false, header: &[] };
            file.take_over(&mut output).unwrap();
            assert_eq!(fs::read_to_string(path).unwrap(), expected);
        }
    }
}
