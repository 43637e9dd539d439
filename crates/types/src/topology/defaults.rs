//! Constructors and default values for the topology model.

use std::sync::Arc;
use std::time::Duration;

use super::{
    Component, Config, Delivery, Execution, Fields, Grouping, Input, Kind, Resources, StateFormat, StreamDecl, Tables,
    Topology,
};
use crate::{ComponentId, StreamId, TaskId};

impl StreamDecl {
    /// Creates a stream whose rows are routed by its subscribers' groupings.
    pub fn new(id: StreamId, fields: Fields) -> Self {
        Self { id, fields, direct: false }
    }
}

impl Input {
    /// Creates a subscription that may be chained.
    pub fn new(from: ComponentId, stream: StreamId, grouping: Grouping) -> Self {
        Self { from, stream, grouping, chain: true }
    }
}

impl Grouping {
    /// Returns the name used in descriptions, such as `shuffle` or `partial-key`.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Shuffle => "shuffle",
            Self::Fields(_) => "fields",
            Self::PartialKey(_) => "partial-key",
            Self::All => "all",
            Self::Global => "global",
            Self::None => "none",
            Self::Direct => "direct",
            Self::LocalOrShuffle => "local-or-shuffle",
            Self::Custom(_) => "custom",
        }
    }

    /// Returns the key fields of a keyed grouping.
    pub fn key(&self) -> Option<&Fields> {
        match self {
            Self::Fields(key) | Self::PartialKey(key) => Some(key),
            _ => None,
        }
    }
}

impl Component {
    /// Creates a component with one task and no streams or inputs.
    pub fn new(id: ComponentId, kind: Kind) -> Self {
        Self {
            id,
            kind,
            execution: Execution::default(),
            parallelism: 1,
            tasks: 1,
            streams: Vec::new(),
            inputs: Vec::new(),
            config: Config::new(),
            resources: Resources::default(),
            tags: Vec::new(),
            tick: None,
            state: StateFormat::default(),
            keeps: Tables::new(),
        }
    }

    /// Returns the index of one of the component's streams.
    pub fn stream_index(&self, stream: &StreamId) -> Option<usize> {
        self.streams.iter().position(|own| own.id == *stream)
    }
}

impl Topology {
    /// The default number of key groups.
    pub const DEFAULT_KEY_GROUPS: u16 = 1_024;
    /// The maximum number of key groups.
    pub const MAX_KEY_GROUPS: u16 = 32_768;
    /// The default message timeout.
    pub const DEFAULT_MESSAGE_TIMEOUT: Duration = Duration::from_secs(30);
    /// The default limit on a spout task's pending roots.
    pub const DEFAULT_MAX_SPOUT_PENDING: u32 = 65_536;
    /// The maximum number of tasks in a topology.
    pub const MAX_TASKS: u32 = TaskId::MAX as u32;

    /// Creates an empty topology with the default settings.
    pub fn new(name: impl Into<Arc<str>>) -> Self {
        Self {
            name: name.into(),
            delivery: Delivery::default(),
            key_groups: Self::DEFAULT_KEY_GROUPS,
            message_timeout: Self::DEFAULT_MESSAGE_TIMEOUT,
            max_spout_pending: Self::DEFAULT_MAX_SPOUT_PENDING,
            isolated: None,
            stuck_after: None,
            compress_between_zones: true,
            checkpoints: None,
            config: Config::new(),
            components: Vec::new(),
        }
    }
}
