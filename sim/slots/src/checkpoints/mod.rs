//! The scenario with checkpoints. It has the usual faults, and further ones at the checkpoint protocol's crash points.
//!
//! Invariants:
//! - every committed row is one that a run without faults commits, and no row is committed twice;
//! - after the faults have ended, every row is committed, and no old checkpoint files are left.

mod store;
mod topology;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use squall::ProblemKind;
use squall::store::{Cell, MemoryStore};
use squall_types::cluster::{SlotId, WorkerName};
use tokio::time::Instant;

use crate::fault::{FROM, HEALED};
use crate::oracle::Oracle;
use crate::random::SeededRng;
use crate::story::Story;
use topology::{Row, expected};
pub use topology::{checked, program};

/// A place in the checkpoint protocol at which a fault can strike.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Point {
    /// A claim or commit has been sent, and is applied even if its sender dies.
    BeforeSwap,
    /// The claim or commit has been applied, but not answered yet.
    AfterSwap,
    BeforeUpload,
    AfterUpload,
    Restore,
    Deletion,
    /// A bolt has changed its state for a row.
    Row,
    /// A timer has emitted its window.
    Timer,
    Stage,
    BeforeSinkCommit,
    AfterSinkCommit,
    SourceCommit,
}

/// The fault that strikes at a crash point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// The process that reached the point is killed.
    Kill,
    /// The process of another slot is killed.
    KillOther,
    /// The machine is disconnected until its slot has been replaced, and then the operation continues.
    Zombie,
    /// The operation returns an error or panics, whether or not it took effect.
    Error,
}

/// A fault that waits for a process to reach a crash point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trap {
    pub point: Point,
    pub crash: Crash,
}

impl Trap {
    const POINTS: [Point; 12] = [
        Point::BeforeSwap,
        Point::AfterSwap,
        Point::BeforeUpload,
        Point::AfterUpload,
        Point::Restore,
        Point::Deletion,
        Point::Row,
        Point::Timer,
        Point::Stage,
        Point::BeforeSinkCommit,
        Point::AfterSinkCommit,
        Point::SourceCommit,
    ];
    const CRASHES: [Crash; 4] = [Crash::Kill, Crash::KillOther, Crash::Zombie, Crash::Error];
    /// The time for which a zombie is cut off.
    pub const ZOMBIE: Duration = Duration::from_secs(6);

    /// Returns a seed's traps, ordered by the time at which each is armed. Some are armed during the recovery from
    /// another.
    fn all(random: &SeededRng) -> Vec<(Instant, Self)> {
        let pick = |count: usize| usize::try_from(random.below(count as u64)).unwrap_or(0);
        let trap = |ms| {
            let trap = Self { point: Self::POINTS[pick(Self::POINTS.len())], crash: Self::CRASHES[pick(4)] };
            (Instant::now() + Duration::from_millis(ms), trap)
        };
        // The first pair may strike before the first checkpoint.
        let times = [FROM / 3].into_iter().chain((0..3).map(|_| FROM + random.below(HEALED - FROM - 8_000)));
        let mut times: Vec<u64> = times.flat_map(|ms| [ms, ms]).collect();
        times.sort_unstable();
        times.into_iter().map(trap).collect()
    }
}

#[derive(Default)]
struct State {
    traps: Vec<(Instant, Trap)>,
    triggered: Vec<(SlotId, Trap)>,
    /// The workers that cannot reach the store.
    offline: BTreeSet<WorkerName>,
    /// The workers that cannot reach the sink's server.
    cut_from_server: BTreeSet<WorkerName>,
    /// The problem that the sink reports on those workers.
    server_problem: ProblemKind,
    /// A copy of the masters' cell that tells a new version whether it may commit rejected records.
    trial: Option<Cell>,
    /// The rows that are still to be committed.
    missing: BTreeSet<Row>,
    /// The last checkpoint that each sink task has committed, by lineage.
    markers: BTreeMap<(String, usize), u64>,
}

