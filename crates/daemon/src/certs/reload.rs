//! Keeps a daemon's TLS configuration in step with its files.
//!
//! New connections use the newest valid files, and open connections are not interrupted. Files that fail validation
//! never replace a working certificate.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use squall_types::cluster::UnixMillis;
use squall_types::codes;
use tokio::sync::Notify;

use super::expiry::{CertificateIssue, Expiry};
use super::{Client, DefaultTimeProvider, Identity, Material, MaterialError, Server, TimeProvider};
use crate::config::TlsFiles;
use crate::{Clock, Sha256, chain};

/// The interval at which the files are read. Comparing contents also detects a swapped symbolic link.
const POLL: Duration = Duration::from_secs(2);

/// A daemon's certificate, key and trusted CAs, which can be reloaded. Clones share them.
#[derive(Clone)]
pub struct DaemonCertificate(Arc<Inner>);

struct Inner {
    files: TlsFiles,
    identity: Identity,
    /// The advertised host, if the certificate loaded at startup covered it. A reloaded certificate must then cover it
    /// too.
    host: Option<String>,
    warn_before: Duration,
    server: Server,
    client: Client,
    probes: Client,
    loaded: Mutex<Loaded>,
    requested: Notify,
}

struct Loaded {
    material: Material,
    /// The hashes of the files that `material` came from.
    contents: Contents,
    /// The reason that the last reload failed.
    failure: Option<CertificateIssue>,
}

type Contents = [Option<[u8; 32]>; 3];

fn contents(files: &TlsFiles) -> Contents {
    [&files.cert, &files.key, &files.ca].map(|path| std::fs::read(path).ok().map(|bytes| Sha256::of(&bytes)))
}

fn endpoints(material: &Material) -> (Server, Client, Client) {
    let time: Arc<dyn TimeProvider> = Arc::new(DefaultTimeProvider);
    let server = Server::with_certificate(material, time.clone());
    (server, Client::with_certificate(material, time.clone()), Client::for_probes(material, time))
}

impl DaemonCertificate {
    /// Loads the files of a daemon of this `kind` that advertises `host`. Expiry is reported `warn_before` ahead.
    ///
    /// # Errors
    /// Fails as [`Material::read`] does.
    pub fn load(
        files: &TlsFiles,
        kind: &'static str,
        host: Option<&str>,
        warn_before: Duration,
        now: UnixMillis,
    ) -> Result<Self, MaterialError> {
        // Hashed first, so that a change during the read causes a reload.
        let contents = contents(files);
        let material = Material::read(files, now, kind)?;
        let (server, client, probes) = endpoints(&material);
        Ok(Self(Arc::new(Inner {
            files: files.clone(),
            identity: material.identity().clone(),
            host: host.filter(|host| material.is_for(host, &files.cert).is_ok()).map(str::to_owned),
            warn_before,
            server,
            client,
            probes,
            loaded: Mutex::new(Loaded { material, contents, failure: None }),
            requested: Notify::new(),
        })))
    }

    fn loaded(&self) -> MutexGuard<'_, Loaded> {
        self.0.loaded.lock()
    }

    /// Returns the acceptor for the daemon's ports.
    pub fn server(&self) -> Server {
        self.0.server.clone()
    }

    /// Returns the connector for calls to masters.
    pub fn client(&self) -> Client {
        self.0.client.clone()
    }

    /// Returns the connector for calls to masters and workers.
    pub fn probes(&self) -> Client {
        self.0.probes.clone()
    }

    /// Returns the daemon's identity, which no reload changes.
    pub fn identity(&self) -> &Identity {
        &self.0.identity
    }

    /// Returns the CA certificates that are trusted now, in DER.
    pub fn authorities(&self) -> Vec<Vec<u8>> {
        self.loaded().material.authorities()
    }

    /// Returns the problems to report: a near or past expiry, and files that could not be loaded.
    pub fn issues(&self, now: UnixMillis) -> Vec<CertificateIssue> {
        let loaded = self.loaded();
        let mut issues = loaded.material.expiry().issues(now, self.0.warn_before);
        issues.extend(loaded.failure.clone());
        issues
    }

    /// Makes [`watch`](Self::watch) reload the files at once, even if they have not changed.
    pub fn request_reload(&self) {
        self.0.requested.notify_one();
    }

    /// Reloads the files whenever they change, logs new issues and passes the expiry to `export`. Never returns.
    pub async fn watch(self, clock: Arc<dyn Clock>, export: impl Fn(Expiry)) {
        let mut logged = Vec::new();
        loop {
            let expiry = self.loaded().material.expiry();
            export(expiry);
            let issues = self.issues(clock.now());
            for issue in issues.iter().filter(|issue| !logged.contains(*issue)) {
                tracing::warn!(code = %issue.code, "{}; next: {}", issue.cause, issue.next_step);
            }
            logged = issues;
            let is_requested = tokio::time::timeout(POLL, self.0.requested.notified()).await.is_ok();
            if is_requested {
                logged.clear();
            }
            let (this, now) = (self.clone(), clock.now());
            if let Err(error) = tokio::task::spawn_blocking(move || this.reload(is_requested, now)).await
                && error.is_panic()
            {
                std::panic::resume_unwind(error.into_panic());
            }
        }
    }

    /// Loads the files if they differ from those in use, or if `force` is set.
    pub(super) fn reload(&self, force: bool, now: UnixMillis) {
        let contents = contents(&self.0.files);
        let is_current = contents == self.loaded().contents;
        if is_current && !force {
            self.loaded().failure = None;
            return;
        }
        match self.read(now) {
            Ok(material) => {
                let (server, client, probes) = endpoints(&material);
                self.0.server.replace(&server);
                self.0.client.replace(&client);
                self.0.probes.replace(&probes);
                let (path, until) = (self.0.files.cert.display(), material.expiry().certificate.utc());
                tracing::info!("reloaded certificate {path}, which is valid until {until}");
                *self.loaded() = Loaded { material, contents, failure: None };
            }
            Err(error) => {
                self.loaded().failure = Some(CertificateIssue {
                    code: codes::CERT_NOT_RELOADED,
                    is_fatal: false,
                    cause: format!("cannot reload the TLS files, so the previous ones stay in use: {}", chain(&error)),
                    next_step: error.next_step(),
                });
            }
        }
    }

    fn read(&self, now: UnixMillis) -> Result<Material, MaterialError> {
        let Inner { files, identity, host, .. } = &*self.0;
        let material = Material::read(files, now, identity.kind())?;
        if material.identity() != identity {
            let (found, wanted) = (material.identity().to_string(), identity.to_string());
            return Err(MaterialError::OtherIdentity { path: files.cert.clone(), found, wanted });
        }
        host.iter().try_for_each(|host| material.is_for(host, &files.cert))?;
        Ok(material)
    }
}
