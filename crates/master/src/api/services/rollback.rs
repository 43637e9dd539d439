//! Decides which version a rollback deploys, and whether it keeps the current keyed state.

use std::time::Duration;

use squall_control::leader::SlotReport;
use squall_control::leader::planning::place_standby;
use squall_control::{Command, Deployed, Envelope, Stage, State, Submit, Target, Upgrade, UpgradeStep};
use squall_proto::v1;
use squall_types::cluster::{RequestId, SlotId, TopologyName, TopologyVersion, UnixMillis};

use super::{checkpoint_rules, overrides, state_moves, upgrade};
use crate::api::fault::{Answer, Fault};
use crate::soft_state::View;

/// Returns the content to deploy for a rollback to version `to`, with warnings about rebalances.
pub(super) fn target(
    state: &State,
    name: &TopologyName,
    to: Option<TopologyVersion>,
    reset_parallelism: bool,
) -> Answer<(Target, Vec<String>)> {
    let unchanged = (Target::Earlier(to), Vec::new());
    // Leave it to the state machine to report an unknown topology or version.
    let Some(topology) = state.topology(name) else { return Ok(unchanged) };
    let Ok(earlier) = topology.earlier_version(to) else { return Ok(unchanged) };
    let undoes_rebalance = overrides::is_rebalance(topology) && topology.earlier_version(None) == Ok(earlier);
    if undoes_rebalance && !reset_parallelism {
        return Ok(unchanged);
    }
    let mut copy = Submit {
        name: name.clone(),
        description: earlier.description.clone(),
        package: earlier.package,
        config: earlier.config.clone(),
        options: earlier.options.clone(),
        inactive: false,
        update: true,
    };
    overrides::restore(&mut copy)?;
    let warnings = if reset_parallelism { Vec::new() } else { overrides::carry_over(topology, &mut copy)? };
    let is_same = copy.description == earlier.description && copy.options == earlier.options;
    Ok((if is_same { Target::Earlier(to) } else { Target::Submitted(copy) }, warnings))
}

/// A rollback that transfers the current keyed state to a new copy of the standby version.
pub(super) struct HandBack {
    /// The command that stops the standby processes and frees their slots.
    pub finish: Command,
    /// The cluster state after `finish` is applied.
    pub after: State,
    pub upgrade: Upgrade,
    pub warnings: Vec<String>,
}

/// The way to roll back an upgrade that is in progress.
pub(super) enum Undo {
    /// The old version's processes resume. The warning describes any state that this discards.
    Resume(Option<String>),
    HandBack(Box<HandBack>),
}

/// Chooses how to roll back the upgrade of `name` that is in progress.
pub(super) fn undo(
    state: &State,
    view: &View,
    name: &TopologyName,
    request: &v1::RollbackRequest,
    now: UnixMillis,
) -> Undo {
    let standby = state.standby(name).filter(|it| it.stage() == Stage::Wait);
    let Some((standby, new)) = standby.zip(state.topology(name)) else { return Undo::Resume(None) };
    if standby.other().has_checkpoints() {
        // The old version resumes from the newest checkpoint, which has the current state.
        return Undo::Resume(state_moves::missing_from_checkpoint(standby.other(), new));
    }
    if !state_moves::has_state(new) {
        return Undo::Resume(None);
    }
    let reason = if request.discard_state || request.in_place {
        "as requested".to_owned()
    } else if let Some(slot) = damaged_slot(new, view) {
        format!("because the process in slot {slot} has failed or cannot be reached")
    } else {
        let finish = Command::StepUpgrade { name: name.clone(), since: standby.since(), to: UpgradeStep::Finish };
        match hand_back(state, view, name, finish, request.reset_parallelism, now) {
            Ok(hand_back) => return Undo::HandBack(Box::new(hand_back)),
            Err(fault) => format!("because they cannot be transferred: {}", fault.failure().cause),
        }
    };
    let (old, seconds) = (standby.other().current().version, now.since(standby.since_at()).as_secs_f64());
    Undo::Resume(Some(format!(
        "version {old} resumes from its keyed state at the switch; the state changes of the last {seconds:.1} s are \
         discarded, {reason}"
    )))
}