/// The external systems of the topology: its store and its sink's target. Clones share them.
#[derive(Clone)]
pub struct Audit {
    oracle: Oracle,
    store: Arc<MemoryStore>,
    /// True if the store does not depend on the masters, like S3.
    is_external: bool,
    began: Instant,
    story: Option<Story>,
    state: Arc<Mutex<State>>,
}

impl Audit {
    pub fn new(oracle: &Oracle, random: &SeededRng, began: Instant, story: Option<Story>) -> Self {
        let traps = if story.is_none() { Trap::all(random) } else { Vec::new() };
        let state = Arc::new(Mutex::new(State { traps, missing: expected(story), ..State::default() }));
        Self { oracle: oracle.clone(), store: Arc::default(), is_external: random.below(2) == 0, began, story, state }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Sets the workers that cannot reach the masters.
    pub fn set_offline(&self, workers: BTreeSet<WorkerName>) {
        if !self.is_external {
            self.state().offline = workers;
        }
    }

    /// Sets the workers that cannot reach the sink's server.
    pub fn cut_from_server(&self, workers: impl IntoIterator<Item = WorkerName>) {
        self.state().cut_from_server = workers.into_iter().collect();
    }

    /// Sets the problem that the sink reports on a worker that cannot reach its server.
    pub fn set_server_problem(&self, problem: ProblemKind) {
        self.state().server_problem = problem;
    }

    /// Returns `true` if a worker can open a connection to the sink's server.
    pub fn connects_to_server(&self, worker: &WorkerName) -> bool {
        let state = self.state();
        !state.cut_from_server.contains(worker) || !matches!(state.server_problem, ProblemKind::Unreachable(_))
    }

    /// Makes the leader's latest announcement of a trial readable.
    pub fn set_trial(&self, value: Option<&[u8]>) {
        self.state().trial = value.map(|value| Cell::new(1, value.to_vec().into()));
    }

    /// Returns the traps that were triggered since the last call, each with the slot that triggered it.
    pub fn take_triggered(&self) -> Vec<(SlotId, Trap)> {
        std::mem::take(&mut self.state().triggered)
    }

    /// Records that a slot has reached a crash point. Returns the fault that strikes, if any.
    fn reach(&self, slot: &SlotId, point: Point) -> Option<Crash> {
        let (mut state, now) = (self.state(), Instant::now());
        let is_late = now + Trap::ZOMBIE > self.began + Duration::from_millis(HEALED);
        let index = state.traps.iter().position(|(from, trap)| !is_late && *from <= now && trap.point == point)?;
        let (_, trap) = state.traps.remove(index);
        state.triggered.push((slot.clone(), trap));
        Some(trap.crash)
    }

    /// Like [`reach`](Self::reach), but waits at the point until the fault has struck. Returns `false` if the operation
    /// must fail.
    async fn pass(&self, slot: &SlotId, point: Point) -> bool {
        let pause = match self.reach(slot, point) {
            None => return true,
            Some(Crash::Error) => return false,
            Some(Crash::Kill | Crash::KillOther) => Duration::from_millis(150),
            Some(Crash::Zombie) => Trap::ZOMBIE,
        };
        tokio::time::sleep(pause).await;
        true
    }

    /// Commits a sink task's rows in one transaction, unless its marker shows that they are committed.
    fn commit(&self, marker: (String, usize), checkpoint: u64, rows: &[Row]) {
        let mut state = self.state();
        let last = state.markers.entry(marker).or_default();
        if *last >= checkpoint {
            return;
        }
        *last = checkpoint;
        if let Some(row) = rows.iter().find(|row| !state.missing.remove(row)) {
            let fault = if expected(self.story).contains(row) {
                "twice"
            } else {
                "although a run without faults has no such row"
            };
            self.oracle.violated(format!("checkpoint {checkpoint} commits {row:?} {fault}"));
        }
    }

    /// Describes the work that is left, if there is any.
    pub fn unfinished(&self) -> Option<String> {
        self.uncommitted().or_else(|| store::leftovers(&self.store))
    }

    /// Describes the rows that are not committed, if there are any.
    pub fn uncommitted(&self) -> Option<String> {
        let state = self.state();
        state.missing.first().map(|row| format!("{} rows are not committed, such as {row:?}", state.missing.len()))
    }
}
