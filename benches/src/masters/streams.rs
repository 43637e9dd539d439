//! Measures the leader's CPU use while many workers report to it.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use squall_proto::internal::store_client::StoreClient;
use squall_proto::v1::master_message::Kind as Down;
use squall_proto::v1::worker_link_client::WorkerLinkClient;
use squall_proto::v1::worker_message::Kind as Up;
use squall_proto::v1::{
    self, ComponentStats, Heartbeat, Hello, Resources, SlotReport, SlotState, SlotStats, Spread, WorkerMessage,
};
use squall_tests::Cluster;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::transport::Channel;

use super::checkpoints::Coordinator;
use super::{AT_ONCE, block_on, connection, start, submit};
use crate::error::Error;
use crate::harness::{Figures, figures};
use crate::meter::{cpu_seconds, cpu_seconds_of, rss_mb_of};

/// The size of the simulated cluster.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    workers: usize,
    /// The number of slots on each worker.
    slots: u32,
    /// The number of topologies, each with three slots.
    topologies: usize,
    /// Whether each slot reports its metrics once per second.
    counts: bool,
    /// Whether each topology has one slot instead, which takes checkpoints. A tenth of the workers then die at the end.
    checkpoints: bool,
}

/// The counts of all simulated workers.
#[derive(Default)]
pub(super) struct Totals {
    /// The slots that run now.
    slots: AtomicU64,
    pub checkpoints: AtomicU64,
    /// The requests of checkpoints that have failed.
    pub failures: AtomicU64,
    /// Whether the pipelines have begun to take checkpoints.
    is_active: AtomicBool,
    /// Whether every tenth worker must die.
    decimates: AtomicBool,
}

/// A thousand workers, few of whose slots are used.
pub const THOUSAND: Load = Load { workers: 1_000, slots: 4, topologies: 200, counts: false, checkpoints: false };
/// Two hundred workers with two thousand slots, all of which are in use and report metrics.
pub const SLOTS: Load = Load { workers: 200, slots: 10, topologies: 1_000, counts: true, checkpoints: false };
/// A thousand workers with five thousand pipelines that always have changes.
pub const PIPELINES: Load = Load { workers: 1_000, slots: 8, topologies: 5_000, counts: false, checkpoints: true };

const BEAT: Duration = Duration::from_millis(500);
/// The time without a new command after which the leader has settled.
const QUIET: Duration = Duration::from_secs(3);
const MAX_QUIET_CHECKS: usize = 40;
/// The time over which the pipelines begin to take checkpoints.
const RAMP: Duration = Duration::from_secs(20);

/// Reports the leader's CPU use while each worker sends heartbeats and slot reports over its own connection.
///
/// # Errors
/// Fails if a worker's stream ends, or a response is missing.
pub fn run(load: Load, seconds: f64) -> Result<Figures, Error> {
    block_on(async {
        let cluster = start().await?;
        let leader = cluster.leader_of(&[0, 1, 2]).await;
        let answers = watch::Sender::new(0_u64);
        let totals = Arc::new(Totals::default());
        let mut running = attach(load, &cluster, leader, &answers, &totals).await?;
        submit(&cluster, 0..load.topologies, load.checkpoints.into()).await?;
        settle(&cluster, leader).await?;
        if load.checkpoints {
            totals.is_active.store(true, Ordering::Relaxed);
            tokio::time::sleep(2 * RAMP).await;
        }

        let pid = cluster.pid(leader).to_string();
        let (cpu, own, beats) = (cpu_seconds_of(&pid)?, cpu_seconds()?, *answers.borrow());
        let first_revision = revision(&cluster, leader).await?;
        let first_checkpoints = totals.checkpoints.load(Ordering::Relaxed);
        tokio::select! {
            () = tokio::time::sleep(Duration::from_secs_f64(seconds)) => {}
            ended = running.join_next() => return Err(ended.map_or(Error::Shape("no worker"), why)),
        }
        let (cpu, own, beats) = (cpu_seconds_of(&pid)? - cpu, cpu_seconds()? - own, *answers.borrow() - beats);
        let rate = beats as f64 / seconds;
        if rate < 0.95 * load.workers as f64 / BEAT.as_secs_f64() {
            return Err(Error::Shape("not every beat was answered"));
        }

        let mut found = figures([
            ("cpu_percent", 100.0 * cpu / seconds),
            ("rss_mb", rss_mb_of(&pid)?),
            ("beats_s", rate),
            ("slots", totals.slots.load(Ordering::Relaxed) as f64),
            ("workers_cores", own / seconds),
        ]);
        if load.checkpoints {
            let checkpoints = totals.checkpoints.load(Ordering::Relaxed) - first_checkpoints;
            found.extend(figures([
                ("checkpoints_s", checkpoints as f64 / seconds),
                ("commands_s", (revision(&cluster, leader).await? - first_revision) as f64 / seconds),
                ("failures", totals.failures.load(Ordering::Relaxed) as f64),
                ("replaced_s", decimate(load, &totals, &mut running).await?.as_secs_f64()),
            ]));
        }
        Ok(found)
    })
}

