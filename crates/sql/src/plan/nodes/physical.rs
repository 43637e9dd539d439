//! The physical plan: a list of nodes, each of which runs as one bolt.

use std::fmt;

use sha2::{Digest as _, Sha256};
use squall_types::topology::{LayoutValue, StateLayout};

use super::Operator;
use crate::plan::changelog::Changelog;
use crate::plan::state_version;
use crate::plan::transform::{Step, Transform};

/// The revision that each layout records. State that depends on a later one differs in its fields or its lineage.
const REVISION: u32 = 1;
/// Every checkpoint stores the layouts, so they hold only a hash of a longer text.
const MAX_STORED_TEXT: usize = 200;

/// The bolts of a query.
#[derive(Clone)]
#[non_exhaustive]
pub struct PhysicalPlan {
    /// The nodes, each after its inputs. The last one emits the results.
    pub nodes: Vec<PhysicalNode>,
}

/// One bolt of a query: an operator and a row transform.
#[derive(Clone)]
#[non_exhaustive]
pub struct PhysicalNode {
    /// A word for the node's job, used in its component name.
    pub role: &'static str,
    /// The streams that the node reads.
    pub inputs: Vec<Input>,
    /// The number of leading input fields that rows are grouped by. It is 0 for a node without keyed state.
    pub keys: usize,
    /// The operator.
    pub operator: Operator,
    /// Applied to the operator's results, except that a combiner applies it to its input. It does not see weights.
    pub transform: Transform,
    /// The names of the output fields.
    pub fields: Vec<String>,
    /// The type of the input. It is `Retract` if that of any input is.
    pub input: Changelog,
    /// The type of the output.
    pub output: Changelog,
    /// The time at which a node whose output updates emits it.
    pub emit: Emit,
    /// Whether an `Upsert` output is also emitted as `Retract`, on a second stream.
    pub has_change_stream: bool,
    /// The meaning of the keyed state.
    pub(in crate::plan) layout: Option<StateLayout>,
}

/// A stream that a node reads.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Input {
    /// The sender.
    pub from: Origin,
    /// The way in which its rows reach the node's tasks.
    pub shuffle: Shuffle,
}

/// The sender of an [`Input`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A stream of the catalog.
    Stream(String),
    /// An earlier node, by position.
    Node(usize),
}

/// The way in which rows reach the tasks of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shuffle {
    /// All rows of a sender go to one task, in order.
    None,
    /// Each row goes to the task that has its key.
    ByKey,
    /// Like `ByKey`, for rows whose sender has the same key. They stay in their process if the two are placed together.
    SameKey,
}

/// The time at which a node emits an updating result. The variants are in order of decreasing cost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Emit {
    /// After each input row.
    EachRow,
    /// Before each checkpoint. The node may also emit earlier, whenever it is flushed.
    EachCheckpoint,
    /// When the input ends. The node may emit rows earlier if later rows cannot change them.
    AtEnd,
}

/// The effect of a time to live on an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::plan) enum Expiry {
    /// None, because a removal could arrive for a row that was forgotten.
    Never,
    /// The operator forgets rows.
    Always,
    /// It forgets rows unless the query has an operator that always does. Released queries with both keep these rows.
    Otherwise,
}

/// Returns the positions of a part of the key among the result columns. The arguments are the number of an input, the
/// number of its fields between the key and its columns, and the position of its first column in the result.
pub(in crate::plan) type Passed<'a> = &'a dyn Fn(usize, usize, usize) -> Vec<usize>;

/// The properties of an operator that the rules need. Each default is safe for any operator.
pub(in crate::plan) trait Physical {
    /// Returns `true` if the operator emits the results of a window when that closes.
    fn closes_windows(&self) -> bool {
        false
    }

    /// Returns `true` if the operator keeps state by event time, so that a row can be too late for it.
    fn drops_late_rows(&self) -> bool {
        self.closes_windows()
    }

    fn expiry(&self, _node: &PhysicalNode) -> Expiry {
        Expiry::Never
    }

