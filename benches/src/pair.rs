//! Runs a topology in two slots of this process, which communicate over gRPC like separate processes.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use squall::{Monitor, Options, Program};
use squall_host::grpc::{GrpcTransport, Security, Settings, serve, services};
use squall_runtime::{Membership, Slot};
use squall_types::TaskId;
use squall_types::cluster::{AssignmentVersion, ClusterId, ExecutorId, Peer, Placement, SlotId, SlotIncarnation};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::error::Error;
use crate::harness::runtime;
use crate::meter::cpu_seconds;
use crate::tally::Tally;

const WARM_UP: Duration = Duration::from_secs(1);
const PATIENCE: Duration = Duration::from_secs(60);

type Hosting = JoinHandle<Result<(), Error>>;

/// Two slots that run one topology. Each has one thread for its lanes and one for its connections.
pub struct Pair {
    hosts: Vec<Hosting>,
    monitors: Vec<Monitor>,
    tally: Tally,
    stop: CancellationToken,
}

/// A measurement of one component.
pub struct Window {
    /// The millions of rows processed.
    pub millions: f64,
    /// The elapsed seconds.
    pub seconds: f64,
    /// The CPU seconds used.
    pub cpu_s: f64,
}

impl Pair {
    /// Starts both slots. `tasks` lists the tasks of each.
    ///
    /// # Errors
    /// Fails if a slot does not start.
    pub fn start(
        program: impl Fn() -> Result<Program, Error>,
        tasks: [&[u16]; 2],
        tally: &Tally,
    ) -> Result<Self, Error> {
        let bind = || TcpListener::bind("127.0.0.1:0").map_err(Error::Thread);
        let listeners = [bind()?, bind()?];
        let placement = placement(&listeners, tasks)?;
        let mut pair =
            Self { hosts: Vec::new(), monitors: Vec::new(), tally: tally.clone(), stop: CancellationToken::new() };
        for (number, listener) in (0..).zip(listeners) {
            let (host, monitor) = start(number, program()?, placement.clone(), listener, pair.stop.clone())?;
            pair.hosts.push(host);
            pair.monitors.push(monitor.blocking_recv().map_err(|_| Error::Shape("a slot didn't start"))?);
        }
        Ok(pair)
    }

    /// Waits for the warm-up, and then measures a component across both slots for `seconds`.
    ///
    /// # Errors
    /// Fails if the CPU time cannot be read.
    pub fn measure(&self, component: &str, seconds: f64) -> Result<Window, Error> {
        let executed = |monitor: &Monitor| monitor.snapshot().component(component).map_or(0, |it| it.total.executed);
        let executed = || self.monitors.iter().map(executed).sum::<u64>();
        std::thread::sleep(WARM_UP);
        let (before, cpu_s, begun) = (executed(), cpu_seconds()?, Instant::now());
        std::thread::sleep(Duration::from_secs_f64(seconds));
        let (millions, cpu_s) = ((executed() - before) as f64 / 1e6, cpu_seconds()? - cpu_s);
        Ok(Window { millions, seconds: begun.elapsed().as_secs_f64(), cpu_s })
    }

    /// Stops the spouts, waits for the topology to finish, and checks that every row was delivered.
    ///
    /// # Errors
    /// Fails if a row is missing or not acked.
    pub fn finish(self, what: &'static str) -> Result<(), Error> {
        self.tally.stop();
        let until = Instant::now() + PATIENCE;
        // Until a spout reports its total, both counts are 0 and would match.
        while (!self.tally.has_sent() || self.tally.check(what).is_err()) && Instant::now() < until {
            std::thread::sleep(Duration::from_millis(10));
        }
        self.stop.cancel();
        for host in self.hosts {
            host.join().expect("a host doesn't panic")?;
        }
        self.tally.check(what)
    }
}

fn slot(number: u16) -> Result<SlotId, Error> {
    let worker = "bench".parse().map_err(|_| Error::Shape("the worker's name isn't legal"))?;
    Ok(SlotId { worker, number })
}

/// Returns the address and the tasks of each slot.
fn placement(listeners: &[TcpListener; 2], tasks: [&[u16]; 2]) -> Result<Placement, Error> {
    let mut slots = BTreeMap::new();
    for ((number, listener), tasks) in (0..).zip(listeners).zip(tasks) {
        let executor = |task: &u16| ExecutorId { first: TaskId::new(*task), last: TaskId::new(*task) };
        let peer = Peer {
            executors: tasks.iter().map(executor).collect(),
            zone: String::new(),
            incarnation: Some(SlotIncarnation::new(1)),
            address: Some(listener.local_addr().map_err(Error::Thread)?.to_string()),
        };
        slots.insert(slot(number)?, peer);
    }
    Ok(Placement::new(AssignmentVersion::new(1), slots))
}

/// Runs a slot until it is stopped, and passes its monitor to the caller.
async fn host(
    program: Program,
    membership: impl FnOnce() -> Result<Membership, Error>,
    listener: TcpListener,
    running: oneshot::Sender<Monitor>,
    stop: CancellationToken,
) -> Result<(), Error> {
    let slot = Slot::join(&program, &Options { cores: 1, ..Options::default() }, membership()?).await?;
    let acceptor = slot.acceptor().ok_or(Error::Shape("a slot among others lets nobody in"))?;
    listener.set_nonblocking(true).map_err(Error::Thread)?;
    let listener = tokio::net::TcpListener::from_std(listener).map_err(Error::Thread)?;
    slot.activate();
    // The receiver is gone only if the benchmark has already failed.
    let _ = running.send(slot.monitor());
    serve(listener, Security::Plain, Settings::DEFAULT, services(acceptor, Security::Plain), stop.cancelled()).await;
    slot.kill().await;
    Ok(())
}

/// Starts a slot on its own thread.
fn start(
    number: u16,
    program: Program,
    placement: Placement,
    listener: TcpListener,
    stop: CancellationToken,
) -> Result<(Hosting, oneshot::Receiver<Monitor>), Error> {
    let (own, runtime) = (slot(number)?, runtime()?);
    let (running, ran) = oneshot::channel();
    let membership = move || {
        Ok(Membership {
            cluster: ClusterId::new(1).ok_or(Error::Shape("no cluster has this id"))?,
            topology: "pair".parse().map_err(|_| Error::Shape("the topology's name isn't legal"))?,
            own,
            incarnation: SlotIncarnation::new(1),
            placement,
            transport: std::sync::Arc::new(GrpcTransport::new(Settings::DEFAULT, Security::Plain, Handle::current())),
        })
    };
    let work = move || runtime.block_on(host(program, membership, listener, running, stop));
    let thread = std::thread::Builder::new().name(format!("host-{number}")).spawn(work).map_err(Error::Thread)?;
    Ok((thread, ran))
}
