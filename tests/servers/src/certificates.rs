//! Creates TLS certificates for a test server and its clients.

use std::fs;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

/// The PEM files of a test server. Its certificate is valid for `127.0.0.1`, but not for `localhost`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Certificates {
    /// The authority that signed the server's and the client's certificates.
    pub ca: PathBuf,
    /// An authority that signed neither.
    pub other_ca: PathBuf,
    /// A client certificate for the user `certified`.
    pub client_cert: PathBuf,
    /// The private key of the client certificate.
    pub client_key: PathBuf,
    /// The server's private key, followed by its certificate.
    pub server: PathBuf,
}

impl Certificates {
    /// Writes the files into `dir`.
    pub fn create(dir: &Path) -> Self {
        let write = |name: &str, pem: String| {
            let path = dir.join(name);
            // PostgreSQL refuses a key that other users can read.
            let file = fs::File::options().write(true).create_new(true).mode(0o600).open(&path);
            file.and_then(|mut file| file.write_all(pem.as_bytes())).expect("write a certificate");
            path
        };
        let ca = authority("Test CA");
        let issue = |name: &str| {
            let key = KeyPair::generate().expect("generate a key");
            let cert = params(name, vec![name.to_owned()]).signed_by(&key, &ca).expect("sign a certificate");
            (key.serialize_pem(), cert.pem())
        };
        let (server_key, server_cert) = issue("127.0.0.1");
        let (client_key, client_cert) = issue("certified");
        Self {
            ca: write("ca.pem", ca.pem()),
            other_ca: write("other-ca.pem", authority("Other CA").pem()),
            client_cert: write("client.pem", client_cert),
            client_key: write("client.key", client_key),
            server: write("server.pem", server_key + &server_cert),
        }
    }
}

fn params(common_name: &str, hosts: Vec<String>) -> CertificateParams {
    let mut params = CertificateParams::new(hosts).expect("valid host names");
    params.distinguished_name.push(DnType::CommonName, common_name);
    params
}

fn authority(name: &str) -> CertifiedIssuer<'static, KeyPair> {
    let mut params = params(name, Vec::new());
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().expect("generate a key")).expect("sign the authority")
}
