//! The worker's pure state machine. It takes events, time and randomness as arguments and returns effects.
//!
//! Invariants:
//! - A slot never has two processes.
//! - A desired state from another cluster, or older than the last one applied, changes nothing.
//! - A process is removed only by a desired state that omits it and comes from the process's own cluster and epoch.
//! - Slots converge on the newest desired state in any order of events (level-triggered).

mod desired;
mod failures;
mod link;
mod liveness;
mod packages;
mod persisted;
#[cfg(feature = "planted")]
mod planted;
mod process;
mod reconcile;
mod report;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use squall_types::cluster::{BlobId, ClusterId, Epoch, SlotIncarnation, WorkerIncarnation};

pub use desired::{Desired, DesiredSlot, PartKind, Program, StateVersion, UpgradePart};
pub use link::{Masters, Next};
pub use liveness::{Liveness, Neighbours, neighbours};
pub use persisted::PersistedState;
#[cfg(feature = "planted")]
pub use planted::InjectedBug;
pub use process::{Activity, Beat, Exit, HealthIssue, Identity, IssueSlot};
pub use report::{Report, State};

use failures::Failures;
use packages::Packages;
use process::{Process, ProcessState};

/// The timeouts for supervising slot processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    /// How long a new process may take to complete its handshake.
    pub handshake: Duration,
    /// How long a process may go without a heartbeat.
    pub silence: Duration,
    /// How long a stopping process may drain its in-flight rows.
    pub drain: Duration,
    /// The drain timeout when another process is waiting for the slot.
    pub replacement_drain: Duration,
    /// How long a new daemon waits for a desired state before it uses the persisted one.
    pub startup_wait: Duration,
    /// The interval of [`Event::Tick`].
    pub tick: Duration,
}

impl Timeouts {
    /// The timeouts used in production.
    pub const DEFAULT: Self = Self {
        handshake: Duration::from_secs(10),
        silence: Duration::from_secs(3),
        drain: Duration::from_secs(3),
        replacement_drain: Duration::from_millis(250),
        startup_wait: Duration::from_secs(2),
        tick: Duration::from_millis(100),
    };
}

/// An input to the state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A desired state arrived from the leader.
    Desired(Desired),
    /// The daemon checked a slot's directory for a running process at startup.
    Found {
        /// The slot number.
        number: u16,
        /// The process id and reported identity, if a process was found.
        found: Option<(u32, Identity)>,
    },
    /// A package download finished.
    Fetched {
        /// The package's id.
        package: BlobId,
        /// The outcome, with an error message on failure.
        result: Result<(), String>,
    },
    /// An attempt to start a process finished.
    Started {
        /// The slot number.
        number: u16,
        /// The process's incarnation.
        incarnation: SlotIncarnation,
        /// The process id, or the error.
        result: Result<u32, StartError>,
    },
    /// A new process completed its handshake.
    HandshakeCompleted {
        /// The slot number.
        number: u16,
        /// The process's incarnation.
        incarnation: SlotIncarnation,
    },
    /// A process sent a heartbeat.
    Beat {
        /// The slot number.
        number: u16,
        /// The process's incarnation.
        incarnation: SlotIncarnation,
        /// The heartbeat.
        beat: Beat,
    },
    /// A process exited.
    Exited {
        /// The slot number.
        number: u16,
        /// The process's incarnation.
        incarnation: SlotIncarnation,
        /// The exit status and the end of stderr.
        exit: Exit,
    },
    /// A message arrived from a master.
    MasterContact,
    /// The worker is shutting down, and all its slots must stop.
    Leave,
    /// Time has passed.
    Tick,
}

/// An error starting a slot process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StartError {
    /// The package is missing or corrupt, and must be downloaded again.
    Package(String),
    /// The operating system could not start the process.
    System(String),
    /// The disk is full.
    DiskFull(String),
}

/// An action for the daemon to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Download a package.
    Fetch(BlobId),
    /// Start a process.
    Start {
        /// The slot number.
        number: u16,
        /// The incarnation of the new process.
        incarnation: SlotIncarnation,
        /// The package to execute.
        package: BlobId,
    },
    /// Send instructions to a process.
    Order {
        /// The slot number.
        number: u16,
        /// The instructions.
        orders: Box<Orders>,
    },
    /// Ask a process to stop.
    Stop {
        /// The slot number.
        number: u16,
        /// How long the process may drain its in-flight rows.
        drain: Duration,
    },
    /// Kill a process.
    Kill {
        /// The slot number.
        number: u16,
    },
}

