//! Describes how a planned change disrupts a running topology.

use std::time::Duration;

use squall_control::leader::planning::has_same_tasks;
use squall_control::{Assignment, Deployed, State};
use squall_types::cluster::{SlotId, TopologyName};
use squall_types::duration;

/// Describes an upgrade that starts the new version alongside the old one.
pub(crate) fn standby(old: &Deployed, new: &Assignment, standby_period: Duration) -> String {
    let slots = distinct_slots(new).len();
    let until = if standby_period.is_zero() {
        "the switch".to_owned()
    } else {
        format!("{} after the switch", duration::format(standby_period))
    };
    if old.has_checkpoints() {
        let pause = "processing pauses between the old version's last checkpoint and the new version's restore";
        return format!("{}: {slots} more slot(s) until {until}; {pause}", old.name());
    }
    format!(
        "{}: {slots} more slot(s) until {until}; sources pause while in-flight rows finish and keyed state is \
         transferred; rows still in flight after 10 s fail",
        old.name(),
    )
}

/// Describes an update in place.
pub(crate) fn in_place(old: &Deployed) -> String {
    format!("{}: processing stops until the new processes are running, and state starts empty", old.name())
}

/// Describes a restart of all executors from a checkpoint.
pub(crate) fn from_checkpoint(old: &Deployed) -> String {
    format!("{}: processing pauses until all executors have restored the latest checkpoint", old.name())
}

/// Describes a kill.
pub(crate) fn kill(topology: &Deployed) -> String {
    if topology.has_checkpoints() {
        let name = topology.name();
        return format!(
            "{name}: sinks commit a last checkpoint, which `squall savepoint {name} --killed` can copy until \
             it expires; a new submit starts with empty state; with a wait of 0, uncommitted output is lost"
        );
    }
    let wait = duration::format(topology.shape().checked().topology().message_timeout);
    format!("{}: in-flight rows have {wait} to finish, unless the kill sets another wait", topology.name())
}

/// Describes a change of placement, or returns `None` if no running executor has to move.
pub(crate) fn places(before: &State, after: &State, name: &TopologyName, goal: &Assignment) -> Option<String> {
    let (old, new) = (before.topology(name)?, after.topology(name)?);
    let now = old.assignment().filter(|now| !now.places.is_empty())?;
    if old.has_checkpoints() && new.has_checkpoints() {
        return (now.topology != goal.topology || now.places != goal.places).then(|| from_checkpoint(old));
    }
    if old.current().version == new.current().version && has_same_tasks(new, now, goal) {
        let moves = goal.places.iter().filter(|(executor, slot)| now.places.get(*executor) != Some(*slot)).count();
        let text =
            "executor(s) move while they run; no row is lost: their input waits while keyed state is transferred";
        return (moves > 0).then(|| format!("{name}: {moves} {text}"));
    }
    Some(in_place(old))
}

fn distinct_slots(assignment: &Assignment) -> std::collections::BTreeSet<&SlotId> {
    assignment.places.values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{History, slot, topology};

    #[test]
    fn only_moving_a_running_executor_has_a_cost() {
        let mut history = History::new(1);
        history.registers("w1", 1, "w1:7500");
        history.submits("one", None);
        let name = topology("one");
        let goal = |history: &History| (**history.state.topology(&name).unwrap().assignment().unwrap()).clone();
        let costs = |history: &History, goal: &Assignment| places(&history.state, &history.state, &name, goal);
        history.assigns("one", &[slot("w1", 0)]);
        let mut other = goal(&history);
        assert_eq!(costs(&history, &other), None);
        other.places.values_mut().for_each(|place| *place = slot("w1", 1));
        let description = costs(&history, &other).unwrap();
        assert!(description.starts_with("one: ") && description.contains("move while they run"), "{description}");
        other.topology = other.topology.next();
        assert!(costs(&history, &other).unwrap().contains("processing stops"), "it is of another version");
    }
}
