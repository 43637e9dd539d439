//! Checks the section `[scaling]`, and writes it into a topology's settings.

use std::collections::BTreeMap;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;
use squall::duration;
use squall_types::topology::settings::{AUTOSCALE, AUTOSCALE_SHRINK_AFTER, AUTOSCALE_WINDOW};
use squall_types::topology::{Checked, Grouping, Topology};

use crate::document::{Item, Node};
use crate::keys::{MAX_TASKS, Period};
use crate::model::{Component, Kind, Pipeline, owner};
use crate::options::Reader;

/// Autoscaling on a cluster.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
pub(crate) struct ScalingKeys {
    /// The lowest and highest parallelism of sources and bolts, such as `{ per_minute = "1..8" }`.
    #[serde(default)]
    ranges: BTreeMap<String, String>,
    /// The time for which load must stay low before executors are removed, from 1s to 1d. Defaults to 10m.
    shrink_after: Option<Period>,
    /// The time over which load is measured, from 6s to 1h. Defaults to 20s.
    window: Option<Period>,
}

fn section(root: &Node) -> Option<&Node> {
    root.get("scaling").filter(|node| matches!(node.item, Item::Table(_)))
}

fn is_range(text: &str) -> bool {
    let ends = text.split_once("..").and_then(|(min, max)| min.parse::<u32>().ok().zip(max.parse::<u32>().ok()));
    ends.is_some_and(|(min, max)| 1 <= min && min <= max && max <= MAX_TASKS)
}

/// Reports invalid values, and ranges of components that more executors cannot help.
pub(super) fn check<'a>(
    root: &Node,
    components: &[Component],
    declared: impl Iterator<Item = &'a str> + Clone,
    reader: &mut Reader,
) {
    let Some((node, keys)) = section(root).and_then(|node| Some((node, reader.read::<ScalingKeys>(node, &[])?))) else {
        return;
    };
    let problems = &mut reader.problems;
    for (key, value, min, max) in [("window", keys.window, 6, 3_600), ("shrink_after", keys.shrink_after, 1, 86_400)] {
        let [min, max] = [min, max].map(Duration::from_secs);
        if value.is_some_and(|it| !(min..=max).contains(&it.0)) {
            let [min, max] = [min, max].map(duration::format);
            problems.at(&node.span_of([key]), format!("`{key}` must be from {min} to {max}"));
        }
    }
    for (id, range) in &keys.ranges {
        let span = node.span_of(["ranges", id]);
        match components.iter().find(|it| it.id == *id) {
            _ if !is_range(range) => {
                let help = format!("write \"MIN..MAX\" with 1 <= MIN <= MAX <= {MAX_TASKS}, such as \"1..8\"");
                problems.at(&span, format!("invalid range for `{id}`")).help(help);
            }
            Some(it) if it.is_single_task() => {
                problems.at(&span, format!("`{id}` always has one task")).help("remove its range");
            }
            Some(it) if matches!(it.kind, Kind::Sink { .. }) => {
                let problem = problems.at(&span, format!("`{id}` is a sink, whose tasks each have their own writer"));
                problem.help("remove its range, and set `tasks` instead");
            }
            None if !declared.clone().any(|name| name == id) => {
                problems.at(&span, format!("unknown component `{id}`")).suggest(id, declared.clone());
            }
            // An invalid component has been reported already.
            Some(_) | None => {}
        }
    }
}

/// Adds the section's settings to the topology that was built from `pipeline`.
///
/// A query can consist of several components, and a stateless one is chained to its input. A chained part takes the
/// range of its parent, so that the chain scales as one unit.
pub(crate) fn apply(pipeline: &Pipeline, checked: Checked) -> Topology {
    let keys = section(&pipeline.root).and_then(|node| Reader::default().read::<ScalingKeys>(node, &[]));
    let keys = keys.unwrap_or_default();
    let mut ranges = vec![None; checked.components().len()];
    for &index in checked.topological_order() {
        let part = checked.component(index);
        let Some(component) = pipeline.component(owner(part.id.as_str())) else { continue };
        let is_global = !part.inputs.is_empty() && part.inputs.iter().all(|it| it.grouping == Grouping::Global);
        if is_global || component.is_single_task() {
            continue;
        }
        let own = keys.ranges.get(&component.id);
        let has_own_size = component.common.parallelism.or(component.common.tasks).is_some();
        ranges[index] = match checked.local_parent(index).map(|parent| ranges[parent.component]) {
            // The first stage of a stateful query prepares rows in its input's lanes.
            Some(inherited) if component.is_stateful() => inherited,
            Some(inherited) if !has_own_size => own.or(inherited),
            _ => own,
        };
    }
    let mut topology = checked.into_topology();
    for (part, range) in topology.components.iter_mut().zip(ranges) {
        if let Some(range) = range {
            AUTOSCALE.write(&mut part.config, range.as_str().to_owned());
        }
    }
    for (setting, value) in [(AUTOSCALE_WINDOW, keys.window), (AUTOSCALE_SHRINK_AFTER, keys.shrink_after)] {
        if let Some(period) = value {
            setting.write(&mut topology.config, period.0);
        }
    }
    topology
}
