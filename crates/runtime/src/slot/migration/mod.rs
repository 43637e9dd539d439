//! Carries out a slot's part in the live migration of executors.
//!
//! **Prepare.** New lanes get ready, links open to all future receivers, and the state of leaving tasks is verified.
//!
//! **Switch.** A new routing table is published. Once all local lanes use it, an end marker follows the last row on
//! every old route. A lane that has received all its markers releases its tasks and sends their state.

mod state;
pub mod state_in;
pub mod upgrade;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use squall_component::output::Moving;
use squall_engine::fencing::Identity;
use squall_engine::handover::{Handover, Route, SourceSlot};
use squall_engine::moves::Moves;
use squall_engine::succession::Succession;
use squall_types::cluster::{AssignmentVersion, ExecutorId, Placement, SlotId, SlotIncarnation, Step};
use squall_types::topology::Keying;
use squall_types::{Batch, KeyGroup, Mark, TaskId};

use crate::lane::STATE_NOT_MOVABLE;
use crate::lane::{LaneCommand, LaneEvent};
use crate::slot::lanes::{Inlet, Lanes, LocalLane};
use crate::slot::peers::common::{Common, Incarnations};
use crate::slot::peers::link::{SpoutNotice, end_of};
use crate::slot::peers::reached::reaches_all;
use crate::slot::peers::state::{PeerMap, prune};
use crate::transport::{Ended, Ending, LaneNumber};

/// The route number of the slot's own lanes. Channels are numbered from 1.
const OWN: u64 = 0;

/// The progress of a migration in this slot.
#[derive(Default)]
enum Progress {
    /// No migration is in progress.
    #[default]
    None,
    /// The lanes of this version are being prepared.
    Preparing { version: AssignmentVersion, ready: bool, moves: Box<Moves>, unverified: BTreeSet<LaneNumber> },
    /// Tasks are moving.
    Switching(Box<Switching>),
}

/// The state of a migration after its switch.
struct Switching {
    /// The version of the routing table that leads to the tasks' new locations.
    routing: u64,
    handover: Handover,
    /// The lanes that release tasks, each with the tasks that it still has.
    lanes: BTreeMap<LaneNumber, BTreeSet<TaskId>>,
    /// The state of released tasks. It is kept until the migration ends, so that it can be sent again if their new slot
    /// dies.
    kept: BTreeMap<TaskId, SentState>,
    /// The local lanes that have received this slot's end marker for the old routes.
    notified_self: BTreeSet<LaneNumber>,
    /// The slots that have no executors left.
    empty: BTreeSet<SlotId>,
    /// The version that prepared the migration's new lanes.
    since: AssignmentVersion,
    /// The moves that were planned at the start of the migration. A task that arrives without being listed here was
    /// lost in another slot, and gets no state.
    planned: Moves,
    /// The incoming tasks whose lanes have been created.
    met: BTreeSet<TaskId>,
    /// State that arrived for tasks whose lanes do not exist yet.
    early: BTreeMap<TaskId, Vec<Option<(KeyGroup, Bytes)>>>,
    /// The notifications that local lanes need once a task's old location has sent its last row.
    succession: Succession,
    /// The number of lanes that have been registered with `succession`.
    counted: usize,
}

#[derive(Default)]
struct SentState {
    groups: Vec<(KeyGroup, Bytes)>,
    whole: bool,
    /// The slot to which the state was sent.
    to: Option<SlotId>,
}

/// Notifies lanes of the tasks whose old location has sent its last row. Each notification is queued behind the lane's
/// waiting rows.
fn notify_of_left(lanes: &Lanes, left: Vec<(u16, TaskId)>) {
    for (lane, task) in left {
        if let Some(Inlet::Batches(inbox)) = lanes.get(LaneNumber(lane)).map(|lane| &lane.inlet) {
            inbox.append(Batch { mark: Some(Mark::Left(task)), ..Batch::default() });
        }
    }
}

/// Returns a slot's latest known incarnation, or `None` if it has left the placement.
fn incarnation_of(slot: &SlotId, own: &Identity, incarnations: &Incarnations) -> Option<Option<SlotIncarnation>> {
    if *slot == own.slot { Some(Some(own.incarnation)) } else { incarnations.get(slot).copied() }
}

