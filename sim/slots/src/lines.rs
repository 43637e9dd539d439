//! The simulated network between slots: the runtime's in-memory transport, with latency and with observers at both ends
//! of each channel.
//!
//! Invariant checked here: a slot that has accepted one incarnation of a peer never accepts an earlier one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt as _};
use parking_lot::{Mutex, MutexGuard};
use squall_runtime::store::Bytes;
use squall_runtime::transport::memory::Network;
use squall_runtime::transport::{
    Acceptor, Ask, Channel, ConnectError, Connection, Dialled, Hello, Inbound, Incoming, Lost, Outbound, Outgoing,
    Sent, Session, StateDownload, StateResponse, Transport, Welcome,
};
use squall_types::cluster::{Refusal, SlotId, SlotIncarnation};
use squall_types::{Batch, Value};

use crate::oracle::{self, Oracle, Process};
use crate::random::SharedRng;
use crate::topology::ROW;

/// The listeners, and the handshakes sent so far.
#[derive(Clone)]
pub struct Lines {
    pub network: Network,
    oracle: Oracle,
    random: Arc<SharedRng>,
    record: Arc<Mutex<Record>>,
}

#[derive(Default)]
struct Record {
    acceptors: BTreeMap<String, (Process, Arc<dyn Acceptor>)>,
    hellos: Vec<(String, Hello)>,
    /// The highest latency, in microseconds.
    slowest: u64,
}

impl Lines {
    pub fn new(oracle: &Oracle, seed: u64) -> Self {
        let record = Record { slowest: 3_000, ..Record::default() };
        let (oracle, random) = (oracle.clone(), Arc::new(SharedRng::new(seed)));
        Self { network: Network::new(), oracle, random, record: Arc::new(Mutex::new(record)) }
    }

    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock()
    }

    /// Makes a process accept connections at this address.
    pub fn listen(&self, address: &str, process: Process, acceptor: Arc<dyn Acceptor>) {
        let listener = Arc::new(ObservedAcceptor { acceptor, lines: self.clone(), process, latest: Mutex::default() });
        self.record().acceptors.insert(address.to_owned(), (process, listener.clone()));
        self.network.listen(address, listener);
    }

    /// Removes a dead process's listener, unless another process has taken over the address.
    pub fn vanish(&self, address: &str, process: Process) {
        let mut record = self.record();
        if record.acceptors.get(address).is_none_or(|(listens, _)| *listens == process) {
            record.acceptors.remove(address);
            drop(record);
            self.network.vanish(address);
        }
    }

    /// Returns the transport for the process at this address.
    pub fn transport(&self, address: &str) -> Arc<dyn Transport> {
        Arc::new(Dialler { lines: self.clone(), inner: self.network.transport(address) })
    }

    /// Sets the highest latency.
    pub fn slow_down(&self, slowest: Duration) {
        self.record().slowest = u64::try_from(slowest.as_micros()).unwrap_or(u64::MAX);
    }

    /// Delivers an earlier handshake again. `which` selects it.
    pub fn repeat_hello(&self, which: u64) {
        let (acceptor, hello) = {
            let record = self.record();
            let Some((address, hello)) = usize::try_from(which % record.hellos.len().max(1) as u64)
                .ok()
                .and_then(|which| record.hellos.get(which).cloned())
            else {
                return;
            };
            let Some((_, acceptor)) = record.acceptors.get(&address).cloned() else { return };
            (acceptor, hello)
        };
        if acceptor.greet(&hello).is_ok() {
            drop(acceptor.accept(&hello, Channel::Acks));
        }
    }

    /// Delays the messages that one end of a control session receives.
    fn delayed(&self, Session { sender, receiver }: Session) -> Session {
        let lines = self.clone();
        let receiver = receiver.then(move |message| tokio::time::sleep(lines.latency()).map(|()| message));
        Session { sender, receiver: receiver.boxed() }
    }

    fn latency(&self) -> Duration {
        let slowest = self.record().slowest;
        // Half of all messages have no delay, so that only the order within a channel is preserved.
        let roll = self.random.roll();
        if roll.is_multiple_of(2) { Duration::ZERO } else { Duration::from_micros((roll >> 8) % slowest.max(1)) }
    }
}

/// Returns the IDs of a batch's rows.
fn rows(batch: &Batch) -> impl Iterator<Item = i64> + '_ {
    let values = batch.values.chunks(usize::from(batch.width.max(1)));
    values.filter_map(|row| match row.get(ROW) {
        Some(Value::Int(row)) => Some(*row),
        _ => None,
    })
}

struct Dialler {
    lines: Lines,
    inner: Arc<dyn Transport>,
}

