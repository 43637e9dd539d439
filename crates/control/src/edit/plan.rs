//! The summary of a pipeline that an edit is classified from.
//!
//! Descriptions, checkpoints and savepoints store it as JSON, so its names never change and new fields need defaults.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use squall_types::setting::Setting;
use squall_types::topology::rebuild::{Difference, Mode, Rebuild, SinkOutput, Writes};
use squall_types::topology::settings;

use super::facts::{Facts, Initial, Start, is_default};
use super::open_choices::{ChoiceKind, OpenChoices};
use super::positions::ServerPosition;
use super::released;
use super::revised::Revised;

/// The topology setting that holds a pipeline's [`Plan`].
pub const PLAN: Setting<Plan> = Setting::new(settings::PLAN.key());

/// The name of the file in a pipeline request that has the plan of the request's savepoint, or `null`.
pub const SAVEPOINT_PLAN_FILE: &str = "squall-savepoint.plan";

/// The most nodes and inputs of a plan that is compared.
pub(super) const MAX_PLAN_SIZE: usize = 4_096;

/// The suffix of the part that nets the changes which a component reads.
pub(super) const CHANGES_SUFFIX: &str = ".changes";

/// The components of a pipeline file, and the streams between them. It holds no secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct Plan {
    /// Whether the state is saved in checkpoints.
    pub has_checkpoints: bool,
    /// The components, each after those that it reads.
    pub nodes: Vec<Node>,
    /// The number of the latest reset, or 0. A review sets it.
    #[serde(skip_serializing_if = "is_default")]
    pub last_reset: u64,
    /// The positions on servers that earlier versions have moved, and this one does not use. A review sets it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub former_positions: Vec<ServerPosition>,
    /// The latest rebuild. A review sets it.
    #[serde(skip_serializing_if = "is_default")]
    pub rebuild: Rebuild,
    /// The latest revision of SQL that the shape of the state fits, or 0 if that is unknown.
    #[serde(skip_serializing_if = "is_default")]
    pub sql_revision: u32,
    /// The revision of SQL that computes the values. Up to release 0.5, this was 0, and `sql_revision` applied.
    #[serde(skip_serializing_if = "is_default")]
    pub sql_values: u32,
    /// Describes the earlier rules that the pipeline keeps, because they have shaped its state.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outdated: Vec<String>,
    /// The choices that the file leaves open.
    #[serde(skip_serializing_if = "is_default")]
    pub open_choices: OpenChoices,
    /// The sources whose event time stops while they are idle although the file does not say so, each with the cause.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub waiting_sources: BTreeMap<String, String>,
    /// The targets that get the keys and partitions of the system for which a script was written.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub dialect_keys: BTreeSet<String>,
    /// Whether the connectors have stated their facts. Otherwise those are supplied when the plan is read.
    #[serde(skip_serializing_if = "is_default")]
    pub has_facts: bool,
    /// Whether its release can rebuild beside the running version, and leave the other readers of a source alone.
    #[serde(skip_serializing_if = "is_default")]
    pub can_shadow: bool,
    /// Whether materialized views have their results. After release 0.4, that takes a rebuild.
    #[serde(skip_serializing_if = "is_default")]
    pub implies_results: bool,
    /// A hash of all options that can affect the results, apart from secrets. Release 0.4 recorded none.
    #[serde(skip_serializing_if = "is_default")]
    pub options: Option<String>,
    /// A hash of those options and all logic, without the spelling of queries. It differs between releases.
    #[serde(skip_serializing_if = "is_default")]
    pub meaning: Option<String>,
}

impl Serialize for Plan {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Self::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for Plan {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut plan = Self::deserialize(deserializer)?;
        if !plan.has_facts {
            for node in &mut plan.nodes {
                node.supply_facts(plan.has_checkpoints);
            }
        }
        Ok(plan)
    }
}

/// The section of the file that declares a component.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// `[spout]`.
    Source,
    /// `[bolt]`.
    #[default]
    Bolt,
    /// `[sink]`.
    Sink,
    /// `[view]`.
    View,
}

/// The way in which a stream's later rows relate to its earlier ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Output {
    /// Rows are only added.
    #[default]
    Appends,
    /// Each row is the whole result for one key of a plain `GROUP BY`, so a reader that starts late sees no wrong row.
    Totals,
    /// Rows are also changed or removed, so a reader needs all of them.
    Changes,
}

