//! Copies the parallelism and slot limit that rebalances have set into a topology's next version.
//!
//! The new version's description contains the operator's values. It also keeps the submitted values under the key
//! `before_rebalance`, so that a later submission can be compared with them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use squall_control::{Deployed, Rebalance, Submit};
use squall_types::ComponentId;
use squall_types::topology::Topology;

use super::read;
use crate::api::fault::{Answer, Fault};

const DROP_OVERRIDES: &str = "`squall submit FILE --update --reset-parallelism` drops it";

const KEY: &str = "before_rebalance";

/// The size of a component.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Size {
    parallelism: u32,
    tasks: u32,
}

/// The submitted values of the settings that rebalances have changed.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Submitted {
    components: BTreeMap<ComponentId, Size>,
    /// 0 means no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    max_slots: Option<u32>,
    /// Set if a rebalance created the version.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_rebalance: bool,
}

impl Submitted {
    fn read(description: &str) -> Self {
        #[derive(Deserialize)]
        struct Listed {
            before_rebalance: Submitted,
        }
        serde_json::from_str(description).map_or_default(|it: Listed| it.before_rebalance)
    }

    /// Collects the values that `topology` overrides, in its description or by rebalances of its current version.
    fn of(topology: &Deployed) -> Self {
        let version = topology.current();
        let mut submitted = Self::read(&version.description);
        submitted.add(
            topology,
            topology.parallelism().keys(),
            topology.options().max_slots != version.options.max_slots,
        );
        submitted
    }

    /// Records the current version's values for these components and for the slot limit. Values that are already
    /// recorded are kept.
    fn add<'a>(&mut self, topology: &Deployed, ids: impl ExactSizeIterator<Item = &'a ComponentId>, max_slots: bool) {
        let version = topology.current();
        if ids.len() > 0
            && let Ok(described) = serde_json::from_str::<Topology>(&version.description)
        {
            for (id, size) in ids.filter_map(|id| Some((id, size_in(&described, id)?))) {
                self.components.entry(id.clone()).or_insert(size);
            }
        }
        if max_slots {
            self.max_slots.get_or_insert(version.options.max_slots.unwrap_or(0));
        }
    }

    fn is_empty(&self) -> bool {
        self.components.is_empty() && self.max_slots.is_none()
    }
}

fn size_in(topology: &Topology, id: &ComponentId) -> Option<Size> {
    let component = topology.components.iter().find(|it| it.id == *id)?;
    Some(Size { parallelism: component.parallelism, tasks: component.tasks })
}

/// Returns `description` with these component sizes and these submitted values. Other keys are kept.
fn rewrite(description: &str, sizes: &BTreeMap<ComponentId, Size>, submitted: &Submitted) -> Answer<String> {
    let mut description: serde_json::Map<String, Value> =
        serde_json::from_str(description).map_err(|error| Fault::field("description", error))?;
    let components = description.get_mut("components").and_then(Value::as_array_mut).into_iter().flatten();
    for component in components.filter_map(Value::as_object_mut) {
        let id = component.get("id").and_then(Value::as_str).map(ComponentId::from);
        if let Some(size) = id.and_then(|id| sizes.get(&id)) {
            component.insert("parallelism".to_owned(), size.parallelism.into());
            component.insert("tasks".to_owned(), size.tasks.into());
        }
    }
    description.remove(KEY);
    if !submitted.is_empty() {
        description.insert(KEY.to_owned(), json!(submitted));
    }
    Ok(Value::Object(description).to_string())
}

/// Returns the parallelism that rebalances have set, by component.
pub(super) fn parallelism(topology: &Deployed) -> impl Iterator<Item = (String, u32)> {
    let running = topology.shape().checked().topology();
    let ids = Submitted::of(topology).components.into_keys();
    ids.filter_map(move |id| Some((id.to_string(), size_in(running, &id)?.parallelism)))
}

