//! Derives a topology's effective form: the validated description with overrides applied, and its executors.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use squall_types::ComponentId;
use squall_types::cluster::{Attachments, ExecutorId, Platform, TopologyName};
use squall_types::topology::{Checked, Topology};

use crate::{Origin, Refusal};

/// A component's executor and task counts, as set by a rebalance.
///
/// Encoded as one `u32`, with the executors in the lower half and the tasks in the upper half. Neither exceeds 65,535
/// in a valid topology.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "u32", into = "u32")]
pub struct Spread {
    /// The number of executors.
    pub executors: u32,
    /// The number of tasks. `None` selects the behaviour before feature level 5: one task per executor, unless the
    /// topology declares a different number.
    pub tasks: Option<u32>,
}

impl From<u32> for Spread {
    fn from(written: u32) -> Self {
        Self { executors: written & 0xffff, tasks: Some(written >> 16).filter(|tasks| *tasks > 0) }
    }
}

impl From<Spread> for u32 {
    fn from(spread: Spread) -> Self {
        spread.tasks.unwrap_or(0) << 16 | spread.executors
    }
}

/// A validated topology and its executors. It is derived deterministically from the replicated state.
#[derive(Clone, Debug, PartialEq)]
pub struct Shape {
    checked: Checked,
    executors: BTreeMap<ExecutorId, usize>,
    attachments: Attachments,
    platform: Option<Platform>,
    origin: Option<Origin>,
    cached_description: CachedDescription,
}

/// The cached result of [`Shape::description`]. It is derived from the other fields, so it never affects equality.
#[derive(Clone, Debug, Default)]
struct CachedDescription(OnceLock<String>);

impl PartialEq for CachedDescription {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Shape {
    /// Parses a description, applies the overrides and validates the result.
    ///
    /// # Errors
    /// Fails if the description cannot be parsed, an override names an unknown component, or the topology is invalid.
    pub(crate) fn new(
        name: &TopologyName,
        description: &str,
        config: &BTreeMap<String, String>,
        parallelism: &BTreeMap<ComponentId, Spread>,
    ) -> Result<Self, Refusal> {
        let mut topology = read(name, description)?;
        topology.name = name.as_str().into();
        for (key, value) in config {
            let (component, key) = split_key(&topology, key);
            let value = serde_json::from_str(value).unwrap_or_else(|_| Value::from(value.as_str()));
            topology.set_config(component.as_ref(), key, value).map_err(|it| unknown(name, it.id, it.nearest))?;
        }
        for (component, spread) in parallelism {
            let set = topology.set_parallelism(component, spread.executors);
            let set = set.and_then(|()| spread.tasks.map_or(Ok(()), |tasks| topology.set_tasks(component, tasks)));
            set.map_err(|it| unknown(name, it.id, it.nearest))?;
        }
        let checked = topology.validate().map_err(|invalid| Refusal::Invalid {
            name: name.clone(),
            problem: invalid.code(),
            others: u32::try_from(invalid.problems().count() - 1).unwrap_or(u32::MAX),
        })?;
        // Ignore invalid values, because a version submitted before level 6 may use the key for anything and must stay
        // readable.
        let attachments = Attachments::of(description).unwrap_or_default();
        let platform = Platform::of(description).unwrap_or_default();
        Ok(Self {
            executors: executors(&checked),
            checked,
            attachments,
            platform,
            origin: Origin::of(description),
            cached_description: CachedDescription::default(),
        })
    }

    /// Returns the validated topology, with its submitted name and all overrides applied.
    pub fn checked(&self) -> &Checked {
        &self.checked
    }

    /// Returns the files shipped with the topology.
    pub fn attachments(&self) -> &Attachments {
        &self.attachments
    }

    /// Returns the platform that the topology's program is built for, if the description names one.
    pub fn platform(&self) -> Option<&Platform> {
        self.platform.as_ref()
    }

    /// Returns the facts about the pipeline that the topology was compiled from.
    pub fn origin(&self) -> Option<&Origin> {
        self.origin.as_ref()
    }

    /// Returns `topology` as JSON, with this shape's attachments.
    pub fn describe(&self, topology: &Checked) -> String {
        let mut description = topology.describe();
        self.attachments.add_to(&mut description);
        description.to_string()
    }

    /// Returns the description that slots receive. It is cached, because every desired state repeats it.
    pub fn description(&self) -> &str {
        self.cached_description.0.get_or_init(|| self.describe(&self.checked))
    }

    /// Returns all executors, each with its component's index.
    pub fn executors(&self) -> &BTreeMap<ExecutorId, usize> {
        &self.executors
    }
}

fn read(name: &TopologyName, description: &str) -> Result<Topology, Refusal> {
    serde_json::from_str(description).map_err(|error| Refusal::Unreadable {
        name: name.clone(),
        line: u32::try_from(error.line()).unwrap_or(u32::MAX),
        column: u32::try_from(error.column()).unwrap_or(u32::MAX),
    })
}

/// Splits a setting's key into a component and a key within it. Component IDs may contain dots, so the longest matching
/// ID wins.
fn split_key<'k>(topology: &Topology, key: &'k str) -> (Option<ComponentId>, &'k str) {
    let known = |component: &str| topology.components.iter().any(|it| it.id.as_str() == component);
    let splits = key.rmatch_indices('.').map(|(at, _)| (&key[..at], &key[at + 1..]));
    match splits.clone().find(|(component, _)| known(component)).or_else(|| key.split_once('.')) {
        Some((component, key)) => (Some(component.into()), key),
        None => (None, key),
    }
}

fn executors(checked: &Checked) -> BTreeMap<ExecutorId, usize> {
    let numbered = checked.components().iter().enumerate();
    let executor = |(index, component): (usize, &squall_types::topology::Component)| {
        (0..component.parallelism).map(move |number| {
            let tasks = checked.tasks_of_executor(index, number);
            (ExecutorId { first: tasks.first(), last: tasks.last() }, index)
        })
    };
    numbered.flat_map(executor).collect()
}

fn unknown(name: &TopologyName, component: ComponentId, nearest: Option<ComponentId>) -> Refusal {
    Refusal::UnknownComponent { name: name.clone(), component, nearest }
}
