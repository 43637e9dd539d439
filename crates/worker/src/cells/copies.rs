//! Stores the last known value of each cell on the worker's disk.
//!
//! ```text
//! TOPOLOGY.STORE_ID/SHA256(key):  SHA-256 of the rest 32 │ version 8 LE │ value
//! ```
//!
//! Files are not synced. After a power cut a copy may be stale, or fail its checksum and be ignored.

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::path::PathBuf;

use squall_daemon::Sha256;
use squall_proto::internal::CellResult;
use squall_types::cluster::BlobId;

use super::Scope;

/// The folder of copies. Callers serialize access to it.
pub(super) struct Copies(PathBuf);

impl Copies {
    pub(super) const fn new(folder: PathBuf) -> Self {
        Self(folder)
    }

    /// Returns the copy of a cell, or `None` if it is missing or corrupt. Version 0 records that the cell was absent.
    pub(super) fn read(&self, scope: &Scope, key: &str) -> Option<CellResult> {
        let bytes = std::fs::read(self.file(scope, key)).ok()?;
        let (checksum, body) = bytes.split_first_chunk()?;
        let (version, value) = body.split_first_chunk()?;
        let cell = CellResult { version: u64::from_le_bytes(*version), value: value.to_vec().into() };
        (Sha256::of(body) == *checksum).then_some(cell)
    }

    /// Replaces the copy, unless it is at least as new. Responses may arrive out of order.
    pub(super) fn write(&self, scope: &Scope, key: &str, cell: &CellResult) -> io::Result<()> {
        if self.read(scope, key).is_some_and(|known| known.version >= cell.version) {
            return Ok(());
        }
        let body = [&cell.version.to_le_bytes()[..], &cell.value[..]].concat();
        let folder = self.folder(scope);
        std::fs::create_dir_all(&folder)?;

        let mut file = tempfile::NamedTempFile::with_suffix_in(".new", folder)?;
        file.write_all(&[&Sha256::of(&body)[..], &body[..]].concat())?;
        file.persist(self.file(scope, key))?;
        Ok(())
    }

    /// Deletes the copies of all other scopes.
    pub(super) fn retain(&self, scopes: &BTreeSet<Scope>) -> io::Result<()> {
        let kept: BTreeSet<_> = scopes.iter().map(|scope| self.folder(scope)).collect();
        for entry in std::fs::read_dir(&self.0)? {
            let path = entry?.path();
            if !kept.contains(&path) {
                std::fs::remove_dir_all(path)?;
            }
        }
        Ok(())
    }

    fn folder(&self, scope: &Scope) -> PathBuf {
        self.0.join(format!("{}.{}", scope.topology, scope.store_id))
    }

    fn file(&self, scope: &Scope, key: &str) -> PathBuf {
        self.folder(scope).join(BlobId::from_bytes(Sha256::of(key.as_bytes())).to_string())
    }
}
