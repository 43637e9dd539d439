//! Measures the leader's CPU use while many workers report to it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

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
}

/// A thousand workers, few of whose slots are used.
pub const THOUSAND: Load = Load { workers: 1_000, slots: 4, topologies: 200, counts: false };
/// Two hundred workers with two thousand slots, all of which are in use and report metrics.
pub const SLOTS: Load = Load { workers: 200, slots: 10, topologies: 1_000, counts: true };

const BEAT: Duration = Duration::from_millis(500);
/// The time without a new command after which the leader has settled.
const QUIET: Duration = Duration::from_secs(3);
const MAX_QUIET_CHECKS: usize = 40;

/// Reports the leader's CPU use while each worker sends heartbeats and slot reports over its own connection.
///
/// # Errors
/// Fails if a worker's stream ends, or a response is missing.
pub fn run(load: Load, seconds: f64) -> Result<Figures, Error> {
    block_on(async {
        let cluster = start().await?;
        let leader = cluster.leader_of(&[0, 1, 2]).await;
        let answers = watch::Sender::new(0_u64);
        let slots = Arc::new(AtomicU64::new(0));
        let mut running = attach(load, &cluster, leader, &answers, &slots).await?;
        submit(&cluster, 0..load.topologies).await?;
        settle(&cluster, leader).await?;

        let pid = cluster.pid(leader).to_string();
        let (cpu, own, beats) = (cpu_seconds_of(&pid)?, cpu_seconds()?, *answers.borrow());
        tokio::select! {
            () = tokio::time::sleep(Duration::from_secs_f64(seconds)) => {}
            ended = running.join_next() => return Err(ended.map_or(Error::Shape("no worker"), why)),
        }
        let (cpu, own, beats) = (cpu_seconds_of(&pid)? - cpu, cpu_seconds()? - own, *answers.borrow() - beats);
        let rate = beats as f64 / seconds;
        if rate < 0.95 * load.workers as f64 / BEAT.as_secs_f64() {
            return Err(Error::Shape("not every beat was answered"));
        }
        Ok(figures([
            ("cpu_percent", 100.0 * cpu / seconds),
            ("rss_mb", rss_mb_of(&pid)?),
            ("beats_s", rate),
            ("slots", slots.load(Ordering::Relaxed) as f64),
            ("workers_cores", own / seconds),
        ]))
    })
}

/// Waits until the leader has placed all topologies, and recorded the process and address of each slot.
async fn settle(cluster: &Cluster, leader: usize) -> Result<(), Error> {
    let mut last = None;
    for _ in 0..MAX_QUIET_CHECKS {
        let masters = cluster.masters(leader).await.map_err(|_| Error::Shape("the leader does not answer"))?;
        if last.replace(masters.revision) == Some(masters.revision) {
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
    slots: &Arc<AtomicU64>,
) -> Result<JoinSet<Status>, Error> {
    let mut running = JoinSet::new();
    for first in (0..load.workers).step_by(AT_ONCE) {
        let mut coming = JoinSet::new();
        for number in first..load.workers.min(first + AT_ONCE) {
            coming.spawn(Worker::attach(load, connection(cluster, leader), number, Arc::clone(slots)));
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
    /// The total number of slots that the workers run.
    slots: Arc<AtomicU64>,
}

impl Worker {
    async fn attach(load: Load, channel: Channel, number: usize, slots: Arc<AtomicU64>) -> Result<Self, Box<Status>> {
        let (up, upward) = mpsc::channel(8);
        let hello = Hello {
            name: worker(number),
            incarnation: 1,
            zone: format!("zone-{}", number % 3),
            address: format!("worker-{number:04}:7500"),
            slots: load.slots,
            capacity: Some(Resources { cpu_percent: 800, memory_mib: 16_384 }),
            ..Hello::default()
        };
        let gone = |_| Box::new(Status::unavailable("the stream has ended"));
        up.send(said(Up::Hello(hello))).await.map_err(gone)?;
        let down = WorkerLinkClient::new(channel).link(ReceiverStream::new(upward)).await.map_err(Box::new)?;
        Ok(Self { up, down: down.into_inner(), load, number, reports: Vec::new(), revision: 0, slots })
    }

    /// Sends heartbeats until the stream ends, which is not expected to happen.
    async fn run(mut self, answers: watch::Sender<u64>) -> Status {
        // Stagger the workers, so that the load is steady and not a burst.
        let offset = BEAT.mul_f64(self.number as f64 / self.load.workers as f64);
        let mut beats = interval_at(Instant::now() + offset, BEAT);
        beats.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut number = 0;
        loop {
            tokio::select! {
                _ = beats.tick() => {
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

    /// Reports the metrics of each slot.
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
                self.revision = desired.revision;
                self.slots.fetch_sub(self.reports.len() as u64, Ordering::Relaxed);
                self.reports = desired.slots.iter().map(|slot| self.report(slot)).collect();
                self.slots.fetch_add(self.reports.len() as u64, Ordering::Relaxed);
            }
            Down::Welcome(_) | Down::Probe(_) | Down::ServerProbe(_) => {}
        }
    }

    fn report(&self, slot: &v1::DesiredSlot) -> SlotReport {
        SlotReport {
            number: slot.number,
            topology: slot.topology.clone(),
            assignment_version: slot.assignment_version,
            incarnation: 1,
            state: SlotState::Running.into(),
            address: format!("worker-{:04}:{}", self.number, 7_600 + slot.number),
            text: String::new(),
            ..SlotReport::default()
        }
    }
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
