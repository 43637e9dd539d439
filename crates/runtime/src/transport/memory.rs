//! An in-memory transport between slots in one process, for tests and the simulation.
//!
//! Messages are copied, as on a network. Each channel has a flow-control window, so a slow receiver blocks only that
//! channel. Tests can cut connections and remove slots.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt as _};
use parking_lot::{Mutex, MutexGuard};
use squall_types::cluster::Refusal;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use super::{
    Acceptor, Ask, Channel, ConnectError, Connection, Dialled, Handed, Hello, Inbound, Incoming, Lost, Outbound,
    Outgoing, Sent, Session, StateDownload, StateResponse, Transport, Welcome,
};

/// The maximum number of messages in flight on a channel.
const WINDOW: usize = 2;

/// The error for an address without a listener.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot connect to {0}")]
struct NoListener(String);

/// The state of a connection between two addresses: `true` while it is intact.
type Intact = watch::Sender<bool>;

#[derive(Default)]
struct State {
    acceptors: BTreeMap<String, Arc<dyn Acceptor>>,
    /// The connections, by caller and callee.
    lines: Vec<(String, String, Arc<Intact>)>,
    /// The partitioned pairs of addresses, each in sorted order.
    cut: BTreeSet<(String, String)>,
    carriers: JoinSet<()>,
}

/// An in-memory network of listeners and the connections between them.
#[derive(Clone, Default)]
pub struct Network {
    state: Arc<Mutex<State>>,
}

impl Network {
    /// Creates a network without listeners.
    pub fn new() -> Self {
        Self::default()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // No code under the lock can panic.
        self.state.lock()
    }

    /// Accepts connections at this address.
    pub fn listen(&self, address: &str, acceptor: Arc<dyn Acceptor>) {
        self.lock().acceptors.insert(address.to_owned(), acceptor);
    }

    /// Returns the transport of the slot at address `from`.
    pub fn transport(&self, from: &str) -> Arc<dyn Transport> {
        Arc::new(Endpoint { network: self.clone(), address: from.to_owned() })
    }

    /// Simulates a dead process: removes its listener and breaks all its connections.
    pub fn vanish(&self, address: &str) {
        let mut state = self.lock();
        state.acceptors.remove(address);
        state.lose_lines(|from, to| from == address || to == address);
    }

    /// Partitions two addresses, and breaks their connections.
    pub fn cut(&self, one: &str, other: &str) {
        let mut state = self.lock();
        state.cut.insert(pair(one, other));
        state.lose_lines(|from, to| pair(from, to) == pair(one, other));
    }

    /// Ends the partition of two addresses.
    pub fn mend(&self, one: &str, other: &str) {
        self.lock().cut.remove(&pair(one, other));
    }

    /// Breaks the connections from one address to another, but allows new ones.
    pub fn break_line(&self, from: &str, to: &str) {
        self.lock().lose_lines(|dialled, answered| dialled == from && answered == to);
    }
}

fn pair(one: &str, other: &str) -> (String, String) {
    (one.min(other).to_owned(), one.max(other).to_owned())
}

impl State {
    fn lose_lines(&mut self, lost: impl Fn(&str, &str) -> bool) {
        for (_, _, whole) in self.lines.extract_if(.., |(from, to, _)| lost(from, to)) {
            whole.send_replace(false);
        }
    }
}

/// The network as seen from an address.
struct Endpoint {
    network: Network,
    address: String,
}

impl Endpoint {
    fn acceptor(&self, address: &str) -> Result<Arc<dyn Acceptor>, ConnectError> {
        let state = self.network.lock();
        match state.acceptors.get(address) {
            Some(acceptor) if !state.cut.contains(&pair(&self.address, address)) => Ok(acceptor.clone()),
            _ => Err(ConnectError::Unreachable(Box::new(NoListener(address.to_owned())))),
        }
    }

    /// Registers a connection, so that faults can cut it.
    fn line(&self, address: &str) -> Arc<Intact> {
        let mut state = self.network.lock();
        let whole = Arc::new(watch::channel(true).0);
        state.lines.retain(|(_, _, whole)| Arc::strong_count(whole) > 1);
        state.lines.push((self.address.clone(), address.to_owned(), whole.clone()));
        whole
    }

    fn dial(&self, address: &str, hello: &Hello) -> Result<Dialled, ConnectError> {
        let acceptor = self.acceptor(address)?;
        let whole = self.line(address);
        let welcome = acceptor.greet(hello).map_err(ConnectError::Refused)?;
        let line = Line { network: self.network.clone(), acceptor, hello: hello.clone(), whole };
        Ok((Arc::new(line), welcome))
    }
}

