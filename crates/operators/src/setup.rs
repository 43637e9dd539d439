//! The settings of a physical node that all its tasks share.

use std::sync::Arc;
use std::time::Duration;

use squall::{Declarer, OnError};
use squall_sql::physical::{PhysicalNode, Transform};

use crate::table::SharedTable;

/// The parts of a node's settings that every operator has.
pub(crate) struct Setup {
    pub node: PhysicalNode,
    /// The node's transform in the [form](Transform::sharing_repeats) that evaluates repeated calls once, if it has any.
    pub sharing: Option<Transform>,
    /// Whether the input's rows end with the results of the node's [`Precomputation`](crate::Precomputation).
    pub is_precomputed: bool,
    pub on_error: OnError,
    /// The name of the stream that carries the node's output.
    pub stream: &'static str,
    /// For each step, the table that it joins.
    pub tables: Vec<Option<Arc<SharedTable>>>,
    /// The query's time to live, if it applies to this node.
    pub ttl: Option<Duration>,
    /// See [`QueryOptions::keep_closed`](crate::QueryOptions::keep_closed).
    pub keep_closed: Option<Duration>,
    /// Whether updating results may wait for a checkpoint.
    pub emits_at_checkpoints: bool,
    /// A mistake in the topology, reported when a task starts.
    pub error: Option<String>,
}

impl Setup {
    /// Returns the transform to run.
    #[inline]
    pub fn transform(&self) -> &Transform {
        self.sharing.as_ref().unwrap_or(&self.node.transform)
    }

    /// Returns the settings for the rows whose expressions the source has evaluated.
    pub fn remainder(&self) -> Self {
        let mut node = self.node.clone();
        node.transform = crate::precompute::remainder(&node.transform);

        Self { node, sharing: None, is_precomputed: false, tables: Vec::new(), error: None, ..*self }
    }

    /// Declares the node's output, and its stream of rejected rows.
    pub fn declare(&self, streams: &mut Declarer) {
        streams.stream(self.stream, &self.node.fields).rejected(self.on_error);
    }
}

/// The settings of a node whose operator has the shape `T`.
pub(crate) struct Planned<T> {
    pub setup: Arc<Setup>,
    pub shape: T,
}
