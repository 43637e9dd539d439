//! A worker's stream to the leader.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use squall_proto::v1;
use squall_proto::v1::master_message::Kind as Down;
use squall_proto::v1::worker_link_client::WorkerLinkClient;
use squall_proto::v1::worker_message::Kind as Up;
use squall_tests::Rng;
use squall_types::cluster::WorkerName;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::Channel;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use super::{SILENCE, WorkerHost};
use crate::invariants::ProbeReport;
use crate::master::PORT;
use crate::network;

/// The interval between heartbeats.
const BEAT: Duration = Duration::from_millis(500);
/// The time that a master has to send its welcome.
const WELCOME: Duration = Duration::from_secs(1);
/// The pause between connection attempts.
const PAUSE: Duration = Duration::from_millis(200);

/// One daemon incarnation's connection to the masters.
pub struct Link {
    worker_host: WorkerHost,
    incarnation: u64,
    masters: Vec<Channel>,
    seeded_rng: Rng,
    beats: u64,
    /// The successful probes that were reported, each with the number of the first heartbeat sent after the report.
    reported: Rc<RefCell<Vec<(u64, ProbeReport)>>>,
}

impl Link {
    pub fn new(worker_host: WorkerHost, incarnation: u64, masters: usize, seeded_rng: Rng) -> Self {
        let channel = |place: usize| worker_host.breaks.channel(&network::address(&network::master(place), PORT));
        let masters = (0..masters).map(channel).collect();
        Self { worker_host, incarnation, masters, seeded_rng, beats: 0, reported: Rc::default() }
    }

    /// Keeps a stream open through any master, until it is dropped.
    pub async fn keep(mut self) {
        loop {
            let master = self.seeded_rng.pick(&self.masters).clone();
            self.stream(master).await;
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Runs one stream until the master stops responding.
    async fn stream(&mut self, master: Channel) -> Option<()> {
        let (up, upward) = mpsc::channel(64);
        up.send(worker_message(Up::Hello(self.worker_host.hello(self.incarnation)))).await.ok()?;
        let mut client = WorkerLinkClient::new(master);
        let linked = tokio::time::timeout(WELCOME, client.link(ReceiverStream::new(upward))).await;
        let mut down = linked.ok()?.ok()?.into_inner();
        self.reported.borrow_mut().clear();
        let mut beats = tokio::time::interval(BEAT);
        let mut probes = JoinSet::new();
        let mut silent_at = Instant::now() + SILENCE;
        loop {
            tokio::select! {
                _ = beats.tick() => {
                    self.beats += 1;
                    up.send(worker_message(Up::Heartbeat(self.worker_host.beat(self.beats)))).await.ok()?;
                }
                received = next(&mut down, silent_at) => {
                    silent_at = Instant::now() + SILENCE;
                    match received? {
                        Down::Welcome(welcome) => self.worker_host.belongs(welcome.cluster_id),
                        Down::Desired(desired) => self.worker_host.apply_desired(desired),
                        Down::Heartbeat(beat) => self.on_heartbeat(beat.number),
                        Down::Probe(probe) => drop(probes.spawn_local(ask(self.worker_host.clone(), probe))),
                        // The simulated topologies use no server.
                        Down::ServerProbe(_) => {}
                    }
                }
                Some(Ok(asked)) = probes.join_next() => self.report(&up, asked).await?,
            }
        }
    }

    /// Reports a probe's result.
    async fn report(&self, up: &mpsc::Sender<v1::WorkerMessage>, asked: ProbeOutcome) -> Option<()> {
        let ProbeOutcome { id, worker, answered } = asked;
        up.send(worker_message(Up::ProbeResult(v1::ProbeResult { id, answered: answered.is_some() }))).await.ok()?;
        let leader_term = *self.worker_host.leader_terms.borrow();
        if let (Some(worker), Some(answered), Some(term)) = (worker, answered, leader_term) {
            let probe_report = ProbeReport { worker, term, answered, known: Duration::ZERO };
            self.reported.borrow_mut().push((self.beats + 1, probe_report));
        }
        Some(())
    }

    /// Handles a heartbeat's response, which proves that all earlier messages have arrived.
    fn on_heartbeat(&self, number: u64) {
        let leader_term = *self.worker_host.leader_terms.borrow();
        let known = turmoil::sim_elapsed().unwrap_or_default();
        self.reported.borrow_mut().retain(|(beat, probe_report)| {
            let arrived = *beat <= number;
            if arrived && leader_term == Some(probe_report.term) {
                self.worker_host.record_probe(ProbeReport { known, ..probe_report.clone() });
            }
            !arrived
        });
    }
}

/// Returns the master's next message, or `None` if none arrives before `until`.
async fn next(down: &mut Streaming<v1::MasterMessage>, until: Instant) -> Option<Down> {
    let message = tokio::time::timeout_at(until, down.message()).await;
    message.ok()?.ok()??.kind
}

/// A probe's result.
struct ProbeOutcome {
    id: u64,
    worker: Option<WorkerName>,
    /// The time of the answer, if there was one.
    answered: Option<Duration>,
}

async fn ask(worker_host: WorkerHost, probe: v1::Probe) -> ProbeOutcome {
    let v1::Probe { id, address, timeout_ms, .. } = probe;
    let worker = address.split(':').next().and_then(|host| host.parse().ok());
    let mut client = HealthClient::new(worker_host.breaks.channel(&address));
    let asked = tokio::time::timeout(Duration::from_millis(timeout_ms), client.check(HealthCheckRequest::default()));
    let answered = matches!(asked.await, Ok(Ok(_)));
    ProbeOutcome { id, worker, answered: answered.then(|| turmoil::sim_elapsed().unwrap_or_default()) }
}

fn worker_message(kind: Up) -> v1::WorkerMessage {
    v1::WorkerMessage { kind: Some(kind) }
}