/// Returns a slot that cannot hand over the state that it received at the switch.
fn damaged_slot<'a>(version: &'a Deployed, view: &View) -> Option<&'a SlotId> {
    let is_intact = |report: &SlotReport| report.is_running() && report.failures == 0;
    let mut slots = version.slots();
    slots.find(|slot| {
        !view.is_connected(&slot.worker) || !view.reported.of_version(slot, version).is_some_and(is_intact)
    })
}

/// Tries a rollback that transfers the current state to the old version, on a copy of the cluster state. The standby
/// version is then stopped only if that transfer can begin.
fn hand_back(
    state: &State,
    view: &View,
    name: &TopologyName,
    finish: Command,
    reset_parallelism: bool,
    now: UnixMillis,
) -> Answer<HandBack> {
    let apply = |state: &mut State, number, command| {
        let request = RequestId::new(now, number);
        let envelope = Envelope { request, at: now, actor: None, origin: None, expected: None, command };
        state.apply(state.revision().next(), &envelope).reply.map_err(Fault::from)
    };
    let mut after = state.clone();
    apply(&mut after, 1, finish.clone())?;
    checkpoint_rules::admit(&after, name, &Target::Earlier(None), upgrade::UpgradeOptions::back(false))?;
    let (to, warnings) = target(&after, name, None, reset_parallelism)?;
    // The old version was running a moment ago, so the version that is rolled back need not stay on standby.
    let mut upgrade = Upgrade { name: name.clone(), to, assignment: None, standby_period: Duration::ZERO };
    upgrade.assignment = Some(place_standby(&after, &view.workers, &upgrade, now)?.assignment);
    apply(&mut after.clone(), 2, Command::Upgrade(Box::new(upgrade.clone())))?;
    Ok(HandBack { finish, after, upgrade, warnings })
}

#[cfg(test)]
mod tests {
    use squall_control::Advance;

    use super::*;
    use crate::testing::{History, slot, topology, worker};

    /// Returns the rollback warning for a new version whose process has failed `failures` times, and whose state the
    /// old version cannot read.
    fn warning(failures: u32) -> String {
        let (mut history, name, mut view) = (History::new(1), topology("words"), View::default());
        history.registers("w", 1, "w:7500");
        history.submits_keeping("words", None, &["counts"]);
        history.assigns("words", &[slot("w", 0)]);
        history.upgrades_with("words", &[slot("w", 1)], |description| {
            description["components"][1]["state"] = serde_json::json!({ "version": 1, "reads_from": 0 });
        });
        for step in [UpgradeStep::Drain, UpgradeStep::Transfer, UpgradeStep::Switch] {
            history.steps("words", step);
        }
        let parent = history.state.topology(&name).unwrap().parent();
        history.done(Command::Advance { name: name.clone(), parent, to: Advance::Finish });
        let report =
            SlotReport { topology_version: TopologyVersion::new(2), failures, ..crate::testing::running(1, "words") };
        view.reported.update(&worker("w"), &[report]);
        view.tickets.insert(worker("w"), String::new());
        match undo(&history.state, &view, &name, &v1::RollbackRequest::default(), history.now) {
            Undo::Resume(warning) => warning.unwrap(),
            Undo::HandBack(_) => panic!("the state is handed back"),
        }
    }

    #[test]
    fn a_rollback_that_cannot_hand_state_back_gives_the_reason() {
        for (failures, reason) in [(0, "they cannot be transferred: "), (1, "the process in slot w/1 has failed")] {
            let warning = warning(failures);
            assert!(warning.contains(&format!("are discarded, because {reason}")), "{warning}");
        }
        assert!(warning(0).contains("\"count\""), "{}", warning(0));
    }
}
