//! Accepts connections, runs their handshakes concurrently and limits the connections per client address.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures_util::future::{AbortHandle, Aborted, abortable};
use futures_util::stream::{FuturesUnordered, unfold};
use futures_util::{Stream, StreamExt as _};
use squall_types::Code;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

use crate::certs::{Accepted, HANDSHAKE_TIMEOUT, Peer, Prefixed, Server, TlsFault};
use crate::pending::{Origin, PendingHandshakes, PendingId};
use crate::{BoxFuture, Connection, Incoming, chain};

/// The maximum number of concurrent handshakes.
const MAX_PENDING: usize = 256;

/// The maximum number of connections per origin. Enough for a cluster's workers behind one address, but a small share
/// of a daemon's file descriptors.
const MAX_PER_ORIGIN: usize = 10_000;

/// Rejected clients retry many times a second, so each origin and error is logged at most once per interval.
const TOLD_EVERY: Duration = Duration::from_secs(60);
/// The maximum number of logged rejections to remember.
const MOST_TOLD: usize = 1_024;

/// The length of the HTTP/2 client preface (RFC 9113, section 3.4). After it, HTTP/2 pings detect dead clients.
const PREFACE: u8 = 24;

/// Returns a stream of the connections that have completed their handshake and sent data. Calls `refused` for each
/// rejected one.
///
/// A silent client is dropped after [`HANDSHAKE_TIMEOUT`]. When too many handshakes are pending, the origin with the
/// most loses its oldest.
pub fn accept_connections(
    server: Server,
    incoming: Incoming,
    refused: impl Fn() + Send + 'static,
) -> impl Stream<Item = io::Result<ClientConnection>> {
    let acceptor = Acceptor {
        server,
        incoming: incoming.fuse(),
        refused,
        pending: PendingHandshakes::new(MAX_PENDING),
        waiting: BTreeMap::new(),
        greetings: FuturesUnordered::new(),
        permits: Permits::default(),
        told: BTreeMap::new(),
    };
    unfold(acceptor, |mut acceptor| async move { acceptor.next().await.map(|client| (Ok(client), acceptor)) })
}

type HandshakeResult = Result<Prefixed<Accepted<Connection>>, TlsFault>;
type Greeting = BoxFuture<(PendingId, SocketAddr, Result<HandshakeResult, Aborted>)>;

struct Acceptor<F> {
    server: Server,
    incoming: futures_util::stream::Fuse<Incoming>,
    refused: F,
    pending: PendingHandshakes,
    waiting: BTreeMap<PendingId, AbortHandle>,
    greetings: FuturesUnordered<Greeting>,
    permits: Permits,
    /// The time at which a rejection was last logged, by origin and error code.
    told: BTreeMap<(Origin, Code), Instant>,
}

impl<F: Fn()> Acceptor<F> {
    /// Returns the next established connection, or `None` once the listener has closed.
    async fn next(&mut self) -> Option<ClientConnection> {
        loop {
            tokio::select! {
                Some(connection) = self.incoming.next() => match connection {
                    Ok((connection, from)) => self.enter(connection, from),
                    Err(error) => tracing::warn!("cannot accept a connection: {error}"),
                },
                Some((place, from, greeted)) = self.greetings.next() => {
                    self.pending.leave(place);
                    self.waiting.remove(&place);
                    if let Some(client) = self.permit(from, greeted) {
                        return Some(client);
                    }
                }
                else => return None,
            }
        }
    }

    fn enter(&mut self, connection: Connection, from: SocketAddr) {
        let (place, displaced) = self.pending.enter(from.ip().into());
        if let Some(greeting) = displaced.and_then(|displaced| self.waiting.remove(&displaced)) {
            greeting.abort();
        }
        let server = self.server.clone();
        let (greeting, handle) = abortable(async move { handshake(&server, connection, from).await });
        self.waiting.insert(place, handle);
        self.greetings.push(Box::pin(async move { (place, from, greeting.await) }));
    }

    /// Returns `true` if this rejection has not been logged recently, and records it.
    fn is_news(&mut self, from: Origin, code: Code) -> bool {
        if self.told.len() >= MOST_TOLD {
            self.told.retain(|_, at| at.elapsed() < TOLD_EVERY);
        }
        let is_news = self.told.get(&(from, code)).is_none_or(|at| at.elapsed() >= TOLD_EVERY);
        if is_news && self.told.len() < MOST_TOLD {
            self.told.insert((from, code), Instant::now());
        }
        is_news
    }

