//! The `tls` option, and the client configuration that it produces.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use schemars::JsonSchema;
use serde::Deserialize;
use squall::Secret;

use crate::outage::Fault;
use crate::registry::OptionError;

/// TLS settings. The server's certificate and host name are verified.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Tls {
    /// A PEM file of the certificate authorities to trust, instead of the system's.
    pub ca_file: Option<PathBuf>,
    /// A PEM file with the client's certificate.
    pub cert_file: Option<PathBuf>,
    /// A PEM file with the client's private key. It is read as a secret.
    pub key_file: Option<PathBuf>,
}

/// The content of the files of [`Tls`].
pub(crate) struct Pem {
    pub authorities: Option<Vec<u8>>,
    /// The client's certificate and key.
    pub identity: Option<(Vec<u8>, Vec<u8>)>,
}

impl Tls {
    pub(crate) fn check(&self) -> Option<OptionError> {
        (self.cert_file.is_some() != self.key_file.is_some())
            .then(|| OptionError::new("tls", "set both `cert_file` and `key_file`, or neither"))
    }

    pub(crate) fn read(&self) -> Result<Pem, Fault> {
        let read = |option: &str, path: &Path| match std::fs::read(path) {
            Ok(pem) if certificates(&pem).is_empty() => Err(format!("`{option}` {path:?} holds no PEM certificate")),
            Ok(pem) => Ok(pem),
            Err(error) => Err(format!("cannot read `{option}` {path:?}: {error}")),
        };
        let authorities = self.ca_file.as_ref().map(|path| read("ca_file", path)).transpose().map_err(Fault::setup)?;
        let identity = match self.cert_file.as_ref().zip(self.key_file.as_ref()) {
            Some((cert, key)) => {
                Some((read("cert_file", cert).map_err(Fault::setup)?, super::resolve(&Secret::file(key))?.into_bytes()))
            }
            None => None,
        };
        Ok(Pem { authorities, identity })
    }

    /// Reads the files and returns a client configuration.
    #[cfg_attr(not(any(feature = "mqtt", feature = "nats")), expect(dead_code, reason = "Redis takes PEM text"))]
    pub(crate) fn config(&self) -> Result<ClientConfig, Fault> {
        let Pem { authorities, identity } = self.read()?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(match authorities {
            Some(pem) => certificates(&pem),
            None => rustls_native_certs::load_native_certs().certs,
        });
        let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| Fault::setup(error.to_string()))?
            .with_root_certificates(roots);
        let Some((cert, key)) = identity else { return Ok(builder.with_no_client_auth()) };
        let key = PrivateKeyDer::from_pem_slice(&key)
            .map_err(|_| Fault::setup("`key_file` holds no unencrypted PEM private key".to_owned()))?;
        builder
            .with_client_auth_cert(certificates(&cert), key)
            .map_err(|error| Fault::setup(format!("cannot use `cert_file` with `key_file`: {error}")))
    }

    /// Returns `true` if a connection failed in the TLS protocol, for example over a certificate.
    pub(crate) fn is_cause(error: &(dyn Error + 'static)) -> bool {
        // The Redis client shares its causes.
        let error = match error.downcast_ref::<Arc<dyn Error + Send + Sync>>() {
            Some(shared) => &**shared,
            None => error,
        };
        let inner = match error.downcast_ref::<std::io::Error>() {
            // An I/O error's `source` skips the error that it wraps.
            Some(error) => error.get_ref().map(|inner| inner as &(dyn Error + 'static)),
            None => error.source(),
        };
        error.is::<rustls::Error>() || inner.is_some_and(Self::is_cause)
    }
}

fn certificates(pem: &[u8]) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>().unwrap_or_default()
}
