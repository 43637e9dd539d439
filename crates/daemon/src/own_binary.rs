//! The running program, which is the package of most pipelines.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use squall_types::cluster::BlobId;
use tokio::sync::OnceCell;

use crate::digest::Sha256;

/// Returns the program's path. On Linux, it keeps its contents after an upgrade has replaced the file.
///
/// # Errors
/// Fails if the system does not know it.
pub fn path() -> io::Result<PathBuf> {
    if cfg!(target_os = "linux") { Ok("/proc/self/exe".into()) } else { std::env::current_exe() }
}

/// Returns the program's hash and size. It is read only once, also for a master and a worker in one process.
///
/// # Errors
/// Fails if the program cannot be read.
pub async fn package() -> io::Result<(BlobId, u64)> {
    static PACKAGE: OnceCell<(BlobId, u64)> = OnceCell::const_new();

    let hashing = async || tokio::task::spawn_blocking(|| hash_file(&path()?)).await.map_err(io::Error::other)?;
    PACKAGE.get_or_try_init(hashing).await.copied()
}

/// Opens the program if it is the package with this hash and size.
pub async fn open_if(id: BlobId, size: u64) -> Option<File> {
    let file = File::open(path().ok()?).ok()?;

    // Most packages differ in size, and are not worth the time that the hash takes.
    if file.metadata().ok()?.len() != size {
        return None;
    }
    (package().await.ok()?.0 == id).then_some(file)
}

fn hash_file(path: &Path) -> io::Result<(BlobId, u64)> {
    let mut file = File::open(path)?;
    let mut buffer = vec![0; 256 << 10];
    let mut hash = Sha256::default();
    let mut size = 0;
    loop {
        let read = file.read(&mut buffer)?;
        if read == 0 {
            return Ok((BlobId::from_bytes(hash.finish()), size));
        }
        hash.update(&buffer[..read]);
        size += read as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_program_is_only_the_package_with_its_hash_and_size() {
        let contents = std::fs::read(std::env::current_exe().unwrap()).unwrap();
        let id = BlobId::from_bytes(Sha256::of(&contents));
        let size = contents.len() as u64;

        assert!(open_if(id, size).await.is_some());
        assert!(open_if(id, size + 1).await.is_none());
        assert!(open_if(BlobId::from_bytes(Sha256::of(b"other")), size).await.is_none());
    }
}
