//! A fake receiving slot with a configurable speed.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering::Relaxed};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use squall_runtime::transport::{
    Acceptor, Ask, Channel, ConnectError, Connection, Copied, Dialled, Hello, Inbound, Incoming, LaneNumber, Outbound,
    Outgoing, RemoteLane, StateResponse, Transport as _, Welcome,
};
use squall_types::cluster::{AssignmentVersion, ClusterId, Refusal, SlotId, SlotIncarnation};
use squall_types::{Batch, TaskId, Value};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};

use super::soon;
use crate::grpc::{GrpcTransport, Security, Settings, serve, services};

/// A received message, or the drop of a channel's receiver.
#[derive(Debug)]
pub enum Event {
    Came(Channel, Incoming),
    Dropped(Channel),
}

/// The fake slot also has all lanes from this number on. They are never slow.
pub const FURTHER: u16 = 1_000;

/// A fake slot that accepts incoming messages. It has lanes 0 and 1, and the [further](FURTHER) ones.
pub struct FakeAcceptor {
    events: mpsc::UnboundedSender<Event>,
    /// The number of messages that each lane may accept.
    pub gates: [Arc<Semaphore>; 2],
    /// Bytes of rows that each lane has taken.
    pub taken: [Arc<AtomicUsize>; 2],
    /// The row cost to report.
    pub row_cost_ns: Arc<AtomicU32>,
    /// If set, hellos are refused with this.
    pub closed: Mutex<Option<Refusal>>,
    /// If set, messages are refused with this.
    pub refusing: Mutex<Option<Refusal>>,
    /// The state to return for a request, or `None` to refuse it.
    pub given: Mutex<Option<Vec<Copied>>>,
}

pub const LANES: [Channel; 2] = [Channel::Lane(LaneNumber(0)), Channel::Lane(LaneNumber(1))];

pub fn slot(number: u16) -> SlotId {
    SlotId { worker: "node-1".parse().unwrap(), number }
}

pub fn hello() -> Hello {
    Hello {
        cluster: ClusterId::new(7).unwrap(),
        topology: "words".parse().unwrap(),
        version: AssignmentVersion::new(1),
        from: slot(0),
        incarnation: SlotIncarnation::new(1),
        to: slot(1),
        generation: 0,
    }
}

pub fn welcome() -> Welcome {
    let lane = |number| RemoteLane {
        number: LaneNumber(number),
        component: 1,
        tasks: vec![TaskId::new(number + 2)],
        prepared: AssignmentVersion::ZERO,
    };
    Welcome { incarnation: SlotIncarnation::new(5), version: AssignmentVersion::new(2), lanes: vec![lane(0), lane(1)] }
}

impl Acceptor for FakeAcceptor {
    fn greet(&self, _: &Hello) -> Result<Welcome, Refusal> {
        self.closed.lock().clone().map_or_else(|| Ok(welcome()), Err)
    }

    fn accept(&self, _: &Hello, channel: Channel) -> Result<Box<dyn Inbound>, Refusal> {
        let at = match channel {
            Channel::Lane(LaneNumber(number)) if number < 2 => Some(usize::from(number)),
            Channel::Lane(LaneNumber(number)) if number >= FURTHER => None,
            Channel::Lane(_) => return Err(Refusal::NoSuchLane),
            Channel::Acks | Channel::State => None,
        };
        Ok(Box::new(FakeInbound {
            channel,
            events: self.events.clone(),
            gate: at.map(|at| self.gates[at].clone()),
            taken: at.map(|at| self.taken[at].clone()),
            row_cost_ns: self.row_cost_ns.clone(),
            refusing: self.refusing.lock().clone(),
        }))
    }

    fn give(&self, ask: &Ask) -> Result<StateResponse, Refusal> {
        let given = self.given.lock().clone().ok_or(Refusal::NotYet { version: ask.hello.version })?;
        let (to, copied) = mpsc::unbounded_channel();
        given.into_iter().for_each(|part| to.send(part).unwrap());
        Ok(StateResponse::new(copied, 1, AssignmentVersion::new(3)))
    }
}