/// The instructions sent to a slot process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Orders {
    /// The identity assigned to the process.
    pub identity: Identity,
    /// The slot's desired state.
    pub wanted: DesiredSlot,
    /// The port that the slot used before, or 0 for any port.
    pub port: u16,
}

/// One of a worker's slots.
#[derive(Clone, Debug)]
struct Slot {
    state: ProcessState,
    failures: Failures,
    /// The error, if the last start failed because the disk was full.
    disk_full: Option<String>,
    /// The number of starts since the daemon started.
    restarts: u32,
    /// The time at which the kernel last killed the program for using too much memory.
    out_of_memory_at: Option<Duration>,
}

impl Slot {
    fn new(state: ProcessState) -> Self {
        Self { state, failures: Failures::default(), disk_full: None, restarts: 0, out_of_memory_at: None }
    }

    /// Clears the failures and the backoff, because a different program is assigned to the slot.
    fn reset_backoff(&mut self, now: Duration) {
        (self.failures, self.disk_full, self.out_of_memory_at) = (Failures::default(), None, None);
        if let ProcessState::Empty { not_before } = &mut self.state {
            *not_before = now.min(*not_before);
        }
    }
}

/// The worker's state machine.
#[derive(Clone, Debug)]
pub struct Core {
    timeouts: Timeouts,
    persisted: PersistedState,
    slots: BTreeMap<u16, Slot>,
    packages: Packages,
    /// Until this time, a new daemon waits for a desired state before it starts processes. `None` once a desired state
    /// has arrived.
    ///
    /// The persisted state may be older than the running processes, so it never causes a process to be stopped.
    startup_deadline: Option<Duration>,
    started_at: Duration,
    last_event: Duration,
    /// The time of this daemon's last contact with a master.
    last_master_contact: Option<Duration>,
    refused: Option<String>,
    /// The number of processes that have exited without being asked to, or were killed for hanging.
    failed_exits: u64,
    leaving: bool,
    dirty: bool,
    #[cfg(feature = "planted")]
    planted: Option<InjectedBug>,
}

impl Core {
    /// Creates the state machine and begins a new worker incarnation. `folders` lists the slots that may have a process
    /// to adopt.
    pub fn new(
        timeouts: Timeouts,
        now: Duration,
        now_ms: u64,
        mut persisted: PersistedState,
        folders: BTreeSet<u16>,
    ) -> Self {
        persisted.begin_incarnation(now_ms);
        Self {
            timeouts,
            persisted,
            slots: folders.into_iter().map(|number| (number, Slot::new(ProcessState::Unknown))).collect(),
            packages: Packages::default(),
            startup_deadline: Some(now + timeouts.startup_wait),
            started_at: now,
            last_event: now,
            last_master_contact: None,
            refused: None,
            failed_exits: 0,
            leaving: false,
            dirty: true,
            #[cfg(feature = "planted")]
            planted: None,
        }
    }

    /// Handles an event and returns the effects to perform. `random` is used only for the jitter of restart backoffs.
    pub fn handle(&mut self, now: Duration, random: u64, event: Event) -> Vec<Effect> {
        // Any event can be the first after a stall, while the heartbeats of other slots are still queued.
        self.discount_stall(now);

        match event {
            Event::Desired(desired) => {
                self.last_master_contact = Some(now);
                self.apply_desired(now, desired);
            }
            Event::Found { number, found } => self.on_found(now, number, found),
            Event::Fetched { package, result } => self.packages.fetched(package, result, now),
            Event::Started { number, incarnation, result } => self.on_started(now, random, number, incarnation, result),
            Event::HandshakeCompleted { number, incarnation } => self.on_greeted(now, number, incarnation),
            Event::Beat { number, incarnation, beat } => self.on_heartbeat(now, number, incarnation, beat),
            Event::Exited { number, incarnation, exit } => self.on_exited(now, random, number, incarnation, exit),
            Event::MasterContact => self.last_master_contact = Some(now),
            Event::Leave => self.leave(),
            Event::Tick => {}
        }
        self.reconcile(now)
    }

    /// Returns the state that must survive a daemon restart.
    pub const fn memory(&self) -> &PersistedState {
        &self.persisted
    }

    /// Returns `true` if the persisted state has changed since the last call.
    pub fn take_dirty(&mut self) -> bool {
        std::mem::take(&mut self.dirty)
    }

    /// Marks the persisted state as changed again, after a failed write.
    pub fn mark_dirty(&mut self) {
        self.dirty = true;
    }

