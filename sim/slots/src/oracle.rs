//! Records every root, row and mark, and checks the records without knowledge of how slots work.
//!
//! Invariants:
//! - each root has one callback, on the spout instance that emitted it, and no root times out;
//! - when a root is acked, every row derived from it has reached the sink;
//! - no row crosses from one topology version to another;
//! - a row is executed at most once, and only where it was sent: each emitted row is executed, in flight, or lost with
//!   a slot or a connection;
//! - no row follows a later watermark, unless that came from an earlier instance of its spout that was wrongly declared
//!   dead;
//! - at the end, every task has received the final watermark;
//! - keyed state survives migration; only after a loss, which an event reports, does it restart empty or from an
//!   earlier transfer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use squall_types::cluster::{AssignmentVersion, TopologyVersion};

/// A slot process's unique ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Process(pub u32);

/// The unique ID of a channel between two slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Channel(pub u32);

/// Identifies one instance of a spout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Instance(pub u32);

/// The number of rows that each root produces at the sink.
pub const LEGS: i64 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RootOutcome {
    Pending,
    Acked,
    Failed,
}

struct Root {
    message: (u16, u64),
    instance: Instance,
    outcome: RootOutcome,
    /// The root's rows that have reached the sink.
    legs: BTreeSet<i64>,
}

/// One row from its emission to its execution.
struct Row {
    emitted_by: Process,
    channel: Option<Channel>,
    arrived_at: Option<Process>,
    executed: bool,
}

/// A spout task's source, which keeps each message until it is acked.
#[derive(Default)]
struct Source {
    next: u64,
    /// The messages to replay.
    again: BTreeSet<u64>,
    /// The roots that were emitted, and are neither acked nor failed.
    pending: BTreeSet<u64>,
    instance: Option<Instance>,
}

impl Source {
    fn pass_to(&mut self, instance: Option<Instance>) {
        self.instance = instance;
        self.again.append(&mut self.pending);
    }
}

/// An instance of a spout task.
struct Opened {
    task: u16,
    at: Process,
    /// The newest assignment that the instance's process knew when the instance was opened.
    by: AssignmentVersion,
}

/// A key group's rows, as they are counted in keyed state.
#[derive(Clone)]
struct Group {
    count: i64,
    /// The newest assignment under which a row was counted. Counts from a process with an earlier assignment are
    /// ignored, because it no longer owns the group.
    version: AssignmentVersion,
}

#[derive(Default)]
struct State {
    roots: Vec<Root>,
    rows: Vec<Row>,
    sources: BTreeMap<u16, Source>,
    /// The latest watermark of each task's latest instance.
    watermarks: BTreeMap<u16, i64>,
    /// The task and process of each spout instance.
    instances: BTreeMap<Instance, Opened>,
    /// The last watermark that each spout instance has emitted.
    emitted_watermarks: BTreeMap<Instance, i64>,
    gone: BTreeSet<Process>,
    /// The newest assignment. `losses` lists the assignments during which keyed state may have been lost.
    assigned: AssignmentVersion,
    losses: BTreeSet<AssignmentVersion>,
    groups: BTreeMap<u16, Group>,
    /// The key groups at the switch to a new version.
    at_switch: BTreeMap<u16, Group>,
    /// The versions that were rolled back, whose counts are ignored.
    undone: BTreeSet<TopologyVersion>,
    /// Whether any key group's count has restarted or gone back. If so, `reported_loss` must be set too.
    was_reset: bool,
    reported_loss: bool,
    /// The newest assignment under which each process has counted.
    assignment_of: BTreeMap<Process, AssignmentVersion>,
    ended: BTreeSet<Channel>,
    channels: u32,
    processes: u32,
    /// The topology version that each process runs.
    versions: BTreeMap<Process, TopologyVersion>,
    acked: u64,
    failed: u64,
    violation: Option<String>,
}

/// The record of a run. Clones share it.
#[derive(Clone, Default)]
pub struct Oracle(Arc<Mutex<State>>);

