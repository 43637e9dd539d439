//! Renews the certificates that the nodes' authority has issued. The daemons reload the files by themselves.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use squall_daemon::certs::{self, Authority, DefaultTimeProvider, Identity, NODE_VALIDITY, NodeCertificate, NodeKey};
use squall_daemon::chain;
use squall_daemon::config::TlsFiles;
use squall_master::config::{AuthorityFiles, MasterConfig};
use squall_proto::v1;
use squall_proto::v1::nodes_client::NodesClient;
use squall_worker::config::WorkerConfig;

use super::background::Background;
use crate::client::{Client, now, on_runtime};
use crate::error::CliError;
use crate::file::{read_text, replace};

const INTERVAL: Duration = Duration::from_secs(3_600);

/// Renews the certificates that are due, now and then every hour. A node thus starts even after they have expired.
pub(super) fn keep_renewed(
    master: Option<&MasterConfig>,
    worker: &WorkerConfig,
) -> Result<Option<Background>, CliError> {
    if worker.tls_files().and_then(|files| certificate(&files)).is_none() {
        return Ok(None);
    }
    on_runtime(async {
        renew(master, worker).await;
        Ok(())
    })?;

    let master = master.cloned();
    let worker = worker.clone();
    Ok(Some(Background::spawn(async move || {
        loop {
            tokio::time::sleep(INTERVAL).await;
            renew(master.as_ref(), &worker).await;
        }
    })))
}

async fn renew(master: Option<&MasterConfig>, worker: &WorkerConfig) {
    let authority = master.and_then(MasterConfig::authority_files);
    let host = worker.advertised(worker.listen).host().to_owned();

    for files in master.and_then(MasterConfig::tls_files).into_iter().chain(worker.tls_files()) {
        let Some(old) = certificate(&files).filter(|it| it.is_due(now())) else { continue };
        let issued = match &authority {
            Some(authority) => sign(authority, old.identity, &host, &files.key),
            None => request(worker, &files, old.identity.name()).await,
        };

        match issued.and_then(|text| replace(&files.cert, &text, false)) {
            Ok(()) => tracing::info!("renewed {}", files.cert.display()),
            Err(error) => tracing::warn!("cannot renew {}: {}", files.cert.display(), chain(&error)),
        }
    }
}

fn certificate(files: &TlsFiles) -> Option<NodeCertificate> {
    NodeCertificate::from_pem(&read_text(&files.cert).ok()?)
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
