//! Injects network faults between masters, through a proxy in front of each.
//!
//! A proxy identifies the calling process from the kernel's socket tables, so a test can cut the link between two masters
//! and leave all other connections intact.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;

use crate::sockets::{self, Ports};

/// The state of the link from one master to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Line {
    /// The link is healthy.
    #[default]
    Open,
    /// Data is delayed by this long in each direction.
    Slow(Duration),
    /// Data is silently held back in both directions, and arrives when the link heals.
    Cut,
    /// Only data from the caller is held back.
    CutForth,
    /// Only data to the caller is held back.
    CutBack,
    /// The server sees the connection close, but the client does not.
    HalfOpen,
    /// Existing and new connections are closed at both ends.
    Refused,
}

/// The state that all proxies share.
#[derive(Clone, Debug, Default)]
struct Rules {
    /// Link states by caller and callee. Links that are not listed are open.
    lines: BTreeMap<(usize, usize), Line>,
    /// The masters that are running.
    masters: BTreeMap<usize, Running>,
}

#[derive(Clone, Copy, Debug)]
struct Running {
    pid: u32,
    /// `None` until the master listens.
    address: Option<SocketAddr>,
}

impl Rules {
    fn line(&self, way: Way) -> Line {
        way.from.and_then(|from| self.lines.get(&(from, way.to))).copied().unwrap_or_default()
    }
}

/// The caller and callee of a connection. `from` is `None` for a client.
#[derive(Clone, Copy, Debug)]
struct Way {
    from: Option<usize>,
    to: usize,
}

/// The proxies in front of the masters. Dropping the network stops them.
#[derive(Debug)]
pub struct Network {
    rules: watch::Sender<Rules>,
    addresses: Vec<SocketAddr>,
    callers: Callers,
    proxies: JoinSet<()>,
}

impl Network {
    /// Starts a proxy for each master, on an ephemeral port.
    ///
    /// # Errors
    /// If a port cannot be bound.
    pub async fn new(masters: usize) -> io::Result<Self> {
        let mut network = Self::without_proxies(Vec::new());
        for _ in 0..masters {
            network.add().await?;
        }
        Ok(network)
    }

    /// Starts a proxy for another master, and returns that master's number.
    ///
    /// # Errors
    /// If a port cannot be bound.
    pub async fn add(&mut self) -> io::Result<usize> {
        let (to, listener) = (self.addresses.len(), TcpListener::bind("127.0.0.1:0").await?);
        self.addresses.push(listener.local_addr()?);
        self.proxies.spawn(accept(listener, to, self.rules.subscribe(), self.callers.clone()));
        Ok(to)
    }

    fn without_proxies(addresses: Vec<SocketAddr>) -> Self {
        let rules = watch::Sender::new(Rules::default());
        let callers = Callers::of(rules.subscribe());
        Self { rules, addresses, callers, proxies: JoinSet::new() }
    }

    /// Picks addresses for the masters to listen on directly. There are no proxies, so no faults and no overhead.
    ///
    /// # Errors
    /// If a port cannot be bound.
    pub fn direct(masters: usize) -> io::Result<Self> {
        let addresses = (0..masters).map(|_| sockets::free_address()).collect::<io::Result<_>>()?;
        Ok(Self::without_proxies(addresses))
    }

    /// Returns `true` if there are no proxies.
    pub fn is_direct(&self) -> bool {
        self.proxies.is_empty()
    }

    /// Returns the address at which peers and clients reach a master.
    pub fn address(&self, master: usize) -> SocketAddr {
        self.addresses[master]
    }

    /// Records a master's process, and its address once it listens.
    ///
    /// Call it as soon as the process starts. Connections of an unknown process count as a client's, and are never cut.
    pub fn runs(&self, master: usize, pid: u32, address: Option<SocketAddr>) {
        self.rules.send_modify(|rules| {
            rules.masters.insert(master, Running { pid, address });
        });
    }

    /// Records that a master has exited.
    pub fn ended(&self, master: usize) {
        self.rules.send_modify(|rules| {
            rules.masters.remove(&master);
        });
    }

    /// Sets the state of the link from one master to another.
    pub fn set(&self, from: usize, to: usize, line: Line) {
        self.rules.send_modify(|rules| {
            rules.lines.insert((from, to), line);
        });
    }

    /// Sets the state of all links between these masters and the others, in both directions.
    pub fn between(&self, some: &[usize], line: Line) {
        let others = || (0..self.addresses.len()).filter(|it| !some.contains(it));
        for (one, other) in some.iter().flat_map(|one| others().map(move |other| (*one, other))) {
            self.set(one, other, line);
            self.set(other, one, line);
        }
    }

    /// Opens every link.
    pub fn heal(&self) {
        self.rules.send_modify(|rules| rules.lines.clear());
    }
}

