//! Abstracts the clock, randomness and network, so that the same daemon code runs on a host and in a simulation.

use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::time::Duration;

use futures_util::Stream;
use squall_types::cluster::UnixMillis;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::Owner;

/// The wall clock.
pub trait Clock: Send + Sync + 'static {
    /// Returns the current time.
    fn now(&self) -> UnixMillis;
}

/// A source of randomness.
pub trait Random: Send + Sync + 'static {
    /// Fills `bytes` with cryptographically secure random data, or with seeded data in a simulation.
    fn fill(&self, bytes: &mut [u8]);
}

impl dyn Random {
    /// Returns random bytes.
    pub fn bytes<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        self.fill(&mut bytes);
        bytes
    }

    /// Returns a random number.
    pub fn number(&self) -> u64 {
        u64::from_le_bytes(self.bytes())
    }
}

/// A bidirectional byte stream.
pub trait Bytes: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Bytes for T {}

/// One end of a connection.
pub type Connection = Box<dyn Bytes>;

/// A boxed future, for methods of trait objects.
pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// A stream of accepted connections, each with its remote address and its owner.
pub type Incoming = Pin<Box<dyn Stream<Item = std::io::Result<(Connection, SocketAddr, Owner)>> + Send>>;

/// A DNS lookup in progress.
pub type Lookup = BoxFuture<std::io::Result<Vec<IpAddr>>>;

/// A network that carries byte streams, independent of their protocol.
pub trait Network: Send + Sync + 'static {
    /// Listens on `address`. Also returns the bound address, because the system may choose the port.
    ///
    /// # Errors
    /// Fails if the address cannot be bound.
    fn bind(&self, address: SocketAddr) -> BoxFuture<std::io::Result<(SocketAddr, Incoming)>>;

    /// Connects to a `host:port`.
    ///
    /// # Errors
    /// Fails if the connection cannot be established.
    fn connect(&self, address: String) -> BoxFuture<std::io::Result<Connection>>;

    /// Looks up a host name. Returns `None` if the network has no DNS, and [`connect`](Self::connect) takes the name.
    fn lookup(&self, _host: &str) -> Option<Lookup> {
        None
    }
}

/// The machine that this process runs on.
#[derive(Clone, Copy, Debug)]
pub struct Machine;

impl Clock for Machine {
    #[allow(clippy::disallowed_methods, reason = "the one place where a daemon reads the wall clock")]
    fn now(&self) -> UnixMillis {
        let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        UnixMillis::ZERO.plus(since)
    }
}

impl Random for Machine {
    fn fill(&self, bytes: &mut [u8]) {
        getrandom::fill(bytes).expect("a system without randomness can't run TLS either");
    }
}

impl Network for Machine {
    fn bind(&self, address: SocketAddr) -> BoxFuture<std::io::Result<(SocketAddr, Incoming)>> {
        Box::pin(async move {
            let listener = tokio::net::TcpListener::bind(address).await?;
            let local = listener.local_addr()?;
            let accepted = futures_util::stream::unfold(listener, |listener| async move {
                let accepted = listener.accept().await.map(|(stream, from)| {
                    let owner = Owner::of(&stream);
                    (nodelay(stream), from, owner)
                });
                if accepted.is_err() {
                    // The usual cause is a lack of file descriptors, so wait for some to be released.
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
                Some((accepted, listener))
            });
            Ok((local, Box::pin(accepted) as Incoming))
        })
    }

    fn connect(&self, address: String) -> BoxFuture<std::io::Result<Connection>> {
        Box::pin(async move { Ok(nodelay(tokio::net::TcpStream::connect(address).await?)) })
    }

    fn lookup(&self, host: &str) -> Option<Lookup> {
        let name = (host.to_owned(), 0);
        Some(Box::pin(async move { Ok(tokio::net::lookup_host(name).await?.map(|it| it.ip()).collect()) }))
    }
}

fn nodelay(stream: tokio::net::TcpStream) -> Connection {
    // A socket without `TCP_NODELAY` still works, only more slowly.
    let _ = stream.set_nodelay(true);
    Box::new(stream)
}