struct FakeInbound {
    channel: Channel,
    events: mpsc::UnboundedSender<Event>,
    gate: Option<Arc<Semaphore>>,
    taken: Option<Arc<AtomicUsize>>,
    row_cost_ns: Arc<AtomicU32>,
    refusing: Option<Refusal>,
}

impl Inbound for FakeInbound {
    fn spare(&mut self) -> Batch {
        Batch::default()
    }

    fn deliver(&mut self, message: Incoming) -> BoxFuture<'_, Result<(), Refusal>> {
        async {
            if let Some(refusal) = &self.refusing {
                return Err(refusal.clone());
            }
            if let Some(gate) = &self.gate {
                gate.acquire().await.unwrap().forget();
            }
            if let (Some(taken), Incoming::Rows(batch)) = (&self.taken, &message) {
                taken.fetch_add(batch.heap_bytes, Relaxed);
            }
            // The test may have ended already.
            let _ = self.events.send(Event::Came(self.channel, message));
            Ok(())
        }
        .boxed()
    }

    fn row_cost_ns(&self) -> u32 {
        self.row_cost_ns.load(Relaxed)
    }
}

impl Drop for FakeInbound {
    fn drop(&mut self) {
        let _ = self.events.send(Event::Dropped(self.channel));
    }
}

/// A running fake slot, and its events.
pub struct Slot {
    pub fake: Arc<FakeAcceptor>,
    pub address: SocketAddr,
    events: mpsc::UnboundedReceiver<Event>,
    serving: tokio::task::JoinHandle<()>,
}

impl Slot {
    /// Starts a slot that accepts everything at once.
    pub async fn start() -> Self {
        Self::with(Security::Plain, Settings::DEFAULT).await
    }

    pub async fn with(security: Security, settings: Settings) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        Self::on(listener, security, settings)
    }

    pub fn on(listener: TcpListener, security: Security, settings: Settings) -> Self {
        let (sender, events) = mpsc::unbounded_channel();
        let fake = Arc::new(FakeAcceptor {
            events: sender,
            gates: [(); 2].map(|()| Arc::new(Semaphore::new(Semaphore::MAX_PERMITS))),
            taken: Default::default(),
            row_cost_ns: Arc::default(),
            closed: Mutex::new(None),
            refusing: Mutex::new(None),
            given: Mutex::default(),
        });
        let address = listener.local_addr().unwrap();
        let routes = services(fake.clone(), security.clone());
        let serving = tokio::spawn(serve(listener, security, settings, routes, std::future::pending()));
        Self { fake, address, events, serving }
    }

    /// Waits for the next event.
    pub async fn event(&mut self) -> Event {
        soon(self.events.recv()).await.unwrap()
    }

    /// Waits for the next event, which must be a message on this channel.
    pub async fn comes(&mut self, channel: Channel) -> Incoming {
        match self.event().await {
            Event::Came(on, message) if on == channel => message,
            other => panic!("{other:?}"),
        }
    }

    /// Discards messages until the channel's receiving end is dropped.
    pub async fn dropped(&mut self, channel: Channel) {
        while !matches!(self.event().await, Event::Dropped(it) if it == channel) {}
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

pub fn transport() -> GrpcTransport {
    GrpcTransport::new(Settings::DEFAULT, Security::Plain, Handle::current())
}

pub async fn connect(address: SocketAddr) -> Arc<dyn Connection> {
    try_connect(&transport(), address).await.unwrap().0
}

pub async fn try_connect(transport: &GrpcTransport, address: SocketAddr) -> Result<Dialled, ConnectError> {
    soon(transport.connect(&address.to_string(), &hello(), false)).await
}

pub async fn open(connection: &Arc<dyn Connection>, channel: Channel) -> Box<dyn Outbound> {
    soon(connection.open(channel)).await.unwrap()
}

/// Returns `count` rows, each with one value of `bytes` bytes.
pub fn rows(count: u32, bytes: usize) -> Batch {
    let payload: squall_types::Bytes = vec![7; bytes].into();
    let values = vec![Value::Bytes(payload); count as usize];
    Batch { width: 1, rows: count, values, heap_bytes: bytes * count as usize, ..Batch::default() }
}

pub async fn send(outbound: &mut Box<dyn Outbound>, batch: &Batch) {
    soon(outbound.send(Outgoing::Rows(batch))).await.unwrap();
}
