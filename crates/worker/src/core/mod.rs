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
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use squall_types::cluster::{BlobId, ClusterId, Epoch, SlotIncarnation, WorkerIncarnation};

pub use desired::{Desired, DesiredSlot, PartKind, Program, StateVersion, UpgradePart};
pub use link::{Masters, Next};
pub use liveness::{Liveness, Neighbours, neighbours};
pub use persisted::PersistedState;
#[cfg(feature = "planted")]
pub use planted::Planted;
pub use process::{Activity, Beat, Exit, HealthIssue, Identity};
pub use report::{Report, State};

use failures::Failures;
use packages::Packages;
use process::{Process, ProcessState};

/// The timeouts for supervising slot processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    /// How long a process may take to say hello.
    pub hello: Duration,
    /// How long it may be silent then.
    pub silence: Duration,
    /// How long what is in flight may take to finish when it is asked to end.
    pub drain: Duration,
    /// The same, when another process waits for its place.
    pub replaced: Duration,
    /// How long a worker waits for a master's word at its start before it goes by what it remembers.
    pub word: Duration,
    /// How often [`Event::Tick`] comes.
    pub tick: Duration,
}

impl Timeouts {
    /// What workers have.
    pub const DEFAULT: Self = Self {
        hello: Duration::from_secs(10),
        silence: Duration::from_secs(3),
        drain: Duration::from_secs(3),
        replaced: Duration::from_millis(250),
        word: Duration::from_secs(2),
        tick: Duration::from_millis(100),
    };
}

/// An input to the state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A master has said what is to run.
    Desired(Desired),
    /// A look into a slot's folder, at the daemon's start: who lives there, if anybody does.
    Found {
        /// Which slot.
        number: u16,
        /// Its process and who it says it is.
        found: Option<(u32, Identity)>,
    },
    /// A package was fetched, or can't be had and why.
    Fetched {
        /// Which.
        package: BlobId,
        /// Whether it is there.
        result: Result<(), String>,
    },
    /// A process was started, or couldn't be.
    Started {
        /// Which slot.
        number: u16,
        /// Which of its lives.
        incarnation: SlotIncarnation,
        /// The process.
        result: Result<u32, NotStarted>,
    },
    /// A process that was started has said hello.
    Greeted {
        /// Which slot.
        number: u16,
        /// Which of its lives.
        incarnation: SlotIncarnation,
    },
    /// A process is heard.
    Beat {
        /// Which slot.
        number: u16,
        /// Which of its lives.
        incarnation: SlotIncarnation,
        /// What it says.
        beat: Beat,
    },
    /// A process is gone.
    Exited {
        /// Which slot.
        number: u16,
        /// Which of its lives.
        incarnation: SlotIncarnation,
        /// How it ended.
        exit: Exit,
    },
    /// A master is heard.
    Heard,
    /// The worker leaves its cluster for now: nothing is to run any more.
    Leave,
    /// Time has passed.
    Tick,
}

/// An error starting a slot process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NotStarted {
    /// Its package isn't as it should be: it has to be fetched again.
    Package(String),
    /// The system refuses.
    System(String),
    /// The disk is full.
    NoRoom(String),
}

/// An action for the daemon to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// A package is to be fetched.
    Fetch(BlobId),
    /// A process is to be started.
    Start {
        /// In which slot.
        number: u16,
        /// Which of its lives.
        incarnation: SlotIncarnation,
        /// Its program.
        package: BlobId,
    },
    /// A process is to be told what to run.
    Order {
        /// In which slot.
        number: u16,
        /// What, and who it is.
        orders: Box<Orders>,
    },
    /// A process is to be asked to end.
    Stop {
        /// In which slot.
        number: u16,
        /// How long what is in flight may take.
        drain: Duration,
    },
    /// A process is to be killed.
    Kill {
        /// In which slot.
        number: u16,
    },
}

