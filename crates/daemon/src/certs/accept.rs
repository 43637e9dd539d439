//! Accepts plain-text and TLS connections and identifies the client.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::RwLock;
use rustls::ServerConfig;
use rustls::server::WebPkiClientVerifier;
use rustls::time_provider::TimeProvider;
use squall_types::cluster::{Fingerprint, UnixMillis};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio_rustls::TlsAcceptor;
use tonic::transport::server::Connected;

use super::expiry::not_after;
use super::fault::{End, TlsFault};
use super::identity::{Identity, PeerIdentity};
use super::material::Material;
use super::nodes::NodeCertificate;
use super::prefixed::Prefixed;
use crate::Owner;

/// How long a client may take to complete its handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The time allowed for sending a rejection to a client that uses the wrong protocol.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// The first byte of a TLS handshake record. No HTTP request starts with it.
const HANDSHAKE: u8 = 0x16;

/// The reason in the HTTP/2 `GOAWAY` frame for a plain-text client on a TLS port.
const TLS_REQUIRED: &str = "SQ6107: this port speaks TLS, and the client plain text";

/// The reply to a TLS client on a plain-text port. It is not a TLS record, so the client can detect the mismatch.
const PLAIN_TEXT_REQUIRED: &[u8] = b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\nContent-Length: 55\r\n\r\n\
SQ6108: this port speaks plain text, and the client TLS";

/// The remote end of a connection, stored in each request's extensions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The remote address, if the network has addresses.
    pub address: Option<SocketAddr>,
    /// The identity in the client's certificate.
    pub identity: PeerIdentity,
    /// The time at which the client's certificate expires. The connection can stay open after that.
    pub expires_at: Option<UnixMillis>,
    /// The hash of the certificate's public key, if the nodes' authority has issued it.
    pub node_key: Option<Fingerprint>,
    /// Whether the client needs credentials because of its user. See [`Server::checking_users`].
    pub is_other_user: bool,
}

impl Peer {
    /// Returns a client without a certificate.
    pub const fn anonymous(address: Option<SocketAddr>, is_other_user: bool) -> Self {
        Self { address, identity: Ok(None), expires_at: None, node_key: None, is_other_user }
    }
}

/// An acceptor for either plain-text or TLS connections.
#[derive(Clone)]
pub struct Server {
    tls: Option<Arc<RwLock<TlsAcceptor>>>,
    checks_users: bool,
}

impl Server {
    /// Creates an acceptor for plain text.
    pub const fn plain() -> Self {
        Self { tls: None, checks_users: false }
    }

    /// Creates an acceptor for TLS. A client certificate is optional, but must be signed by the cluster's CA.
    pub fn with_certificate(material: &Material, time: Arc<dyn TimeProvider>) -> Self {
        #[expect(deprecated, reason = "the other provider, aws-lc, is slow to build")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let roots = Arc::new(material.roots.clone());
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider.clone())
            .allow_unauthenticated()
            .build()
            .expect("an authority's file has at least one certificate");
        let mut config = ServerConfig::builder_with_details(provider, time)
            .with_safe_default_protocol_versions()
            .expect("ring's ciphers are of TLS 1.2 and 1.3")
            .with_client_cert_verifier(verifier)
            .with_single_cert(material.chain.clone(), material.key.clone_key())
            .expect("material has a key that was found to match its certificate");
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec(), b"postgresql".to_vec()];
        Self { tls: Some(Arc::new(RwLock::new(TlsAcceptor::from(Arc::new(config))))), checks_users: false }
    }

    /// Sets whether clients need credentials unless their [`Owner`] is trusted. The application enforces this, from
    /// [`Peer::is_other_user`].
    pub fn checking_users(self, checks_users: bool) -> Self {
        Self { checks_users, ..self }
    }

    /// Returns `true` if a client with this owner needs credentials.
    pub fn is_other_user(&self, owner: Owner) -> bool {
        self.checks_users && owner == Owner::Other
    }

    /// Returns `true` if the acceptor uses TLS.
    pub const fn uses_tls(&self) -> bool {
        self.tls.is_some()
    }

    fn acceptor(&self) -> Option<TlsAcceptor> {
        self.tls.as_ref().map(|it| it.read().clone())
    }

    /// Makes this server and its clones use the TLS configuration of `other` for new connections.
    pub(super) fn replace(&self, other: &Self) {
        if let Some((current, new)) = self.tls.as_ref().zip(other.acceptor()) {
            *current.write() = new;
        }
    }

    /// Performs the handshake and identifies the client. A client that uses the wrong protocol gets an error that it
    /// can read. It counts as another user's until [`Accepted::owned_by`] says otherwise.
    ///
    /// # Errors
    /// Fails if the protocol is wrong, the certificate is invalid, or the handshake exceeds [`HANDSHAKE_TIMEOUT`].
    pub async fn accept<S>(&self, stream: S, address: Option<SocketAddr>) -> Result<Accepted<S>, TlsFault>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let accepted = tokio::time::timeout(HANDSHAKE_TIMEOUT, self.handshake(stream, address)).await;
        accepted.unwrap_or_else(|_| Err(TlsFault::Broken(io::ErrorKind::TimedOut.into())))
    }

    async fn handshake<S>(&self, stream: S, address: Option<SocketAddr>) -> Result<Accepted<S>, TlsFault>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let mut stream = Prefixed::peek(stream, 1).await.map_err(TlsFault::Broken)?;
        match (self.acceptor(), stream.buffered().first().copied()) {
            (_, None) => Err(TlsFault::Broken(io::ErrorKind::UnexpectedEof.into())),
            (None, Some(HANDSHAKE)) => {
                send_rejection(&mut stream, PLAIN_TEXT_REQUIRED).await;
                Err(TlsFault::TlsClient)
            }
            (None, Some(_)) => {
                let peer = Peer::anonymous(address, self.checks_users);
                Ok(Accepted { stream: Stream::Plain(stream), peer })
            }
            (Some(acceptor), Some(HANDSHAKE)) => accept_tls(&acceptor, stream, address, self.checks_users).await,
            (Some(_), Some(_)) => {
                send_rejection(&mut stream, &go_away(TLS_REQUIRED)).await;
                Err(TlsFault::PlainClient)
            }
        }
    }
}

