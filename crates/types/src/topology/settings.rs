//! The settings that one layer writes into a topology's description, and another reads.
//!
//! Masters store descriptions, and programs of earlier releases write them, so keys and JSON forms never change.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{BARRIERS_SETTING, EARLIER_STATE_SETTING, GUARANTEES_SETTING, SAME_KEY_SETTING, StateLayout};
use crate::setting::Setting;

/// The range of a component's parallelism, such as `"1..8"`.
pub const AUTOSCALE: Setting<String> = Setting::new("squall.autoscale");
/// The time over which the autoscaler measures load.
pub const AUTOSCALE_WINDOW: Setting<Duration> = Setting::duration("squall.autoscale_window");
/// The time for which load must stay low before a component shrinks.
pub const AUTOSCALE_SHRINK_AFTER: Setting<Duration> = Setting::duration("squall.autoscale_shrink_after");
/// The typed form of [`BARRIERS_SETTING`].
pub const BARRIERS: Setting<bool> = Setting::new(BARRIERS_SETTING);
/// Whether a program may discard the saved state of components that it no longer has.
pub const DROP_UNMATCHED: Setting<bool> = Setting::new("squall.drop_unmatched");
/// The typed form of [`EARLIER_STATE_SETTING`].
pub const EARLIER_STATE: Setting<BTreeMap<u32, String>> = Setting::new(EARLIER_STATE_SETTING);
/// Whether the waiting output of a transactional sink brings the next checkpoint forward.
pub const EARLY_COMMIT: Setting<bool> = Setting::new("squall.early_commit");
/// The guarantee of each sink of a pipeline, by the sink's name.
pub const GUARANTEES: Setting<BTreeMap<String, SinkGuarantee>> = Setting::new(GUARANTEES_SETTING);
/// Whether a topology with checkpoints also tracks its rows with acks.
pub const KEEP_ACKS: Setting<bool> = Setting::new("squall.keep_acks");
/// Whether a component works only as one task.
pub const SINGLE_TASK: Setting<bool> = Setting::new("squall.single_task");
/// Whether a source accepts connections, so that its clients depend on the worker that it runs on.
pub const LISTENS: Setting<bool> = Setting::new("squall.listens");
/// Whether a program has turned checkpoints off, and so accepts that a crash loses its keyed state.
pub const NO_CHECKPOINTS: Setting<bool> = Setting::new("squall.no_checkpoints");
/// The time within which a new version's sources and sinks must open.
pub const OPEN_TIMEOUT: Setting<Duration> = Setting::duration("squall.open_timeout");
/// The types and columns of a pipeline's components, in the form that the dashboard sends to browsers.
pub const OUTLINE: Setting<serde_json::Value> = Setting::new("squall.outline");
/// The file from which a pipeline was built.
pub const PIPELINE: Setting<PipelineFile> = Setting::new("squall.pipeline");
/// The summary of a pipeline from which an edit is classified. Checkpoints store it too.
pub const PLAN: Setting<serde_json::Value> = Setting::new("squall.plan");
/// With `false`, a new version is not rolled back for failing more tuples than the old one.
pub const ROLLBACK_ON_FAILURES: Setting<bool> = Setting::new("squall.rollback_on_failures");
/// The typed form of [`SAME_KEY_SETTING`].
pub const SAME_KEY: Setting<String> = Setting::new(SAME_KEY_SETTING);
/// A state version that differs from the bolt's own only because one of its inputs was renamed.
pub const SAME_STATE: Setting<u32> = Setting::new("squall.same_state");
/// Whether a sink keeps large staged output at its destination, which every worker can reach.
pub const STAGE_AT_DESTINATION: Setting<bool> = Setting::new("squall.stage_at_destination");
/// The meaning of a bolt's keyed state.
pub const STATE_LAYOUT: Setting<StateLayout> = Setting::new(super::STATE_LAYOUT_SETTING);
/// A component's [stored name](super::Component::stored_name), if that is not its ID.
pub const STORED_NAME: Setting<String> = Setting::new("squall.stored_name");
/// Whether the topology runs a Storm jar. Its task counts are then fixed, and two versions never run at once.
pub const STORM_JAR: Setting<bool> = Setting::new("squall.storm_jar");
/// The time for which a spout's task may hold back event time before the cluster's status reports it.
pub const WATERMARK_TIMEOUT: Setting<Duration> = Setting::duration("squall.watermark_timeout");
/// Whether a sink without transactions writes rows only after their checkpoint is durable.
pub const WRITE_AFTER_CHECKPOINT: Setting<bool> = Setting::new("squall.write_after_checkpoint");

/// The effect of a crash on a sink's output.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SinkGuarantee {
    /// `exactly once`, `at least once` or `best effort`.
    pub level: String,
    /// The reasons for the level, and its limits.
    pub reasons: Vec<String>,
    /// Whether a process that is cut off from the masters stops writing. Releases before 0.4 do not state this.
    pub fenced: bool,
}

/// The parts of [`PIPELINE`] that a local run writes, and that masters and clients read. A submission has more.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PipelineFile {
    /// The file without comments and secrets, and with absolute paths.
    pub file: String,
    /// For each parameter that is the path of an attached file, the file's name.
    pub tables: BTreeMap<String, String>,
}