fn tasks(executors: &BTreeSet<ExecutorId>) -> impl Iterator<Item = TaskId> {
    executors.iter().flat_map(|executor| executor.tasks())
}

/// A slot's part in the migrations of its topology. The peer manager feeds it placements and lane events.
pub struct Migration {
    common: Arc<Common>,
    /// The moves in the current placement.
    pub moves: Moves,
    progress: Progress,
    /// The tasks that left each lane in earlier migrations. They have no state left to send.
    left: Arc<BTreeMap<LaneNumber, BTreeSet<TaskId>>>,
}

impl Migration {
    /// Creates the state of a slot in which no migration is in progress.
    pub fn new(common: Arc<Common>) -> Self {
        Self { common, moves: Moves::default(), progress: Progress::None, left: Arc::default() }
    }

    fn own(&self) -> SlotId {
        self.common.ask(|fence| fence.own().slot.clone())
    }

    /// Returns the moves of the current migration, as they were when it became known.
    fn planned(&self) -> &Moves {
        match &self.progress {
            Progress::None => &self.moves,
            Progress::Preparing { moves, .. } => moves,
            Progress::Switching(switching) => &switching.planned,
        }
    }

    /// Records that the lanes of version `of` are ready.
    pub fn lanes_ready(&mut self, of: AssignmentVersion) {
        if let Progress::Preparing { version, ready, .. } = &mut self.progress {
            *ready |= *version == of;
        }
    }

    /// Returns `true` if the migration has moved all executors off a slot.
    pub fn has_moved_off(&self, slot: &SlotId) -> bool {
        matches!(&self.progress, Progress::Switching(switching) if switching.empty.contains(slot))
    }

    /// Returns `true` if a peer's lane belongs to this slot's current migration, given the version that prepared the
    /// lane. Also returns `true` for a lane that no migration prepared.
    pub fn is_of_change(&self, prepared: AssignmentVersion) -> bool {
        prepared == AssignmentVersion::ZERO
            || match &self.progress {
                Progress::None => false,
                Progress::Preparing { version, .. } => *version == prepared,
                Progress::Switching(switching) => switching.since <= prepared,
            }
    }

    /// Returns `true` if this slot has missed the switch of the migration that it is preparing, and `placement` shows
    /// that migration as complete.
    fn has_missed_switch(&self, placement: &Placement) -> bool {
        matches!(self.progress, Progress::Preparing { .. })
            && placement.step().is_none()
            && self.common.has_carried_out()
    }

    /// Cancels the migration being prepared if the placement no longer has it, and removes the routes to its lanes.
    pub fn cancel_if_dropped(&mut self, peers: &mut PeerMap, placement: &Placement) {
        let Progress::Preparing { version, .. } = self.progress else { return };
        if placement.step() == Some(Step::Switch) || placement.version == version || self.has_missed_switch(placement) {
            return;
        }
        for lane in self.common.lanes().iter().filter(|lane| lane.prepared == version) {
            lane.end();
            lane.mailbox.send(LaneCommand::Cancel);
        }
        self.progress = Progress::None;
        // This must precede the next routing table, which would treat the prepared lanes as current.
        prune(&self.common, peers, |_, lane| lane.prepared == version);
    }

    /// Advances the migration for a new placement, whose routes the lanes have been given.
    pub fn take_step(&mut self, peers: &mut PeerMap, placement: &Placement) {
        let missed = self.has_missed_switch(placement);
        if missed || placement.step() != Some(Step::Switch) && matches!(self.progress, Progress::Switching(_)) {
            self.finish(peers, missed);
        }
        match (placement.step(), &mut self.progress) {
            (Some(Step::Prepare), Progress::Preparing { version, .. }) if *version == placement.version => {}
            (Some(Step::Prepare), _) => {
                let moves = Box::new(self.moves.clone());
                let unverified = self.verify_state(placement.version);
                self.progress = Progress::Preparing { version: placement.version, ready: false, moves, unverified };
            }
            (Some(Step::Switch), Progress::Switching(_)) => self.resend_to_new_owners(peers),
            (Some(Step::Switch), _) => self.switch(peers, placement),
            (None, _) => self.progress = Progress::None,
        }
        if placement.step() == Some(Step::Switch) {
            self.common.record_switch(self.since(placement), placement.version);
            self.await_arrivals();
            self.count_leaving();
        }
    }