    /// Returns `true` if the input rows need a weight even if they only append.
    fn takes_weights(&self, _node: &PhysicalNode) -> bool {
        false
    }

    /// Returns `true` if the operator can read the retractions of a corrected window.
    fn accepts_retractions(&self) -> bool {
        false
    }

    /// Returns the layout that a node has once its input has those retractions.
    fn layout_with_retractions(&self, _node: &PhysicalNode, layout: StateLayout) -> StateLayout {
        layout
    }

    /// Returns `true` if the final result depends only on the final input, and not on when its rows arrive.
    fn reads_final_rows(&self) -> bool {
        false
    }

    /// Returns the result columns that hold one part of the operator's key.
    fn key_columns(&self, _part: usize, _passed: Passed<'_>) -> Vec<usize> {
        Vec::new()
    }
}

/// Starts the layout of an operator whose tables have this format.
pub(super) fn layout(operator: &str, format: u32) -> StateLayout {
    StateLayout::new(operator, format, REVISION)
}

pub(super) fn text(value: impl ToString) -> LayoutValue {
    LayoutValue::Text(value.to_string())
}

/// Records that an operator stores more than it would for rows that only append.
pub(super) fn storing_removable_rows(layout: StateLayout) -> StateLayout {
    layout.with("handling of removals", text("stored rows"))
}

impl Input {
    /// Returns the position of the sender, if it is a node.
    pub fn node(&self) -> Option<usize> {
        if let Origin::Node(index) = self.from { Some(index) } else { None }
    }
}

impl PhysicalNode {
    /// Returns `true` if the node emits the results of a window when that closes.
    pub fn closes_windows(&self) -> bool {
        self.operator.physical().closes_windows()
    }

    /// Returns `true` for an `OVER` that holds each row until the watermark has passed it. It cannot correct a result.
    pub fn sorts_by_event_time(&self) -> bool {
        matches!(self.operator, Operator::Over(_)) && self.drops_late_rows() && !self.closes_windows()
    }

    /// Returns `true` for a window over rows that can be removed, which the watermark closes. It cannot correct a result.
    pub fn holds_windows(&self) -> bool {
        matches!(self.operator, Operator::Held(_)) && self.drops_late_rows()
    }

    /// Returns `true` if the node keeps state by event time, so that a row can be too late for it.
    pub fn drops_late_rows(&self) -> bool {
        self.operator.physical().drops_late_rows()
    }

    pub(in crate::plan) fn always_expires(&self) -> bool {
        self.operator.physical().expiry(self) == Expiry::Always
    }

    /// Returns `true` if the node reads the catalog's stream `name`.
    pub fn reads_stream(&self, name: &str) -> bool {
        self.inputs.iter().any(|input| matches!(&input.from, Origin::Stream(own) if own == name))
    }

    /// Returns the tables that the node joins again when a row is removed.
    pub fn tables_joined_with_changes(&self) -> impl Iterator<Item = &str> {
        let joins_removals = self.output.is_retract() && !matches!(self.operator, Operator::Keep);
        self.transform.steps.iter().filter_map(move |step| match step {
            Step::Lookup(lookup) if joins_removals => Some(lookup.table.as_str()),
            _ => None,
        })
    }

    /// Returns the layout of the keyed state, in the form that checkpoints store.
    pub fn state_layout(&self) -> Option<StateLayout> {
        let mut layout = self.layout.clone()?;
        let hash = |text: &str| Sha256::digest(text).iter().take(16).map(|byte| format!("{byte:02x}")).collect();

        for value in layout.fields.values_mut() {
            if let LayoutValue::Text(text) | LayoutValue::Opaque(text) = value
                && text.len() > MAX_STORED_TEXT
            {
                *value = LayoutValue::Opaque(hash(text));
            }
        }
        for part in &mut layout.parts {
            if part.id.len() > MAX_STORED_TEXT {
                part.id = hash(&part.id);
            }
            part.label = part.label.chars().take(MAX_STORED_TEXT).collect();
        }

        Some(layout)
    }