async fn revision(cluster: &Cluster, leader: usize) -> Result<u64, Error> {
    Ok(cluster.masters(leader).await.map_err(|_| Error::Shape("the leader does not answer"))?.revision)
}

/// Ends a tenth of the workers, and returns the time until the others run their slots.
async fn decimate(load: Load, totals: &Totals, running: &mut JoinSet<Status>) -> Result<Duration, Error> {
    let slots = totals.slots.load(Ordering::Relaxed);
    let began = Instant::now();
    totals.decimates.store(true, Ordering::Relaxed);
    for _ in 0..load.workers / 10 {
        running.join_next().await;
    }

    while totals.slots.load(Ordering::Relaxed) < slots {
        if began.elapsed() > QUIET * MAX_QUIET_CHECKS as u32 {
            return Err(Error::Shape("the slots of the dead workers were not replaced"));
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(began.elapsed())
}

/// Waits until the leader has placed all topologies, and recorded the process and address of each slot.
async fn settle(cluster: &Cluster, leader: usize) -> Result<(), Error> {
    let mut last = None;
    for _ in 0..MAX_QUIET_CHECKS {
        let revision = revision(cluster, leader).await?;
        if last.replace(revision) == Some(revision) {
            return Ok(());
        }

        tokio::time::sleep(QUIET).await;
    }

    Err(Error::Shape("the leader keeps committing commands"))
}

fn why(ended: Result<Status, tokio::task::JoinError>) -> Error {
    ended.map_or(Error::Shape("a worker panicked"), |status| Box::new(status).into())
}

/// Connects all workers to the leader, a few at a time.
async fn attach(
    load: Load,
    cluster: &Cluster,
    leader: usize,
    answers: &watch::Sender<u64>,
    totals: &Arc<Totals>,
) -> Result<JoinSet<Status>, Error> {
    let mut running = JoinSet::new();
    for first in (0..load.workers).step_by(AT_ONCE) {
        let mut coming = JoinSet::new();
        for number in first..load.workers.min(first + AT_ONCE) {
            coming.spawn(Worker::attach(load, connection(cluster, leader), number, Arc::clone(totals)));
        }
        while let Some(worker) = coming.join_next().await {
            let worker = worker.map_err(|_| Error::Shape("a worker panicked"))??;
            running.spawn(worker.run(answers.clone()));
        }
    }
    Ok(running)
}

/// A simulated worker, which applies each desired state immediately.
struct Worker {
    up: mpsc::Sender<WorkerMessage>,
    down: tonic::Streaming<v1::MasterMessage>,
    load: Load,
    number: usize,
    reports: Vec<SlotReport>,
    /// The revision of the latest desired state.
    revision: u64,
    totals: Arc<Totals>,
    channel: Channel,
    /// The coordinators that have not started yet.
    waiting: Vec<Coordinator>,
    coordinators: JoinSet<()>,
}

impl Worker {
    async fn attach(load: Load, channel: Channel, number: usize, totals: Arc<Totals>) -> Result<Self, Box<Status>> {
        let (up, upward) = mpsc::channel(8);
        let hello = Hello {
            name: worker(number),
            incarnation: 1,
            zone: format!("zone-{}", number % 3),
            address: address(number, 7_500),
            slots: load.slots,
            capacity: Some(Resources { cpu_percent: 800, memory_mib: 16_384 }),
            slot_level: squall_proto::slot::LEVEL,
            ..Hello::default()
        };
        let gone = |_| Box::new(Status::unavailable("the stream has ended"));
        up.send(said(Up::Hello(hello))).await.map_err(gone)?;
        let down = WorkerLinkClient::new(channel.clone()).link(ReceiverStream::new(upward)).await.map_err(Box::new)?;
        Ok(Self {
            up,
            down: down.into_inner(),
            load,
            number,
            reports: Vec::new(),
            revision: 0,
            totals,
            channel,
            waiting: Vec::new(),
            coordinators: JoinSet::new(),
        })
    }

    /// Sends heartbeats until the worker must die, or the stream ends unexpectedly.
    async fn run(mut self, answers: watch::Sender<u64>) -> Status {
        // Stagger the workers, so that the load is steady and not a burst.
        let offset = BEAT.mul_f64(self.number as f64 / self.load.workers as f64);
        let mut beats = interval_at(Instant::now() + offset, BEAT);
        beats.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut number = 0;
        loop {
            tokio::select! {
                _ = beats.tick() => {
                    if self.totals.decimates.load(Ordering::Relaxed) && self.number.is_multiple_of(10) {
                        self.totals.slots.fetch_sub(self.reports.len() as u64, Ordering::Relaxed);
                        return Status::cancelled("the worker has died");
                    }
                    self.start_coordinators();

                    number += 1;
                    let (reports, revision) = (self.reports.clone(), self.revision);
                    let beat = Heartbeat { number, reports, revision, ..Heartbeat::default() };
                    if self.up.send(said(Up::Heartbeat(beat))).await.is_err() {
                        return Status::unavailable("the stream has ended");
                    }
                    if self.load.counts && number.is_multiple_of(2) && self.count(number).await.is_err() {
                        return Status::unavailable("the stream has ended");
                    }
                }
                message = self.down.message() => match message {
                    Ok(Some(v1::MasterMessage { kind: Some(kind) })) => self.told(kind, &answers),
                    Ok(_) => return Status::unavailable("the stream has ended"),
                    Err(status) => return status,
                },
            }
        }
    }

    fn start_coordinators(&mut self) {
        if !self.totals.is_active.load(Ordering::Relaxed) {
            return;
        }

        for coordinator in self.waiting.drain(..) {
            let share = (RandomState::new().hash_one(0) % 10_000) as f64 / 10_000.0;
            self.coordinators.spawn(coordinator.run(RAMP.mul_f64(share)));
        }
    }

    /// Reports the metrics of each slot.
    #[expect(clippy::result_large_err, reason = "the error ends the worker")]
    async fn count(&self, number: u64) -> Result<(), mpsc::error::SendError<WorkerMessage>> {
        for report in &self.reports {
            let slot = Some(v1::Slot { worker: worker(self.number), number: report.number });
            let components = ["words", "count"].map(|name| counted(name, number)).to_vec();
            let (topology, incarnation) = (report.topology.clone(), report.incarnation);
            let stats = SlotStats {
                slot,
                incarnation,
                topology,
                at_ns: number * 500_000_000,
                components,
                ..SlotStats::default()
            };
            self.up.send(said(Up::Stats(stats))).await?;
        }
        Ok(())
    }

    fn told(&mut self, kind: Down, answers: &watch::Sender<u64>) {
        match kind {
            Down::Heartbeat(_) => {
                answers.send_if_modified(|count| {
                    *count += 1;
                    false
                });
            }
            Down::Desired(desired) => {
                for slot in &desired.slots {
                    if !self.reports.iter().any(|report| report.topology == slot.topology) {
                        self.waiting.push(Coordinator {
                            store: StoreClient::new(self.channel.clone()),
                            worker: worker(self.number),
                            topology: slot.topology.clone(),
                            store_id: slot.store_id,
                            totals: self.totals.clone(),
                        });
                    }
                }

                self.revision = desired.revision;
                self.totals.slots.fetch_sub(self.reports.len() as u64, Ordering::Relaxed);
                self.reports = desired.slots.iter().map(|slot| self.report(slot)).collect();
                self.totals.slots.fetch_add(self.reports.len() as u64, Ordering::Relaxed);
            }
            // No simulated slot listens. The leader repeats a probe whose result does not fit in the queue.
            Down::Probe(probe) => {
                let _ = self.up.try_send(said(Up::ProbeResult(v1::ProbeResult { id: probe.id, answered: false })));
            }
            Down::Welcome(_) | Down::ServerProbe(_) => {}
        }
    }

    fn report(&self, slot: &v1::DesiredSlot) -> SlotReport {
        SlotReport {
            number: slot.number,
            topology: slot.topology.clone(),
            assignment_version: slot.assignment_version,
            incarnation: 1,
            state: SlotState::Running.into(),
            address: address(self.number, 7_600 + slot.number),
            text: String::new(),
            ..SlotReport::default()
        }
    }
}

/// Returns a loopback address on which nothing listens, so that the leader's probes fail at once.
fn address(worker: usize, port: u32) -> String {
    format!("127.200.{}.{}:{port}", worker / 250, worker % 250 + 1)
}

fn worker(number: usize) -> String {
    format!("worker-{number:04}")
}

/// Returns the metrics of a component that processes 1,000 rows per second with a typical spread of latencies.
fn counted(name: &str, number: u64) -> ComponentStats {
    let rows = number * 500;
    let spread = Some(Spread { sizes: (60..84).collect(), counts: vec![rows / 24; 24] });
    ComponentStats {
        component: name.to_owned(),
        is_spout: name == "words",
        tasks: 1,
        executed: rows,
        emitted: rows,
        transferred: rows,
        acked: rows,
        busy_ns: rows * 200,
        execute: spread.clone(),
        process: spread.clone(),
        complete: spread,
        bound_rows: 4_096,
        lanes: 1,
        ..ComponentStats::default()
    }
}

fn said(kind: Up) -> WorkerMessage {
    WorkerMessage { kind: Some(kind) }
}
