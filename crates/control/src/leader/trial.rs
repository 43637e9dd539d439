//! The trial of a new version: the period in which it is compared with the one on standby.

use std::time::Duration;

use squall_types::cluster::UnixMillis;
use squall_types::cluster::checkpoint_files::{TRIAL_KEY, Trial};
use squall_types::topology::Delivery;
use squall_types::topology::settings::{PIPELINE, ROLLBACK_ON_FAILURES};

use super::assessment::Assessment;
use super::cells;
use super::opening::Opening;
use crate::registry::UseStage;
use crate::{Command, Deployed, Stage, State};

/// The minimum time after the switch before a new version can pass its trial. A version is rolled back only if it has
/// been worse for this long.
pub const OBSERVE: Duration = Duration::from_secs(3);
/// The lower bound on the time that tuples may stay pending, for topologies with a very short message timeout.
pub const MIN_PENDING: Duration = Duration::from_secs(5);

/// Returns `true` unless the version's settings turn the comparison off.
pub fn is_compared(new: &Deployed) -> bool {
    ROLLBACK_ON_FAILURES.get(&new.shape().checked().topology().config) != Some(false)
}

/// Returns the time for which a version's roots may be pending without an ack, or `None` if it does not ack roots.
pub fn ack_deadline(version: &Deployed) -> Option<Duration> {
    let topology = version.shape().checked().topology();
    let deadline = topology.message_timeout.max(MIN_PENDING);
    match &topology.checkpoints {
        // With checkpoints, allow extra time, because a row is acked only when its checkpoint commits.
        Some(checkpoints) => Some(deadline + checkpoints.interval * 3),
        None => (topology.delivery == Delivery::AtLeastOnce).then_some(deadline),
    }
}

/// Returns the longest time by which an undecided trial extends the standby period.
pub(super) fn extension(new: &Deployed) -> Duration {
    ack_deadline(new).unwrap_or_default().saturating_add(OBSERVE * 3)
}

/// Returns `true` if a version must open its sources and sinks before it replaces `old`. Only a pipeline shows which
/// components have changed, and a rebalance changes none.
fn must_open(state: &State, old: &Deployed, new: &Deployed) -> bool {
    let file = |version: &Deployed| version.shape().checked().topology().config.get(PIPELINE.key()).cloned();
    let is_same = file(old) == file(new)
        && old.current().package == new.current().package
        && old.shape().attachments() == new.shape().attachments();
    let tries_secret = state.secret_uses(new.name()).any(|(_, used)| used.stage == UseStage::OnTrial);

    new.shape().origin().is_some() && (!is_same || tries_secret)
}

/// Returns `true` if a topology has switched to a version that the leader has not yet seen open. The answer is in the
/// replicated state, because a rollback may be impossible once that version has committed a checkpoint.
pub fn is_opening(state: &State, topology: &Deployed) -> bool {
    let has_switched = state.standby(topology.name()).is_some_and(|it| it.stage() == Stage::Wait);
    let trial = state.topology_cell(topology.name(), TRIAL_KEY).and_then(|cell| Trial::decode(&cell.value));

    has_switched && trial.is_some_and(|it| it.is_opening && it.version == topology.current().version.get())
}

/// Returns the command that tells a topology's coordinator which checkpoints it may commit, or `None` if the answer is
/// unchanged.
///
/// A rollback restores the newest checkpoint. If that checkpoint covered rejected records, the old version would never
/// read them.
pub(super) fn announce(
    state: &State,
    topology: &Deployed,
    assessment: &Assessment,
    now: UnixMillis,
) -> Option<Command> {
    let Some(standby) = state.standby(topology.name()) else { return announce_end(state, topology) };
    let (old, new) = if standby.is_new() { (topology, standby.other()) } else { (standby.other(), topology) };
    if !is_compared(new) {
        return None;
    }

    let has_standby = !standby.standby_period().is_zero();
    let (holds, is_opening) = match standby.stage() {
        Stage::Prepare | Stage::Drain | Stage::Transfer => (true, must_open(state, old, new)),
        Stage::Wait => {
            // Without a standby period, the old version may be unable to read the new one's checkpoints. The end of the
            // upgrade then releases the first of them, so that no rollback can follow it.
            let has_opened = has_standby && matches!(assessment.opening, Opening::Opened | Opening::Unproven);
            let holds = now.since(standby.since_at()) < OBSERVE || assessment.may_reject_more;
            (holds, is_opening(state, topology) && !has_opened)
        }
        // Leave the verdict in place, because it also applies to the last checkpoint of the version that is rolled
        // back.
        Stage::Return => return None,
    };

    let compares_rejections = old.has_checkpoints() && has_standby;
    if !compares_rejections && !is_opening && !self::is_opening(state, topology) {
        return None;
    }
    let trial = Trial { version: new.current().version.get(), holds: holds && compares_rejections, is_opening };
    cells::write(state, topology, TRIAL_KEY, trial.encode())
}

/// Returns the command that ends the trial of a topology's current version, once its upgrade has finished.
pub(super) fn announce_end(state: &State, topology: &Deployed) -> Option<Command> {
    let trial = Trial::decode(&state.topology_cell(topology.name(), TRIAL_KEY)?.value)?;
    let has_passed = trial.version == topology.current().version.get() && state.standby(topology.name()).is_none();
    has_passed.then(|| cells::write(state, topology, TRIAL_KEY, Vec::new())).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::UpgradeStep;
    use crate::leader::tests::history::{History, slot, topology};

    #[test]
    fn checkpoints_are_held_while_a_version_may_reject_more_and_until_its_trial_ends() {
        let (mut history, name) = (History::new(1), topology("words"));
        history.registers("w", 1, "w:7500");
        history.submits_with_checkpoints("words");
        history.assigns("words", &[slot("w", 0)]);
        history.upgrades("words", &[slot("w", 1)]);
        let holds = |history: &mut History, may_reject_more, after| {
            let words = history.state.topology(&name).unwrap();
            let assessment = Assessment { may_reject_more, ..Assessment::unknown().clone() };
            let command = announce(&history.state, words, &assessment, history.now.plus(after));
            command.into_iter().for_each(|command| history.done(command));
            Trial::decode(&history.state.topology_cell(&name, TRIAL_KEY).unwrap().value)
                .map(|it| (it.version, it.holds))
        };
        assert_eq!(holds(&mut history, false, OBSERVE), Some((2, true)), "the new version starts on trial");
        for step in [UpgradeStep::Drain, UpgradeStep::Transfer, UpgradeStep::Switch] {
            history.steps("words", step);
        }
        assert_eq!(holds(&mut history, false, Duration::ZERO), Some((2, true)), "it has not been observed yet");
        assert_eq!(holds(&mut history, false, OBSERVE), Some((2, false)));
        assert_eq!(holds(&mut history, true, OBSERVE), Some((2, true)));
        history.steps("words", UpgradeStep::Finish);
        assert_eq!(holds(&mut history, true, OBSERVE), None);
    }
}
