//! The description of a Storm topology, which `Graph.java` writes. All names are Storm's.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

#[derive(Deserialize, Serialize)]
pub(crate) struct Graph {
    pub name: String,
    pub workers: u32,
    pub has_ackers: bool,
    pub message_timeout_seconds: u32,
    pub jvm: JvmOptions,
    /// In the order of their task IDs.
    pub components: Vec<Component>,
}

#[derive(Deserialize, Serialize)]
pub(crate) struct JvmOptions {
    pub heap_mib: u32,
    /// The system properties that come from settings.
    pub properties: BTreeMap<String, String>,
    pub options: Vec<String>,
    pub class_path: Vec<PathBuf>,
    pub environment: BTreeMap<String, String>,
    /// A JVM that sends no heartbeat for this long is killed.
    pub timeout_seconds: u32,
}

#[derive(Default, Deserialize, Serialize)]
pub(crate) struct Component {
    pub name: String,
    pub is_spout: bool,
    pub executors: u32,
    pub tasks: u32,
    pub cpu_percent: u32,
    /// Whether the JVM reports the spout's unread records.
    pub has_lag: bool,
    pub streams: Vec<Stream>,
    pub inputs: Vec<Input>,
}

#[derive(Debug, Deserialize, PartialEq, Eq, Serialize)]
pub(crate) struct Stream {
    pub name: String,
    pub fields: Vec<String>,
}

/// A subscription, by the indices of a component and of one of its streams.
#[derive(Clone, Copy, Deserialize, Serialize)]
pub(crate) struct Input {
    pub component: usize,
    pub stream: usize,
}