/// Returns the description of the version that a rebalance creates to give components these sizes.
pub(super) fn rebalanced(topology: &Deployed, rebalance: &Rebalance) -> Answer<String> {
    let size = |running: Size, parallelism| Size { parallelism, tasks: running.tasks.max(parallelism) };
    overridden(topology, &rebalance.parallelism, rebalance.max_slots.is_some(), size)
}

/// Returns the description of a version that gives components these task counts and keeps their current parallelism.
pub(super) fn with_tasks(topology: &Deployed, tasks: &BTreeMap<ComponentId, u32>) -> Answer<String> {
    overridden(topology, tasks, false, |running, tasks| Size { tasks, ..running })
}

/// Returns `description` with a new parallelism and task count for some components, as if they had been submitted with
/// those values.
pub(super) fn resized(description: &str, sizes: impl Iterator<Item = (ComponentId, u32, u32)>) -> Answer<String> {
    let sizes = sizes.map(|(id, parallelism, tasks)| (id, Size { parallelism, tasks })).collect();
    rewrite(description, &sizes, &Submitted::read(description))
}

/// Returns the running version's description with new sizes. For each component in `numbers`, `resize` computes the new
/// size from the current size and the component's number.
fn overridden(
    topology: &Deployed,
    numbers: &BTreeMap<ComponentId, u32>,
    changes_max_slots: bool,
    resize: impl Fn(Size, u32) -> Size,
) -> Answer<String> {
    let mut submitted = Submitted { is_rebalance: true, ..Submitted::of(topology) };
    submitted.add(topology, numbers.keys(), changes_max_slots);
    let size = |id: &ComponentId| {
        let running = size_in(topology.shape().checked().topology(), id)?;
        Some((id.clone(), numbers.get(id).map_or(running, |number| resize(running, *number))))
    };
    rewrite(&topology.current().description, &submitted.components.keys().filter_map(size).collect(), &submitted)
}

/// Returns `true` if a rebalance created the current version.
pub(super) fn is_rebalance(topology: &Deployed) -> bool {
    Submitted::read(&topology.current().description).is_rebalance
}

/// Puts the submitted values back into a copy of an earlier version.
pub(super) fn restore(earlier: &mut Submit) -> Answer<()> {
    let submitted = Submitted::read(&earlier.description);
    if !submitted.is_empty() {
        earlier.description = rewrite(&earlier.description, &submitted.components, &Submitted::default())?.into();
        earlier.options.max_slots = submitted.max_slots.or(earlier.options.max_slots).filter(|slots| *slots > 0);
    }
    Ok(())
}

/// Applies the overrides of the running version to `next`, except where `next` changes the setting. Returns a warning
/// for each override.
pub(super) fn carry_over(running: &Deployed, next: &mut Submit) -> Answer<Vec<String>> {
    let before = Submitted::of(running);
    if before.is_empty() {
        return Ok(Vec::new());
    }
    let described = read::topology(&next.description)?;
    let (mut kept, mut sizes, mut warnings) = (Submitted::default(), BTreeMap::new(), Vec::new());
    for (id, old) in before.components {
        let current = size_in(running.shape().checked().topology(), &id);
        let Some((current, new)) = current.zip(size_in(&described, &id)).filter(|(it, _)| *it != old) else { continue };
        let executors = current.parallelism;
        if new.parallelism == old.parallelism && (new.tasks == old.tasks || new.tasks >= executors) {
            let tasks = if new.tasks == old.tasks { current.tasks } else { new.tasks };
            warnings
                .push(format!("{id} keeps parallelism {executors} from a rebalance or autoscaling; {DROP_OVERRIDES}"));
            sizes.insert(id.clone(), Size { parallelism: executors, tasks });
            kept.components.insert(id, new);
        } else if new.parallelism != executors {
            warnings.push(format!(
                "{id} had parallelism {executors} from a rebalance or autoscaling; this version sets {}",
                new.parallelism
            ));
        }
    }
    let (max_slots, declared) = (running.options().max_slots, next.options.max_slots);
    kept.max_slots = before.max_slots.filter(|old| *old == declared.unwrap_or(0) && max_slots != declared);
    let description = rewrite(&next.description, &sizes, &kept)?;
    if let Err(fault) = read::topology(&description) {
        return Ok(vec![format!("the parallelism from a rebalance is dropped: {}", fault.failure().cause)]);
    }
    next.description = description.into();
    if kept.max_slots.is_some() {
        next.options.max_slots = max_slots;
        warnings.push(format!("the slot limit from a rebalance is kept; {DROP_OVERRIDES}"));
    }
    Ok(warnings)
}