async fn accept(listener: TcpListener, to: usize, rules: watch::Receiver<Rules>, callers: Callers) {
    let mut connections = JoinSet::new();
    while let Ok((stream, peer)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        let (rules, callers) = (rules.clone(), callers.clone());
        connections.spawn(async move {
            let Ok(proxy) = stream.local_addr() else { return };
            let from = callers.who(Ports { local: peer.port(), remote: proxy.port() }).await;
            serve(stream, Way { from, to }, rules).await;
        });
    }
}

/// Identifies the process behind each connection. The kernel's socket tables are long, so one read serves all waiting
/// lookups, and reads never overlap.
#[derive(Clone, Debug)]
struct Callers(mpsc::UnboundedSender<(Ports, oneshot::Sender<Option<usize>>)>);

impl Callers {
    fn of(rules: watch::Receiver<Rules>) -> Self {
        let (asked, mut waiting) = mpsc::unbounded_channel::<(Ports, oneshot::Sender<Option<usize>>)>();
        // The task exits when the last proxy does.
        tokio::spawn(async move {
            let mut batch = Vec::new();
            while waiting.recv_many(&mut batch, usize::MAX).await > 0 {
                let masters = rules.borrow().masters.clone();
                let pids: Vec<_> = masters.values().map(|it| it.pid).collect();
                let Ok(owners) = tokio::task::spawn_blocking(move || sockets::owners(&pids)).await else { return };
                for (peer, answer) in batch.drain(..) {
                    let owner = owners.get(&peer);
                    let master = owner.and_then(|pid| masters.iter().find(|(_, it)| it.pid == *pid));
                    // The connection may have closed already.
                    let _ = answer.send(master.map(|(master, _)| *master));
                }
            }
        });
        Self(asked)
    }

    /// Returns the master that owns the socket, or `None` for a client.
    async fn who(&self, peer: Ports) -> Option<usize> {
        let (answer, answered) = oneshot::channel();
        self.0.send((peer, answer)).ok()?;
        answered.await.ok()?
    }
}

/// Proxies one connection until either side closes it or the link refuses it.
async fn serve(caller: TcpStream, way: Way, mut rules: watch::Receiver<Rules>) {
    let Some(called) = reach(way, &mut rules).await else { return };
    // Do not delay small messages.
    let _ = (caller.set_nodelay(true), called.set_nodelay(true));
    let ((from_caller, to_caller), (from_called, to_called)) = (caller.into_split(), called.into_split());
    let forth = pump(from_caller, to_called, way, Direction::Forth, rules.clone());
    let back = pump(from_called, to_caller, way, Direction::Back, rules.clone());
    tokio::select! {
        _ = forth => {}
        _ = back => {}
        () = broken(way, &mut rules) => {}
    }
}

/// Connects to the callee once the link allows it. Returns `None` if the callee is unreachable.
async fn reach(way: Way, rules: &mut watch::Receiver<Rules>) -> Option<TcpStream> {
    let seen =
        rules.wait_for(|rules| !matches!(rules.line(way), Line::Cut | Line::CutForth | Line::CutBack | Line::HalfOpen));
    let address = {
        let seen = seen.await.ok()?;
        if seen.line(way) == Line::Refused {
            return None;
        }
        seen.masters.get(&way.to)?.address?
    };
    TcpStream::connect(address).await.ok()
}

