//! Accepts connections, runs their handshakes concurrently and limits the connections per client address.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures_util::future::{AbortHandle, Aborted, abortable};
use futures_util::stream::{FuturesUnordered, unfold};
use futures_util::{Stream, StreamExt as _};
use parking_lot::{Mutex, MutexGuard};
use squall_types::Code;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

use crate::certs::{Accepted, HANDSHAKE_TIMEOUT, Peer, Prefixed, Server, TlsFault};
use crate::pending::{Origin, PendingHandshakes, PendingId};
use crate::{BoxFuture, Connection, Incoming, Owner, chain};

/// The maximum number of concurrent handshakes.
const MAX_PENDING: usize = 256;

/// The maximum number of connections from one origin. It allows for all of a cluster's workers behind one address, and
/// is still a small share of a daemon's file descriptors.
const MAX_PER_ORIGIN: usize = 10_000;

/// Rejected clients retry many times a second, so each origin and error is logged at most once per interval.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of logged rejections to remember.
const MAX_LOGGED: usize = 1_024;

/// The length of the HTTP/2 client preface (RFC 9113, section 3.4). After it, HTTP/2 pings detect dead clients.
const PREFACE_BYTES: u8 = 24;

/// Returns a stream of the connections that have completed their handshake and sent data. Calls `refused` for each
/// rejected connection.
///
/// A silent client is dropped after [`HANDSHAKE_TIMEOUT`]. If too many handshakes are pending, the oldest one from the
/// origin that has the most is dropped.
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
        handshakes: FuturesUnordered::new(),
        permits: Permits::default(),
        logged_at: BTreeMap::new(),
    };
    unfold(acceptor, |mut acceptor| async move { acceptor.next().await.map(|client| (Ok(client), acceptor)) })
}

type HandshakeResult = Result<Prefixed<Accepted<Connection>>, TlsFault>;
type Handshake = BoxFuture<(PendingId, SocketAddr, Result<HandshakeResult, Aborted>)>;

struct Acceptor<F> {
    server: Server,
    incoming: futures_util::stream::Fuse<Incoming>,
    refused: F,
    pending: PendingHandshakes,
    waiting: BTreeMap<PendingId, AbortHandle>,
    handshakes: FuturesUnordered<Handshake>,
    permits: Permits,
    /// The time at which a rejection was last logged, by origin and error code.
    logged_at: BTreeMap<(Origin, Code), Instant>,
}

impl<F: Fn()> Acceptor<F> {
    /// Returns the next established connection, or `None` once the listener has closed.
    async fn next(&mut self) -> Option<ClientConnection> {
        loop {
            tokio::select! {
                Some(connection) = self.incoming.next() => match connection {
                    Ok((connection, from, owner)) => self.enter(connection, from, owner),
                    Err(error) => tracing::warn!("cannot accept a connection: {error}"),
                },
                Some((id, from, result)) = self.handshakes.next() => {
                    self.pending.leave(id);
                    self.waiting.remove(&id);
                    if let Some(client) = self.permit(from, result) {
                        return Some(client);
                    }
                }
                else => return None,
            }
        }
    }

    fn enter(&mut self, connection: Connection, from: SocketAddr, owner: Owner) {
        let (id, evicted) = self.pending.enter(from.ip().into());
        if let Some(attempt) = evicted.and_then(|evicted| self.waiting.remove(&evicted)) {
            attempt.abort();
        }
        let server = self.server.clone();
        let (attempt, handle) = abortable(async move { handshake(&server, connection, from, owner).await });
        self.waiting.insert(id, handle);
        self.handshakes.push(Box::pin(async move { (id, from, attempt.await) }));
    }

    /// Returns `true` if this rejection has not been logged recently, and records it.
    fn should_log(&mut self, from: Origin, code: Code) -> bool {
        if self.logged_at.len() >= MAX_LOGGED {
            self.logged_at.retain(|_, at| at.elapsed() < LOG_INTERVAL);
        }
        let should_log = self.logged_at.get(&(from, code)).is_none_or(|at| at.elapsed() >= LOG_INTERVAL);
        if should_log && self.logged_at.len() < MAX_LOGGED {
            self.logged_at.insert((from, code), Instant::now());
        }
        should_log
    }

    fn permit(&mut self, from: SocketAddr, result: Result<HandshakeResult, Aborted>) -> Option<ClientConnection> {
        match result {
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
                if self.should_log(from.ip().into(), code) {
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

async fn handshake(server: &Server, connection: Connection, from: SocketAddr, owner: Owner) -> HandshakeResult {
    let opened = async {
        let accepted = server.accept(connection, Some(from)).await?.owned_by(owner);
        let opened = Prefixed::peek(accepted, PREFACE_BYTES).await.map_err(TlsFault::Broken)?;
        if opened.buffered().is_empty() { Err(TlsFault::Broken(ErrorKind::UnexpectedEof.into())) } else { Ok(opened) }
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
        let count = taken.entry(origin).or_default();
        (*count < MAX_PER_ORIGIN).then(|| {
            *count += 1;
            Permit(self.clone(), origin)
        })
    }

    fn taken(&self) -> MutexGuard<'_, BTreeMap<Origin, usize>> {
        self.0.lock()
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut taken = self.0.taken();
        if let Some(count) = taken.get_mut(&self.1) {
            *count -= 1;
            if *count == 0 {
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
    use tokio::time::timeout;

    use super::*;

    const REQUEST: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\nand more";

    #[tokio::test(start_paused = true)]
    async fn idle_connections_do_not_block_other_clients() {
        // Half of the idle clients send one byte and then stall. The last client sends a whole request.
        let payloads = (0..2 * MAX_PENDING).map(|number| &REQUEST[..number % 2]).chain([REQUEST]);
        let (mut client_ends, mut server_ends) = (Vec::new(), Vec::new());
        for payload in payloads {
            let (mut client_end, server_end) = tokio::io::duplex(REQUEST.len());
            client_end.write_all(payload).await.unwrap();
            client_ends.push(client_end);
            server_ends.push(Ok((
                Box::new(server_end) as Connection,
                SocketAddr::from(([127, 0, 0, 1], 1)),
                Owner::Other,
            )));
        }
        let incoming: Incoming = Box::pin(futures_util::stream::iter(server_ends));
        let (refused, rejections) = tokio::sync::mpsc::unbounded_channel();
        let clients = accept_connections(Server::plain(), incoming, move || refused.send(()).unwrap());
        tokio::pin!(clients);

        // The clock is simulated, and both waits together end before any handshake times out.
        let wait = HANDSHAKE_TIMEOUT / 4;
        let mut client = timeout(wait, clients.next()).await.unwrap().unwrap().unwrap();
        let mut received = vec![0; REQUEST.len()];
        client.read_exact(&mut received).await.unwrap();
        assert_eq!(received, REQUEST);
        assert!(timeout(wait, clients.next()).await.is_err(), "no idle client is admitted");
        assert_eq!(rejections.len(), client_ends.len() - MAX_PENDING, "each connection over the limit evicts one");
    }

    #[test]
    fn the_connection_limit_is_per_origin() {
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