/// The instructions sent to a slot process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Orders {
    /// Who it is.
    pub identity: Identity,
    /// What it runs.
    pub wanted: DesiredSlot,
    /// The port that it had; 0: any.
    pub port: u16,
}

/// One of a worker's slots.
#[derive(Clone, Debug)]
struct Slot {
    life: ProcessState,
    failures: Failures,
    /// Why the disk kept the last start back, if it did.
    no_room: Option<String>,
    /// Since the worker's start.
    restarts: u32,
}

impl Slot {
    fn new(life: ProcessState) -> Self {
        Self { life, failures: Failures::default(), no_room: None, restarts: 0 }
    }

    /// Another program is to run here: it doesn't wait for what the one before has done.
    fn begin_another(&mut self, now: Duration) {
        (self.failures, self.no_room) = (Failures::default(), None);
        if let ProcessState::Empty { not_before } = &mut self.life {
            *not_before = now.min(*not_before);
        }
    }
}

/// The worker's state machine.
#[derive(Clone, Debug)]
pub struct Core {
    timeouts: Timeouts,
    memory: PersistedState,
    slots: BTreeMap<u16, Slot>,
    packages: Packages,
    /// Until this time a worker that was started anew waits for a master's word; none: it has had one. What it remembers may be older than
    /// what its processes run, so none is ended by that.
    word_by: Option<Duration>,
    began: Duration,
    last_tick: Duration,
    /// When a master was heard last, by this daemon.
    heard_at: Option<Duration>,
    refused: Option<String>,
    leaving: bool,
    dirty: bool,
    #[cfg(feature = "planted")]
    planted: Option<Planted>,
}

impl Core {
    /// A worker that remembers this, and has these slots' folders to look into. It begins a new life.
    pub fn new(
        timeouts: Timeouts,
        now: Duration,
        now_ms: u64,
        mut memory: PersistedState,
        folders: BTreeSet<u16>,
    ) -> Self {
        memory.begin_incarnation(now_ms);
        Self {
            timeouts,
            memory,
            slots: folders.into_iter().map(|number| (number, Slot::new(ProcessState::Unknown))).collect(),
            packages: Packages::default(),
            word_by: Some(now + timeouts.word),
            began: now,
            last_tick: now,
            heard_at: None,
            refused: None,
            leaving: false,
            dirty: true,
            #[cfg(feature = "planted")]
            planted: None,
        }
    }

    /// Something happened at this time. `random` decides nothing but how long exactly a crashed process waits.
    pub fn handle(&mut self, now: Duration, random: u64, event: Event) -> Vec<Effect> {
        match event {
            Event::Desired(desired) => {
                self.heard_at = Some(now);
                self.obey(now, desired);
            }
            Event::Found { number, found } => self.found(now, number, found),
            Event::Fetched { package, result } => self.packages.fetched(package, result, now),
            Event::Started { number, incarnation, result } => self.started(now, random, number, incarnation, result),
            Event::Greeted { number, incarnation } => self.greeted(now, number, incarnation),
            Event::Beat { number, incarnation, beat } => self.heard(now, number, incarnation, beat),
            Event::Exited { number, incarnation, exit } => self.exited(now, random, number, incarnation, exit),
            Event::Heard => self.heard_at = Some(now),
            Event::Leave => self.leave(),
            Event::Tick => self.forgive_own_stall(now),
        }
        self.reconcile(now)
    }

    /// What is to survive this daemon.
    pub const fn memory(&self) -> &PersistedState {
        &self.memory
    }

    /// Whether that has changed since this was last asked.
    pub fn take_dirty(&mut self) -> bool {
        std::mem::take(&mut self.dirty)
    }

    /// It couldn't be written: it has to be, later.
    pub fn not_written(&mut self) {
        self.dirty = true;
    }

    /// Masters' addresses, as a master has told them.
    pub fn met_masters(&mut self, masters: Vec<String>) {
        self.dirty |= self.memory.masters != masters;
        self.memory.masters = masters;
    }