    /// Ends the migration, even if it is incomplete in this slot. A source slot that has not sent its state by now has
    /// been lost.
    fn finish(&mut self, peers: &mut PeerMap, missed: bool) {
        self.notify_all_left();
        let has_departures = match &self.progress {
            Progress::Switching(switching) => !switching.handover.has_let_go(),
            Progress::None | Progress::Preparing { .. } => missed && self.planned().has_departures(&self.own()),
        };
        if has_departures {
            // The slot has not released its leaving tasks, so they now run both here and in their new slots.
            self.common.mark_left_behind();
        }
        if let Progress::Preparing { version, .. } = self.progress {
            self.common.record_switch(version, version);
        }
        let lanes = self.common.lanes();
        for lane in lanes.iter().filter(|lane| lane.prepared != AssignmentVersion::ZERO) {
            lane.tasks().for_each(|task| lane.mailbox.send(LaneCommand::Open(task)));
        }
        prune(&self.common, peers, |_, _| true);
        self.progress = Progress::None;
        self.left = self.common.gone();
        self.common.reopen();
        for remote in peers.values_mut() {
            remote.ended = false;
            remote.link.iter_mut().flat_map(|link| &mut link.lanes).for_each(|lane| lane.ended = [false; 2]);
        }
    }

    fn switch(&mut self, peers: &PeerMap, placement: &Placement) {
        let own = self.own();
        self.common.control.health.resolve(STATE_NOT_MOVABLE);
        let planned = self.planned().clone();
        let leaving: BTreeSet<TaskId> = tasks(&planned.leaving(&own)).collect();
        let mut switching = Switching {
            since: self.since(placement),
            planned,
            met: BTreeSet::new(),
            early: BTreeMap::new(),
            succession: Succession::default(),
            counted: 0,
            routing: self.common.shared_routes.version(),
            handover: Handover::default(),
            lanes: BTreeMap::new(),
            kept: BTreeMap::new(),
            notified_self: BTreeSet::new(),
            empty: placement
                .slots
                .iter()
                .filter(|(_, peer)| peer.executors.is_empty())
                .map(|it| it.0.clone())
                .collect(),
        };
        let mut here: BTreeSet<TaskId> = BTreeSet::new();
        for lane in self.common.lanes().iter().filter(|lane| !self.is_new(lane.prepared, placement)) {
            let left = |task: &TaskId| self.left.get(&lane.number).is_some_and(|left| left.contains(task));
            let runs: BTreeSet<TaskId> = lane.tasks().filter(|task| !left(task)).collect();
            let go: BTreeSet<TaskId> = runs.intersection(&leaving).copied().collect();
            if go.is_empty() {
                continue;
            }
            here.extend(&go);
            switching.lanes.insert(lane.number, runs);
            let routes = match lane.inlet {
                // A spout lane receives only acks, and waits for those itself.
                Inlet::Acks(_) => BTreeSet::new(),
                Inlet::Batches(_) => {
                    let channels = self.common.close_lane(lane.number).into_iter().map(Route::Channel);
                    channels.chain([Route::Own]).collect()
                }
            };
            #[cfg(feature = "planted")]
            let routes = match squall_engine::planted::has(squall_engine::planted::InjectedBug::HandedEarly) {
                true => BTreeSet::new(),
                false => routes,
            };
            if switching.handover.leaves(lane.number.0, go.clone(), routes) {
                lane.mailbox.send(LaneCommand::Release(go));
            }
        }
        // A leaving task has no lane here if this slot restarted after the switch. Release it at once, so that its new
        // slot does not wait for state.
        let nowhere: Vec<TaskId> = leaving.difference(&here).copied().collect();
        self.progress = Progress::Switching(Box::new(switching));
        nowhere.into_iter().for_each(|task| _ = self.released(peers, task));
    }