#[cfg(test)]
mod tests {
    use squall_control::{Command, Options};

    use super::*;
    use crate::api::services::rebalance::with_enough_tasks;
    use crate::testing::{History, blob, topology};

    fn deployed(history: &History) -> &Deployed {
        history.state.topology(&topology("words")).unwrap()
    }

    /// Returns a topology's first version, with the given size for the component `count`.
    fn version(history: &History, parallelism: u32, tasks: u32) -> Submit {
        let first = deployed(history).versions().next().unwrap();
        let sizes = [("count".into(), Size { parallelism, tasks })].into();
        let description = rewrite(&first.description, &sizes, &Submitted::default()).unwrap().into();
        let (config, options) = (BTreeMap::new(), Options::default());
        Submit {
            name: topology("words"),
            description,
            package: first.package,
            config,
            options,
            inactive: false,
            update: true,
        }
    }

    /// Submits `count` with this size, then rebalances it to 6 executors in at most 2 slots.
    fn rebalanced(parallelism: u32, tasks: u32) -> History {
        let mut history = History::new(1);
        history.stores(blob(1), &[1]);
        history.submits("words", Some(blob(1)));
        history.done(Command::Submit(Box::new(version(&history, parallelism, tasks))));
        let parallelism = [("count".into(), 6)].into();
        let rebalance = Rebalance { name: topology("words"), parallelism, max_slots: Some(2), evenly: false };
        let grown = with_enough_tasks(&history.state, &rebalance).unwrap();
        history.done(grown.map_or(Command::Rebalance(rebalance), |it| Command::Submit(Box::new(it))));
        history
    }

    fn update(history: &mut History, mut next: Submit) -> (u32, u32, Option<u32>) {
        carry_over(deployed(history), &mut next).unwrap();
        history.done(Command::Submit(Box::new(next)));
        let size = size_in(deployed(history).shape().checked().topology(), &"count".into()).unwrap();
        (size.parallelism, size.tasks, deployed(history).options().max_slots)
    }

    #[test]
    fn a_rebalance_survives_updates_until_one_changes_the_setting() {
        for (tasks, running_tasks) in [(8, 8), (2, 6)] {
            let mut history = rebalanced(2, tasks);
            let same = version(&history, 2, tasks);
            for _ in 0..2 {
                assert_eq!(update(&mut history, same.clone()), (6, running_tasks, Some(2)));
                assert_eq!(Vec::from_iter(parallelism(deployed(&history))), [("count".to_owned(), 6)]);
            }
            let changed = version(&history, 3, 8);
            assert_eq!(update(&mut history, changed), (3, 8, Some(2)));
            let options = Options { max_slots: Some(5), ..Options::default() };
            assert_eq!(update(&mut history, Submit { options, ..same }), (2, tasks, Some(5)));
        }
    }

    #[test]
    fn a_new_task_count_keeps_a_rebalanced_parallelism_only_if_it_fits() {
        for (tasks, expected) in [(16, 6), (4, 2)] {
            let mut history = rebalanced(2, 8);
            let next = version(&history, 2, tasks);
            assert_eq!(update(&mut history, next), (expected, tasks, Some(2)));
        }
    }

    #[test]
    fn restoring_a_version_removes_the_values_carried_into_it() {
        let history = rebalanced(2, 2);
        let original = version(&history, 2, 2);
        let mut copy = original.clone();
        assert_eq!(carry_over(deployed(&history), &mut copy).unwrap().len(), 2);
        restore(&mut copy).unwrap();
        assert_eq!(copy, original);
    }
}
