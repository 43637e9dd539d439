//! Decides what a slot must do as coordinator, given its worker's commands. These functions are pure.

use std::time::Duration;

use squall_types::cluster::{Peer, Placement, Revision, SlotId, Step};
use squall_types::{Backoff, TaskId};

use crate::{Part, Wanted};

/// Returns the coordinator of a placement: the slot that runs task 1.
pub(super) fn coordinator(placement: &Placement) -> Option<&SlotId> {
    placement.slot_of(TaskId::new(1))
}

/// Returns the part of a placement that a generation runs on: the slots that have executors, and no migration.
pub(super) fn layout(placement: &Placement) -> Placement {
    let slots = placement.slots.iter().filter(|(_, peer)| !peer.executors.is_empty());
    // Drop the incarnations, because generations already fence peers. The leader's incarnation may also be ahead of a
    // healthy process.
    let slots = slots.map(|(slot, peer)| (slot.clone(), Peer { incarnation: None, ..peer.clone() }));
    Placement { parallelism: placement.parallelism.clone(), ..Placement::new(placement.version, slots.collect()) }
}

/// Returns `true` if both placements run the same executors in the same slots.
pub(super) fn same_layout(one: &Placement, other: &Placement) -> bool {
    let executors = |placement: &Placement| {
        layout(placement).slots.into_iter().map(|(slot, peer)| (slot, peer.executors)).collect::<Vec<_>>()
    };
    executors(one) == executors(other)
}

/// The work that a slot must do while it is not coordinating a generation.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Role<'a> {
    /// Do nothing, because another slot coordinates or this version must not run.
    Idle,
    /// Start a generation.
    Run,
    /// Test that this new version can restore the state. If the old version has no checkpoints, the state is in the
    /// listed slots.
    Trial(Revision, &'a [(SlotId, String)]),
}

impl<'a> Role<'a> {
    /// Returns the duty of slot `own`, which has completed the upgrade steps up to `upgraded`.
    pub(super) fn of(wanted: &'a Wanted, own: &SlotId, upgraded: Revision) -> Self {
        match &wanted.part {
            Some(Part::Keep(_)) => Self::Idle,
            Some(part) if part.step() <= upgraded => Self::Idle,
            Some(Part::Take(step, source_slots)) if coordinator(&wanted.placement.other_side()) == Some(own) => {
                Self::Trial(*step, source_slots)
            }
            Some(Part::Close(_) | Part::Rest(_)) | None if coordinator(&wanted.placement) == Some(own) => Self::Run,
            Some(_) | None => Self::Idle,
        }
    }
}

/// Returns the layout of a rebuild's shadow, if the slot `own` must coordinate it.
///
/// The sources of an inactive topology read nothing, so its rebuild waits until after the switch.
pub(super) fn shadow_layout(wanted: &Wanted, own: &SlotId) -> Option<Placement> {
    let is_prepared = wanted.placement.step() == Some(Step::Prepare) && layout(&wanted.placement).slots.is_empty();
    if !is_prepared || !wanted.active {
        return None;
    }

    let prepared = layout(&wanted.placement.other_side());
    (coordinator(&prepared) == Some(own)).then_some(prepared)
}

/// The effect of a new desired state on a running generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Continue,
    /// Take a last checkpoint, because the topology is being upgraded or killed.
    Close,
    /// Take a last checkpoint, because executors migrate.
    Move,
    /// Stop at once. The next generation repeats the work since the latest checkpoint.
    Abandon,
}

impl Verdict {
    pub(super) fn of(wanted: &Wanted, running: &Placement) -> Self {
        let is_same = same_layout(&wanted.placement, running);
        match &wanted.part {
            Some(Part::Keep(_) | Part::Take(..)) => Self::Abandon,
            Some(Part::Close(_) | Part::Rest(_)) if is_same => Self::Close,
            None if is_same => Self::Continue,
            _ if wanted.placement.step() == Some(Step::Switch) => Self::Move,
            _ => Self::Abandon,
        }
    }
}

/// Returns the pause after this many failures without a commit.
///
/// The pause stays short after lost slots, because their replacements already take time to start.
pub(super) fn backoff(failures: u32, slot_was_lost: bool) -> Duration {
    let Some(repeats) = failures.checked_sub(2) else { return Duration::ZERO };
    let longest = Duration::from_millis(if slot_was_lost { 400 } else { 10_000 });
    // The pause doubles twice for each failure.
    Backoff::new(Duration::from_millis(100), longest).delay_after(repeats.saturating_mul(2))
}

#[cfg(test)]
pub(super) mod tests {
    use squall_types::cluster::{AssignmentVersion, Change, ExecutorId, SlotIncarnation};

    use super::*;