    /// Makes the tasks of new lanes wait for their state.
    fn await_arrivals(&mut self) {
        let own = self.own();
        let Self { progress: Progress::Switching(switching), common, .. } = self else { return };
        let mut early = Vec::new();
        let lanes = common.lanes();
        for task in lanes.iter().filter(|lane| lane.prepared >= switching.since).flat_map(|lane| lane.tasks()) {
            if !switching.met.insert(task) {
                continue;
            }
            let is_here =
                switching.lanes.values().any(|left| left.contains(&task)) || switching.kept.contains_key(&task);
            let source_slot = switching.planned.old_owner(task).filter(|slot| **slot != own || is_here);
            let incarnation = |slot: &SlotId| {
                common.ask(|fence| if *slot == own { Some(fence.own().incarnation) } else { fence.latest(slot) })
            };
            let source_slot = source_slot.map(|slot| SourceSlot { slot: slot.clone(), incarnation: incarnation(slot) });
            switching.handover.waits(task, source_slot);
            early.extend(switching.early.remove(&task).into_iter().flatten().map(|what| (task, what)));
        }
        early.into_iter().for_each(|(task, what)| self.receive_state(task, what));
    }

    /// Records the tasks that leave each slot. More can leave after the switch, if their target slot is lost.
    fn count_leaving(&mut self) {
        let own = self.own();
        let Self { progress: Progress::Switching(switching), common, moves, .. } = self else { return };
        for (slot, tasks) in moves.all_leaving() {
            let incarnation = common.ask(|fence| fence.latest(slot)).filter(|_| *slot != own);
            // A leaving task with no lane here left an earlier incarnation of this slot, and has sent its last row. A
            // task that was reassigned because this slot was considered lost keeps running until the slot restarts.
            let runs = |task: &TaskId| {
                switching.lanes.values().any(|left| left.contains(task)) || !switching.planned.leaves(&own, *task)
            };
            let gone: Vec<TaskId> = tasks.iter().filter(|task| *slot == own && !runs(task)).copied().collect();
            gone.into_iter().for_each(|task| switching.succession.released(task));
            switching.succession.leaves(slot, incarnation, tasks);
        }
        switching.counted = 0;
    }

    /// Registers new lanes with `succession`.
    fn count_lanes(&mut self) {
        let Self { progress: Progress::Switching(switching), common, .. } = self else { return };
        let lanes = common.lanes();
        let counted = std::mem::replace(&mut switching.counted, lanes.count());
        for lane in lanes.iter().filter(|lane| usize::from(lane.number.0) >= counted) {
            switching.succession.takes(lane.number.0, |task| lane.takes_from(task));
        }
    }

    /// Returns the tasks that a placement moves, and marks those that leave local lanes as gone from their lanes.
    pub fn moving(&self, lanes: &Lanes, placement: &Placement) -> Arc<Moving> {
        if placement.step() != Some(Step::Switch) {
            return Arc::default();
        }
        let leaving: BTreeSet<TaskId> = tasks(&self.planned().leaving(&self.own())).collect();
        for lane in lanes.iter().filter(|lane| !self.is_new(lane.prepared, placement)) {
            let go: Vec<TaskId> = lane.tasks().filter(|task| leaving.contains(task)).collect();
            if !go.is_empty() {
                self.common.go(lane.number, go);
            }
        }
        let all = self.planned().all_leaving().flat_map(|(_, tasks)| tasks).collect();
        Arc::new(Moving { change: self.since(placement), tasks: all })
    }

    /// Notifies local lanes of the tasks whose old location has sent its last row.
    fn notify_left(&mut self) {
        self.count_lanes();
        let Self { progress: Progress::Switching(switching), common, moves, .. } = self else { return };
        let lanes = common.lanes();
        let (own, incarnations) = common.incarnations();
        // If both ends of an edge are rebuilt, a new lane gets no rows from old lanes, and need not wait for them.
        let has_no_old_senders = |lane: LaneNumber| {
            let parted = |lane: &Arc<LocalLane>| moves.parted().get(lane.head().component).copied().unwrap_or(false);
            lanes.get(lane).is_some_and(|lane| lane.prepared >= switching.since && parted(lane))
        };
        let ended = |lane: u16, from: &SlotId| {
            common.has_flushed(from, LaneNumber(lane)) || has_no_old_senders(LaneNumber(lane))
        };
        let due = switching.succession.due(ended, |slot| incarnation_of(slot, &own, &incarnations));
        notify_of_left(&lanes, due);
    }