    /// Records the master addresses that a master has sent.
    pub fn set_masters(&mut self, masters: Vec<String>) {
        self.dirty |= self.persisted.masters != masters;
        self.persisted.masters = masters;
    }

    /// Adopts the higher incarnation that the leader has assigned to this worker.
    pub fn raise_incarnation(&mut self, incarnation: WorkerIncarnation) {
        self.persisted.incarnation = self.persisted.incarnation.max(incarnation);
        self.dirty = true;
    }

    /// Returns `true` if no process of the current cluster and epoch is left.
    pub fn is_empty(&self) -> bool {
        let (cluster, epoch) = (self.persisted.cluster, self.persisted.age.epoch);
        let done = |slot: &Slot| match &slot.state {
            ProcessState::Unknown => false,
            ProcessState::Empty { .. } => true,
            ProcessState::Alive(process) => !process.belongs_to(cluster, epoch),
        };
        self.slots.values().all(done)
    }

    /// Returns the packages that desired slots or running processes need.
    pub fn packages(&self) -> BTreeSet<BlobId> {
        let wanted = self.persisted.wanted.values().flat_map(DesiredSlot::blobs);
        let alive = self.slots.values().filter_map(|slot| match &slot.state {
            ProcessState::Alive(process) => process.identity.program.package,
            ProcessState::Unknown | ProcessState::Empty { .. } => None,
        });
        wanted.chain(alive).collect()
    }

    /// Returns a slot, and creates an empty one if it is unknown.
    fn slot(&mut self, number: u16, now: Duration) -> &mut Slot {
        self.slots.entry(number).or_insert_with(|| Slot::new(ProcessState::Empty { not_before: now }))
    }

    fn process(&mut self, number: u16, incarnation: SlotIncarnation) -> Option<&mut Process> {
        match &mut self.slots.get_mut(&number)?.state {
            ProcessState::Alive(process) if process.identity.incarnation == incarnation => Some(process),
            ProcessState::Unknown | ProcessState::Empty { .. } | ProcessState::Alive(_) => None,
        }
    }

    fn apply_desired(&mut self, now: Duration, desired: Desired) {
        let refused = refusal(&self.persisted, &desired);
        #[cfg(feature = "planted")]
        let refused = refused.filter(|_| !self.has(InjectedBug::OlderStateObeyed));
        if let Some(why) = refused {
            self.refused = Some(why);
            return;
        }
        self.refused = None;
        let Desired { cluster, age, mut slots, lost } = desired;
        for (number, wanted) in &mut slots {
            if let Some(before) = self.persisted.wanted.get(number) {
                wanted.carry_over(before, &lost);
                let is_new_program = !before.program.is_compatible_with(&wanted.program);
                if let Some(slot) = self.slots.get_mut(number).filter(|_| is_new_program) {
                    slot.reset_backoff(now);
                }
            }
        }
        // A desired state from the leader ends the startup wait.
        self.startup_deadline = None;
        let known =
            (self.persisted.cluster, self.persisted.age, &self.persisted.wanted) == (Some(cluster), age, &slots);
        self.dirty |= !known;
        (self.persisted.cluster, self.persisted.age) = (Some(cluster), age);
        self.persisted.wanted = if self.leaving { BTreeMap::new() } else { slots };
    }

    fn leave(&mut self) {
        self.leaving = true;
        self.startup_deadline = None;
        self.dirty |= !self.persisted.wanted.is_empty();
        self.persisted.wanted.clear();
    }
}

/// Returns the reason to reject a desired state, if there is one.
fn refusal(persisted: &PersistedState, desired: &Desired) -> Option<String> {
    let name = |cluster: ClusterId| cluster.to_string();
    match persisted.cluster {
        Some(own) if own != desired.cluster => Some(format!(
            "this worker belongs to cluster {}, but received a desired state from cluster {}",
            own,
            name(desired.cluster)
        )),
        _ if desired.age < persisted.age => {
            let at = |age: StateVersion| format!("epoch {}, revision {}", age.epoch, age.revision);
            Some(format!(
                "the master's state ({}) is older than the one already applied ({})",
                at(desired.age),
                at(persisted.age)
            ))
        }
        _ => None,
    }
}

/// The part of the desired state needed to reconcile one slot.
struct Target<'a> {
    cluster: Option<ClusterId>,
    epoch: Epoch,
    wanted: Option<&'a DesiredSlot>,
    /// The slot has had no contact with a master for longer than its topology allows.
    isolated: bool,
    /// This daemon received the desired state from a master, and did not just load it from disk.
    is_fresh: bool,
}
