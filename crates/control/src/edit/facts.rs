//! The stored form of the facts that a connector states about itself.
//!
//! Plans hold it as JSON, so its names never change and new fields need defaults.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Describes a source or a sink.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Facts {
    /// The target of a source to which release 0.4 gave none. That release would take one in its own field for an edit.
    #[serde(skip_serializing_if = "is_default")]
    pub selects: Option<String>,
    /// The earlier records that a source can get again.
    #[serde(skip_serializing_if = "is_default")]
    pub history: History,
    /// The place at which a source keeps its progress.
    #[serde(skip_serializing_if = "is_default")]
    pub position: Position,
    /// The way in which a rebuild reads a source's history.
    #[serde(skip_serializing_if = "is_default")]
    pub replay: Replay,
    /// Whether a source's saved positions still apply after its target has changed.
    #[serde(skip_serializing_if = "is_default")]
    pub keeps_positions: bool,
    /// The options that count only when a source first starts.
    #[serde(skip_serializing_if = "is_default")]
    pub initial: Initial,
    /// Whether a sink's target is a path on the machine that runs it.
    #[serde(skip_serializing_if = "is_default")]
    pub is_path: bool,
    /// The effect of a row that a sink writes again.
    #[serde(skip_serializing_if = "is_default")]
    pub repeat: Repeat,
}

/// The earlier records that a source can get again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum History {
    /// It can return to a saved position.
    Rewinds,
    /// It gets only the records that it has not acknowledged.
    Acked,
    /// It gets only the records that arrive while it runs.
    #[default]
    Live,
    /// It begins with all rows of a table, and then follows their changes.
    Snapshot,
}

/// The place at which a source keeps its progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Position {
    /// Only the pipeline has it.
    #[default]
    Own,
    /// The server also keeps it.
    OnServer {
        /// The option that names the position.
        option: String,
        /// The value of that option.
        name: String,
    },
    /// The server may keep it, under a name that release 0.4 did not record.
    Unknown,
}

/// The way in which a rebuild can read a source's history again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Replay {
    /// It cannot.
    #[default]
    Never,
    /// From where the pipeline started.
    Whole,
    /// Also from a given time, or from an earlier start.
    Since,
}

/// The options that count only when a source first starts. A part that was not recorded is `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Initial {
    /// The first record that the source reads.
    #[serde(skip_serializing_if = "is_default")]
    pub start: Option<Start>,
    /// The value of each such option that does not have its default.
    #[serde(skip_serializing_if = "is_default")]
    pub options: Option<BTreeMap<String, String>>,
}

/// The first record that a source reads if it has no position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Start {
    /// The oldest one.
    Earliest,
    /// The first one from this Unix time on, in microseconds.
    Time(i64),
    /// The first one that is at most this many milliseconds old.
    Age(u64),
    /// The next one that is written.
    Latest,
    /// Any start but the latest. Release 0.4 recorded no more than that.
    NotLatest,
}

/// The effect of a row that a sink writes again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Repeat {
    /// The target has it twice.
    #[default]
    Adds,
    /// It replaces the row with its key.
    Replaces,
    /// It has no effect.
    Ignored,
    /// It may replace a row. Release 0.4 recorded that only for a pipeline with checkpoints.
    Unknown,
}

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
