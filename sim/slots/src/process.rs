//! A simulated slot process: the production slot controller without sockets. It takes commands and reports its status.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use squall_host::{ControllerChange, Part, Setup, SlotController, Wanted};
use squall_proto::{internal, v1};
use squall_runtime::{Membership, Options, Slot, SlotActivity};
use squall_types::cluster::{
    AssignmentVersion, BlobId, ExecutorId, Placement, SlotId, SlotIncarnation, TopologyVersion,
};
use squall_types::{TaskId, Timestamp};
use squall_worker::core::{Identity, Orders, PartKind};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::checkpoints::{self, Audit};
use crate::lines::Lines;
use crate::operator::Flaw;
use crate::oracle::{Oracle, Process as Number};
use crate::topology::{Reporter, program};

/// A command to a process.
#[derive(Clone, Debug)]
pub enum ProcessCommand {
    /// Applies this desired state.
    Order(Box<Orders>),
    /// Stop, after at most this much time for the tuples in flight.
    Stop(Duration),
    /// End the spouts.
    EndSpouts,
    /// Make one task panic. The number selects it.
    KillTask(u64),
}

/// The observable state of a process.
#[derive(Clone, Debug, Default)]
pub struct ProcessStatus {
    pub identity: Option<Identity>,
    /// The process's latest heartbeat.
    pub beat: Option<internal::Beat>,
    /// The topology version and assignment that the process runs.
    pub version: Option<(TopologyVersion, AssignmentVersion)>,
    pub executors: BTreeSet<ExecutorId>,
    pub activity: Option<SlotActivity>,
    /// The coordinator's statistics, if the topology has checkpoints.
    pub checkpoints: Option<v1::CheckpointStats>,
    /// The number of rows that the process has counted as lost before sending them.
    pub rows_lost: u64,
    /// Whether the process has exited by itself.
    pub ended: bool,
    /// The error from a command that failed.
    pub failure: Option<String>,
}

impl ProcessStatus {
    /// Returns `true` if the process is running the topology.
    pub fn runs(&self) -> bool {
        self.version.is_some() && !self.ended
    }
}

/// The inputs for starting a process.
pub struct Parts {
    pub slot: SlotId,
    pub incarnation: SlotIncarnation,
    pub package: BlobId,
    pub oracle: Oracle,
    pub audit: Option<Audit>,
    pub lines: Lines,
    pub seed: u64,
    /// The wall time and the instant at the start of the simulation.
    pub epoch: (Timestamp, Instant),
}

/// The latest metrics of a process, until its daemon takes them.
type UnsentStats = Rc<RefCell<Option<v1::SlotStats>>>;

/// A simulated slot process.
pub struct Process {
    pub number: Number,
    pub incarnation: SlotIncarnation,
    pub address: String,
    /// Whether the process is hung: still running, but cut off from everything.
    pub hung: bool,
    oracle: Oracle,
    lines: Lines,
    commands: mpsc::UnboundedSender<ProcessCommand>,
    seen: Rc<RefCell<ProcessStatus>>,
    stats: UnsentStats,
    task: JoinHandle<()>,
}

impl Process {
    /// Starts a process, which waits for its desired state.
    pub fn start(parts: Parts) -> Self {
        let number = parts.oracle.begins();
        let address = format!("{}-{}:1", parts.slot.worker, parts.slot.number);
        let (commands, orders) = mpsc::unbounded_channel();
        let seen = Rc::new(RefCell::new(ProcessStatus::default()));
        let (oracle, lines, incarnation) = (parts.oracle.clone(), parts.lines.clone(), parts.incarnation);
        let controller = SlotController::default();
        let stats = UnsentStats::default();
        let host = Host {
            parts,
            number,
            address: address.clone(),
            seen: seen.clone(),
            stats: stats.clone(),
            controller,
            spouts_end: false,
        };
        let task = tokio::task::spawn_local(host.run(orders));
        Self { number, incarnation, address, hung: false, oracle, lines, commands, seen, stats, task }
    }

    /// Sends a command. A process that has exited ignores it.
    pub fn send_command(&self, command: ProcessCommand) {
        let _ = self.commands.send(command);
    }

    /// Returns the metrics that the process has produced since the last call. Only one with checkpoints has any.
    pub fn take_stats(&self) -> Option<v1::SlotStats> {
        self.stats.take().filter(|_| !self.hung)
    }

    pub fn seen(&self) -> ProcessStatus {
        self.seen.borrow().clone()
    }
}

impl Drop for Process {
    /// Kills the process.
    fn drop(&mut self) {
        self.task.abort();
        self.oracle.gone(self.number);
        self.lines.vanish(&self.address, self.number);
    }
}

struct Host {
    parts: Parts,
    number: Number,
    address: String,
    seen: Rc<RefCell<ProcessStatus>>,
    stats: UnsentStats,
    controller: SlotController,
    /// Whether to end the spouts as soon as they have started.
    spouts_end: bool,
}

