//! Maintains the worker's gRPC stream to the leader, through any master.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use squall_daemon::certs::{CertificateIssue, DaemonCertificate};
use squall_daemon::{Clock as _, Machine, Peers, Prober, chain};
use squall_proto::Failure;
use squall_proto::v1::master_message::Kind as Down;
use squall_proto::v1::worker_link_client::WorkerLinkClient;
use squall_proto::v1::worker_message::Kind as Up;
use squall_proto::v1::{self, MasterMessage, WorkerMessage};
use squall_types::cluster::{ClusterId, Fingerprint, WorkerIncarnation, WorkerName};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Streaming;

use crate::core::{Desired, Masters, Next};
use crate::logs::Ticket;
use crate::metrics::Metrics;
use crate::neighbours::LastSeen;
use crate::token::TokenFile;
use crate::wire;

/// How long a master may take to send its welcome message.
const WELCOME_TIMEOUT: Duration = Duration::from_millis(500);
/// The capacity of the queue to the master.
const SEND_QUEUE_CAPACITY: usize = 512;
/// The maximum number of distinct connection errors logged per outage.
const MAX_LOGGED_ERRORS: usize = 32;
/// The maximum number of concurrent probes. Further requests are left to other workers.
const MAX_PROBES: usize = 256;

/// The lowest transfer rate at which a large message may arrive before the master counts as silent.
const MIN_BYTES_PER_SECOND: u64 = 64 << 10;

/// The current status of the worker and its slots.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct WorkerStatus {
    pub hello: v1::Hello,
    pub concerns: Vec<v1::Concern>,
}

/// An event from the connection to the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LinkEvent {
    /// The leader accepted the worker's registration.
    Welcome { masters: Vec<String> },
    /// The leader sent a heartbeat.
    Beat,
    /// The leader has assigned a higher incarnation.
    Incarnation(WorkerIncarnation),
    /// The leader sent a desired state, and the names of the finished topologies.
    Desired(Desired, BTreeSet<String>),
    /// The connection failed or timed out, for this reason.
    Lost(String),
}

/// The task that maintains the stream.
pub(crate) struct Link {
    /// The worker's name.
    pub name: WorkerName,
    pub masters: Masters,
    pub descriptions: wire::Descriptions,
    /// Connections to masters.
    pub peers: Peers,
    pub token: TokenFile,
    /// Runs the probes that the leader requests.
    pub prober: Prober,
    pub status: watch::Receiver<Arc<WorkerStatus>>,
    /// The time at which each neighbour was last seen.
    pub last_seen: watch::Receiver<Arc<LastSeen>>,
    /// The latest measurement of the worker and its slots.
    pub usage: watch::Receiver<Option<v1::WorkerUsage>>,
    /// The daemon's metrics, which each heartbeat carries.
    pub metrics: Metrics,
    /// Slot metrics to forward to the leader.
    pub stats: mpsc::Receiver<v1::SlotStats>,
    pub link_events: mpsc::Sender<LinkEvent>,
    /// The ticket that the leader must present to read logs.
    pub ticket: Ticket,
    /// The worker's certificate, whose issues are reported with each heartbeat.
    pub certificate: Option<DaemonCertificate>,
    /// Cancelled when a shutdown has stopped the slots.
    pub drained: CancellationToken,
    /// Cancelled when the worker starts draining before a shutdown.
    pub retire: CancellationToken,
    /// Cancelled when the leader reports that no more work will move off the draining worker.
    pub settled: CancellationToken,
    /// Whether the worker has connected since the last connection error.
    pub was_connected: bool,
}

/// The reason a stream ended.
enum Disconnect {
    /// The worker sent its goodbye message.
    Left,
    /// The event receiver was dropped, because the daemon is exiting.
    DaemonExited,
    Lost(String),
}

impl Link {
    /// Connects and reconnects until the worker shuts down.
    pub(crate) async fn run(mut self) {
        let started_at = Instant::now();
        // Log each error once per outage, because the worker retries several times a second.
        let mut logged = BTreeSet::new();
        loop {
            match self.masters.next(started_at.elapsed()) {
                Next::NoMasters => return std::future::pending().await,
                Next::Wait(until) => sleep_until(started_at + until).await,
                Next::Try(master) => match self.connect(&master, started_at).await {
                    Disconnect::Left | Disconnect::DaemonExited => return,
                    Disconnect::Lost(why) => {
                        self.masters.failed();
                        let line = format!("{master}: {why}");
                        if std::mem::take(&mut self.was_connected) {
                            logged.clear();
                        }
                        if logged.len() < MAX_LOGGED_ERRORS && logged.insert(line.clone()) {
                            tracing::warn!("no connection to master {line}");
                        }
                        if self.link_events.send(LinkEvent::Lost(line)).await.is_err() {
                            return;
                        }
                    }
                },
            }
            if self.drained.is_cancelled() {
                return;
            }
        }
    }

