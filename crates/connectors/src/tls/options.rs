//! The `tls` option of the connectors for brokers.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::Deserialize;

use crate::connector::OptionError;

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

impl Tls {
    pub(crate) fn check(&self) -> Option<OptionError> {
        (self.cert_file.is_some() != self.key_file.is_some())
            .then(|| OptionError::new("tls", "set both `cert_file` and `key_file`, or neither"))
    }

    /// Reads the files and returns a client configuration.
    #[cfg(any(feature = "mqtt", feature = "nats"))]
    pub(crate) fn config(&self) -> Result<rustls::ClientConfig, crate::outage::Fault> {
        let (cert, key) = (("cert_file", self.cert_file.as_deref()), ("key_file", self.key_file.as_deref()));
        super::client::roots(("ca_file", self.ca_file.as_deref()))
            .and_then(|roots| super::client::config(|builder| builder.with_root_certificates(roots), cert, key))
            .map_err(crate::outage::Fault::invalid)
    }
}