    /// Returns the version by which readers that know no layouts identify the keyed state.
    pub fn state_version(&self) -> Option<u32> {
        self.layout.as_ref().map(state_version::version)
    }

    /// Returns the other versions that the node reads, each with the aggregates or columns that it lacks.
    pub fn earlier_versions(&self) -> Vec<(u32, String)> {
        self.layout.iter().flat_map(state_version::earlier_versions).collect()
    }
}

impl PhysicalPlan {
    /// Returns the nodes that read the node at `index`.
    pub fn readers(&self, index: usize) -> impl Iterator<Item = (usize, &PhysicalNode)> {
        self.nodes.iter().enumerate().filter(move |(_, node)| node.inputs.iter().any(|it| it.node() == Some(index)))
    }

    /// Returns `true` if a time to live applies to the node at `index`.
    pub fn expires(&self, index: usize) -> bool {
        let node = &self.nodes[index];

        match node.operator.physical().expiry(node) {
            Expiry::Never => false,
            Expiry::Always => true,
            Expiry::Otherwise => !self.nodes.iter().any(PhysicalNode::always_expires),
        }
    }

    /// Returns `true` if a time to live applies to any node.
    pub fn can_expire(&self) -> bool {
        (0..self.nodes.len()).any(|index| self.expires(index))
    }

    /// Returns `true` if a window needs the changes of its input before the watermark that follows them.
    pub fn orders_changes_by_watermark(&self) -> bool {
        self.nodes.iter().any(|node| matches!(node.operator, Operator::Held(_)) && node.drops_late_rows())
    }

    /// Returns the time at which the plan needs the changes of the catalog's stream `name`.
    pub fn needs_changes_of(&self, name: &str) -> Emit {
        let readers = self.nodes.iter().filter(|node| node.reads_stream(name));
        readers.map(PhysicalNode::needs_input).min().unwrap_or(Emit::AtEnd)
    }

    /// Returns the component name of each node, for a query named `id`. State is restored by these names.
    pub fn component_names(&self, id: &str) -> Vec<String> {
        let name = |(index, node): (usize, &PhysicalNode)| match self.nodes[..index]
            .iter()
            .filter(|earlier| earlier.role == node.role)
            .count()
        {
            _ if index + 1 == self.nodes.len() => id.to_owned(),
            0 => format!("{id}.{}", node.role),
            earlier => format!("{id}.{}{}", node.role, earlier + 1),
        };

        self.nodes.iter().enumerate().map(name).collect()
    }
}

impl PhysicalNode {
    /// Returns the time at which the node needs an input that updates.
    pub(in crate::plan) fn needs_input(&self) -> Emit {
        match self.emit {
            _ if self.input.is_upsert() => Emit::EachRow,
            Emit::AtEnd if self.operator.physical().reads_final_rows() => Emit::AtEnd,
            _ => Emit::EachCheckpoint,
        }
    }
}

/// Lists the nodes of a query named `q`, one on each line.
impl fmt::Display for PhysicalPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.component_names("q");

        for (node, name) in self.nodes.iter().zip(&names) {
            let input = |input: &Input| {
                let from = match &input.from {
                    Origin::Stream(stream) => stream,
                    Origin::Node(index) => &names[*index],
                };
                let shuffle = match input.shuffle {
                    Shuffle::None => "",
                    Shuffle::ByKey => " by key",
                    Shuffle::SameKey => " with its key",
                };
                format!("{from}{shuffle}")
            };

            let inputs = super::logical::list(node.inputs.iter().map(input));
            let combines = if let Operator::Partial(_) = node.operator { ", combined" } else { "" };
            write!(f, "{name}({inputs}) -> {:?} [{}]{combines}", node.output, node.fields.join(", "))?;
            if !node.output.is_append() {
                write!(f, ", emits {:?}", node.emit)?;
            }
            writeln!(f)?;
        }

        Ok(())
    }
}
