//! The task that owns a host and performs its I/O.

use std::sync::Arc;

use squall_types::cluster::RaftId;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::error::StopReason;
use crate::handle::Raft;
use crate::host::{Host, Input, Output, Retention};
use crate::machine::StateMachine;
use crate::network::{Dial, Peers, RaftService};
use crate::status::{Health, Status};
use crate::store::{Contents, Queue, StorageError, Writer, Written};
use crate::ticks::Ticks;

const INPUT_QUEUE_CAPACITY: usize = 8_192;
/// The maximum number of inputs that are processed together, and therefore share one fsync.
const MAX_INPUTS_PER_TURN: usize = 1_024;

/// The parameters for starting a host.
pub struct Settings {
    /// The contents of the disk. Its identity must name a cluster.
    pub contents: Contents,
    /// The disk.
    pub writer: Writer,
    /// The address at which other masters reach this one.
    pub address: String,
    /// Opens connections to other masters.
    pub dial: Arc<dyn Dial>,
    /// The seed for election timeouts. Random in production, and reproducible in a simulation.
    pub seed: u64,
    /// The snapshot and compaction policy.
    pub retention: Retention,
    /// A bug to inject.
    #[cfg(feature = "planted")]
    pub planted: Option<crate::host::injected_bugs::InjectedBug>,
}

/// A running host.
pub struct Running<R> {
    /// The handle to the host.
    pub handle: Raft<R>,
    /// The gRPC service for the host's peers.
    pub service: RaftService<R>,
    /// Completes when the host stops: with `None` after a shutdown, otherwise with the error.
    pub ended: JoinHandle<Option<Arc<StopReason>>>,
}

/// Starts a host as a task of the current runtime.
///
/// # Errors
/// Fails if the disk's contents are invalid or cannot be applied.
pub fn start<M: StateMachine>(settings: Settings, machine: M) -> Result<Running<M::Reply>, StopReason> {
    let defect = |what: &str| StopReason::Defect { what: what.to_owned() };
    let identity = settings.contents.identity.clone().ok_or_else(|| defect("the disk has no identity"))?;
    let (id, cluster) = (identity.id, identity.cluster.ok_or_else(|| defect("the disk belongs to no cluster"))?);
    let host = Host::new(id, cluster, settings.contents, machine, settings.retention, settings.seed)?;
    #[cfg(feature = "planted")]
    let host = host.with_planted(settings.planted);
    let (inputs, waiting) = mpsc::channel(INPUT_QUEUE_CAPACITY);
    let (answers, written) = mpsc::unbounded_channel();
    let disk = settings.writer.start(answers).map_err(|error| StopReason::Storage(StorageError::Io(error)))?;
    let (status, statuses) = watch::channel(host.status());
    let (stop, stopped) = watch::channel(false);
    let peers = Peers::new(id, cluster, settings.address, settings.dial, inputs.clone());
    let shell = Shell { host, peers, disk, waiting, written, stopped, status: status.clone() };
    let service = RaftService { own_id: id, cluster, inputs: inputs.clone(), status: statuses.clone() };
    let handle = Raft { inputs, status: statuses, stop };
    let running = tokio::spawn(shell.run());
    Ok(Running { handle, service, ended: tokio::spawn(supervise(running, status)) })
}

/// Waits for the host to stop, and publishes the reason. The `raft` crate panics on a violated invariant.
async fn supervise(
    running: JoinHandle<Result<(), StopReason>>,
    status: watch::Sender<Status>,
) -> Option<Arc<StopReason>> {
    let reason = match running.await {
        Ok(Ok(())) => None,
        Ok(Err(reason)) => Some(reason),
        Err(panicked) => Some(StopReason::Defect { what: panic_message(panicked) }),
    };
    let reason = reason.map(Arc::new);
    let health = reason.clone().map_or(Health::Shutdown, Health::Stopped);
    status.send_modify(|status| status.health = health);
    reason
}

