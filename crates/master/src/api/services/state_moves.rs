//! Counts the key groups that a planned change transfers or drops.

use squall_control::leader::planning::has_same_tasks;
use squall_control::{Assignment, Deployed, State};
use squall_proto::v1;
use squall_types::TaskId;
use squall_types::cluster::{SlotId, TopologyName};
use squall_types::topology::rebuild::REBUILD;
use squall_types::topology::{Keying, key_groups_of_task};

use crate::api::convert::count;

/// Returns the index and name of each keyed component.
pub(super) fn keyed(topology: &Deployed) -> impl Iterator<Item = (usize, String)> {
    let checked = topology.shape().checked();
    let components = checked.components().iter().enumerate();
    let keyed = components.filter(|(index, _)| !matches!(checked.keying(*index), Keying::No(_)));
    keyed.map(|(index, component)| (index, component.id.to_string()))
}

fn groups(topology: &Deployed) -> u32 {
    topology.shape().checked().topology().key_groups.into()
}

/// Returns `true` if a version has a component that can hold keyed state.
pub(crate) fn has_state(topology: &Deployed) -> bool {
    keyed(topology).next().is_some()
}

/// Describes the keyed state that the upgrade of `name` in progress does not transfer.
pub(crate) fn warnings(state: &State, name: &TopologyName) -> Vec<String> {
    let Some((current, standby)) = state.topology(name).zip(state.standby(name)) else { return Vec::new() };
    let (old, new) = if standby.is_new() { (current, standby.other()) } else { (standby.other(), current) };
    let dropped = inherited(old, new).into_iter().filter(|it| !it.text.is_empty());
    dropped.map(|it| format!("keyed state of {}: {}", it.component, it.text)).collect()
}

/// Describes the keyed state of `old` that a rollback cannot restore, because the checkpoints of `new` lack it.
pub(crate) fn missing_from_checkpoint(old: &Deployed, new: &Deployed) -> Option<String> {
    let dropped = inherited(old, new).into_iter().filter(|it| !it.text.is_empty());
    let components: Vec<String> = dropped.map(|it| it.component).collect();
    (!components.is_empty()).then(|| {
        format!(
            "the update dropped keyed state of {}, and a rollback does not restore it; to recover it, start from a \
             savepoint taken before the update",
            components.join(", ")
        )
    })
}

/// Lists all keyed state of a version as lost. `text` describes the outcome.
pub(crate) fn lost(topology: &Deployed, text: &str) -> Vec<v1::StateMove> {
    let lost = |(_, component): (usize, String)| state(topology, component, groups(topology), text);
    keyed(topology).map(lost).collect()
}

/// Lists the keyed state that a new version takes over from the running one.
pub(crate) fn inherited(old: &Deployed, new: &Deployed) -> Vec<v1::StateMove> {
    let kept: Vec<_> = keyed(new).map(|(index, _)| new.shape().checked().component(index).stored_name()).collect();

    // A rebuild computes the state again, and its rollback finds the old state.
    let rebuild = |it: &Deployed| REBUILD.get(&it.shape().checked().topology().config).map(|it| it.number);
    let is_rebuilt = |(index, _): &(usize, String)| {
        rebuild(old) != rebuild(new) && !kept.contains(&old.shape().checked().component(*index).stored_name())
    };

    let inherited = |(index, component): (usize, String)| {
        let text = if kept.contains(&old.shape().checked().component(index).stored_name()) {
            dropped(old, index, new)
        } else if keyed(new).any(|(_, id)| id == component) {
            "the state is dropped: the component starts empty".to_owned()
        } else {
            "the state is dropped: the new version has no keyed state in a component of this name".to_owned()
        };
        state(old, component, groups(old), &text)
    };
    keyed(old).filter(|it| !is_rebuilt(it)).map(inherited).collect()
}

/// Describes the tables that a component no longer has in the new version, if both versions declare their tables.
fn dropped(old: &Deployed, index: usize, new: &Deployed) -> String {
    let before = old.shape().checked().component(index);
    let checked = new.shape().checked();
    let after = checked
        .index_of_stored(before.stored_name())
        .map(|at| &checked.component(at).keeps)
        .filter(|keeps| !keeps.is_empty());
    let is_gone = |table: &&std::sync::Arc<str>| after.is_some_and(|after| !after.contains_key(*table));
    let gone: Vec<String> = before.keeps.keys().filter(is_gone).map(|table| format!("{table:?}")).collect();
    if gone.is_empty() {
        return String::new();
    }
    format!("transferred, except for {}: tables that the new version does not declare are dropped", gone.join(", "))
}

