//! Determines whether a component's inputs allow keyed state.

use std::collections::BTreeSet;

use super::problem::Subscription;
use super::settings::GUARANTEES;
use super::{Checked, Component, Fields, Grouping, Input};
use crate::cluster::ExecutorId;
use crate::{Code, ComponentId, codes};

/// How a component's rows are keyed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Keying {
    /// All inputs use fields grouping, so all rows of a key reach one task.
    Keyed {
        /// The number of key fields.
        fields: usize,
    },
    /// All inputs use partial-key grouping, so the rows of a key reach two tasks.
    PartialKeyed {
        /// The number of key fields.
        fields: usize,
    },
    /// The inputs are not all keyed in the same way.
    No(NotKeyed),
}

/// The reason why a component cannot have keyed state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotKeyed {
    /// A spout has no inputs.
    #[error("spout {component:?} has no inputs, so it cannot have keyed state")]
    Spout {
        /// The spout.
        component: ComponentId,
    },
    /// An input is not keyed.
    #[error("{at} by {grouping} grouping, which has no key")]
    NoKey {
        /// The input.
        at: Subscription,
        /// The grouping's name.
        grouping: &'static str,
    },
    /// An input is keyed differently from the first.
    #[error(
        "{at} by {grouping} grouping with {fields} field(s), but its \
         first input by {first_grouping} grouping with {first_fields}"
    )]
    Unlike {
        /// The input.
        at: Subscription,
        /// The grouping's name.
        grouping: &'static str,
        /// The number of its key fields.
        fields: usize,
        /// The name of the first input's grouping.
        first_grouping: &'static str,
        /// The number of the first input's key fields.
        first_fields: usize,
    },
}

impl NotKeyed {
    /// Returns the stable error code.
    pub fn code(&self) -> Code {
        codes::NOT_KEYED_ALIKE
    }

    /// Returns a suggested fix.
    pub fn next_step(&self) -> &'static str {
        match self {
            Self::Spout { .. } => "keep the state in a downstream bolt, or use unkeyed state",
            Self::NoKey { .. } => "use fields grouping for this input too, or use unkeyed state",
            Self::Unlike { .. } => "use the same grouping and number of key fields for all inputs",
        }
    }
}

impl Checked {
    /// Returns the components that lose keyed state if these executors stop. With checkpoints, there are none.
    pub fn unsaved_components(&self, executors: impl IntoIterator<Item = ExecutorId>) -> BTreeSet<&str> {
        if self.topology().checkpoints.is_some() {
            return BTreeSet::new();
        }

        let indexes = executors.into_iter().filter_map(|executor| self.component_of(executor.first));
        let keyed = indexes.filter(|index| !matches!(self.keying(*index), Keying::No(_)));

        // A pipeline's sink has a key only to keep that key's rows in order.
        let sinks = GUARANTEES.get(&self.topology().config).unwrap_or_default();
        keyed.map(|index| self.component(index).id.as_str()).filter(|id| !sinks.contains_key(*id)).collect()
    }

    /// Returns how a component's inputs are keyed.
    ///
    /// # Panics
    /// Panics if there is no such component.
    pub fn keying(&self, component: usize) -> Keying {
        let component = self.component(component);
        let Some(first) = component.inputs.first() else {
            return Keying::No(NotKeyed::Spout { component: component.id.clone() });
        };
        if let Some(reason) = component.inputs.iter().find_map(|input| unlike(component, first, input)) {
            return Keying::No(reason);
        }
        let fields = first.grouping.key().map_or(0, Fields::len);
        match first.grouping {
            Grouping::PartialKey(_) => Keying::PartialKeyed { fields },
            _ => Keying::Keyed { fields },
        }
    }
}

/// Returns the problem with `input` if it is not keyed like `first`.
fn unlike(bolt: &Component, first: &Input, input: &Input) -> Option<NotKeyed> {
    let (component, from, stream) = (bolt.id.clone(), input.from.clone(), input.stream.clone());
    let at = Subscription { component, from, stream };
    let grouping = input.grouping.name();
    let Some(key) = input.grouping.key() else { return Some(NotKeyed::NoKey { at, grouping }) };
    let (fields, first_grouping) = (key.len(), first.grouping.name());
    let first_fields = first.grouping.key().map_or(0, Fields::len);
    ((grouping, fields) != (first_grouping, first_fields)).then_some(NotKeyed::Unlike {
        at,
        grouping,
        fields,
        first_grouping,
        first_fields,
    })
}
