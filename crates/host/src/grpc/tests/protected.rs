//! Tests that slots authenticate each other by certificate under TLS.

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::pki_types::CertificateDer;
use squall_runtime::transport::ConnectError;
use squall_types::cluster::SlotId;
use tokio::runtime::Handle;

use super::fake::{LANES, Slot, open, rows, send, slot, transport, try_connect};
use crate::grpc::{Credential, GrpcTransport, Known, Security, Settings, fingerprint};

/// A self-signed certificate.
struct Own {
    certificate: CertificateDer<'static>,
    key: KeyPair,
}

impl Own {
    fn new() -> Self {
        let key = KeyPair::generate().unwrap();
        let certificate = CertificateParams::new(vec![]).unwrap().self_signed(&key).unwrap().der().clone();
        Self { certificate, key }
    }

    /// Returns the security of a slot that presents this certificate and trusts `known`.
    fn among(&self, known: &[(SlotId, &Self)], authorities: Vec<Vec<u8>>) -> (Security, Known) {
        let all = Known::default();
        all.are(known.iter().map(|(slot, own)| (slot.clone(), fingerprint(&own.certificate))).collect());
        let credential =
            Credential { certificate: self.certificate.to_vec(), key: self.key.serialize_der(), authorities };
        (Security::pinned(credential, &all).unwrap(), all)
    }
}

fn transport_of(security: Security) -> GrpcTransport {
    GrpcTransport::new(Settings { reach: super::DEADLINE, ..Settings::DEFAULT }, security, Handle::current())
}

/// Returns a transport for connections that must fail. A failed TLS handshake is retried until the timeout.
fn with_short_timeouts(security: Security) -> GrpcTransport {
    let settings = Settings { reach: std::time::Duration::from_millis(500), ..Settings::DEFAULT };
    GrpcTransport::new(settings, security, Handle::current())
}

#[tokio::test]
async fn only_known_slots_can_connect() {
    let [ours, theirs, stranger] = [(); 3].map(|()| Own::new());
    let known = [(slot(0), &ours), (slot(1), &theirs)];
    let mut peer = Slot::with(theirs.among(&known, vec![]).0, Settings::DEFAULT).await;
    let (connection, _) = try_connect(&transport_of(ours.among(&known, vec![]).0), peer.address).await.unwrap();
    let mut lane = open(&connection, LANES[0]).await;
    for _ in 0..100 {
        send(&mut lane, &rows(500, 100)).await;
        peer.comes(LANES[0]).await;
    }
    // The stranger trusts the peer, but the peer does not trust it.
    for stranger in [transport(), with_short_timeouts(stranger.among(&known, vec![]).0)] {
        assert!(matches!(try_connect(&stranger, peer.address).await, Err(ConnectError::Unreachable(_))));
    }
}

#[tokio::test]
async fn a_slot_can_be_added_to_and_removed_from_the_known_set() {
    let [ours, theirs] = [(); 2].map(|()| Own::new());
    let known = [(slot(0), &ours), (slot(1), &theirs)];
    let (security, names) = theirs.among(&[(slot(1), &theirs)], vec![]);
    let peer = Slot::with(security, Settings::DEFAULT).await;
    let caller = || ours.among(&known, vec![]).0;
    assert!(try_connect(&with_short_timeouts(caller()), peer.address).await.is_err());
    names.are(known.iter().map(|(slot, own)| (slot.clone(), fingerprint(&own.certificate))).collect());
    assert!(try_connect(&transport_of(caller()), peer.address).await.is_ok());
    names.are([(slot(1), fingerprint(&theirs.certificate))].into());
    assert!(try_connect(&with_short_timeouts(caller()), peer.address).await.is_err());
}

#[tokio::test]
async fn one_slot_cannot_impersonate_another() {
    let [ours, theirs, third] = [(); 3].map(|()| Own::new());
    // The caller claims to be slot 0, but its certificate belongs to slot 3.
    let known = [(slot(3), &ours), (slot(1), &theirs), (slot(0), &third)];
    let peer = Slot::with(theirs.among(&known, vec![]).0, Settings::DEFAULT).await;
    assert!(try_connect(&with_short_timeouts(ours.among(&known, vec![]).0), peer.address).await.is_err());
    // Slot 1 is called, and slot 2 answers.
    let known = [(slot(0), &ours), (slot(2), &theirs)];
    let other = Slot::with(theirs.among(&known, vec![]).0, Settings::DEFAULT).await;
    assert!(try_connect(&with_short_timeouts(ours.among(&known, vec![]).0), other.address).await.is_err());
    assert_eq!(slot(1), super::fake::hello().to);
}

#[tokio::test]
async fn a_caller_signed_by_an_authority_is_accepted_but_not_as_a_slot() {
    let mut params = CertificateParams::new(vec![]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    let root = params.self_signed(&key).unwrap().der().to_vec();
    let issuer = Issuer::new(params, key);
    let mut params = CertificateParams::new(vec!["worker-1".to_owned()]).unwrap();
    params.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ClientAuth];
    let key = KeyPair::generate().unwrap();
    let certificate = params.signed_by(&key, &issuer).unwrap().der().clone();
    let (daemon, theirs) = (Own { certificate, key }, Own::new());
    let known = [(slot(1), &theirs)];
    let peer = Slot::with(theirs.among(&known, vec![root]).0, Settings::DEFAULT).await;

    let (security, _) = daemon.among(&known, vec![]);
    let response = try_connect(&transport_of(security.clone()), peer.address).await;
    let why = response.err().map(|error| format!("{:?}", std::error::Error::source(&error).map(ToString::to_string)));
    assert!(why.as_ref().is_some_and(|why| why.contains("belongs to another slot")), "{why:?}");
    let Security::Tls(tls) = security else { panic!("it is") };
    let stream = tokio::net::TcpStream::connect(peer.address).await.unwrap();
    let name = rustls::pki_types::ServerName::try_from("any").unwrap();
    assert!(tokio_rustls::TlsConnector::from(tls.client).connect(name, stream).await.is_ok());
}

#[test]
fn a_certificate_with_another_key_is_refused() {
    let [ours, theirs] = [(); 2].map(|()| Own::new());
    let credential = |certificate: &[u8], key: Vec<u8>| Credential {
        certificate: certificate.to_vec(),
        key,
        authorities: Vec::new(),
    };
    assert!(Security::pinned(credential(&ours.certificate, ours.key.serialize_der()), &Known::default()).is_ok());
    assert!(Security::pinned(credential(&ours.certificate, theirs.key.serialize_der()), &Known::default()).is_err());
    assert!(Security::pinned(credential(&[1, 2], ours.key.serialize_der()), &Known::default()).is_err());
}