/// Lists the keyed state that an assignment moves to other slots.
pub(crate) fn moved(before: &State, after: &State, name: &TopologyName, goal: &Assignment) -> Vec<v1::StateMove> {
    let (Some(old), Some(new)) = (before.topology(name), after.topology(name)) else { return Vec::new() };
    let Some(now) = old.assignment().filter(|_| old.current().version == new.current().version) else {
        return Vec::new();
    };
    if !has_same_tasks(new, now, goal) {
        return lost(old, "the topology's tasks change, so its processes restart and the state starts empty");
    }
    let moved = |(index, component): (usize, String)| {
        let tasks = |of: &Deployed| of.shape().checked().tasks_of(index).iter().collect::<Vec<TaskId>>();
        let (before, after) = (tasks(old), tasks(new));
        let size = |position: usize| {
            let number = |it: usize| u16::try_from(it).unwrap_or(u16::MAX);
            key_groups_of_task(new.shape().checked().topology().key_groups, number(after.len()), number(position)).len()
        };
        let elsewhere = (0..after.len()).filter(|it| {
            let place = place(now, before[*it]);
            place.is_some() && place != self::place(goal, after[*it])
        });
        let groups = count(elsewhere.map(size).sum());
        (groups > 0).then(|| state(new, component, groups, ""))
    };
    keyed(new).filter_map(moved).collect()
}

fn place(assignment: &Assignment, task: TaskId) -> Option<&SlotId> {
    let mut places = assignment.places.iter();
    places.find(|(executor, _)| executor.first <= task && task <= executor.last).map(|(_, slot)| slot)
}

fn state(topology: &Deployed, component: String, groups: u32, text: &str) -> v1::StateMove {
    let (name, of) = (topology.name().to_string(), self::groups(topology));
    v1::StateMove { topology: name, component, groups, of, text: text.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{History, slot, topology};

    fn short(moves: &[v1::StateMove]) -> Vec<(&str, u32, u32, bool)> {
        moves.iter().map(|it| (it.component.as_str(), it.groups, it.of, it.text.is_empty())).collect()
    }

    #[test]
    fn moved_state_is_counted_in_key_groups_and_spouts_have_none() {
        let mut history = History::new(1);
        history.registers("w1", 1, "w1:7500");
        history.submits("one", None);
        history.assigns("one", &[slot("w1", 0)]);
        let name = topology("one");
        let deployed = history.state.topology(&name).unwrap();
        let mut goal = (**deployed.assignment().unwrap()).clone();
        assert_eq!(short(&moved(&history.state, &history.state, &name, &goal)), []);
        goal.places.values_mut().for_each(|place| *place = slot("w1", 1));
        assert_eq!(short(&moved(&history.state, &history.state, &name, &goal)), [("count", 128, 128, true)]);
        assert_eq!(short(&lost(deployed, "it ends")), [("count", 128, 128, false)]);
        assert_eq!(short(&inherited(deployed, deployed)), [("count", 128, 128, true)]);
        assert_eq!(short(&moved(&history.state, &history.state, &topology("other"), &goal)), []);
    }

    #[test]
    fn a_table_that_the_new_version_drops_is_named() {
        let mut history = History::new(1);
        for (name, tables) in [("old", &["counts", "first"][..]), ("new", &["counts", "last"]), ("before", &[])] {
            history.submits_keeping(name, None, tables);
        }
        let of = |name: &str| history.state.topology(&topology(name)).unwrap();
        let description = |old: &str, new: &str| inherited(of(old), of(new)).remove(0).text;
        assert!(
            description("old", "new").starts_with(r#"transferred, except for "first": "#),
            "{}",
            description("old", "new")
        );
        assert!(missing_from_checkpoint(of("old"), of("new")).unwrap().contains("keyed state of count"));
        assert_eq!(missing_from_checkpoint(of("old"), of("old")), None);
        // Programs from earlier releases declare no tables.
        assert_eq!(
            [description("old", "old"), description("old", "before"), description("before", "new")],
            ["", "", ""]
        );
    }
}