impl Transport for Dialler {
    fn connect<'a>(
        &'a self,
        address: &'a str,
        hello: &'a Hello,
        compress: bool,
    ) -> BoxFuture<'a, Result<Dialled, ConnectError>> {
        async move {
            tokio::time::sleep(self.lines.latency()).await;
            self.lines.record().hellos.push((address.to_owned(), hello.clone()));
            let (inner, welcome) = self.inner.connect(address, hello, compress).await?;
            let line = Line { lines: self.lines.clone(), inner };
            Ok((Arc::new(line) as Arc<dyn Connection>, welcome))
        }
        .boxed()
    }

    fn take<'a>(
        &'a self,
        address: &'a str,
        ask: &'a Ask,
    ) -> BoxFuture<'a, Result<Box<dyn StateDownload>, ConnectError>> {
        async move {
            tokio::time::sleep(self.lines.latency()).await;
            self.inner.take(address, ask).await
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
            tokio::time::sleep(self.lines.latency()).await;
            Ok(self.lines.delayed(self.inner.coordinate(address, hello, invitation).await?))
        }
        .boxed()
    }
}

struct Line {
    lines: Lines,
    inner: Arc<dyn Connection>,
}

impl Connection for Line {
    fn greet<'a>(&'a self, hello: &'a Hello) -> BoxFuture<'a, Result<Welcome, ConnectError>> {
        self.inner.greet(hello)
    }

    fn open(&self, channel: Channel) -> BoxFuture<'_, Result<Box<dyn Outbound>, ConnectError>> {
        async move {
            let number = self.lines.oracle.opens();
            let inner = self.inner.open(channel).await.inspect_err(|_| self.lines.oracle.ended(number))?;
            Ok(Box::new(Sending { lines: self.lines.clone(), inner, number }) as Box<dyn Outbound>)
        }
        .boxed()
    }

    fn lost(&self) -> BoxFuture<'_, ()> {
        self.inner.lost()
    }
}

struct Sending {
    lines: Lines,
    inner: Box<dyn Outbound>,
    number: oracle::Channel,
}

impl Outbound for Sending {
    fn send<'a>(&'a mut self, message: Outgoing<'a>) -> BoxFuture<'a, Result<Sent, Lost>> {
        if let Outgoing::Rows(batch) = message {
            rows(batch).for_each(|row| self.lines.oracle.leaves(row, self.number));
        }
        self.inner.send(message)
    }

    fn row_cost_ns(&self) -> u32 {
        self.inner.row_cost_ns()
    }
}

impl Drop for Sending {
    fn drop(&mut self) {
        self.lines.oracle.ended(self.number);
    }
}

/// A process's acceptor, with an observer.
struct ObservedAcceptor {
    acceptor: Arc<dyn Acceptor>,
    lines: Lines,
    process: Process,
    /// The latest accepted incarnation of each slot.
    latest: Mutex<BTreeMap<SlotId, SlotIncarnation>>,
}

impl ObservedAcceptor {
    fn admit_peer(&self, hello: &Hello) {
        let mut latest = self.latest.lock();
        let seen = latest.entry(hello.from.clone()).or_insert(hello.incarnation);
        if *seen > hello.incarnation {
            let (from, incarnation) = (&hello.from, hello.incarnation);
            self.lines.oracle.violated(format!("life {incarnation} of {from} is let in after life {seen}"));
        }
        *seen = (*seen).max(hello.incarnation);
    }
}

impl Acceptor for ObservedAcceptor {
    fn greet(&self, hello: &Hello) -> Result<Welcome, Refusal> {
        self.acceptor.greet(hello).inspect(|_| self.admit_peer(hello))
    }

    fn accept(&self, from: &Hello, channel: Channel) -> Result<Box<dyn Inbound>, Refusal> {
        let inner = self.acceptor.accept(from, channel)?;
        self.admit_peer(from);
        Ok(Box::new(Receiving { lines: self.lines.clone(), inner, process: self.process }))
    }

    fn give(&self, ask: &Ask) -> Result<StateResponse, Refusal> {
        self.acceptor.give(ask)
    }

    fn coordinate(&self, hello: &Hello, invitation: &[u8], session: Session) -> Result<(), Refusal> {
        self.acceptor.coordinate(hello, invitation, self.lines.delayed(session))
    }
}

struct Receiving {
    lines: Lines,
    inner: Box<dyn Inbound>,
    process: Process,
}

impl Inbound for Receiving {
    fn spare(&mut self) -> Batch {
        self.inner.spare()
    }

    fn pause(&mut self) {
        self.inner.pause();
    }

    fn deliver(&mut self, message: Incoming) -> BoxFuture<'_, Result<(), Refusal>> {
        async move {
            tokio::time::sleep(self.lines.latency()).await;
            let carried: Vec<i64> = match &message {
                Incoming::Rows(batch) => rows(batch).collect(),
                _ => Vec::new(),
            };
            // Record the rows first, because they may be executed before the call returns.
            carried.iter().for_each(|row| self.lines.oracle.arrives(*row, self.process));
            let mut waiting = Waiting { oracle: &self.lines.oracle, rows: carried };
            let taken = self.inner.deliver(message).await;
            if taken.is_ok() {
                waiting.rows.clear();
            }
            taken
        }
        .boxed()
    }

    fn row_cost_ns(&self) -> u32 {
        self.inner.row_cost_ns()
    }
}

/// Rows that are waiting to be accepted. If this value is dropped before they are, they count as refused.
struct Waiting<'a> {
    oracle: &'a Oracle,
    rows: Vec<i64>,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.rows.drain(..).for_each(|row| self.oracle.refused(row));
    }
}
