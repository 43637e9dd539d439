//! Prepares a topology binary for upload: gets its description, hashes it and streams its bytes.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use bytes::Bytes;
use serde_json::Value;
use squall_daemon::Sha256;
use squall_types::cluster::checkpoint_files::savepoint_attachment;
use squall_types::cluster::{Attachments, BlobId, Platform};
use tempfile::{NamedTempFile, TempPath};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::deadline::Deadline;
use crate::error::CliError;

/// The size of a chunk.
const CHUNK: usize = 512 << 10;

/// A file, or a piece of one, to upload as a package.
#[derive(Clone, Debug)]
pub struct Package {
    path: PathBuf,
    /// The position of the content in the file.
    start: u64,
    /// The SHA-256 of the package's content.
    pub id: BlobId,
    /// The size in bytes.
    pub size: u64,
    /// The platform that the file is built for, if it is a program.
    pub platform: Option<Platform>,
    /// Deletes a generated file once the package is no longer needed.
    _temporary: Option<Arc<TempPath>>,
}

impl Package {
    /// Reads the file to compute its hash.
    pub fn of(path: &Path) -> Result<Self, CliError> {
        Self::of_piece(path, 0..u64::MAX)
    }

    /// Writes the contents to a temporary file, which only its owner can read.
    pub fn of_contents(contents: &[u8]) -> Result<Self, CliError> {
        let failed = |source| CliError::System { what: "write a temporary file", source };
        let mut file = NamedTempFile::new().map_err(failed)?;
        file.write_all(contents).map_err(failed)?;

        let package = Self::of(file.path())?;
        Ok(Self { _temporary: Some(Arc::new(file.into_temp_path())), ..package })
    }

    /// Splits a savepoint into named attachments of `piece_bytes`. They are larger if a topology that has `others`
    /// attachments would otherwise have too many.
    pub fn of_savepoint(path: &Path, piece_bytes: u64, others: usize) -> Result<Vec<(String, Self)>, CliError> {
        let unreadable = |source| CliError::File { what: "read", path: path.to_owned(), source };
        let bytes = path.metadata().map_err(unreadable)?.len();
        let free = Attachments::MAX_COUNT.saturating_sub(others).max(1);
        let piece_bytes = piece_bytes.max(bytes.div_ceil(free as u64));

        let mut pieces = Vec::new();
        for number in 0..bytes.div_ceil(piece_bytes).max(1) {
            let piece = Self::of_piece(path, number * piece_bytes..(number + 1) * piece_bytes)?;
            pieces.push((savepoint_attachment(number as usize), piece));
        }
        Ok(pieces)
    }

    /// Reads a range of the file to compute its hash. The range may extend past the file's end.
    fn of_piece(path: &Path, range: Range<u64>) -> Result<Self, CliError> {
        let unreadable = |source| CliError::File { what: "read", path: path.to_owned(), source };
        let mut file = open(path, &range).map_err(unreadable)?;
        let (mut hash, mut size, mut chunk) = (Sha256::default(), 0, vec![0; CHUNK]);
        let mut platform = None;
        loop {
            let read = file.read(&mut chunk).map_err(unreadable)?;
            if read == 0 {
                break;
            }
            if size == 0 {
                platform = Platform::detect(&chunk[..read]);
            }
            hash.update(&chunk[..read]);
            size += read as u64;
        }

        let id = BlobId::from_bytes(hash.finish());
        Ok(Self { path: path.to_owned(), start: range.start, id, size, platform, _temporary: None })
    }

    /// Streams `first`, then the bytes from `offset` in chunks that `message` wraps. A read error ends the stream
    /// early, which the master detects.
    pub fn stream<T: Send + 'static>(
        &self,
        offset: u64,
        first: T,
        message: impl Fn(Bytes) -> T + Send + 'static,
        deadline: Deadline,
    ) -> ReceiverStream<T> {
        let (sender, receiver) = mpsc::channel(4);
        let (path, rest) = (self.path.clone(), self.start + offset..self.start + self.size);
        tokio::task::spawn_blocking(move || {
            if sender.blocking_send(first).is_ok()
                && let Err(error) = open(&path, &rest).and_then(|file| send(file, offset, &sender, message, &deadline))
            {
                tracing::warn!(path = %path.display(), %error, "cannot read the rest of the package");
            }
        });
        ReceiverStream::new(receiver)
    }
}