impl Oracle {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Records a violation. Only the first is kept.
    pub fn violated(&self, what: String) {
        self.lock().violated(what);
    }

    pub fn violation(&self) -> Option<String> {
        self.lock().violation.clone()
    }

    /// Returns the numbers of emitted, acked and failed roots.
    pub fn counts(&self) -> (u64, u64, u64) {
        let state = self.lock();
        (state.roots.len() as u64, state.acked, state.failed)
    }

    /// Describes the first roots that have had no callback, each with the number of its rows at the sink.
    pub fn pending_roots(&self) -> String {
        let state = self.lock();
        let pending = state.roots.iter().enumerate().filter(|(_, root)| root.outcome == RootOutcome::Pending);
        let current = pending.filter(|(_, root)| {
            let (task, message) = root.message;
            let source = &state.sources[&task];
            source.instance == Some(root.instance) && source.pending.contains(&message)
        });
        let words = current
            .take(4)
            .map(|(number, root)| format!("root {number} of task {}, {} rows", root.message.0, root.legs.len()));
        words.collect::<Vec<_>>().join("; ")
    }

    /// Registers a new process.
    pub fn begins(&self) -> Process {
        let mut state = self.lock();
        state.processes += 1;
        Process(state.processes)
    }

    /// Records the topology version that a process runs.
    pub fn set_version(&self, process: Process, version: TopologyVersion) {
        self.lock().versions.insert(process, version);
    }

    /// Records a process's death. Each source that the process was reading passes to the latest live instance of the
    /// same spout task. That instance may be older than the one that died.
    pub fn gone(&self, process: Process) {
        let mut guard = self.lock();
        guard.lose();
        // A process that was cut off may know only an older assignment, and so may its replacement.
        let by = guard.assignment_of.get(&process).copied();
        guard.losses.extend(by);
        let State { gone, instances, sources, .. } = &mut *guard;
        gone.insert(process);
        for (task, source) in sources {
            if source.instance.is_some_and(|instance| instances[&instance].at == process) {
                let is_live = |(_, it): &(&Instance, &Opened)| it.task == *task && !gone.contains(&it.at);
                source.pass_to(instances.iter().rfind(is_live).map(|(instance, _)| *instance));
            }
        }
    }

    /// Records the current assignment.
    pub fn assigned(&self, version: AssignmentVersion) {
        self.lock().assigned = version;
    }

    /// Records that a slot is considered dead, and its executors restart elsewhere.
    pub fn failed_over(&self) {
        self.lock().lose();
    }

    /// Records the switch to a new version.
    pub fn switches(&self) {
        let mut state = self.lock();
        state.at_switch = state.groups.clone();
    }

    /// Records a rollback, after which the old version resumes from its state at the switch.
    pub fn rolled_back(&self, undone: TopologyVersion) {
        let mut state = self.lock();
        state.undone.insert(undone);
        state.groups = std::mem::take(&mut state.at_switch);
    }

    /// Records that the cluster has reported a loss of keyed state, or a rollback that discards state.
    pub fn loss_reported(&self) {
        self.lock().reported_loss = true;
    }

    /// Checks a key group's new count, made in this process under this assignment.
    pub fn counted(&self, number: u16, count: i64, (at, by): (Process, AssignmentVersion)) {
        let mut state = self.lock();
        if state.versions.get(&at).is_some_and(|version| state.undone.contains(version)) {
            return;
        }
        // Keep the process's highest assignment. Each task reports the assignment that started it, so a task that
        // migrated here reports a later one than the others.
        let latest = state.assignment_of.entry(at).or_insert(by);
        *latest = by.max(*latest);
        let before = state.groups.insert(number, Group { count, version: by });
        let Some(before) = before else { return };
        if by < before.version {
            state.groups.insert(number, before);
            return;
        }
        // After a loss, a group may restart empty, or from the copy that its previous owner still keeps.
        state.was_reset |= count <= before.count;
        let was_lost = || state.losses.range(before.version..).next().is_some();
        if count != before.count + 1 && !(count <= before.count && was_lost()) {
            let Group { count: last, version } = before;
            state.violated(format!(
                "process {} has counted {count} rows of key group {number} by assignment {by}, after {last} by {version}",
                at.0
            ));
        }
    }