    fn certificate_issues(&self) -> Vec<v1::Concern> {
        let concern = |issue: CertificateIssue| v1::Concern {
            health: if issue.is_fatal { v1::Health::Red } else { v1::Health::Amber }.into(),
            subject: format!("worker {}", self.name),
            code: issue.code.to_string(),
            cause: issue.cause,
            next_step: issue.next_step.to_owned(),
            ..v1::Concern::default()
        };
        self.certificate.iter().flat_map(|it| it.issues(Machine.now())).map(concern).collect()
    }

    async fn connect(&mut self, master: &str, started_at: Instant) -> Disconnect {
        let (up, upward) = mpsc::channel(SEND_QUEUE_CAPACITY);
        let mut hello = self.status.borrow_and_update().hello.clone();
        hello.witnessed = self.last_seen.borrow().all(Instant::now());
        let uptime_ms = u64::try_from(started_at.elapsed().as_millis()).unwrap_or(u64::MAX);
        hello.started_ms = Machine.now().get().saturating_sub(uptime_ms);
        // The queue is new, so this cannot fail.
        let _ = up.try_send(WorkerMessage { kind: Some(Up::Hello(hello)) });
        let upward = self.token.request(tokio_stream::wrappers::ReceiverStream::new(upward));
        let mut client = WorkerLinkClient::new(self.peers.channel(master));
        let opened = async {
            let mut down = client.link(upward).await.map_err(|status| reason(&status))?.into_inner();
            match down.message().await.map_err(|status| reason(&status))?.and_then(|message| message.kind) {
                Some(Down::Welcome(welcome)) => Ok((down, welcome)),
                Some(_) | None => Err("the master sent no welcome message".to_owned()),
            }
        };
        let (down, welcome) = match timeout(WELCOME_TIMEOUT, opened).await {
            Ok(Ok(opened)) => opened,
            Ok(Err(why)) => return Disconnect::Lost(why),
            Err(_) => return Disconnect::Lost("the master did not respond".to_owned()),
        };
        if welcome.next_incarnation > 0 {
            let event = LinkEvent::Incarnation(WorkerIncarnation::new(welcome.next_incarnation));
            let why = "a wrong clock made this worker's incarnation too low; reconnecting with a higher one";
            return self
                .link_events
                .send(event)
                .await
                .map_or(Disconnect::DaemonExited, |()| Disconnect::Lost(why.to_owned()));
        }
        let cluster = match welcome.cluster_id.parse::<ClusterId>() {
            Ok(cluster) => cluster,
            Err(error) => return Disconnect::Lost(error.to_string()),
        };
        tracing::info!("connected to cluster {cluster} through {master}");
        self.was_connected = true;
        self.masters.set_discovered(&welcome.masters);
        self.ticket.set(welcome.ticket.clone());
        if self.link_events.send(LinkEvent::Welcome { masters: welcome.masters }).await.is_err() {
            return Disconnect::DaemonExited;
        }
        let pause = Duration::from_millis(welcome.heartbeat_ms.clamp(10, 10_000));
        let stream =
            Stream { link: self, cluster, up, down, number: 0, transfer: Duration::ZERO, probing: JoinSet::new() };
        stream.run(pause).await
    }
}

/// A stream on which the worker has registered.
struct Stream<'a> {
    link: &'a mut Link,
    cluster: ClusterId,
    up: mpsc::Sender<WorkerMessage>,
    down: Streaming<MasterMessage>,
    number: u64,
    /// The extra time for a large message that the master has announced.
    transfer: Duration,
    probing: JoinSet<Up>,
}

