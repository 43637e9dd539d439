//! Renews the certificates that the nodes' authority has issued. The daemons reload the files by themselves.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use squall_daemon::certs::{
    self, Authority, DefaultTimeProvider, Identity, NODE_VALIDITY, NodeCertificate, NodeKey, has_node_authority,
};
use squall_daemon::chain;
use squall_daemon::config::TlsFiles;
use squall_master::config::{AuthorityFiles, MasterConfig};
use squall_proto::v1;
use squall_proto::v1::nodes_client::NodesClient;
use squall_types::codes;
use squall_worker::config::WorkerConfig;
use tokio::time::{Instant, sleep};

use super::background::Background;
use crate::client::{Client, now, on_runtime};
use crate::error::CliError;
use crate::file::{read_text, replace};

/// The interval at which the files are checked. A step of the clock can make a certificate invalid at any time.
const POLL: Duration = Duration::from_secs(2);
/// The further wait after a failed renewal.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// The interval at which a certificate that is still valid may be renewed. By a clock that is far ahead of the
/// leader's, even a new one is due.
const INTERVAL: Duration = Duration::from_secs(3_600);

/// The certificates to renew, besides those that are missing.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    Due,
    Invalid,
}

/// A daemon that trusts the nodes' authority.
struct Holder {
    files: TlsFiles,
    /// The identity for a certificate that is missing.
    identity: Identity,
    host: String,
    issuer: Issuer,
}

enum Issuer {
    /// The authority's key is on this machine.
    Local(AuthorityFiles),
    /// The leader certifies the key that this worker joined with.
    Leader(Box<WorkerConfig>),
}

/// Renews the certificates that are missing or due, before the daemons start and then while they run.
pub(super) fn keep_renewed(
    master: Option<&MasterConfig>,
    worker: &WorkerConfig,
) -> Result<Option<Background>, CliError> {
    let holders = holders(master, worker);
    if holders.is_empty() {
        return Ok(None);
    }
    on_runtime(async { Ok(renew_all(&holders, Scope::Due).await) })?;

    Ok(Some(Background::spawn(async move || {
        let mut next_round = Instant::now() + INTERVAL;
        loop {
            sleep(POLL).await;

            let mut scope = Scope::Invalid;
            if Instant::now() >= next_round {
                scope = Scope::Due;
                next_round = Instant::now() + INTERVAL;
            }
            if !renew_all(&holders, scope).await {
                sleep(RETRY_DELAY).await;
            }
        }
    })))
}

fn holders(master: Option<&MasterConfig>, worker: &WorkerConfig) -> Vec<Holder> {
    let authority = master.and_then(MasterConfig::authority_files);
    let mut holders = Vec::new();

    if let Some(master) = master
        && let Some(files) = master.tls_files()
        && let Some(authority) = &authority
    {
        holders.push(Holder {
            files,
            identity: Identity::Master(master.called(master.listen)),
            host: master.advertised(master.listen).host().to_owned(),
            issuer: Issuer::Local(authority.clone()),
        });
    }
    if let Some(files) = worker.tls_files() {
        holders.push(Holder {
            files,
            identity: Identity::Worker(worker.name_at(worker.listen)),
            host: worker.advertised(worker.listen).host().to_owned(),
            issuer: authority.map_or_else(|| Issuer::Leader(Box::new(worker.clone())), Issuer::Local),
        });
    }

    holders.retain(|holder| read_text(&holder.files.ca).is_ok_and(|text| has_node_authority(&text)));
    holders
}

/// Returns `false` if a renewal has failed.
async fn renew_all(holders: &[Holder], scope: Scope) -> bool {
    let mut has_succeeded = true;
    for holder in holders {
        let Some(identity) = holder.needs_renewal(scope) else { continue };

        let path = holder.files.cert.display();
        match holder.renew(identity).await {
            Ok(()) => tracing::info!("renewed {path}"),
            Err(error) => {
                tracing::warn!("cannot renew {path}: {}", chain(&error));
                has_succeeded = false;
            }
        }
    }
    has_succeeded
}

impl Holder {
    /// Returns the identity to certify, or `None` if the file stays. A certificate of another authority always does.
    fn needs_renewal(&self, scope: Scope) -> Option<Identity> {
        if self.files.cert.try_exists().is_ok_and(|exists| !exists) {
            return Some(self.identity.clone());
        }

        let old = NodeCertificate::from_pem(&read_text(&self.files.cert).ok()?)?;
        let is_needed = match scope {
            Scope::Due => old.is_due(now()),
            Scope::Invalid => !old.is_valid(now()),
        };
        is_needed.then_some(old.identity)
    }

    async fn renew(&self, identity: Identity) -> Result<(), CliError> {
        let text = match &self.issuer {
            Issuer::Local(authority) => sign(authority, identity, &self.host, &self.files.key)?,
            Issuer::Leader(worker) => request(worker, &self.files, identity.name()).await?,
        };

        // The leader's wrong clock must not cost this worker a certificate that still works.
        if !NodeCertificate::from_pem(&text).is_some_and(|new| new.is_valid(now())) {
            return Err(CliError::Unusable {
                code: codes::CERT_EXPIRED,
                what: "the new certificate is not valid now, because this clock differs from the leader's".to_owned(),
                next: "correct the clock that is wrong".to_owned(),
            });
        }
        replace(&self.files.cert, &text, false)
    }
}

/// Returns the public half of the key in a file.
pub fn public_key(path: &Path) -> Result<Vec<u8>, CliError> {
    NodeKey::from_pem(&read_text(path)?).map(|key| key.public()).ok_or_else(|| CliError::File {
        what: "read",
        path: path.to_owned(),
        source: std::io::Error::other("not a private key in PEM"),
    })
}

/// Issues a certificate on a master's own machine.
pub fn sign(authority: &AuthorityFiles, identity: Identity, host: &str, key: &Path) -> Result<String, CliError> {
    let authority = Authority::from_pem(&read_text(&authority.certificate)?, &read_text(&authority.key)?)?;
    let request = certs::Request { identity, hosts: vec![host.to_owned()], now: now(), valid_for: NODE_VALIDITY };
    Ok(authority.certify(&request, &public_key(key)?)?)
}

/// Asks the masters for a worker's certificate.
async fn request(worker: &WorkerConfig, files: &TlsFiles, name: &str) -> Result<String, CliError> {
    let known = squall_worker::known_masters(&worker.data_dir);
    let masters = known.iter().filter_map(|address| address.parse().ok()).chain(worker.masters.clone()).collect();
    let mut client = Client::of_node(masters, certs::Client::with_authority(&files.ca, Arc::new(DefaultTimeProvider))?);

    let request = &v1::RenewRequest { name: name.to_owned(), worker_key: public_key(&files.key)?.into() };
    let renewed = client.ask(|link| async move { NodesClient::new(link).renew(request.clone()).await }).await?;
    Ok(renewed.certificate)
}