    /// Registers a new channel.
    pub fn opens(&self) -> Channel {
        let mut state = self.lock();
        state.channels += 1;
        Channel(state.channels)
    }

    /// Records that a channel has closed.
    pub fn ended(&self, channel: Channel) {
        self.lock().ended.insert(channel);
    }

    /// Registers a new instance of a spout task, which replays all unacked messages.
    pub fn spout_opens(&self, task: u16, (at, by): (Process, AssignmentVersion)) -> Instance {
        let mut state = self.lock();
        let instance = Instance(u32::try_from(state.instances.len()).unwrap_or(u32::MAX));
        state.instances.insert(instance, Opened { task, at, by });
        state.sources.entry(task).or_default().pass_to(Some(instance));
        instance
    }

    /// Returns the root for the next message, or `None` if another instance has taken over the source.
    pub fn root(&self, instance: Instance) -> Option<i64> {
        let mut state = self.lock();
        let task = state.instances[&instance].task;
        let number = state.roots.len();
        let source = state.sources.get_mut(&task).filter(|source| source.instance == Some(instance))?;
        let message = source.again.pop_first().unwrap_or(source.next);
        source.next = source.next.max(message + 1);
        source.pending.insert(message);
        let legs = BTreeSet::new();
        state.roots.push(Root { message: (task, message), instance, outcome: RootOutcome::Pending, legs });
        i64::try_from(number).ok()
    }

    /// Registers an emitted row, and returns its ID.
    pub fn emits(&self, process: Process) -> i64 {
        let mut state = self.lock();
        state.rows.push(Row { emitted_by: process, channel: None, arrived_at: None, executed: false });
        i64::try_from(state.rows.len() - 1).unwrap_or(i64::MAX)
    }

    /// Records that a row was sent on a channel.
    pub fn leaves(&self, row: i64, channel: Channel) {
        self.lock().row(row, |row| row.channel = Some(channel));
    }

    /// Records that a row was received from a channel.
    pub fn arrives(&self, row: i64, at: Process) {
        self.lock().row(row, |row| row.arrived_at = Some(at));
    }

    /// Records that a received row was refused, which has closed its channel.
    pub fn refused(&self, row: i64) {
        self.lock().row(row, |row| row.arrived_at = None);
    }

    /// Checks that a row is executed once, in the process that received it, and in the version that emitted it.
    pub fn executes(&self, row: i64, at: Process) {
        let mut state = self.lock();
        let mut again = false;
        let mut strayed = None;
        let mut emitted_by = at;
        state.row(row, |row| {
            again = std::mem::replace(&mut row.executed, true);
            strayed = row.arrived_at.filter(|arrived| *arrived != at);
            emitted_by = row.emitted_by;
        });
        if state.versions.get(&emitted_by) != state.versions.get(&at) {
            state.violated(format!("row {row} crosses from one version to another"));
        }
        if again {
            state.violated(format!("row {row} is executed twice"));
        }
        if let Some(other) = strayed {
            state.violated(format!("row {row} came to process {} and is executed in {}", other.0, at.0));
        }
    }

    /// Records a watermark that a spout instance has emitted.
    pub fn watermark_emitted(&self, instance: Instance, watermark: i64) {
        self.lock().emitted_watermarks.insert(instance, watermark);
    }

