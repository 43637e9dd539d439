//! Builds the configuration of a rustls client.
#![cfg_attr(
    not(all(feature = "mqtt", feature = "postgres")),
    allow(dead_code, reason = "some connectors are left out")
)]

use std::path::Path;
use std::sync::Arc;

use rustls::client::WantsClientCert;
use rustls::{ClientConfig, ConfigBuilder, RootCertStore, WantsVerifier};

use super::pem::{read_certificates, read_key};

/// The name of an option, and the file that it names.
pub(crate) type Named<'a> = (&'a str, Option<&'a Path>);

/// Returns the authorities in a file, or else those of the system.
pub(crate) fn roots((option, path): Named<'_>) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(match path {
        Some(path) => read_certificates(option, path)?,
        None => rustls_native_certs::load_native_certs().certs,
    });
    Ok(roots)
}

/// Returns a configuration. `verify` decides how the server is checked.
pub(crate) fn config(
    verify: impl FnOnce(ConfigBuilder<ClientConfig, WantsVerifier>) -> ConfigBuilder<ClientConfig, WantsClientCert>,
    (cert_option, cert): Named<'_>,
    (key_option, key): Named<'_>,
) -> Result<ClientConfig, String> {
    #[expect(deprecated, reason = "the other provider, aws-lc, is slow to build")]
    let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    let builder = verify(builder.with_safe_default_protocol_versions().map_err(|error| error.to_string())?);
    let Some((cert, key)) = cert.zip(key) else { return Ok(builder.with_no_client_auth()) };
    builder
        .with_client_auth_cert(read_certificates(cert_option, cert)?, read_key(key_option, key)?)
        .map_err(|error| format!("cannot use `{cert_option}` with `{key_option}`: {error}"))
}