    fn permit(&mut self, from: SocketAddr, greeted: Result<HandshakeResult, Aborted>) -> Option<ClientConnection> {
        match greeted {
            Ok(Ok(stream)) => {
                let permit = self.permits.take(from.ip().into());
                if permit.is_none() {
                    tracing::debug!("rejected connection from {from}: limit of {MAX_PER_ORIGIN} per address reached");
                    (self.refused)();
                }
                return Some(ClientConnection { stream, _permit: permit? });
            }
            // Load balancers check the port by connecting and closing, which is not a rejection.
            Ok(Err(TlsFault::Broken(error))) if error.kind() == ErrorKind::UnexpectedEof => {
                tracing::debug!("connection from {from} sent no data");
            }
            Ok(Err(fault)) => {
                let (code, why) = (fault.code(), chain(&fault));
                if self.is_news(from.ip().into(), code) {
                    tracing::warn!(%code, "rejected connection from {from}: {why}");
                } else {
                    tracing::debug!(%code, "rejected connection from {from}: {why}");
                }
                (self.refused)();
            }
            Err(Aborted) => {
                tracing::debug!("dropped idle connection from {from}: too many pending handshakes");
                (self.refused)();
            }
        }
        None
    }
}

async fn handshake(server: &Server, connection: Connection, from: SocketAddr) -> HandshakeResult {
    let opened = async {
        let accepted = server.accept(connection, Some(from)).await?;
        let opened = Prefixed::peek(accepted, PREFACE).await.map_err(TlsFault::Broken)?;
        if opened.ahead().is_empty() { Err(TlsFault::Broken(ErrorKind::UnexpectedEof.into())) } else { Ok(opened) }
    };
    let opened = tokio::time::timeout(HANDSHAKE_TIMEOUT, opened).await;
    opened.unwrap_or_else(|_| Err(TlsFault::Broken(ErrorKind::TimedOut.into())))
}

/// The number of open connections per origin.
#[derive(Clone, Default)]
struct Permits(Arc<Mutex<BTreeMap<Origin, usize>>>);

/// A permit for one connection, released on drop.
struct Permit(Permits, Origin);

impl Permits {
    fn take(&self, origin: Origin) -> Option<Permit> {
        let mut taken = self.taken();
        let of_one = taken.entry(origin).or_default();
        (*of_one < MAX_PER_ORIGIN).then(|| {
            *of_one += 1;
            Permit(self.clone(), origin)
        })
    }

    fn taken(&self) -> MutexGuard<'_, BTreeMap<Origin, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut taken = self.0.taken();
        if let Some(of_one) = taken.get_mut(&self.1) {
            *of_one -= 1;
            if *of_one == 0 {
                taken.remove(&self.1);
            }
        }
    }
}

/// A connection that has completed its handshake.
pub struct ClientConnection {
    stream: Prefixed<Accepted<Connection>>,
    _permit: Permit,
}

impl Connected for ClientConnection {
    type ConnectInfo = Peer;

    fn connect_info(&self) -> Peer {
        self.stream.connect_info()
    }
}

impl AsyncRead for ClientConnection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for ClientConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;

    use super::*;
    use crate::{Machine, Network as _};

    const SPOKEN: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\nand more";

    #[tokio::test]
    async fn silent_connections_keep_nobody_out() {
        let (address, incoming) = Machine.bind(SocketAddr::from(([127, 0, 0, 1], 0))).await.unwrap();
        let (refused, mut told) = tokio::sync::mpsc::unbounded_channel();
        let guests = accept_connections(Server::plain(), incoming, move || refused.send(()).unwrap());
        tokio::pin!(guests);
        let connecting = async {
            let mut silent = Vec::new();
            for number in 0..2 * MAX_PENDING {
                let mut connection = TcpStream::connect(address).await.unwrap();
                // Half of them send one byte and then stall.
                connection.write_all(&SPOKEN[..number % 2]).await.unwrap();
                silent.push(connection);
            }
            let mut speaking = TcpStream::connect(address).await.unwrap();
            speaking.write_all(SPOKEN).await.unwrap();
            speaking.shutdown().await.unwrap();
            silent
        };
        let both = async { tokio::join!(guests.next(), connecting) };
        let (client, _silent) = tokio::time::timeout(Duration::from_secs(5), both).await.expect("it is heard at once");
        let mut said = Vec::new();
        client.unwrap().unwrap().read_to_end(&mut said).await.unwrap();
        assert_eq!(said, SPOKEN);
        // The connections beyond the limit were evicted without waiting for their timeout.
        let displaced = async {
            for _ in 0..MAX_PENDING {
                told.recv().await.unwrap();
            }
        };
        let until_then = async {
            tokio::select! {
                () = displaced => {}
                more = guests.next() => panic!("nobody else speaks: {}", more.is_some()),
            }
        };
        tokio::time::timeout(Duration::from_secs(5), until_then).await.expect("they don't wait for their time");
    }

    #[test]
    fn one_origin_has_so_many_connections_and_others_have_theirs() {
        let from = |last| Origin::from(IpAddr::from([10, 0, 0, last]));
        let (permits, one, other) = (Permits::default(), from(1), from(2));
        let mut taken: Vec<_> = (0..MAX_PER_ORIGIN).map(|_| permits.take(one).unwrap()).collect();
        assert!(permits.take(one).is_none());
        assert!(permits.take(other).is_some());
        taken.pop();
        assert!(permits.take(one).is_some());
        drop(taken);
        assert!(permits.taken().is_empty());
    }
}
