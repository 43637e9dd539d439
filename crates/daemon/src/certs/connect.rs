//! Opens plain-text and TLS connections to daemons and slots.

use std::io;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use parking_lot::RwLock;
use rustls::client::WebPkiServerVerifier;
use rustls::pki_types::ServerName;
use rustls::time_provider::TimeProvider;
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::TlsConnector;

use super::fault::{End, TlsFault};
use super::material::{Material, MaterialError};
use super::slot::SlotVerifier;
use super::verify::{Expected, KindVerifier};
use crate::config::HostPort;
use squall_types::cluster::Fingerprint;

/// A connector for either plain-text or TLS connections.
#[derive(Clone)]
pub struct Client(Option<Arc<RwLock<TlsConnector>>>);

impl Client {
    /// Creates a connector for plain text.
    pub const fn plain() -> Self {
        Self(None)
    }

    /// Creates a connector for mutual TLS with masters.
    pub fn with_certificate(material: &Material, time: Arc<dyn TimeProvider>) -> Self {
        Self::certified(material, time, Expected::Master)
    }

    /// Creates a connector for mutual TLS with masters and workers, for liveness probes.
    pub fn for_probes(material: &Material, time: Arc<dyn TimeProvider>) -> Self {
        Self::certified(material, time, Expected::Daemon)
    }

    fn certified(material: &Material, time: Arc<dyn TimeProvider>, expected: Expected) -> Self {
        let config = builder(material.roots.clone(), time, expected);
        let config = config
            .with_client_auth_cert(material.chain.clone(), material.key.clone_key())
            .expect("material has a key that was found to match its certificate");
        Self::of(config)
    }

    /// Creates a connector for TLS without a client certificate, for callers that authenticate with a token.
    ///
    /// # Errors
    /// Fails if the CA file is unreadable or invalid.
    pub fn with_authority(ca: &Path, time: Arc<dyn TimeProvider>) -> Result<Self, MaterialError> {
        Ok(Self::of(builder(super::material::roots(ca)?, time, Expected::Master).with_no_client_auth()))
    }

    /// Like [`with_authority`](Self::with_authority), for a CA certificate that is embedded in the file at `path`.
    ///
    /// # Errors
    /// Fails if `pem` has no valid certificate.
    pub fn with_authority_pem(pem: &str, path: &Path, time: Arc<dyn TimeProvider>) -> Result<Self, MaterialError> {
        let roots = super::material::roots_in(pem.as_bytes(), path)?;
        Ok(Self::of(builder(roots, time, Expected::Master).with_no_client_auth()))
    }

    /// Creates a client that trusts any server. Use it only to fetch public data whose hash is known.
    pub fn unverified() -> Self {
        #[expect(deprecated, reason = "the other provider, aws-lc, is slow to build")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .expect("ring's ciphers are of TLS 1.2 and 1.3")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(SlotVerifier { pinned: None, provider }));
        Self::of(config.with_no_client_auth())
    }

    fn of(mut config: ClientConfig) -> Self {
        config.alpn_protocols = vec![b"h2".to_vec()];
        Self(Some(Arc::new(RwLock::new(TlsConnector::from(Arc::new(config))))))
    }

    fn connector(&self) -> Option<TlsConnector> {
        self.0.as_ref().map(|it| it.read().clone())
    }

    /// Makes this client and its clones use the TLS configuration of `other` for new connections.
    pub(super) fn replace(&self, other: &Self) {
        if let Some((current, new)) = self.0.as_ref().zip(other.connector()) {
            *current.write() = new;
        }
    }

    /// Returns a connector that accepts only the slot certificate with this fingerprint.
    #[must_use]
    pub fn to_slot(&self, pinned: Fingerprint) -> Self {
        let Some(connector) = self.connector() else { return Self::plain() };
        let mut config = ClientConfig::clone(connector.config());
        let provider = config.crypto_provider().clone();
        config.dangerous().set_certificate_verifier(Arc::new(SlotVerifier { pinned: Some(pinned), provider }));
        Self::of(config)
    }

    /// Returns `true` if the connector uses TLS.
    pub const fn uses_tls(&self) -> bool {
        self.0.is_some()
    }

    /// Performs the TLS handshake, if any, and verifies that the server is a daemon of this cluster and of the expected
    /// kind.
    ///
    /// # Errors
    /// Fails if the server cannot be verified, uses plain text, or rejects this client's certificate.
    pub async fn secure<S>(&self, stream: S, host: &HostPort) -> Result<Secured<S>, TlsFault>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let Some(connector) = self.connector() else {
            return Ok(Secured::Plain(stream));
        };
        let name = ServerName::try_from(host.host().to_owned())
            .map_err(|_| TlsFault::WrongHost(rustls::Error::UnsupportedNameType))?;
        let tls =
            connector.connect(name, stream).await.map_err(|error| TlsFault::from_handshake(error, End::Client))?;
        Ok(Secured::Tls(Box::new(tls)))
    }
}

fn builder(
    roots: RootCertStore,
    time: Arc<dyn TimeProvider>,
    expected: Expected,
) -> rustls::ConfigBuilder<ClientConfig, rustls::client::WantsClientCert> {
    #[expect(deprecated, reason = "the other provider, aws-lc, is slow to build")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone())
        .build()
        .expect("an authority's file has at least one certificate");
    ClientConfig::builder_with_details(provider, time)
        .with_safe_default_protocol_versions()
        .expect("ring's ciphers are of TLS 1.2 and 1.3")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(KindVerifier(verifier, expected)))
}

/// An outgoing connection that has completed its handshake.
#[derive(Debug)]
pub enum Secured<S> {
    /// A plain-text connection.
    Plain(S),
    /// A TLS connection.
    Tls(Box<tokio_rustls::client::TlsStream<S>>),
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Secured<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Self::Plain(stream) => Pin::new(stream).poll_read(cx, buf),
            Self::Tls(stream) => Pin::new(stream).poll_read(cx, buf),
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Secured<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        match &mut *self {
            Self::Plain(stream) => Pin::new(stream).poll_write(cx, buf),
            Self::Tls(stream) => Pin::new(stream).poll_write(cx, buf),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Self::Plain(stream) => Pin::new(stream).poll_flush(cx),
            Self::Tls(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Self::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}