    pub fn slot(number: u16) -> SlotId {
        SlotId { worker: "w".parse().unwrap(), number }
    }

    /// Places task 1 in the first slot, task 2 in the second, and so on.
    pub fn placement(version: u64, slots: &[u16]) -> Placement {
        let mut placement = Placement::new(AssignmentVersion::new(version), [].into());
        for (task, number) in (1..).map(TaskId::new).zip(slots) {
            let peer = placement.slots.entry(slot(*number)).or_default();
            peer.executors.insert(ExecutorId { first: task, last: task });
            peer.incarnation = Some(SlotIncarnation::new(version));
        }
        placement
    }

    fn moving(step: Step, now: &[u16], other: &[u16]) -> Placement {
        let mut placement = placement(2, now);
        let others = self::placement(2, other).slots.into_iter().map(|(slot, peer)| (slot, peer.executors));
        let change = Change { step, others: others.collect(), parallelism: Vec::new() };
        change.others.keys().for_each(|slot| _ = placement.slots.entry(slot.clone()).or_default());
        Placement { change: Some(change), ..placement }
    }

    fn wanted(placement: Placement, part: Option<Part>) -> Wanted {
        Wanted { placement, active: true, part }
    }

    const STEP: Revision = Revision::new(7);

    #[test]
    fn only_the_slot_with_task_one_coordinates_until_its_version_has_closed() {
        let runs = |part, own, upgraded| {
            Role::of(&wanted(placement(1, &[0, 1]), part), &slot(own), Revision::new(upgraded)) == Role::Run
        };
        assert!(runs(None, 0, 9) && !runs(None, 1, 0));
        assert!(runs(Some(Part::Close(STEP)), 0, 6) && !runs(Some(Part::Close(STEP)), 0, 7));
        assert!(runs(Some(Part::Rest(STEP)), 0, 0) && !runs(Some(Part::Keep(STEP)), 0, 0));
    }

    #[test]
    fn a_new_version_only_tests_its_restore_before_the_switch() {
        let waiting = wanted(moving(Step::Prepare, &[], &[2, 3]), None);
        assert_eq!(Role::of(&waiting, &slot(2), Revision::ZERO), Role::Idle);
        let taking = Wanted { part: Some(Part::Take(STEP, Vec::new())), ..waiting };
        assert_eq!(Role::of(&taking, &slot(2), Revision::ZERO), Role::Trial(STEP, &[]));
        assert_eq!(Role::of(&taking, &slot(3), Revision::ZERO), Role::Idle);
        assert_eq!(Role::of(&taking, &slot(2), STEP), Role::Idle);
    }

    #[test]
    fn a_shadow_runs_only_before_the_switch_of_an_active_version() {
        let prepared = wanted(moving(Step::Prepare, &[], &[2, 3]), None);
        assert_eq!(shadow_layout(&prepared, &slot(2)).map(|it| it.slots.len()), Some(2));
        assert_eq!(shadow_layout(&prepared, &slot(3)), None);
        assert_eq!(shadow_layout(&Wanted { active: false, ..prepared }, &slot(2)), None);

        assert_eq!(shadow_layout(&wanted(moving(Step::Prepare, &[0, 1], &[2, 3]), None), &slot(2)), None);
        assert_eq!(shadow_layout(&wanted(moving(Step::Switch, &[2, 3], &[]), None), &slot(2)), None);
    }

    #[test]
    fn planned_changes_take_a_last_checkpoint_and_failover_does_not() {
        let verdict = |next, part| Verdict::of(&wanted(next, part), &layout(&placement(1, &[0, 1])));
        assert_eq!(verdict(placement(5, &[0, 1]), None), Verdict::Continue);
        assert_eq!(verdict(moving(Step::Prepare, &[0, 1], &[0, 2]), None), Verdict::Continue);
        assert_eq!(verdict(moving(Step::Switch, &[0, 2], &[0, 1]), None), Verdict::Move);
        assert_eq!(verdict(placement(2, &[0, 2]), None), Verdict::Abandon);
        assert_eq!(verdict(placement(1, &[0, 1]), Some(Part::Close(STEP))), Verdict::Close);
        assert_eq!(verdict(placement(2, &[0, 2]), Some(Part::Rest(STEP))), Verdict::Abandon);
        assert_eq!(verdict(placement(1, &[0, 1]), Some(Part::Keep(STEP))), Verdict::Abandon);
    }

    #[test]
    fn the_first_failure_is_retried_at_once_and_later_ones_back_off() {
        let millis = |lost| [1, 2, 3, 4, 6, 99].map(|failures| backoff(failures, lost).as_millis());
        assert_eq!(millis(false), [0, 100, 400, 1_600, 10_000, 10_000]);
        assert_eq!(millis(true), [0, 100, 400, 400, 400, 400]);
    }
}