    /// Takes a higher incarnation that the leader has assigned.
    pub fn raise_incarnation(&mut self, incarnation: WorkerIncarnation) {
        self.memory.incarnation = self.memory.incarnation.max(incarnation);
        self.dirty = true;
    }

    /// Whether no process of this worker's cluster is left.
    pub fn is_empty(&self) -> bool {
        let (cluster, epoch) = (self.memory.cluster, self.memory.age.epoch);
        let done = |slot: &Slot| match &slot.life {
            ProcessState::Unknown => false,
            ProcessState::Empty { .. } => true,
            ProcessState::Alive(process) => !process.belongs(cluster, epoch),
        };
        self.slots.values().all(done)
    }

    /// The packages that may be needed.
    pub fn packages(&self) -> BTreeSet<BlobId> {
        let wanted = self.memory.wanted.values().flat_map(DesiredSlot::blobs);
        let alive = self.slots.values().filter_map(|slot| match &slot.life {
            ProcessState::Alive(process) => process.identity.program.package,
            ProcessState::Unknown | ProcessState::Empty { .. } => None,
        });
        wanted.chain(alive).collect()
    }

    /// What stays of a slot when nothing is known of it.
    fn slot(&mut self, number: u16, now: Duration) -> &mut Slot {
        self.slots.entry(number).or_insert_with(|| Slot::new(ProcessState::Empty { not_before: now }))
    }

    fn process(&mut self, number: u16, incarnation: SlotIncarnation) -> Option<&mut Process> {
        match &mut self.slots.get_mut(&number)?.life {
            ProcessState::Alive(process) if process.identity.incarnation == incarnation => Some(process),
            ProcessState::Unknown | ProcessState::Empty { .. } | ProcessState::Alive(_) => None,
        }
    }

    fn obey(&mut self, now: Duration, desired: Desired) {
        let refused = refusal(&self.memory, &desired);
        #[cfg(feature = "planted")]
        let refused = refused.filter(|_| !self.has(Planted::OlderStateObeyed));
        if let Some(why) = refused {
            self.refused = Some(why);
            return;
        }
        self.refused = None;
        let Desired { cluster, age, mut slots, over } = desired;
        for (number, wanted) in &mut slots {
            if let Some(before) = self.memory.wanted.get(number) {
                wanted.remember(before, &over);
                let is_another = !before.program.may_become(&wanted.program);
                self.slots.get_mut(number).filter(|_| is_another).into_iter().for_each(|slot| slot.begin_another(now));
            }
        }
        // What it is told of the processes that it has is all that it needs to wait for.
        self.word_by = None;
        let known = (self.memory.cluster, self.memory.age, &self.memory.wanted) == (Some(cluster), age, &slots);
        self.dirty |= !known;
        (self.memory.cluster, self.memory.age) = (Some(cluster), age);
        self.memory.wanted = if self.leaving { BTreeMap::new() } else { slots };
    }

    fn leave(&mut self) {
        self.leaving = true;
        self.word_by = None;
        self.dirty |= !self.memory.wanted.is_empty();
        self.memory.wanted.clear();
    }
}

/// Why a state isn't obeyed, if it isn't.
fn refusal(memory: &PersistedState, desired: &Desired) -> Option<String> {
    let name = |cluster: ClusterId| cluster.to_string();
    match memory.cluster {
        Some(own) if own != desired.cluster => Some(format!(
            "this worker belongs to cluster {}, but received a desired state from cluster {}",
            own,
            name(desired.cluster)
        )),
        _ if desired.age < memory.age => {
            let at = |age: StateVersion| format!("epoch {}, revision {}", age.epoch, age.revision);
            Some(format!(
                "the master's state ({}) is older than the one already applied ({})",
                at(desired.age),
                at(memory.age)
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
    /// It is wanted, but not where no master is heard, as now.
    isolated: bool,
    /// A master has said so to this daemon: it isn't only remembered.
    is_fresh: bool,
}
