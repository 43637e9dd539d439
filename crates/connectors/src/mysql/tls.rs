//! Builds the TLS settings of a connection.

use mysql_async::{ClientIdentity, SslOpts};
use rustls::RootCertStore;
use squall::Secret;

use super::url::{SslMode, Url};
use crate::tls::pem::{install_provider, read_bundle, read_certificates, read_key};

/// Reads the certificate files. Returns `None` if the connection is plain text.
pub(super) fn settings(url: &Url) -> Result<Option<SslOpts>, String> {
    let settings = match url.ssl_mode {
        SslMode::Disabled => return Ok(None),
        SslMode::Preferred | SslMode::Required => SslOpts::default().with_danger_accept_invalid_certs(true),
        SslMode::VerifyIdentity => {
            let roots = roots(url)?.into_iter().map(Into::into).collect();
            SslOpts::default().with_disable_built_in_roots(true).with_root_certs(roots)
        }
    };
    install_provider();

    let Some((cert, key)) = &url.identity else { return Ok(Some(settings)) };

    // The library takes the key as text, and its error for a bad one names no file.
    read_key("ssl-key", key)?;
    let key = Secret::file(key).resolve().map_err(|error| error.to_string())?;
    let identity = ClientIdentity::new(read_bundle("ssl-cert", cert)?.into(), key.into_bytes().into());
    Ok(Some(settings.with_client_identity(Some(identity))))
}

/// Returns the authorities in `ssl-ca`, or else those of the system.
fn roots(url: &Url) -> Result<Vec<Vec<u8>>, String> {
    let mut certificates = match &url.ssl_ca {
        Some(path) => read_certificates("ssl-ca", path)?,
        None => rustls_native_certs::load_native_certs().certs,
    };

    // The library would refuse all of them because of one that it cannot parse.
    certificates.retain(|certificate| RootCertStore::empty().add(certificate.clone()).is_ok());
    if certificates.is_empty() {
        return Err("no certificate authority is trusted; set `ssl-ca` to a PEM file that has one".to_owned());
    }
    Ok(certificates.iter().map(|certificate| certificate.to_vec()).collect())
}
