//! A simulated slot process: the production slot controller without sockets. It takes commands and reports its status.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use squall_proto::{internal, v1};
use squall_runtime::host::{Part, Setup, SlotController, Turn, Wanted};
use squall_runtime::{Look, Membership, Options, Slot};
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
use crate::operator::CRASHES;
use crate::oracle::{Oracle, Process as Number};
use crate::topology::{Seat, program};

/// What a process is told.
#[derive(Clone, Debug)]
pub enum Told {
    /// What to run.
    Order(Box<Orders>),
    /// To end, and how long what is in flight may take.
    Stop(Duration),
    /// That its spouts are to end.
    EndSpouts,
    /// That one of its tasks panics, whichever this number comes to.
    KillTask(u64),
}

/// What can be seen of a process.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    pub identity: Option<Identity>,
    /// What it said of itself last.
    pub beat: Option<internal::Beat>,
    /// The assignment that it runs by, of this version of the topology.
    pub version: Option<(TopologyVersion, AssignmentVersion)>,
    pub executors: BTreeSet<ExecutorId>,
    pub look: Option<Look>,
    /// The coordinator's statistics, if the topology has checkpoints.
    pub checkpoints: Option<v1::CheckpointStats>,
    /// Rows that it has counted as lost before they went anywhere.
    pub rows_lost: u64,
    /// It has ended by itself.
    pub ended: bool,
    /// It couldn't do what it was told.
    pub failure: Option<String>,
}

impl Seen {
    /// Whether the topology runs there.
    pub fn runs(&self) -> bool {
        self.version.is_some() && !self.ended
    }
}

/// What a process is made of.
pub struct Parts {
    pub slot: SlotId,
    pub incarnation: SlotIncarnation,
    pub package: BlobId,
    pub oracle: Oracle,
    pub audit: Option<Audit>,
    pub lines: Lines,
    pub seed: u64,
    /// What the clock shows where simulated time begins, and when that was.
    pub epoch: (Timestamp, Instant),
}

/// A process.
pub struct Process {
    pub number: Number,
    pub incarnation: SlotIncarnation,
    pub address: String,
    /// It runs, and is cut off from everything.
    pub hung: bool,
    oracle: Oracle,
    lines: Lines,
    told: mpsc::UnboundedSender<Told>,
    seen: Rc<RefCell<Seen>>,
    task: JoinHandle<()>,
}

impl Process {
    /// Starts one that waits for its orders.
    pub fn start(parts: Parts) -> Self {
        let number = parts.oracle.begins();
        let address = format!("{}-{}:1", parts.slot.worker, parts.slot.number);
        let (told, orders) = mpsc::unbounded_channel();
        let seen = Rc::new(RefCell::new(Seen::default()));
        let (oracle, lines, incarnation) = (parts.oracle.clone(), parts.lines.clone(), parts.incarnation);
        let controller = SlotController::default();
        let host = Host { parts, number, address: address.clone(), seen: seen.clone(), controller, spouts_end: false };
        let task = tokio::task::spawn_local(host.run(orders));
        Self { number, incarnation, address, hung: false, oracle, lines, told, seen, task }
    }

    /// Tells it something; one that has ended hears nothing.
    pub fn tell(&self, told: Told) {
        let _ = self.told.send(told);
    }

    /// What can be seen of it.
    pub fn seen(&self) -> Seen {
        self.seen.borrow().clone()
    }
}

impl Drop for Process {
    /// It is killed.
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
    seen: Rc<RefCell<Seen>>,
    controller: SlotController,
    /// Its spouts are to end as soon as there is somebody to tell.
    spouts_end: bool,
}

impl Host {
    async fn run(mut self, mut orders: mpsc::UnboundedReceiver<Told>) {
        let mut looks = tokio::time::interval(Duration::from_millis(20));
        let mut reports = tokio::time::interval(Duration::from_secs(1));
        loop {
            let over = tokio::select! {
                biased;
                happened = self.controller.next() => match self.controller.take(happened) {
                    Ok(Some(Turn::Runs { acceptor, .. })) => {
                        acceptor.into_iter().for_each(|door| self.lines().listen(&self.address, self.number, door));
                        false
                    }
                    Ok(Some(Turn::Ended(_))) => true,
                    Ok(None) => false,
                    Err(error) => {
                        self.seen.borrow_mut().failure = Some(error.to_string());
                        true
                    }
                },
                told = orders.recv() => match told {
                    Some(told) => self.take(told),
                    None => return,
                },
                _ = looks.tick() => false,
                _ = reports.tick() => {
                    self.seen.borrow_mut().checkpoints = self.controller.generation_stats().and_then(|it| it.checkpoints);
                    false
                }
            };
            self.look();
            if over {
                self.seen.borrow_mut().ended = true;
                return;
            }
        }
    }

    const fn lines(&self) -> &Lines {
        &self.parts.lines
    }

    /// Whether the process ends with it.
    fn take(&mut self, told: Told) -> bool {
        match told {
            Told::Order(_) if self.parts.package == CRASHES => return true,
            Told::Order(orders) => self.obey(*orders),
            Told::EndSpouts => self.spouts_end = true,
            Told::KillTask(which) => self.kill_task(which),
            Told::Stop(drain) => return self.controller.stop(drain).is_some(),
        }
        false
    }

    fn obey(&mut self, orders: Orders) {
        let Orders { identity, wanted, .. } = orders;
        let part = wanted.upgrade.map(|part| match part.kind {
            PartKind::Close => Part::Close(part.step),
            PartKind::Keep => Part::Keep(part.step),
            PartKind::Rest => Part::Rest(part.step),
            PartKind::Take => {
                let givers = part.others.into_iter().map(|(slot, address)| (slot, address.unwrap_or_default()));
                Part::Take(part.step, givers.collect())
            }
        });
        let placement = wanted.placement;
        self.parts.oracle.is_of(self.number, identity.program.version);
        let (description, is_first) = (wanted.description, self.controller.waits());
        let wanted = Wanted { placement: placement.clone(), active: wanted.active, part };
        let begins = self.controller.want(wanted.clone());
        if let Some(audit) = &self.parts.audit {
            if is_first {
                let (options, membership) = self.membership(&identity, placement.clone());
                let program = checkpoints::program(audit, &self.parts.slot, &description);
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
            let program = program(&Seat { oracle: self.parts.oracle.clone(), process: self.number });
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

    fn look(&mut self) {
        let beat = self.controller.says();
        let mut seen = self.seen.borrow_mut();
        // Where it is found is known once others are let in.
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
        seen.executors = own.map(|peer| peer.executors.clone()).unwrap_or_default();
        seen.look = Some(slot.look());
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