/// A source, bolt, sink or view.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Node {
    /// The name in the file.
    pub name: String,
    /// The section.
    pub role: Role,
    /// The value of `type`.
    pub kind: String,
    /// The table, topic or path of a source or sink.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// The database of the target, unless a secret hides it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub database: Option<String>,
    /// A hash of everything that decides the component's rows, except for the names of its inputs.
    pub logic: String,
    /// For totals from which a condition removes keys, a hash of the part of the query that has the condition.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub filter: Option<String>,
    /// For a query that removes rows, hashes of the steps through which its removals pass. The empty name stands for its
    /// conditions, and each other one for a column. Release 0.4 did not record them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub removal_steps: BTreeMap<String, String>,
    /// Its expressions to which earlier releases gave other values.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub revised: Vec<Revised>,
    /// The streams that it reads. A query lists them in the order in which it names them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub inputs: Vec<String>,
    /// The kind of its default stream.
    pub output: Output,
    /// Whether it is a bolt whose output depends on earlier rows.
    #[serde(skip_serializing_if = "is_default")]
    pub is_stateful: bool,
    /// Whether it is a bolt that stores a result. Like a sink's target, that must stay complete.
    #[serde(skip_serializing_if = "is_default")]
    pub is_result: bool,
    /// The state version of each part that has keyed state, by the suffix of the part's ID.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub state_versions: BTreeMap<String, u32>,
    /// Whether it is a source that begins with rows from before its start.
    #[serde(skip_serializing_if = "is_default")]
    pub reads_history: bool,
    /// For an updating source, the name of the source that its shared reader is named after.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reader: Option<String>,
    /// The replication slot that a source names.
    #[serde(skip_serializing_if = "is_default")]
    pub slot: Option<String>,
    /// The options that divide the files of a source into records.
    #[serde(skip_serializing_if = "is_default")]
    pub framing: String,
    /// The feature through which its rows depend on the time at which they are processed.
    #[serde(skip_serializing_if = "is_default")]
    pub clock: Option<String>,
    /// The feature through which it can give the same rows other results in a rebuild.
    #[serde(skip_serializing_if = "is_default")]
    pub varies_by: Option<String>,
    /// The kind and size of each window that it aggregates.
    #[serde(skip_serializing_if = "is_default")]
    pub windows: Vec<String>,
    /// For a bolt that keeps rows until the watermark passes them, a text that changes if that moment may change.
    #[serde(skip_serializing_if = "is_default")]
    pub waits: Option<String>,
    /// Whether it ranks the rows of windows.
    #[serde(skip_serializing_if = "is_default")]
    pub ranks_windows: bool,
    /// The way in which a sink writes.
    #[serde(skip_serializing_if = "is_default")]
    pub sink: SinkOutput,
    /// Whether it is a sink with `shared_target`.
    #[serde(skip_serializing_if = "is_default")]
    pub shares_target: bool,
    /// The facts of a source or sink.
    #[serde(skip_serializing_if = "is_default")]
    pub facts: Facts,
    /// The initial options with which a source started, if the file now has others. A review sets it.
    #[serde(skip_serializing_if = "is_default")]
    pub started_with: Option<Initial>,
    /// Whether the plan's rebuild replays a source from an edited start. A review sets it.
    #[serde(skip_serializing_if = "is_default")]
    pub has_new_start: bool,
    /// Its part in the plan's rebuild. A review sets it.
    #[serde(skip_serializing_if = "is_default")]
    pub mode: Option<Mode>,
    /// The rows that a sink gets from that rebuild, if it is rewritten. A review sets it.
    #[serde(skip_serializing_if = "is_default")]
    pub difference: Difference,
    /// Whether the edit of that rebuild has changed the node, or one before it. A review sets it.
    #[serde(skip_serializing_if = "is_default")]
    pub follows_edit: bool,
    /// The names of the input columns of a sink that upserts.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub columns: Vec<String>,
    /// Those that it had before the last edit, and has no more. A review sets it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dropped_columns: Vec<String>,
    /// The value of `reset` before that rebuild, unless the node is new. A review sets it.
    #[serde(skip_serializing_if = "is_default")]
    pub reset_before: Option<u64>,
    /// Whether it is a sink that writes after checkpoints because of a rebuild. A review sets it.
    #[serde(skip_serializing_if = "is_default")]
    pub is_deferred: bool,
    /// The key `renamed_from`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub renamed_from: Option<String>,
    /// The start of its parts' stored names, if that is not `name`. A review sets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stored_as: Option<String>,
    /// The number of the reset that last emptied it, or 0. It is the end of those names. A review sets it.
    #[serde(skip_serializing_if = "is_default")]
    pub reset: u64,
}

/// Splits the name of a stream or a runtime component into its node's name and a suffix: `x` and `.late` for `x.late`.
pub(super) fn split_name(name: &str) -> (&str, &str) {
    name.split_at(name.find('.').unwrap_or(name.len()))
}

impl Node {
    /// Completes a node that release 0.4 has written.
    fn supply_facts(&mut self, has_checkpoints: bool) {
        self.facts = match self.role {
            Role::Source => released::source(&self.kind, self.target.as_deref(), self.reads_history),
            Role::Sink => released::sink(&self.kind, has_checkpoints.then_some(self.sink.writes)),
            Role::Bolt | Role::View => Facts::default(),
        };
        self.reads_history &= self.facts.initial.start != Some(Start::Latest);
    }

    /// Returns the start of the stored names of the node's parts.
    pub(super) fn base_name(&self) -> &str {
        self.stored_as.as_deref().unwrap_or(&self.name)
    }

    /// Returns `true` if the node is identified by the data that it reads or writes.
    pub(super) fn has_target(&self) -> bool {
        self.target.is_some() || self.facts.selects.is_some()
    }