    /// Checks a row that arrives behind a watermark. Only an earlier instance of its spout may have caused that.
    pub fn late(&self, root: i64, (row, at): (i64, i64), watermark: i64) {
        let mut state = self.lock();
        let Some(it) = usize::try_from(root).ok().and_then(|root| state.roots.get(root)) else { return };
        // A daemon that was cut off may open an instance later, under an older assignment.
        let age = |instance: &Instance| (state.instances[instance].by, *instance);
        let (task, own) = (it.message.0, age(&it.instance));
        let mut before = state.instances.iter().filter(|(instance, it)| it.task == task && age(instance) < own);
        if !before.any(|(instance, _)| state.emitted_watermarks.get(instance).is_some_and(|it| *it >= watermark)) {
            state.violated(format!("row {row} of {at} comes behind the watermark {watermark}"));
        }
    }

    /// Records that a task has started, and has no watermark yet.
    pub fn prepared(&self, task: u16) {
        self.lock().watermarks.insert(task, i64::MIN);
    }

    /// Records a watermark that a task has received.
    pub fn watermark_received(&self, task: u16, watermark: i64) {
        self.lock().watermarks.insert(task, watermark);
    }

    /// Records that a root's row has reached the sink.
    pub fn sinks(&self, root: i64, leg: i64) {
        let mut state = self.lock();
        match usize::try_from(root).ok().and_then(|root| state.roots.get_mut(root)) {
            Some(root) => _ = root.legs.insert(leg),
            None => state.violated(format!("the sink has a row of root {root}, which never was")),
        }
    }

    /// Checks a spout's ack callback, or its fail callback with this reason.
    pub fn settles(&self, root: i64, notified: Instance, failed: Option<&str>) {
        let mut guard = self.lock();
        let state = &mut *guard;
        let found = usize::try_from(root).ok().and_then(|root| state.roots.get_mut(root));
        let Some(it) = found else { return state.violated(format!("a spout is told of root {root}, which never was")) };
        let (instance, outcome, legs, (task, message)) = (it.instance, it.outcome, it.legs.len(), it.message);
        it.outcome = if failed.is_some() { RootOutcome::Failed } else { RootOutcome::Acked };
        if instance != notified {
            return state.violated(format!("root {root} is told to instance {}, and is of {}", notified.0, instance.0));
        }
        if outcome != RootOutcome::Pending {
            return state.violated(format!("root {root} has a second callback"));
        }
        if failed == Some("TimedOut") {
            return state.violated(format!("root {root} timed out"));
        }
        if failed.is_none() && legs != LEGS as usize {
            return state.violated(format!("root {root} is acked, and {legs} of its {LEGS} rows were at the sink"));
        }
        if let Some(source) = state.sources.get_mut(&task).filter(|source| source.instance == Some(notified)) {
            source.pending.remove(&message);
            if failed.is_some() {
                source.again.insert(message);
            }
        }
        state.acked += u64::from(failed.is_none());
        state.failed += u64::from(failed.is_some());
    }

    /// Checks, once all slots are idle, that every row that was never executed is accounted for by a loss. `lost` holds
    /// the number of rows that each live process has counted as lost before sending them.
    pub fn accounts(&self, lost: &BTreeMap<Process, u64>) {
        let mut state = self.lock();
        let mut unsent: BTreeMap<Process, u64> = BTreeMap::new();
        let mut wrong = Vec::new();
        for (number, row) in state.rows.iter().enumerate().filter(|(_, row)| !row.executed) {
            let gone = |process: Process| state.gone.contains(&process);
            match (row.channel, row.arrived_at) {
                (_, Some(at)) if gone(at) => {}
                (_, Some(at)) => wrong.push(format!("row {number} came to process {} and was never executed", at.0)),
                (Some(channel), None) if state.ended.contains(&channel) => {}
                (Some(channel), None) => wrong.push(format!("row {number} never came out of channel {}", channel.0)),
                (None, None) if gone(row.emitted_by) => {}
                (None, None) => *unsent.entry(row.emitted_by).or_default() += 1,
            }
        }
        for (process, rows) in unsent {
            let counted = lost.get(&process).copied().unwrap_or(0);
            if rows > counted {
                wrong.push(format!("process {} has lost {rows} rows, and counted {counted}", process.0));
            }
        }
        if state.was_reset && !state.reported_loss {
            wrong.push("keyed state was lost, and no event says so".to_owned());
        }
        wrong.into_iter().for_each(|what| state.violated(what));
        // Spouts emit a watermark every 10 ms, and all end at the same time.
        let last = state.watermarks.values().max().map_or(i64::MIN, |last| last.saturating_sub(1_000_000));
        let late = state.watermarks.iter().find(|(_, at)| **at < last).map(|(task, at)| (*task, *at));
        if let Some((task, at)) = late {
            state.violated(format!("task {task} has heard of {at} last, and others were a second and more ahead"));
        }
        let pending: Vec<_> = state.sources.iter().map(|(task, it)| (*task, it.pending.len())).collect();
        if let Some((task, count)) = pending.into_iter().find(|(_, count)| *count > 0) {
            state.violated(format!("spout task {task} was never told of {count} messages"));
        }
    }
}