impl Transport for Endpoint {
    fn connect<'a>(
        &'a self,
        address: &'a str,
        hello: &'a Hello,
        _: bool,
    ) -> BoxFuture<'a, Result<Dialled, ConnectError>> {
        async move { self.dial(address, hello) }.boxed()
    }

    fn take<'a>(
        &'a self,
        address: &'a str,
        ask: &'a Ask,
    ) -> BoxFuture<'a, Result<Box<dyn StateDownload>, ConnectError>> {
        async move {
            let acceptor = self.acceptor(address)?;
            let state_response = acceptor.give(ask).map_err(ConnectError::Refused)?;
            Ok(Box::new(StateStream(state_response)) as Box<dyn StateDownload>)
        }
        .boxed()
    }

    fn coordinate<'a>(
        &'a self,
        address: &'a str,
        hello: &'a Hello,
        invitation: Bytes,
    ) -> BoxFuture<'a, Result<Session, ConnectError>> {
        async move {
            let (acceptor, whole) = (self.acceptor(address)?, self.line(address));
            let [here, there] = <[Session; 2]>::from(Session::pair()).map(|Session { sender, receiver }| {
                let whole = whole.clone();
                let cut = async move { lost(whole.subscribe()).await };
                Session { sender, receiver: receiver.take_until(cut).boxed() }
            });
            acceptor.coordinate(hello, &invitation, there).map_err(ConnectError::Refused)?;
            Ok(here)
        }
        .boxed()
    }
}

/// A stream of state from a slot of another version.
struct StateStream(StateResponse);

impl StateDownload for StateStream {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Handed>, Lost>> {
        async move { self.0.next().await.map_err(|_| Lost) }.boxed()
    }
}

/// An open connection.
struct Line {
    network: Network,
    acceptor: Arc<dyn Acceptor>,
    hello: Hello,
    whole: Arc<Intact>,
}

impl Line {
    fn is_whole(&self) -> Result<(), ConnectError> {
        let lost = || ConnectError::Unreachable(Box::new(NoListener(self.hello.to.to_string())));
        if *self.whole.borrow() { Ok(()) } else { Err(lost()) }
    }

    fn open_now(&self, channel: Channel) -> Result<Box<dyn Outbound>, ConnectError> {
        self.is_whole()?;
        let inbound = self.acceptor.accept(&self.hello, channel).map_err(ConnectError::Refused)?;
        let (queue, incoming) = mpsc::channel(WINDOW);
        let mut state = self.network.lock();
        while state.carriers.try_join_next().is_some() {}
        let row_cost = Arc::new(AtomicU32::new(0));
        state.carriers.spawn(carry(incoming, inbound, self.whole.subscribe(), row_cost.clone()));
        Ok(Box::new(Sending { queue, whole: self.whole.clone(), row_cost }))
    }
}

impl Connection for Line {
    fn greet<'a>(&'a self, hello: &'a Hello) -> BoxFuture<'a, Result<Welcome, ConnectError>> {
        async move {
            self.is_whole()?;
            self.acceptor.greet(hello).map_err(ConnectError::Refused)
        }
        .boxed()
    }

    fn open(&self, channel: Channel) -> BoxFuture<'_, Result<Box<dyn Outbound>, ConnectError>> {
        async move { self.open_now(channel) }.boxed()
    }

    fn lost(&self) -> BoxFuture<'_, ()> {
        let whole = self.whole.subscribe();
        async move { lost(whole).await }.boxed()
    }
}

async fn lost(mut whole: watch::Receiver<bool>) {
    // An error means that both ends of the connection are gone.
    let _ = whole.wait_for(|whole| !whole).await;
}

async fn carry(
    mut incoming: mpsc::Receiver<Incoming>,
    mut inbound: Box<dyn Inbound>,
    whole: watch::Receiver<bool>,
    row_cost: Arc<AtomicU32>,
) {
    let carrying = async {
        while let Some(message) = incoming.recv().await {
            let taken: Result<(), Refusal> = inbound.deliver(message).await;
            if taken.is_err() {
                return;
            }
            inbound.pause();
            row_cost.store(inbound.row_cost_ns(), Relaxed);
        }
    };
    tokio::select! {
        biased;
        () = lost(whole) => {}
        () = carrying => {}
    }
}

/// The sending end of a channel.
struct Sending {
    queue: mpsc::Sender<Incoming>,
    whole: Arc<Intact>,
    row_cost: Arc<AtomicU32>,
}

impl Outbound for Sending {
    fn row_cost_ns(&self) -> u32 {
        self.row_cost.load(Relaxed)
    }

    fn send<'a>(&'a mut self, message: Outgoing<'a>) -> BoxFuture<'a, Result<Sent, Lost>> {
        let message = match message {
            Outgoing::Placement(placement) => Incoming::Placement(placement.clone()),
            Outgoing::Introduction(introduction) => Incoming::Introduction(introduction.clone()),
            Outgoing::Rows(batch) => Incoming::Rows(batch.clone()),
            Outgoing::Acks(batch) => Incoming::Acks(batch.clone()),
            Outgoing::Left(left) => Incoming::Left(left.clone()),
            Outgoing::Ended(ended) => Incoming::Ended(ended),
            Outgoing::State(handed) => Incoming::State(handed.clone()),
        };
        let whole = self.whole.subscribe();
        async move {
            tokio::select! {
                biased;
                () = lost(whole) => Err(Lost),
                sent = self.queue.send(message) => sent.map(|()| Sent::WHOLE).map_err(|_| Lost),
            }
        }
        .boxed()
    }
}
