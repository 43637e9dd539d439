//! An automatic change, as it is stored in the replicated state. Never reorder fields or variants.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use squall_types::ComponentId;

use crate::Line;

/// An automatic change to a topology.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decision {
    /// The kind of change.
    pub kind: DecisionKind,
    /// The components whose parallelism changes.
    pub changes: BTreeMap<ComponentId, Change>,
    /// The measurements that led to the decision.
    pub reason: Line,
}

/// A change in a component's number of executors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The number before the decision.
    pub from: u32,
    /// The number after it.
    pub to: u32,
}

/// The kind of a [`Decision`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DecisionKind {
    /// Adds executors. If throughput is expected to rise, the trial records the expected gain.
    Grow(Option<Trial>),
    /// Removes executors.
    Shrink,
    /// Reverts a step that failed its trial, once the backlog has ended.
    Undo,
    /// Spreads the executors evenly.
    Spread {
        /// A hash of the workers that accept work. A topology is spread at most once for the same workers and
        /// parallelism.
        workers: u64,
    },
    /// Brings components back into their ranges.
    Clamp,
    /// Suspends growth after a step that failed its trial. It changes no executors.
    Hold {
        /// The trial of the step.
        trial: Trial,
        /// The changes of the step.
        step: BTreeMap<ComponentId, Change>,
    },
}

/// The throughput that a step is expected to gain, in rows per minute.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trial {
    /// The component whose throughput is compared.
    pub component: ComponentId,
    /// The throughput before the step.
    pub before: u64,
    /// The expected throughput after the step.
    pub expected: u64,
}

impl fmt::Display for Decision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let DecisionKind::Hold { trial, .. } = &self.kind {
            write!(f, "growth of {} is suspended", trial.component)?;
        } else if self.changes.is_empty() {
            f.write_str("executors spread evenly")?;
        }
        for (index, (component, Change { from, to })) in self.changes.iter().enumerate() {
            write!(f, "{}{component} from {from} to {to}", if index == 0 { "" } else { ", " })?;
        }
        write!(f, ": {}", self.reason)
    }
}