/// Returns once the line refuses connections.
async fn broken(way: Way, rules: &mut watch::Receiver<Rules>) {
    // The sender is gone: the test is over.
    let _ = rules.wait_for(|rules| rules.line(way) == Line::Refused).await;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Direction {
    Forth,
    Back,
}

impl Direction {
    /// Returns `true` if `line` lets data through in this direction.
    fn passes(self, line: Line) -> bool {
        match line {
            Line::Open | Line::Slow(_) | Line::Refused => true,
            Line::Cut | Line::HalfOpen => false,
            Line::CutForth => self == Self::Back,
            Line::CutBack => self == Self::Forth,
        }
    }
}

/// Copies bytes in one direction until the stream ends.
async fn pump(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    way: Way,
    direction: Direction,
    mut rules: watch::Receiver<Rules>,
) -> Option<()> {
    let mut buffer = vec![0; 64 << 10];
    loop {
        let taken = tokio::select! {
            taken = from.read(&mut buffer) => taken.ok()?,
            () = halved(way, direction, &mut rules) => {
                // Close the callee's side. The caller notices nothing until the link's state changes.
                drop(to);
                let _ = rules.wait_for(|rules| rules.line(way) != Line::HalfOpen).await;
                return None;
            }
        };
        if taken == 0 {
            // Hide the callee's close from the caller while the link is half open.
            let _ = rules.wait_for(|rules| rules.line(way) != Line::HalfOpen).await;
            return None;
        }
        let line = rules.wait_for(|rules| direction.passes(rules.line(way))).await.ok()?.line(way);
        if let Line::Slow(by) = line {
            tokio::time::sleep(by).await;
        }
        to.write_all(&buffer[..taken]).await.ok()?;
    }
}

/// Returns once the link is half open. Never returns for the direction towards the caller.
async fn halved(way: Way, direction: Direction, rules: &mut watch::Receiver<Rules>) {
    if direction == Direction::Back || rules.wait_for(|rules| rules.line(way) == Line::HalfOpen).await.is_err() {
        std::future::pending::<()>().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::until;

    const LONG: Duration = Duration::from_secs(30);
    const SHORT: Duration = Duration::from_millis(80);

    /// Two masters, both this process: 0 calls 1 through its proxy.
    struct Pair {
        network: Network,
        caller: TcpStream,
        called: TcpStream,
        listener: TcpListener,
    }

    async fn pair() -> Pair {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let network = Network::new(2).await.unwrap();
        let own = std::process::id();
        network.runs(0, own, None);
        network.runs(1, 0, listener.local_addr().ok());
        let (caller, accepted) = tokio::join!(TcpStream::connect(network.address(1)), listener.accept());
        Pair { network, caller: caller.unwrap(), called: accepted.unwrap().0, listener }
    }

    async fn arrives_within(limit: Duration, from: &mut TcpStream, to: &mut TcpStream, byte: u8) -> bool {
        from.write_all(&[byte]).await.unwrap();
        let mut got = [0];
        let read = tokio::time::timeout(limit, to.read_exact(&mut got)).await;
        read.is_ok_and(|read| read.is_ok()) && got == [byte]
    }

    #[tokio::test]
    async fn an_open_line_carries_bytes_both_ways_and_their_end() {
        let mut pair = pair().await;
        assert!(arrives_within(LONG, &mut pair.caller, &mut pair.called, 1).await);
        assert!(arrives_within(LONG, &mut pair.called, &mut pair.caller, 2).await);
        drop(pair.called);
        assert_eq!(tokio::time::timeout(LONG, pair.caller.read(&mut [0])).await.unwrap().unwrap(), 0);
    }

    #[tokio::test]
    async fn a_cut_line_carries_nothing_until_it_is_healed() {
        let mut pair = pair().await;
        pair.network.between(&[0], Line::Cut);
        assert!(!arrives_within(SHORT, &mut pair.caller, &mut pair.called, 1).await);
        pair.network.heal();
        let mut got = [0];
        tokio::time::timeout(LONG, pair.called.read_exact(&mut got)).await.unwrap().unwrap();
        assert_eq!(got, [1]);
    }

    #[tokio::test]
    async fn a_line_can_be_cut_one_way() {
        let mut pair = pair().await;
        pair.network.set(0, 1, Line::CutForth);
        assert!(!arrives_within(SHORT, &mut pair.caller, &mut pair.called, 1).await);
        assert!(arrives_within(LONG, &mut pair.called, &mut pair.caller, 2).await);
        pair.network.set(0, 1, Line::CutBack);
        assert!(!arrives_within(SHORT, &mut pair.called, &mut pair.caller, 3).await);
    }

    #[tokio::test]
    async fn a_slow_line_delays_data() {
        let mut pair = pair().await;
        pair.network.set(0, 1, Line::Slow(Duration::from_millis(200)));
        let start = std::time::Instant::now();
        pair.caller.write_all(&[1]).await.unwrap();
        pair.called.read_exact(&mut [0]).await.unwrap();
        assert!(start.elapsed() >= Duration::from_millis(200));
    }

    #[tokio::test]
    async fn a_half_open_line_ends_at_the_called_side_alone() {
        let mut pair = pair().await;
        pair.network.set(0, 1, Line::HalfOpen);
        assert_eq!(tokio::time::timeout(LONG, pair.called.read(&mut [0])).await.unwrap().unwrap(), 0);
        assert!(tokio::time::timeout(SHORT, pair.caller.read(&mut [0])).await.is_err());
    }

    #[tokio::test]
    async fn a_refused_line_ends_connections_and_takes_no_new_ones() {
        let mut pair = pair().await;
        pair.network.set(0, 1, Line::Refused);
        assert!(!matches!(tokio::time::timeout(LONG, pair.caller.read(&mut [0])).await.unwrap(), Ok(1..)));
        let mut again = TcpStream::connect(pair.network.address(1)).await.unwrap();
        assert!(!matches!(tokio::time::timeout(LONG, again.read(&mut [0])).await.unwrap(), Ok(1..)));
    }

    #[tokio::test]
    async fn client_connections_are_never_cut() {
        let pair = pair().await;
        pair.network.ended(0);
        pair.network.between(&[0], Line::Cut);
        let address = pair.network.address(1);
        let met = || async { TcpStream::connect(address).await };
        let _client = until("a connection", LONG, met).await;
        tokio::time::timeout(LONG, pair.listener.accept()).await.unwrap().unwrap();
    }
}
