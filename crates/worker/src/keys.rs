//! Stores one certificate per slot and topology version.
//!
//! A restarted slot reuses its certificate, so its peers accept it even if no master can distribute a new fingerprint.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use squall_daemon::certs::{DaemonCertificate, SlotCredential};
use squall_daemon::chain;
use squall_types::cluster::{Fingerprint, SlotId, TopologyName, TopologyVersion, WorkerName};
use squall_types::codes;

use crate::core::Program;

/// The slot certificates. Clones share the same store.
#[derive(Clone)]
pub(crate) struct Keys {
    folder: PathBuf,
    /// Returns the CAs that sign for daemons, in DER. `None` if slots use plain text.
    authorities: Option<Arc<Authorities>>,
    cache: Arc<Mutex<BTreeMap<u16, StoredCredential>>>,
}

type Authorities = dyn Fn() -> Vec<Vec<u8>> + Send + Sync;

/// A slot's certificate and key, with the topology version that they were created for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredCredential {
    topology: TopologyName,
    version: TopologyVersion,
    certificate: Vec<u8>,
    key: Vec<u8>,
}

impl StoredCredential {
    fn is_for(&self, program: &Program) -> bool {
        (&self.topology, self.version) == (&program.topology, program.version)
    }

    fn credential(&self) -> SlotCredential {
        SlotCredential { certificate: self.certificate.clone(), key: self.key.clone() }
    }
}

impl Keys {
    /// Uses the certificates in `folder`. A new slot trusts the CAs that the worker trusts at that time.
    pub(crate) fn of(folder: PathBuf, worker: Option<DaemonCertificate>) -> Self {
        let authorities = worker.map(|it| Arc::new(move || it.authorities()) as Arc<Authorities>);
        Self { folder, authorities, cache: Arc::default() }
    }

    #[cfg(test)]
    pub(crate) fn new(folder: PathBuf, authorities: Option<Vec<Vec<u8>>>) -> Self {
        let authorities = authorities.map(|it| Arc::new(move || it.clone()) as Arc<Authorities>);
        Self { folder, authorities, cache: Arc::default() }
    }

    /// Returns the CAs that sign daemon certificates, in DER.
    pub(crate) fn authorities(&self) -> Vec<Vec<u8>> {
        self.authorities.as_ref().map_or_default(|current| current())
    }

    /// Returns the fingerprint of the slot's certificate for `program`.
    pub(crate) fn fingerprint(&self, worker: &WorkerName, number: u16, program: &Program) -> Option<Fingerprint> {
        self.credential(worker, number, program).map(|it| it.fingerprint())
    }

    /// Returns the slot's certificate for `program`, and creates it if needed. Returns `None` if slots use plain text.
    pub(crate) fn credential(&self, worker: &WorkerName, number: u16, program: &Program) -> Option<SlotCredential> {
        self.authorities.as_ref()?;
        let mut all = self.cache.lock();
        let path = self.folder.join(number.to_string());
        let stored = all.get(&number).filter(|it| it.is_for(program)).cloned();
        if let Some(stored) = stored.or_else(|| read(&path).filter(|it| it.is_for(program))) {
            let credential = stored.credential();
            all.insert(number, stored);
            return Some(credential);
        }
        let generated = SlotCredential::generate(&SlotId { worker: worker.clone(), number }, &program.topology);
        let generated =
            generated.inspect_err(|error| tracing::error!(code = %error.code(), "{}", chain(error))).ok()?;
        let stored = StoredCredential {
            topology: program.topology.clone(),
            version: program.version,
            certificate: generated.certificate.clone(),
            key: generated.key.clone(),
        };
        // An unsaved certificate works until this daemon exits. The next daemon then has to restart the slot.
        if let Err(error) = write(&path, &stored) {
            let why = chain(&error);
            tracing::warn!(code = %codes::WORKER_DISK, "cannot save the certificate of slot {number}: {why}");
        }
        all.insert(number, stored);
        Some(generated)
    }
}

fn read(path: &Path) -> Option<StoredCredential> {
    serde_json::from_slice(&std::fs::read(path).ok()?).ok()
}

/// Writes the file atomically, readable only by the worker's user.
fn write(path: &Path, stored: &StoredCredential) -> io::Result<()> {
    squall_daemon::replace_file(path, &serde_json::to_vec(stored)?)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn program(topology: &str, version: u64) -> Program {
        let (topology, version) = (topology.parse().unwrap(), TopologyVersion::new(version));
        Program { topology, version, package: None, shape: 0, executors: BTreeSet::new() }
    }

    #[test]
    fn a_slot_keeps_its_certificate_for_one_topology_version() {
        let (dir, worker) = (tempfile::tempdir().unwrap(), "w".parse().unwrap());
        let keys = Keys::new(dir.path().to_owned(), Some(vec![vec![1]]));
        let first = keys.fingerprint(&worker, 0, &program("a", 1)).unwrap();
        assert_eq!(keys.fingerprint(&worker, 0, &program("a", 1)), Some(first));
        let later = Keys::new(dir.path().to_owned(), Some(vec![]));
        assert_eq!(
            later.fingerprint(&worker, 0, &program("a", 1)),
            Some(first),
            "the certificate survives a daemon restart"
        );
        assert_ne!(later.fingerprint(&worker, 1, &program("a", 1)), Some(first));
        let newer = later.fingerprint(&worker, 0, &program("a", 2)).unwrap();
        assert_ne!(newer, first);
        assert_ne!(later.fingerprint(&worker, 0, &program("b", 2)), Some(newer));
    }

    #[test]
    fn key_files_are_private_and_exist_only_with_tls() {
        use std::os::unix::fs::PermissionsExt as _;
        let (dir, worker) = (tempfile::tempdir().unwrap(), "w".parse().unwrap());
        assert_eq!(Keys::new(dir.path().to_owned(), None).fingerprint(&worker, 0, &program("a", 1)), None);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        let keys = Keys::new(dir.path().to_owned(), Some(vec![]));
        keys.fingerprint(&worker, 0, &program("a", 1)).unwrap();
        let mode = std::fs::metadata(dir.path().join("0")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }
}
