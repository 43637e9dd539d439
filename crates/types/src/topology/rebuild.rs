//! The settings that make a pipeline compute its results again, and compare them with its targets.
//!
//! The review of an edit writes them, and slots read them. Masters store them, so their JSON names never change.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::setting::Setting;

/// The topology's latest rebuild.
pub const REBUILD: Setting<Rebuild> = Setting::new("squall.rebuild");
/// A component's part in that rebuild.
pub const PART: Setting<Part> = Setting::new("squall.rebuild_part");
/// The way in which a sink of a pipeline writes, unless it only appends.
pub const SINK_OUTPUT: Setting<SinkOutput> = Setting::new("squall.sink_output");
/// Lets a sink delete the keys that its next complete result lacks. The value is the number of the version before, so
/// that a later rollback to this one does not renew the permission.
pub const DELETE_STALE: Setting<u64> = Setting::new("squall.delete_stale");

/// Gives a sink the last column [`DELETED`] although its input lacks it, so that a rebuild can delete keys.
pub const ADDS_DELETED: Setting<bool> = Setting::new("squall.adds_deleted");

/// The columns that an edit has removed from the input of a sink that upserts.
pub const DROPPED_COLUMNS: Setting<Vec<String>> = Setting::new("squall.dropped_columns");

/// The size of the rows that each task of a sink may keep while its target is down, in bytes.
pub const BACKLOG_LIMIT: Setting<u64> = Setting::new("squall.backlog_limit");

/// Lets a version drop the rows that the sinks which it lacks have kept back.
pub const DISCARD_BACKLOG: Setting<bool> = Setting::new("squall.discard_backlog");

/// The field that is `true` if a row deletes its key.
pub const DELETED: &str = "squall.deleted";

/// Identifies a rebuild. It is finished once a checkpoint has its number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rebuild {
    /// A number that rises with each rebuild. It is 0 before the first.
    pub number: u64,
    /// The number in the checkpoint from which the rebuild starts. It is `None` after a further edit, because the
    /// edited version can only continue from a finished rebuild.
    pub after: Option<u64>,
    /// The version that was running before, or 0 outside a cluster.
    pub replaces: u64,
    /// The time from which topics are replayed, in microseconds, if not from where the pipeline started.
    pub since: Option<i64>,
    /// Whether this version replays the history beside the running one, before it replaces that.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_shadow: bool,
}

/// The progress of a rebuild's shadow, as of its latest checkpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplayProgress {
    /// The records and stored rows that it has read.
    pub read: u64,
    /// The number that it has yet to read, as far as it knows.
    pub left: u64,
    /// The rows that the sinks would write at the switch.
    pub writes: u64,
    /// The keys that they would delete.
    pub deletions: u64,
}

/// A component's part in a rebuild.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// Its behaviour until the first barrier.
    pub mode: Mode,
    /// The stored name under which the old version has saved its positions or its watermark.
    pub before: Option<String>,
    /// Whether it belongs to a source that begins with a snapshot.
    pub has_snapshot: bool,
    /// For a sink that is rewritten, the use that it makes of the keys that the old version has written.
    #[serde(default)]
    pub difference: Difference,
    /// Whether it nets the changes for an alert, which does not run in a shadow. It then holds them until the switch.
    #[serde(default)]
    pub holds_changes: bool,
    /// Whether it is a bolt that may have readers without a part in the rebuild. Those ignore its replayed rows.
    #[serde(default)]
    pub is_shared: bool,
    /// Whether the edit has changed it, or a component before it.
    #[serde(default)]
    pub follows_edit: bool,
    /// In a shadow, the time for which it may delay a barrier. A slot sets it.
    #[serde(skip)]
    pub slice: Option<Duration>,
    /// Its highest watermark in the old version, in microseconds. A slot takes it from the checkpoint.
    #[serde(skip)]
    pub watermark: Option<i64>,
}

/// The behaviour of a component from the start of a rebuild until the first barrier, which ends the rebuild.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// The component starts empty. A source delays the barrier until it has read its snapshot, or all its input.
    Compute,
    /// A source reads its history up to the old positions.
    Replay,
    /// An updating source emits its stored rows, and reads no change.
    Stored,
    /// A sink or an alert ignores its input.
    Mute,
    /// A sink or an alert gets the last row of each key.
    Rewrite,
}

/// The rows that a rewritten sink gets, given the keys that the old version has written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Difference {
    /// All rows of the new result, and no deletions.
    #[default]
    Ignored,
    /// All rows of the new result, and a deletion of each key that only the old one had.
    AllRows,
    /// The rows that differ, and those deletions.
    ChangedRows,
}

/// The effect of a row on a sink's target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Writes {
    /// It is added.
    #[default]
    Appends,
    /// It is added, and supersedes the earlier rows with its key.
    Versions,
    /// It replaces the row with its key.
    Upserts,
    /// It is a change, which is valid only after all earlier ones.
    Log,
    /// It belongs to the result for the whole input.
    Final,
}

/// Describes the output of a sink.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SinkOutput {
    /// The effect of a row.
    pub writes: Writes,
    /// The positions of the columns that identify a row.
    pub key: Vec<usize>,
    /// Whether the sink gets each key at most once between two barriers.
    pub is_net: bool,
    /// Identifies the target and its key columns, if the sink looks for stale keys there.
    pub reconciles: Option<String>,
    /// Whether every source before the sink begins with a snapshot, so that its first result is complete.
    pub follows_snapshots: bool,
    /// Whether the rows are the results of windows.
    pub has_windows: bool,
    /// Identifies the target and the key, if the sink remembers the keys that it has written. It forgets them when this
    /// changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remembers: Option<String>,
}