impl State {
    /// Records that keyed state may have been lost.
    fn lose(&mut self) {
        self.losses.insert(self.assigned);
    }

    fn violated(&mut self, what: String) {
        self.violation.get_or_insert(what);
    }

    fn row(&mut self, row: i64, change: impl FnOnce(&mut Row)) {
        match usize::try_from(row).ok().and_then(|row| self.rows.get_mut(row)) {
            Some(row) => change(row),
            None => self.violated(format!("there is a row {row} that nobody emitted")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keyed_state_survives_migration_and_restarts_only_after_a_loss() {
        let by = AssignmentVersion::new;
        let counted = |rows: &[(i64, u64)], lost_at: Option<u64>| {
            let oracle = Oracle::default();
            for (count, version) in rows {
                if lost_at == Some(*version) {
                    oracle.assigned(by(*version));
                    oracle.failed_over();
                }
                oracle.counted(7, *count, (Process(1), by(*version)));
            }
            oracle.violation()
        };
        assert_eq!(
            counted(&[(1, 1), (2, 1), (99, 0), (3, 2), (4, 3)], None),
            None,
            "who has lost it has something of its own"
        );
        assert!(
            counted(&[(1, 1), (2, 1), (1, 2)], None).is_some_and(|it| it.contains("key group 7")),
            "dropped on the way"
        );
        assert!(counted(&[(1, 1), (2, 1), (4, 2)], Some(2)).is_some(), "a loss makes no row more");
        assert_eq!(counted(&[(1, 1), (2, 1), (1, 2)], Some(2)), None, "it was lost");
        assert!(counted(&[(1, 1), (2, 2), (1, 3)], Some(1)).is_some(), "that was lost before");
    }

    /// Returns a root of spout task 1 with both its rows at the sink, and the instance that emitted it.
    fn done() -> (Oracle, i64, Instance) {
        let oracle = Oracle::default();
        let instance = oracle.spout_opens(1, (Process(1), AssignmentVersion::ZERO));
        let root = oracle.root(instance).unwrap();
        (0..LEGS).for_each(|leg| oracle.sinks(root, leg));
        (oracle, root, instance)
    }

    fn has_violation(oracle: &Oracle, words: &str) -> bool {
        oracle.violation().is_some_and(|what| what.contains(words))
    }

    #[test]
    fn a_root_has_one_callback_to_the_instance_that_emitted_it() {
        let (oracle, root, instance) = done();
        oracle.settles(root, instance, None);
        assert_eq!(oracle.violation(), None);
        oracle.settles(root, instance, Some("Lost"));
        assert!(has_violation(&oracle, "second callback"));
        let (oracle, root, _) = done();
        oracle.settles(root, oracle.spout_opens(1, (Process(1), AssignmentVersion::ZERO)), None);
        assert!(has_violation(&oracle, "is told to instance 1"));
    }

    #[test]
    fn an_acked_root_has_reached_the_sink_and_no_root_times_out() {
        let oracle = Oracle::default();
        let instance = oracle.spout_opens(1, (Process(1), AssignmentVersion::ZERO));
        let root = oracle.root(instance).unwrap();
        oracle.sinks(root, 0);
        oracle.settles(root, instance, None);
        assert!(has_violation(&oracle, "1 of its 2 rows"));
        let (oracle, root, instance) = done();
        oracle.settles(root, instance, Some("TimedOut"));
        assert!(has_violation(&oracle, "timed out"));
    }

    #[test]
    fn failed_and_pending_messages_are_replayed() {
        let oracle = Oracle::default();
        let first = oracle.spout_opens(1, (Process(1), AssignmentVersion::ZERO));
        let roots: Vec<i64> = (0..3).map(|_| oracle.root(first).unwrap()).collect();
        oracle.settles(roots[1], first, Some("Failed"));
        let second = oracle.spout_opens(1, (Process(1), AssignmentVersion::ZERO));
        assert_eq!(oracle.root(first), None, "another has its source");
        let again: Vec<i64> = (0..4).map(|_| oracle.root(second).unwrap()).collect();
        let message = |root: i64| oracle.lock().roots[root as usize].message.1;
        assert_eq!(again.into_iter().map(message).collect::<Vec<_>>(), [0, 1, 2, 3]);
    }

    #[test]
    fn a_row_may_be_late_only_if_an_earlier_spout_instance_outlived_its_failover() {
        let late = |emitted: i64| {
            let oracle = Oracle::default();
            let first = oracle.spout_opens(1, (Process(1), AssignmentVersion::ZERO));
            let second = oracle.spout_opens(1, (Process(2), AssignmentVersion::ZERO));
            let root = oracle.root(second).unwrap();
            oracle.watermark_emitted(first, emitted);
            oracle.watermark_emitted(second, 90);
            oracle.late(root, (0, 10), 50);
            oracle.violation()
        };
        assert!(late(49).is_some_and(|what| what.contains("row 0 of 10 comes behind the watermark 50")));
        assert_eq!(late(50), None);
    }

    #[test]
    fn a_row_is_executed_once_and_where_it_was_received() {
        let (oracle, here, there) = (Oracle::default(), Process(1), Process(2));
        let row = oracle.emits(here);
        oracle.arrives(row, there);
        oracle.executes(row, there);
        assert_eq!(oracle.violation(), None);
        oracle.executes(row, there);
        assert!(has_violation(&oracle, "twice"));
        let oracle = Oracle::default();
        let row = oracle.emits(here);
        oracle.arrives(row, there);
        oracle.executes(row, here);
        assert!(has_violation(&oracle, "is executed in 1"));
    }

    #[test]
    fn a_lost_row_needs_a_reason() {
        let uncounted = BTreeMap::new();
        let lost = |change: &dyn Fn(&Oracle, i64), counted: &BTreeMap<Process, u64>| {
            let oracle = Oracle::default();
            let row = oracle.emits(Process(1));
            change(&oracle, row);
            oracle.accounts(counted);
            oracle.violation()
        };
        assert!(lost(&|_, _| {}, &uncounted).is_some_and(|what| what.contains("has lost 1 rows, and counted 0")));
        assert_eq!(lost(&|_, _| {}, &[(Process(1), 1)].into()), None);
        assert_eq!(lost(&|oracle, _| oracle.gone(Process(1)), &uncounted), None);
        let leaves = |oracle: &Oracle, row: i64| oracle.leaves(row, Channel(1));
        assert!(lost(&leaves, &uncounted).is_some_and(|what| what.contains("never came out")));
        let ends = |oracle: &Oracle, row: i64| {
            leaves(oracle, row);
            oracle.ended(Channel(1));
        };
        assert_eq!(lost(&ends, &uncounted), None);
        let arrives = |oracle: &Oracle, row: i64| oracle.arrives(row, Process(2));
        assert!(lost(&arrives, &uncounted).is_some_and(|what| what.contains("was never executed")));
        let with_its_receiver = |oracle: &Oracle, row: i64| {
            arrives(oracle, row);
            oracle.gone(Process(2));
        };
        assert_eq!(lost(&with_its_receiver, &uncounted), None);
    }
}