async fn accept_tls<S>(
    acceptor: &TlsAcceptor,
    stream: Prefixed<S>,
    address: Option<SocketAddr>,
    is_other_user: bool,
) -> Result<Accepted<S>, TlsFault>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let stream = acceptor.accept(stream).await.map_err(|error| TlsFault::from_handshake(error, End::Server))?;
    let certificate = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
    let identity = certificate.map(|certificate| Identity::of(certificate)).transpose();
    let expires_at = certificate.and_then(|certificate| not_after(certificate));
    let node_key = certificate.and_then(NodeCertificate::from_der).map(|it| it.key);
    let peer = Peer { address, identity, expires_at, node_key, is_other_user };
    Ok(Accepted { stream: Stream::Tls(Box::new(stream)), peer })
}

/// Sends a rejection, then drains some input. Closing with unread data would reset the connection and discard the
/// message.
async fn send_rejection<S: AsyncRead + AsyncWrite + Unpin>(stream: &mut S, message: &[u8]) {
    let sending = async {
        stream.write_all(message).await?;
        stream.shutdown().await?;
        tokio::io::copy(&mut stream.take(64 << 10), &mut tokio::io::sink()).await
    };
    // Delivery is best effort.
    let _ = tokio::time::timeout(REJECTION_TIMEOUT, sending).await;
}

/// Encodes an empty HTTP/2 `SETTINGS` frame, then a `GOAWAY` with last stream 0, `PROTOCOL_ERROR` and this reason (RFC
/// 9113).
fn go_away(message: &str) -> Vec<u8> {
    let length = u8::try_from(8 + message.len()).expect("the message is short");
    let mut frames = vec![0, 0, 0, 4, 0, 0, 0, 0, 0];
    frames.extend([0, 0, length, 7, 0, 0, 0, 0, 0]);
    frames.extend([0, 0, 0, 0, 0, 0, 0, 1]);
    frames.extend_from_slice(message.as_bytes());
    frames
}

/// An accepted connection whose peer has been identified.
#[derive(Debug)]
pub struct Accepted<S> {
    stream: Stream<S>,
    peer: Peer,
}

#[derive(Debug)]
enum Stream<S> {
    Plain(Prefixed<S>),
    Tls(Box<tokio_rustls::server::TlsStream<Prefixed<S>>>),
}

impl<S> Accepted<S> {
    /// Returns the remote end.
    pub const fn peer(&self) -> &Peer {
        &self.peer
    }

    /// Records the owner of the remote end.
    pub fn owned_by(mut self, owner: Owner) -> Self {
        self.peer.is_other_user &= owner == Owner::Other;
        self
    }
}

impl<S> Connected for Accepted<S> {
    type ConnectInfo = Peer;

    fn connect_info(&self) -> Peer {
        self.peer.clone()
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Accepted<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match &mut self.stream {
            Stream::Plain(stream) => Pin::new(stream).poll_read(cx, buf),
            Stream::Tls(stream) => Pin::new(stream).poll_read(cx, buf),
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Accepted<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        match &mut self.stream {
            Stream::Plain(stream) => Pin::new(stream).poll_write(cx, buf),
            Stream::Tls(stream) => Pin::new(stream).poll_write(cx, buf),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.stream {
            Stream::Plain(stream) => Pin::new(stream).poll_flush(cx),
            Stream::Tls(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.stream {
            Stream::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            Stream::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}