impl Host {
    async fn run(mut self, mut orders: mpsc::UnboundedReceiver<ProcessCommand>) {
        let mut sample_times = tokio::time::interval(Duration::from_millis(20));
        let mut reports = tokio::time::interval(Duration::from_secs(1));
        loop {
            let over = tokio::select! {
                biased;
                next_event = self.controller.next() => match self.controller.take(next_event) {
                    Ok(Some(ControllerChange::Runs { acceptor, .. })) => {
                        acceptor.into_iter().for_each(|listener| self.lines().listen(&self.address, self.number, listener));
                        false
                    }
                    Ok(Some(ControllerChange::Ended(_))) => true,
                    Ok(None) => false,
                    Err(error) => {
                        self.seen.borrow_mut().failure = Some(error.to_string());
                        true
                    }
                },
                command = orders.recv() => match command {
                    Some(command) => self.take(command),
                    None => return,
                },
                _ = sample_times.tick() => false,
                _ = reports.tick() => {
                    let stats = self.controller.generation_stats();
                    self.seen.borrow_mut().checkpoints = stats.as_ref().and_then(|it| it.checkpoints.clone());
                    self.stats.replace(stats);
                    false
                }
            };
            self.publish_activity();
            if over {
                self.seen.borrow_mut().ended = true;
                return;
            }
        }
    }

    const fn lines(&self) -> &Lines {
        &self.parts.lines
    }

    /// Handles a command, and returns `true` if the process must exit.
    fn take(&mut self, command: ProcessCommand) -> bool {
        match command {
            ProcessCommand::Order(_) if Flaw::of(self.parts.package) == Some(Flaw::Crashes) => return true,
            ProcessCommand::Order(orders) => self.apply_orders(*orders),
            ProcessCommand::EndSpouts => self.spouts_end = true,
            ProcessCommand::KillTask(which) => self.kill_task(which),
            ProcessCommand::Stop(drain) => return self.controller.stop(drain).is_some(),
        }
        false
    }

    fn apply_orders(&mut self, orders: Orders) {
        let Orders { identity, wanted, .. } = orders;
        let part = wanted.upgrade.map(|part| match part.kind {
            PartKind::Close => Part::Close(part.step),
            PartKind::Keep => Part::Keep(part.step),
            PartKind::Rest => Part::Rest(part.step),
            PartKind::Take => {
                let source_slots = part.others.into_iter().map(|(slot, address)| (slot, address.unwrap_or_default()));
                Part::Take(part.step, source_slots.collect())
            }
        });
        let placement = wanted.placement;
        self.parts.oracle.set_version(self.number, identity.program.version);
        let (description, is_first) = (wanted.description, self.controller.waits());
        let wanted = Wanted { placement: placement.clone(), active: wanted.active, part };
        let begins = self.controller.want(wanted.clone());
        if let Some(audit) = &self.parts.audit {
            if is_first {
                let (options, membership) = self.membership(&identity, placement.clone());
                let program = checkpoints::program(audit, &self.parts.slot, &description, Flaw::of(self.parts.package));
                let (address, version) = (self.address.clone(), identity.program.version);
                let fingerprint = format!("{version}:{}", identity.program.shape);
                let setup = Setup { program, options, membership, address, version, fingerprint };
                let acceptor = self.controller.begin_generations(setup, wanted);
                self.lines().listen(&self.address, self.number, acceptor);
            }
            let mut seen = self.seen.borrow_mut();
            seen.version = Some((identity.program.version, placement.version));
            seen.executors.clone_from(&identity.program.executors);
        } else if begins {
            let (options, membership) = self.membership(&identity, placement.clone());
            let program = program(&Reporter { oracle: self.parts.oracle.clone(), process: self.number });
            self.controller.begin(placement, async move { Slot::join(&program, &options, membership).await });
        }
        self.seen.borrow_mut().identity = Some(identity);
    }

    fn membership(&self, identity: &Identity, placement: Placement) -> (Options, Membership) {
        let Parts { slot, incarnation, lines, seed, epoch, .. } = &self.parts;
        let elapsed = i64::try_from(epoch.1.elapsed().as_micros()).unwrap_or(i64::MAX);
        let options = Options {
            cores: 1,
            one_thread: true,
            active: false,
            seed: Some(*seed),
            epoch: Some(Timestamp::from_micros(epoch.0.micros() + elapsed)),
            bound: squall_runtime::inbox::Bound { rows: 64, ..squall_runtime::inbox::Bound::DEFAULT },
            ..Options::default()
        };
        let membership = Membership {
            cluster: identity.cluster,
            topology: identity.program.topology.clone(),
            own: slot.clone(),
            incarnation: *incarnation,
            placement,
            transport: lines.transport(&self.address),
        };
        (options, membership)
    }

    fn publish_activity(&mut self) {
        let beat = self.controller.next_beat();
        let mut seen = self.seen.borrow_mut();
        // The process reports its address only once it accepts connections.
        let address = if self.controller.slot().is_some() || seen.version.is_some() {
            self.address.clone()
        } else {
            String::new()
        };
        seen.beat = beat.map(|beat| internal::Beat { address, ..beat });
        let (Some(slot), Some(placement)) = (self.controller.slot(), self.controller.placement()) else { return };
        if std::mem::take(&mut self.spouts_end) {
            slot.end_spouts();
        }
        let program = seen.identity.as_ref().map(|identity| identity.program.version);
        seen.version = program.map(|program| (program, placement.version));
        let own = placement.slots.get(&self.parts.slot);
        seen.executors = own.map_or_default(|peer| peer.executors.clone());
        seen.activity = Some(slot.look());
        seen.rows_lost = slot.traffic().rows_lost;
    }

    fn kill_task(&self, which: u64) {
        let Some(slot) = self.controller.slot() else { return };
        let tasks: Vec<TaskId> = self.seen.borrow().executors.iter().flat_map(|it| it.tasks()).collect();
        if let Some(task) = usize::try_from(which % tasks.len().max(1) as u64).ok().and_then(|it| tasks.get(it)) {
            slot.kill_task(*task);
        }
    }
}
