//! Reads certificates and keys. `option` is the name under which the user has given a path.
#![cfg_attr(
    not(all(feature = "http", feature = "postgres")),
    allow(dead_code, reason = "some connectors are left out")
)]

use std::path::Path;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use squall::Secret;

/// Chooses the cryptography for libraries that build their own configuration.
pub(crate) fn install_provider() {
    // This fails only if the process has already chosen a provider.
    #[expect(deprecated, reason = "the other provider, aws-lc, is slow to build")]
    let _ = rustls::crypto::ring::default_provider().install_default();
}

/// Returns the text of a file that holds at least one certificate.
pub(crate) fn read_bundle(option: &str, path: &Path) -> Result<Vec<u8>, String> {
    match std::fs::read(path) {
        Ok(pem) if certificates(&pem).is_empty() => Err(format!("`{option}` {path:?} holds no PEM certificate")),
        Ok(pem) => Ok(pem),
        Err(error) => Err(format!("cannot read `{option}` {path:?}: {error}")),
    }
}

pub(crate) fn read_certificates(option: &str, path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    read_bundle(option, path).map(|pem| certificates(&pem))
}

/// Reads the key as a secret, so that the worker's allow-list applies.
pub(crate) fn read_key(option: &str, path: &Path) -> Result<PrivateKeyDer<'static>, String> {
    let pem = Secret::file(path).resolve().map_err(|error| error.to_string())?;
    PrivateKeyDer::from_pem_slice(pem.as_bytes())
        .map_err(|_| format!("`{option}` {path:?} holds no unencrypted PEM private key"))
}

fn certificates(pem: &[u8]) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>().unwrap_or_default()
}