fn panic_message(panicked: tokio::task::JoinError) -> String {
    let Ok(panic) = panicked.try_into_panic() else { return "the Raft task was cancelled".to_owned() };
    let text = panic.downcast_ref::<String>().cloned();
    text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()))
        .unwrap_or_else(|| "panic without a message".to_owned())
}

struct Shell<M: StateMachine> {
    host: Host<M>,
    peers: Peers<M::Reply>,
    disk: Queue,
    waiting: mpsc::Receiver<Input<M::Reply>>,
    written: mpsc::UnboundedReceiver<Written>,
    stopped: watch::Receiver<bool>,
    status: watch::Sender<Status>,
}

impl<M: StateMachine> Shell<M> {
    async fn run(mut self) -> Result<(), StopReason> {
        let ended = self.serve().await;
        // Wait for the writer to close the disk, so that it can be reopened.
        drop(self.disk);
        while self.written.recv().await.is_some() {}
        ended
    }

    async fn serve(&mut self) -> Result<(), StopReason> {
        let mut ticks = Ticks::new(Instant::now());
        self.turn()?;
        let alarm = tokio::time::sleep_until(ticks.due());
        tokio::pin!(alarm);
        loop {
            let due = ticks.sleep_for(self.host.idle_ticks());
            if alarm.deadline() != due {
                alarm.as_mut().reset(due);
            }
            let input = tokio::select! {
                biased;
                _ = self.stopped.wait_for(|stopped| *stopped) => return Ok(()),
                written = self.written.recv() => Some(Self::durable(written)?),
                () = &mut alarm => None,
                Some(input) = self.waiting.recv() => Some(input),
            };
            for _ in 0..ticks.passed(Instant::now()) {
                self.host.step(Input::Tick);
            }
            if let Some(input) = input {
                self.host.step(input);
            }
            self.drain_inputs()?;
            self.turn()?;
        }
    }

    fn durable(written: Option<Written>) -> Result<Input<M::Reply>, StopReason> {
        let gone = || StopReason::Defect { what: "the disk writer thread has exited".to_owned() };
        Ok(Input::Written(written.ok_or_else(gone)?.map_err(StopReason::Storage)?))
    }

    fn drain_inputs(&mut self) -> Result<(), StopReason> {
        while let Ok(written) = self.written.try_recv() {
            self.host.step(Self::durable(Some(written))?);
        }
        for _ in 0..MAX_INPUTS_PER_TURN {
            let Ok(input) = self.waiting.try_recv() else { break };
            self.host.step(input);
        }
        Ok(())
    }

    /// Processes one batch of inputs, performs its I/O and publishes the status.
    fn turn(&mut self) -> Result<(), StopReason> {
        let Output { messages, batches } = self.host.turn()?;
        for (number, batch) in batches {
            self.disk.write(number, batch);
        }
        for message in messages {
            self.send(message);
        }
        let status = self.host.status();
        self.status.send_if_modified(|current| {
            let changed = has_changed(current, &status);
            *current = status;
            changed
        });
        Ok(())
    }

    fn send(&mut self, message: raft::eraftpb::Message) {
        let Some(to) = RaftId::new(message.to) else { return };
        let Some(address) = self.host.address(to).map(str::to_owned) else {
            self.host.step(Input::Unreachable(to));
            return;
        };
        let snapshot = message.get_msg_type() == raft::eraftpb::MessageType::MsgSnapshot;
        if self.peers.send(to, &address, message).is_err() {
            let lost = if snapshot { Input::SnapshotSent { to, stored: false } } else { Input::Unreachable(to) };
            self.host.step(lost);
        }
    }
}

/// Returns `true` if the status has changed in a way that watchers need to see.
fn has_changed(before: &Status, after: &Status) -> bool {
    let part =
        |status: &Status| (status.role, status.term, status.leader, status.established, status.commit, status.applied);
    part(before) != part(after) || before.members != after.members || before.progress != after.progress
}
