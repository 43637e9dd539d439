//! Tests CAs and certificates that OpenSSL created.

use std::process::Command;
use std::sync::Arc;

use super::handshake;
use crate::certs::{Authority, Client, DAY, DefaultTimeProvider, Material, Request, Server};
use crate::config::TlsFiles;
use crate::{Clock as _, Machine};

struct OpenSsl(tempfile::TempDir);

impl OpenSsl {
    /// Creates a CA whose key comes from the command `generate`.
    fn ca(generate: &str, subject: &str) -> Self {
        let openssl = Self(tempfile::tempdir().unwrap());
        openssl.run(generate);
        openssl.run(&format!("req -x509 -key ca.key -days 90 -multivalue-rdn -subj {subject} -out ca.crt"));
        openssl
    }

    fn run(&self, line: &str) {
        let output = Command::new("openssl").args(line.split(' ')).current_dir(self.0.path()).output();
        let output = output.expect("this test needs the package `openssl`");
        assert!(output.status.success(), "openssl {line}: {}", String::from_utf8_lossy(&output.stderr));
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.0.path().join(name)).unwrap()
    }

    fn files(&self) -> TlsFiles {
        let at = |name| self.0.path().join(name);
        TlsFiles { cert: at("leaf.crt"), key: at("leaf.key"), ca: at("ca.crt") }
    }

    /// Issues `leaf.crt` with this identity and these extensions.
    fn issue(&self, identity: &str, extensions: &str) {
        std::fs::write(self.0.path().join("ext"), format!("subjectAltName=URI:{identity}\n{extensions}")).unwrap();
        self.run("ecparam -genkey -name prime256v1 -out leaf.key");
        self.run("req -new -key leaf.key -subj /CN=leaf -out leaf.csr");
        self.run("x509 -req -in leaf.csr -CA ca.crt -CAkey ca.key -days 1 -extfile ext -out leaf.crt");
    }
}

const P256: &str = "ecparam -genkey -name prime256v1 -out ca.key";

fn request() -> Request {
    let identity = "squall:master:m-1".parse().unwrap();
    Request { identity, hosts: vec!["localhost".to_owned()], now: Machine.now(), valid_for: DAY }
}

#[tokio::test]
async fn any_common_key_form_and_subject_issues_certificates_that_peers_accept() {
    for (generate, header, subject) in [
        ("genrsa -traditional -out ca.key 2048", "BEGIN RSA PRIVATE KEY", "/DC=com/DC=corp/CN=Root"),
        (P256, "BEGIN EC PRIVATE KEY", "/O=Corp/OU=One/OU=Two/CN=Root"),
        ("ecparam -genkey -name secp384r1 -out ca.key", "BEGIN EC PRIVATE KEY", "/O=Corp+CN=Root"),
        ("genpkey -algorithm ed25519 -out ca.key", "BEGIN PRIVATE KEY", "/CN=Root"),
    ] {
        let openssl = OpenSsl::ca(generate, subject);
        assert!(openssl.read("ca.key").contains(header), "{generate}");
        let authority = Authority::from_pem(&openssl.read("ca.crt"), &openssl.read("ca.key")).unwrap();
        let (issued, files) = (authority.issue(&request()).unwrap(), openssl.files());
        std::fs::write(&files.cert, issued.cert).unwrap();
        std::fs::write(&files.key, issued.key).unwrap();
        openssl.run("verify -purpose sslserver -CAfile ca.crt leaf.crt");
        let material = Material::read(&files, Machine.now(), "master").unwrap();
        let server = Server::with_certificate(&material, Arc::new(DefaultTimeProvider));
        let (client, server) =
            handshake(&server, &Client::with_certificate(&material, Arc::new(DefaultTimeProvider))).await;
        client.unwrap();
        assert_eq!(server.unwrap(), Some(request().identity));
    }
}

#[test]
fn an_unusable_ca_gets_an_accurate_error() {
    let openssl = OpenSsl::ca(P256, "/CN=Root");
    openssl.issue("squall:master:m-1", "basicConstraints=CA:FALSE");
    openssl.run("pkey -in ca.key -aes128 -passout pass:example -out encrypted.key");
    openssl.run("ecparam -genkey -name secp521r1 -out p521.key");
    for (cert, key, expected) in [
        ("ca.key", "ca.key", "ca.crt contains no valid PEM certificate"),
        ("ca.crt", "ca.crt", "ca.key contains no PEM private key"),
        ("ca.crt", "encrypted.key", "ca.key is encrypted"),
        ("ca.crt", "p521.key", "the type of ca.key is not supported"),
        ("ca.crt", "leaf.key", "ca.key does not match any certificate in ca.crt"),
        ("leaf.crt", "leaf.key", "ca.crt is not a CA certificate"),
    ] {
        let error = Authority::from_pem(&openssl.read(cert), &openssl.read(key)).err().unwrap();
        assert!(error.to_string().starts_with(expected), "{cert} and {key}: {error}");
    }
    let bundle = openssl.read("leaf.crt") + &openssl.read("ca.crt");
    let authority = Authority::from_pem(&bundle, &openssl.read("ca.key")).unwrap();
    let late = Request { now: Machine.now().plus(91 * DAY), ..request() };
    assert!(authority.issue(&late).err().unwrap().to_string().starts_with("the CA expired at "));
}

#[test]
fn a_certificate_that_peers_would_reject_is_refused_when_it_is_loaded() {
    let openssl = OpenSsl::ca(P256, "/CN=Root");
    for (kind, extensions, expected) in [
        ("master", "extendedKeyUsage=serverAuth", Some("lacks the extended key usage clientAuth")),
        ("worker", "extendedKeyUsage=clientAuth", Some("lacks the extended key usage serverAuth")),
        ("user", "extendedKeyUsage=serverAuth", Some("lacks the extended key usage clientAuth")),
        ("master", "basicConstraints=CA:TRUE", Some("peers would reject")),
        ("master", "extendedKeyUsage=serverAuth,clientAuth", None),
        ("user", "extendedKeyUsage=clientAuth", None),
        ("worker", "", None),
    ] {
        openssl.issue(&format!("squall:{kind}:{}a", if kind == "user" { "read:" } else { "" }), extensions);
        let error = Material::read(&openssl.files(), Machine.now(), kind).err().map(|error| error.to_string());
        let is_expected = error.as_ref().map(|error| expected.is_some_and(|it| error.contains(it)));
        assert_eq!(is_expected, expected.map(|_| true), "{kind} with {extensions}: {error:?}");
    }
}