    /// Sends all remaining notifications, at the end of the migration.
    fn notify_all_left(&mut self) {
        self.count_lanes();
        if let Progress::Switching(switching) = &mut self.progress {
            let rest = switching.succession.rest();
            notify_of_left(&self.common.lanes(), rest);
        }
    }

    /// Returns the version that prepared the lanes of the migration that a placement switches to.
    fn since(&self, placement: &Placement) -> AssignmentVersion {
        match &self.progress {
            Progress::Preparing { version, .. } => *version,
            Progress::Switching(switching) => switching.since,
            Progress::None => placement.version,
        }
    }

    /// Returns the components to which old lanes keep their old routes, and the version that prepared the new lanes.
    pub fn kept(&self, placement: &Placement) -> (Arc<[bool]>, AssignmentVersion) {
        match placement.step() {
            Some(Step::Switch) => (self.moves.parted().into(), self.since(placement)),
            Some(Step::Prepare) | None => (Arc::default(), AssignmentVersion::ZERO),
        }
    }

    /// Returns `true` if lanes of version `prepared` were created for the migration that this placement switches to.
    fn is_new(&self, prepared: AssignmentVersion, placement: &Placement) -> bool {
        prepared >= self.since(placement)
    }

    /// Takes all steps that have become possible.
    pub fn advance(&mut self, peers: &mut PeerMap) {
        match &self.progress {
            Progress::None => {
                let version = self.common.ask(|fence| fence.placement().version);
                if *self.common.done.borrow() < version && reaches_all(&self.common, peers, &self.moves) {
                    self.common.done.send_replace(version);
                }
            }
            Progress::Preparing { version, ready, unverified, .. } => {
                let version = *version;
                if *ready
                    && unverified.is_empty()
                    && *self.common.done.borrow() < version
                    && reaches_all(&self.common, peers, &self.moves)
                {
                    self.common.done.send_replace(version);
                }
            }
            Progress::Switching(switching) => {
                if self.common.shared_routes.is_followed(switching.routing) {
                    self.send_end_markers(peers);
                }
                self.open_lost();
                self.notify_left();
                self.report_if_done();
            }
        }
    }

    /// Sends an end marker after the last row on each old route, once local lanes use the new table. If both ends of an
    /// edge are rebuilt, the old sender keeps using its old route until its own tasks have left.
    fn send_end_markers(&mut self, peers: &mut PeerMap) {
        let Self { progress: Progress::Switching(switching), common, moves, .. } = self else { return };
        let lanes = common.lanes();
        let still_sends = |component: usize| {
            let parted = moves.parted().get(component).copied().unwrap_or(false);
            let runs = |number: &LaneNumber| {
                let nodes = lanes.ever(*number).into_iter().flat_map(|lane| &lane.plan.nodes);
                nodes.into_iter().any(|node| common.reach.feeds(node.component, component))
            };
            parted && switching.lanes.keys().any(runs)
        };
        for lane in switching.lanes.keys().filter_map(|number| lanes.get(*number)) {
            let Inlet::Batches(inbox) = &lane.inlet else { continue };
            if !still_sends(lane.head().component) && switching.notified_self.insert(lane.number) {
                inbox.append(Batch { mark: Some(Mark::Ended(OWN)), ..Batch::default() });
            }
        }
        let (own, version) = common.ask(|fence| (fence.own().slot.clone(), fence.placement().version));
        // Tasks that were reassigned because this slot was considered lost have not been released. They keep sending
        // until the slot restarts.
        let is_lost = !moves.leaving(&own).is_subset(&switching.planned.leaving(&own));
        let all_left = switching.lanes.is_empty() && moves.has_departures(&own) && !is_lost;
        for (slot, remote) in peers {
            for lane in remote.link.iter_mut().flat_map(|link| &mut link.lanes) {
                let old = lane.lane.prepared < switching.since
                    && lane.lane.tasks.iter().any(|task| moves.leaves(slot, *task))
                    && !still_sends(usize::from(lane.lane.component));
                if old && !std::mem::replace(&mut lane.ended[0], true) {
                    lane.inbox.append(end_of(Ending::Routes));
                }
                if all_left && !std::mem::replace(&mut lane.ended[1], true) {
                    lane.inbox.append(end_of(Ending::Lanes));
                }
            }
            if all_left && !std::mem::replace(&mut remote.ended, true) {
                remote.spouts.push_notice(SpoutNotice::Ended(Ended { version, what: Ending::Lanes }));
            }
        }
    }