    /// Returns `true` if both nodes read or write the same data, or have none.
    pub(super) fn has_target_of(&self, other: &Self) -> bool {
        let is_connector = matches!(self.role, Role::Source | Role::Sink);
        let selections = self.facts.selects.as_ref().zip(other.facts.selects.as_ref());

        !is_connector || self.has_recorded_target_of(other) && selections.is_none_or(|(a, b)| a == b)
    }

    /// Compares the parts of a target that every release records.
    pub(super) fn has_recorded_target_of(&self, other: &Self) -> bool {
        let databases = self.database.as_ref().zip(other.database.as_ref());
        self.kind == other.kind && self.has_place_of(other) && databases.is_none_or(|(a, b)| a == b)
    }

    fn has_place_of(&self, other: &Self) -> bool {
        match self.target.as_ref().zip(other.target.as_ref()) {
            // A cluster makes a local run's path absolute. That matters to a source, whose positions have the path.
            Some((a, b)) if self.facts.is_path && a.starts_with('/') != b.starts_with('/') => {
                Path::new(a).ends_with(b) || Path::new(b).ends_with(a)
            }
            _ => self.target == other.target,
        }
    }

    /// Returns `true` for a sink that writes a change log which a bolt has turned into ordinary rows.
    pub(super) fn gets_change_rows(&self) -> bool {
        self.sink.writes == Writes::Log && !self.sink.is_net
    }

    /// Returns `true` for a sink that must be able to delete keys after a rebuild, although its input deletes none.
    pub fn adds_deleted(&self) -> bool {
        self.is_deferred && self.sink.remembers.is_some() && !self.sink.is_net
    }

    /// Returns `true` if a part of the node can keep its net changes until the end of a shadow.
    pub(super) fn can_hold_changes(&self) -> bool {
        self.state_versions.contains_key(CHANGES_SUFFIX)
    }

    pub(super) fn is_alert(&self) -> bool {
        self.role == Role::Bolt && self.kind == "alert"
    }

    pub(super) fn is_query(&self) -> bool {
        self.role == Role::Bolt && self.kind == "sql"
    }
}

impl Plan {
    /// Returns `true` if the pipeline has run without checkpoints since a release in which only state turned them on.
    pub fn predates_default(&self) -> bool {
        !self.has_checkpoints && self.open_choices.allows(ChoiceKind::Checkpoints)
    }

    /// Returns the targets of sinks that are not in [`dialect_keys`](Self::dialect_keys). Later versions keep their keys.
    pub fn targets_with_own_keys(&self) -> BTreeSet<String> {
        let sinks = self.nodes.iter().filter(|node| node.role == Role::Sink);
        sinks.filter_map(|sink| sink.target.clone()).filter(|target| !self.dialect_keys.contains(target)).collect()
    }

    /// Returns `true` unless an edit has turned checkpoints on or off. An upgrade can turn them on without one.
    pub(super) fn keeps_mode_of(&self, old: &Self) -> bool {
        let takes_default = old.predates_default() && !self.nodes.iter().any(|node| node.is_stateful);
        self.has_checkpoints == old.has_checkpoints || takes_default
    }

    /// Returns this plan with the hashes of `other`, if the two differ only in how their queries are written.
    pub(super) fn respelled_as(&self, other: &Self) -> Option<Self> {
        if self.meaning.is_none() || self.meaning != other.meaning || self.options == other.options {
            return None;
        }

        let others = other.index();
        let mut plan = Self { options: other.options.clone(), ..self.clone() };
        for node in &mut plan.nodes {
            let other = others.get(node.name.as_str())?;
            node.logic.clone_from(&other.logic);
            node.filter.clone_from(&other.filter);
            node.removal_steps.clone_from(&other.removal_steps);
            node.waits.clone_from(&other.waits);
        }
        Some(plan)
    }

    /// Returns `true` if any component stores its data under another name than its own.
    pub fn has_stored_names(&self) -> bool {
        self.rebuild.number > 0 || self.nodes.iter().any(|node| node.stored_as.is_some() || node.reset > 0)
    }

    /// Returns the nodes by name.
    pub(super) fn index(&self) -> BTreeMap<&str, &Node> {
        self.nodes.iter().map(|node| (node.name.as_str(), node)).collect()
    }

    /// Returns the nodes whose rows can reach `node`.
    pub fn upstream<'a>(&'a self, node: &'a Node) -> Vec<&'a Node> {
        let mut names: BTreeSet<_> = node.inputs.iter().map(|input| split_name(input).0).collect();
        let mut found = Vec::new();
        for other in self.nodes.iter().rev() {
            if names.contains(other.name.as_str()) {
                names.extend(other.inputs.iter().map(|input| split_name(input).0));
                found.push(other);
            }
        }
        found
    }

    /// Returns `names` and the names of all nodes that their rows can reach.
    pub(super) fn with_downstream<'a>(&'a self, mut names: BTreeSet<&'a str>) -> BTreeSet<&'a str> {
        for node in &self.nodes {
            if node.inputs.iter().any(|input| names.contains(split_name(input).0)) {
                names.insert(&node.name);
            }
        }
        names
    }
}