impl Stream<'_> {
    async fn run(mut self, pause: Duration) -> Disconnect {
        let silence = Masters::silence().max(pause.saturating_mul(2));
        let mut beats = interval(pause);
        beats.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last_message_at = Instant::now();
        let drained = self.link.drained.clone();
        let retire = self.link.retire.clone();
        let mut is_retiring = retire.is_cancelled();
        loop {
            let disconnect = tokio::select! {
                biased;
                () = drained.cancelled() => return self.goodbye().await,
                () = retire.cancelled(), if !is_retiring => {
                    is_retiring = true;
                    self.beat()
                }
                message = self.down.message() => {
                    let disconnect = match message {
                        Ok(Some(message)) => self.receive(message).await,
                        Ok(None) => Some(Disconnect::Lost("the master closed the stream".to_owned())),
                        Err(status) => Some(Disconnect::Lost(reason(&status))),
                    };
                    // The time spent receiving a large message does not count as silence from the master.
                    last_message_at = Instant::now();
                    disconnect
                }
                Some(probed) = self.probing.join_next() => {
                    probed.ok().and_then(|result| self.send(result))
                }
                _ = beats.tick() => self.beat(),
                Ok(()) = self.link.status.changed() => self.beat(),
                Some(stats) = self.link.stats.recv() => self.send(Up::Stats(stats)),
                () = sleep_until(last_message_at + silence + self.transfer) => {
                    Some(Disconnect::Lost(format!("the master was silent for {:.1} s", silence.as_secs_f64())))
                }
            };
            match disconnect {
                None => {}
                // The daemon can finish its shutdown while a message is being passed to it.
                Some(Disconnect::DaemonExited) if drained.is_cancelled() => return self.goodbye().await,
                Some(disconnect) => return disconnect,
            }
        }
    }

    async fn receive(&mut self, message: MasterMessage) -> Option<Disconnect> {
        match message.kind? {
            Down::Desired(mut state) => {
                let finished = std::mem::take(&mut state.finished).into_iter().collect();
                match wire::desired_with(self.cluster, &self.link.name, state, &mut self.link.descriptions) {
                    Ok(desired) => {
                        self.transfer = Duration::ZERO;
                        let sent = self.link.link_events.send(LinkEvent::Desired(desired, finished)).await;
                        sent.is_err().then_some(Disconnect::DaemonExited)
                    }
                    Err(error) => Some(Disconnect::Lost(format!("cannot decode the desired state: {error}"))),
                }
            }
            Down::Probe(probe) => {
                if self.probing.len() < MAX_PROBES {
                    let prober = self.link.prober.clone();
                    self.probing.spawn(async move { Up::ProbeResult(self::probe(&prober, probe).await) });
                }
                None
            }
            Down::ServerProbe(probe) => {
                if self.probing.len() < MAX_PROBES {
                    self.probing.spawn(async move { Up::ServerProbeResult(probe_server(probe).await) });
                }
                None
            }
            Down::Heartbeat(beat) => {
                self.transfer = self.transfer.max(transfer_time(beat.next_bytes));
                if beat.settled {
                    self.link.settled.cancel();
                }
                self.link.link_events.send(LinkEvent::Beat).await.is_err().then_some(Disconnect::DaemonExited)
            }
            // The leader repeats its welcome when the masters change.
            Down::Welcome(v1::Welcome { masters, .. }) => {
                self.link.masters.set_discovered(&masters);
                self.link
                    .link_events
                    .send(LinkEvent::Welcome { masters })
                    .await
                    .is_err()
                    .then_some(Disconnect::DaemonExited)
            }
        }
    }

    fn beat(&mut self) -> Option<Disconnect> {
        self.number += 1;
        let status = self.link.status.borrow_and_update().clone();
        self.send(Up::Heartbeat(v1::Heartbeat {
            number: self.number,
            reports: status.hello.reports.clone(),
            epoch: status.hello.epoch,
            revision: status.hello.revision,
            concerns: [self.link.certificate_issues(), status.concerns.clone()].concat(),
            witnessed: self.link.last_seen.borrow().if_silent(Instant::now()),
            leaving: self.link.retire.is_cancelled(),
            now_ms: Machine.now().get(),
            usage: self.link.usage.borrow().clone(),
            release: env!("CARGO_PKG_VERSION").to_owned(),
            metrics: Some(self.link.metrics.report()),
        }))
    }

    /// Queues a message, or drops it if the queue is full. The silence timeout detects a master that has stopped
    /// reading.
    fn send(&self, kind: Up) -> Option<Disconnect> {
        match self.up.try_send(WorkerMessage { kind: Some(kind) }) {
            Ok(()) | Err(mpsc::error::TrySendError::Full(_)) => None,
            Err(mpsc::error::TrySendError::Closed(_)) => {
                Some(Disconnect::Lost("the master closed the stream".to_owned()))
            }
        }
    }

    /// Sends the goodbye message and waits briefly for its delivery.
    async fn goodbye(mut self) -> Disconnect {
        let _ = self.send(Up::Goodbye(v1::Goodbye {}));
        drop(self.up);
        let _ = timeout(WELCOME_TIMEOUT, async { while let Ok(Some(_)) = self.down.message().await {} }).await;
        Disconnect::Left
    }
}

/// Returns the time allowed for a message of this size to arrive.
fn transfer_time(bytes: u64) -> Duration {
    Duration::from_secs(bytes.min(squall_proto::MAX_RESPONSE_BYTES as u64) / MIN_BYTES_PER_SECOND)
}

async fn probe(prober: &Prober, probe: v1::Probe) -> v1::ProbeResult {
    let slot = Fingerprint::read(&probe.certificate);
    let answered = prober.answers(&probe.address, slot, Duration::from_millis(probe.timeout_ms)).await;
    v1::ProbeResult { id: probe.id, answered }
}

/// Opens a TCP connection to a topology's server, and closes it without sending data.
async fn probe_server(probe: v1::ServerProbe) -> v1::ServerProbeResult {
    let mut connected = false;
    if let Some(address) = probe.address.as_ref().and_then(v1::ServerAddress::checked) {
        let connecting = TcpStream::connect((address.host(), address.port()));
        connected = matches!(timeout(Duration::from_millis(probe.timeout_ms), connecting).await, Ok(Ok(_)));
    }
    v1::ServerProbeResult { address: probe.address, connected }
}

/// Formats a gRPC error as one line.
fn reason(status: &tonic::Status) -> String {
    match Failure::from_status(status) {
        Some(failure) => format!("{}: {}", failure.code, failure.cause),
        None => std::error::Error::source(status).map_or_else(|| status.message().to_owned(), chain),
    }
}