    /// Opens the tasks whose state can no longer arrive.
    fn open_lost(&mut self) {
        let Progress::Switching(switching) = &mut self.progress else { return };
        let (own, incarnations) = self.common.incarnations();
        let lost = switching.handover.lost(|slot| incarnation_of(slot, &own, &incarnations));
        // A task without a previous owner, such as any task of a new version, has no state to lose.
        let lost: Vec<_> = lost.into_iter().map(|task| (task, switching.planned.old_owner(task).is_some())).collect();
        for (task, had) in lost {
            let topology = &self.common.topology;
            let is_keyed = |component| !matches!(topology.keying(component), Keying::No(_));
            if had && topology.component_of(task).is_some_and(is_keyed) {
                tracing::warn!(
                    task = task.get(),
                    "the source slot died during the migration; keyed state that had not arrived is lost"
                );
            }
            self.open(task);
        }
    }

    fn open(&self, task: TaskId) {
        self.command_new_lane(task, LaneCommand::Open(task));
    }

    /// Sends a command to an incoming task's new lane.
    fn command_new_lane(&self, task: TaskId, order: LaneCommand) {
        let lanes = self.common.lanes();
        let prepared = lanes.iter().filter(|lane| lane.prepared != AssignmentVersion::ZERO);
        if let Some(lane) = prepared.filter(|lane| lane.tasks().any(|it| it == task)).last() {
            lane.mailbox.send(order);
        }
    }

    fn report_if_done(&mut self) {
        let Progress::Switching(switching) = &self.progress else { return };
        let version = self.common.ask(|fence| fence.placement().version);
        let own = self.own();
        let arriving = self.moves.arriving(&own);
        let has_come = |task| switching.met.contains(&task);
        if *self.common.done.borrow() >= version || !switching.handover.is_done() || !tasks(&arriving).all(has_come) {
            return;
        }
        // The step is complete only once the last rows from all leaving lanes have arrived here.
        if self.common.shared_routes.is_followed(switching.routing)
            && self.common.all_flushed(|slot| self.moves.has_departures(slot))
        {
            self.common.done.send_replace(version);
        }
    }

    /// Handles an event from a local lane. Returns `true` if a lane has ended, so that routes must be published again.
    pub fn handle_event(&mut self, peers: &PeerMap, event: LaneEvent) -> bool {
        match (event, &mut self.progress) {
            (LaneEvent::Verified(lane, of), Progress::Preparing { version, unverified, .. }) if of == *version => {
                unverified.remove(&lane);
            }
            (LaneEvent::Ended(lane, channel), Progress::Switching(switching)) => {
                let route = if channel == OWN { Route::Own } else { Route::Channel(channel) };
                if let Some(tasks) = switching.handover.ended(lane.0, route)
                    && let Some(lane) = self.common.lanes().get(lane)
                {
                    lane.mailbox.send(LaneCommand::Release(tasks));
                }
            }
            (LaneEvent::Group(task, group, bytes), Progress::Switching(switching)) => {
                switching.kept.entry(task).or_default().groups.push((group, bytes.clone()));
                self.send_state(peers, task, Some((group, bytes)));
            }
            (LaneEvent::Released(task), _) => return self.released(peers, task),
            // The event belongs to a migration that is over.
            _ => {}
        }
        false
    }

    /// Records that a task has left. Returns `true` if it was the last of its lane.
    fn released(&mut self, peers: &PeerMap, task: TaskId) -> bool {
        let Progress::Switching(switching) = &mut self.progress else { return false };
        switching.handover.released(task);
        switching.succession.released(task);
        switching.kept.entry(task).or_default().whole = true;
        let mut empty = Vec::new();
        switching.lanes.retain(|lane, left| {
            left.remove(&task);
            let go =
                left.iter().any(|task| self.moves.leaves(&self.common.ask(|fence| fence.own().slot.clone()), *task));
            if left.is_empty() {
                empty.push(*lane);
            }
            go
        });
        let lanes = self.common.lanes();
        let ended = !empty.is_empty();
        empty.into_iter().filter_map(|number| lanes.get(number)).for_each(|lane| lane.end());
        self.send_state(peers, task, None);
        ended
    }
}