fn open(path: &Path, range: &Range<u64>) -> io::Result<io::Take<File>> {
    let mut file = File::open(path)?;
    if range.start > 0 {
        io::Seek::seek(&mut file, io::SeekFrom::Start(range.start))?;
    }
    Ok(file.take(range.end.saturating_sub(range.start)))
}

fn send<T>(
    mut file: io::Take<File>,
    mut offset: u64,
    sender: &mpsc::Sender<T>,
    message: impl Fn(Bytes) -> T,
    deadline: &Deadline,
) -> io::Result<()> {
    loop {
        let mut chunk = Vec::with_capacity(CHUNK);
        file.by_ref().take(CHUNK as u64).read_to_end(&mut chunk)?;
        offset += chunk.len() as u64;
        // The receiver is gone when the call has ended.
        if chunk.is_empty() || sender.blocking_send(message(chunk.into())).is_err() {
            return Ok(());
        }
        deadline.reached(offset);
    }
}

/// Runs a program to get its topology's description, and removes the machine-specific parts.
pub fn describe(program: &Path, args: &[String]) -> Result<String, CliError> {
    // An emulator may run a foreign program, so the platform only explains a failure.
    let failed = |why: String, source| match foreign_platform(program) {
        Some(why) => CliError::NotDescribed { program: program.to_owned(), why, source: None },
        None => CliError::NotDescribed { program: program.to_owned(), why, source },
    };
    // A bare name refers to a file in this directory, not to a command on the `PATH`.
    let file = if program.components().count() == 1 { Path::new(".").join(program) } else { program.to_owned() };
    let output = Command::new(file).arg("--describe").args(args).output();
    let output = output.map_err(|error| failed("the program failed to start".to_owned(), Some(error.into())))?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        return Err(failed(format!("the program failed ({}): {}", output.status, stderr.trim()), None));
    }
    let described = serde_json::from_slice(&output.stdout);
    let mut description: Value =
        described.map_err(|error| failed("the output is not valid JSON".to_owned(), Some(error.into())))?;
    remove_chained_flags(&mut description);
    Ok(description.to_string())
}

/// Explains why this machine cannot run `program`, if it is built for another platform.
fn foreign_platform(program: &Path) -> Option<String> {
    let mut header = Vec::new();
    File::open(program).ok()?.take(Platform::HEADER_BYTES).read_to_end(&mut header).ok()?;
    let host = Platform::host();
    let platform = Platform::detect(&header).filter(|platform| !host.runs(platform))?;
    Some(format!("it is built for {platform}, but this machine is {host}; describe it with a native build"))
}

/// Removes the `chained` flags, which depend on this machine's cores.
pub fn remove_chained_flags(description: &mut Value) {
    let components = description.get_mut("components").and_then(Value::as_array_mut).into_iter().flatten();
    let inputs = components.filter_map(|component| component.get_mut("inputs")?.as_array_mut()).flatten();
    for input in inputs {
        if let Some(input) = input.as_object_mut() {
            input.remove("chained");
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn machine_specific_keys_are_removed() {
        let mut description = json!({"components": [
            {"id": "a", "inputs": [{"from": "s", "chained": true}, {"from": "t"}]}, {"id": "s"}, 7
        ]});
        remove_chained_flags(&mut description);
        assert_eq!(
            description,
            json!({"components": [{"id": "a", "inputs": [{"from": "s"}, {"from": "t"}]}, {"id": "s"}, 7]})
        );
    }

    #[tokio::test]
    async fn the_upload_of_a_file_range_resumes_within_that_range() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x");
        std::fs::write(&path, "--abc--").unwrap();
        let piece = Package::of_piece(&path, 2..5).unwrap();
        assert_eq!((piece.id, piece.size), (BlobId::from_bytes(Sha256::of(b"abc")), 3));
        let stream = piece.stream(1, Bytes::new(), |chunk| chunk, Deadline::new(Some(3)));
        assert_eq!(tokio_stream::StreamExt::collect::<Vec<_>>(stream).await.concat(), b"bc");
    }

    #[test]
    fn a_packages_id_is_its_hash() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x");
        std::fs::write(&path, "abc").unwrap();
        let package = Package::of(&path).unwrap();
        assert_eq!(package.id.to_string(), "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
        assert_eq!(package.size, 3);
        assert!(Package::of(&dir.path().join("y")).is_err());
    }
}
