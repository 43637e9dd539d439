//! The keys that the pipeline crate handles itself. Their doc comments are the reference in `docs/pipelines.md`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer};
use squall::{OnError, S3Store, View};

/// The column that a spout gets if a query calls `proctime()` and the spout has no `arrival_column`.
pub(crate) const IMPLICIT_ARRIVAL: &str = "squall.proctime";

/// The highest parallelism and task count of a component.
pub(crate) const MAX_TASKS: u32 = 1_024;

#[derive(Clone, Copy, Debug, Deserialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct Period(
    #[serde(with = "squall::duration")]
    #[schemars(with = "String")]
    pub Duration,
);

/// The top-level settings.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
pub(crate) struct TopKeys {
    /// The topology's name on a cluster.
    pub name: String,
    /// The default `parallelism` of all components. Defaults to the number of cores, or to 1 if `apply` starts the
    /// pipeline in one slot.
    #[schemars(range(min = 1, max = MAX_TASKS))]
    pub parallelism: Option<u32>,
    /// The most slots that the pipeline takes on a cluster.
    #[schemars(range(min = 1, max = MAX_TASKS))]
    pub slots: Option<u32>,
    /// The number of parts into which keyed state is divided, which limits a bolt's tasks. Defaults to 1,024. It cannot
    /// change while the pipeline has state.
    #[schemars(range(min = 1, max = squall_types::topology::Topology::MAX_KEY_GROUPS))]
    pub key_groups: Option<u16>,
    /// Has no effect.
    pub sql_revision: Option<u32>,
    /// The system whose results the queries give where systems differ. Defaults to `"squall"`.
    pub dialect: Option<Dialect>,
    /// In Flink's dialect: the zone in which instants are converted to local times, such as `"Asia/Shanghai"`. Defaults
    /// to UTC.
    pub time_zone: Option<String>,
}

/// A [dialect](squall_sql::Dialect) of SQL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub(crate) enum Dialect {
    #[default]
    Squall,
    Flink,
    RisingWave,
    Arroyo,
}

impl Dialect {
    /// Returns the value of the key `dialect`.
    pub fn name(self) -> &'static str {
        squall_sql::Dialect::from(self).name()
    }
}

impl From<Dialect> for squall_sql::Dialect {
    fn from(dialect: Dialect) -> Self {
        match dialect {
            Dialect::Squall => Self::Squall,
            Dialect::Flink => Self::Flink,
            Dialect::RisingWave => Self::RisingWave,
            Dialect::Arroyo => Self::Arroyo,
        }
    }
}

/// The way in which a cluster places and updates the pipeline.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct DeployKeys {
    /// Pauses the sources.
    #[serde(default)]
    pub inactive: bool,
    /// Topologies with which the pipeline never shares a worker.
    #[serde(default)]
    pub anti_affinity: Vec<String>,
    /// Places the pipeline only where its reserved memory fits.
    #[serde(default)]
    pub hard_memory: bool,
    /// Places the pipeline only where its reserved CPU fits.
    #[serde(default)]
    pub hard_cpu: bool,
    /// Stops the old version before the new one starts. Without checkpoints, keyed state is lost, so the change
    /// needs `--start-empty`.
    #[serde(default)]
    pub in_place: bool,
    /// The time for which the old version stays on standby after an update. Defaults to `"1m"`.
    keep_old: Option<Period>,
    /// The time within which a new version's sources and sinks must open, at least `"1s"`. Defaults to `"30s"`.
    open_timeout: Option<Period>,
    /// Keeps a new version even if it does not open, or more of its rows fail than the old version's.
    #[serde(default)]
    pub ignore_failures: bool,
    /// Stops a process that has reached no master for this long, at least `"2s"`, so that it does not write beside its
    /// successor.
    stop_when_isolated: Option<Period>,
    /// Further files to ship, such as `{ "words.txt" = "data/words.txt" }`.
    #[serde(default)]
    pub attach: BTreeMap<String, PathBuf>,
    /// Settings of the topology, by name.
    #[serde(default)]
    pub set: BTreeMap<String, String>,
}

impl DeployKeys {
    /// Returns the standby period, if the file sets one.
    pub fn keep_old(&self) -> Option<Duration> {
        self.keep_old.map(|period| period.0)
    }

    /// Returns the time limit for opening, if the file sets one. A shorter one than the minimum would end between two reports.
    pub(crate) fn open_timeout(&self) -> Option<Duration> {
        self.open_timeout.map(|period| period.0.max(Duration::from_secs(1)))
    }

    /// Returns the time after which an isolated process stops. A shorter one than the minimum would end at each election.
    pub(crate) fn stop_when_isolated(&self) -> Option<Duration> {
        self.stop_when_isolated.map(|period| period.0.max(Duration::from_secs(2)))
    }
}

/// Checkpoints, from which the topology recovers after a failure.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
pub(crate) struct CheckpointKeys {
    /// With `false`, the topology uses acks, and a crash loses its state.
    pub enabled: Option<bool>,
    /// The time between checkpoints, for which exactly-once output waits. Defaults to 1 s, or less if that is cheap.
    pub interval: Option<Period>,
    /// Keeps a cluster's checkpoints in an S3 bucket instead of on the masters.
    pub s3: Option<S3Store>,
}

/// The state of the bolts.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
pub(crate) struct StateKeys {
    /// The memory for state in each process, such as `"512MiB"`. The rest is kept on disk. Defaults to a quarter of the
    /// process's memory limit, or an eighth of the machine's memory if that is less.
    pub memory: Option<String>,
    /// The size at which the store of rejected records is full. Defaults to `"1GiB"`.
    pub max_rejected: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, serde::Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ErrorPolicy {
    #[default]
    Reject,
    Skip,
    Fail,
}

impl From<ErrorPolicy> for OnError {
    fn from(policy: ErrorPolicy) -> Self {
        match policy {
            ErrorPolicy::Reject => Self::Reject,
            ErrorPolicy::Skip => Self::Skip,
            ErrorPolicy::Fail => Self::Fail,
        }
    }
}

/// The keys of every source, bolt and sink.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
pub(crate) struct CommonKeys {
    /// The handling of a bad row: send it to `NAME.rejected`, only count it, or stop.
    #[serde(default)]
    pub on_error: ErrorPolicy,
    /// The number of executors.
    #[schemars(range(min = 1, max = MAX_TASKS))]
    pub parallelism: Option<u32>,
    /// The number of tasks, which is at least `parallelism`.
    #[schemars(range(min = 1, max = MAX_TASKS))]
    pub tasks: Option<u32>,
    /// Runs the component only on workers that have this tag.
    pub tag: Option<String>,
    /// The component's name in the previous version, whose state and positions it keeps. It is needed only if a
    /// [rename](changing-pipelines.md#renaming) is not recognised.
    pub renamed_from: Option<String>,
}

/// The keys of every source.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
pub(crate) struct SpoutKeys {
    /// The field that holds each row's time, and its tolerances. Windows and interval joins need it.
    pub event_time: Option<EventTimeKeys>,
    /// Adds a `timestamp` column with this name, which holds the time at which the broker stored each row, or else the
    /// time at which it was read. It can be the event time.
    pub arrival_column: Option<String>,
    /// The most rows to read per second, over all tasks.
    #[schemars(range(min = 0.001, max = 1e12))]
    pub rate: Option<f64>,
    /// Adds the columns `bytes` and `key` to `NAME.rejected`, from which a bad record can be
    /// [sent again](recipes/resend-rejected.md).
    #[serde(default)]
    pub rejected_bytes: bool,
    /// With `false`, a join `AS OF proctime()` does not wait for the rows that the source has at its first start.
    pub wait_for_backlog: Option<bool>,
    /// Declares that `path` names the same files on every worker.
    #[serde(default)]
    pub shared: bool,
    /// For the dialect `flink`: the types that columns have there, such as `{ n = "INT", at = "TIMESTAMP(3)" }`. An `int`
    /// defaults to `BIGINT`, and a `float` to `DOUBLE`.
    #[serde(default)]
    pub flink_types: BTreeMap<String, String>,
}

/// The handling of a row that is more than `max_delay` behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum LatePolicy {
    Forward,
    Fail,
    Divert,
}

/// The event time of a source or query.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
pub(crate) struct EventTimeKeys {
    /// A field of type `timestamp`.
    pub field: String,
    /// The watermark of a file or partition is this far behind its newest row, such as `"5s"`.
    pub max_delay: Period,
    /// A file or partition without new rows for this long no longer holds back event time. Defaults to `"30s"`.
    pub idle_after: Option<Period>,
    /// A row that is further than this ahead of the clock is rejected. Other rows advance event time no further than
    /// their arrival time. Defaults to `"1h"`.
    pub max_future: Option<Period>,
    /// Whether event time follows the clock while all input is idle, so that the last window closes. Defaults to
    /// `true` if every window's readers can take a correction.
    pub advance_when_idle: Option<bool>,
    /// With `forward`, a row behind the watermark flows on, and only a bolt that cannot use it drops it. `fail` also
    /// makes it an error if that row reaches no sink. With `divert`, the source sends it to `NAME.late`. Defaults to
    /// `divert` if that stream is read or tested, and otherwise to `forward`.
    pub on_late: Option<LatePolicy>,
}

/// The keys of a SQL bolt.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
pub(crate) struct SqlKeys {
    /// One `SELECT` statement. The streams and tables that it names are the bolt's inputs.
    #[expect(dead_code, reason = "the query is read from the document, with its place")]
    pub sql: String,
    /// Forgets a key of `GROUP BY`, `DISTINCT` or a Top N, or a row of a join, that is unused for this long, such as `"24h"`.
    pub ttl: Option<Period>,
    /// Makes a result column the event time. The query may only select, filter and unnest the rows of one source.
    pub event_time: Option<EventTimeKeys>,
    /// The longest time for which a window or join remembers what idleness has closed. Defaults to `"24h"`.
    pub keep_closed: Option<Period>,
    /// Makes `now()` the current time, so that rows enter and leave the result of `WHERE` as time passes. Defaults to `true`
    /// for a comparison with `now()` before an updating result.
    #[expect(dead_code, reason = "it is read from the document before the sources are checked")]
    pub follow_clock: Option<bool>,
    /// Makes `proctime()` the time of processing, and closes the windows over it or over the last row of each key, as Flink does.
    pub flink_time: Option<bool>,
}

/// The input of a bolt that is not a query.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
pub(crate) struct InputKey {
    /// The stream to read.
    #[expect(dead_code, reason = "inputs are read from the document, with their places")]
    pub input: String,
}

#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(untagged)]
#[expect(dead_code, reason = "inputs are read from the document, with their places")]
pub(crate) enum Inputs {
    One(String),
    Many(Vec<String>),
}

/// The keys of every sink.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
pub(crate) struct SinkKeys {
    /// The stream to write, or a list of streams with the same columns.
    #[expect(dead_code, reason = "inputs are read from the document, with their places")]
    pub input: Inputs,
    /// Declares that `path` names the same file or folder on every worker.
    #[serde(default)]
    pub shared: bool,
    /// For an updating result: `upsert` writes each key's new row or its deletion, and `final` writes the rows once, when
    /// the input ends.
    pub emit: Option<Emit>,
    /// Declares that the target also has rows from elsewhere, so that none counts as
    /// [stale](changing-pipelines.md#stale-keys), and another pipeline may write the same rows or keys.
    #[serde(default)]
    #[expect(dead_code, reason = "it is read from the document, with the target")]
    pub shared_target: bool,
    /// The size of the rows that each task keeps while its [target is down](checkpoints.md#a-target-that-is-down), so that the other
    /// outputs go on. The default is `"256MiB"`, and `"0B"` makes them wait.
    pub backlog: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Emit {
    Upsert,
    Final,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ViewType {
    Line,
    Bar,
    Table,
    Number,
}

#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(untagged)]
pub(crate) enum Columns {
    One(String),
    Many(Vec<String>),
}

impl Columns {
    pub fn as_slice(&self) -> &[String] {
        match self {
            Self::One(name) => std::slice::from_ref(name),
            Self::Many(names) => names,
        }
    }
}

/// A live chart, table or number in the dashboard.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
pub(crate) struct ViewKeys {
    /// The way in which the rows are shown.
    #[serde(rename = "type")]
    pub kind: ViewType,
    /// The stream to show.
    #[expect(dead_code, reason = "inputs are read from the document, with their places")]
    pub input: String,
    /// The heading. Defaults to the view's name.
    pub title: Option<String>,
    /// For `line`: the timestamp or number on the horizontal axis. For `bar`: the label.
    pub x: Option<String>,
    /// For `line`, `bar` and `number`: the column to show. A line chart accepts several.
    pub y: Option<Columns>,
    /// For `line`: draws one line per distinct value of this column.
    pub series: Option<String>,
    /// For `table`: the columns to show. Defaults to the first 32.
    #[serde(default)]
    pub columns: Vec<String>,
    /// For `table`: a row replaces an earlier one with the same values in these columns. Defaults to the keys of a
    /// `GROUP BY` without a window.
    pub key: Option<Vec<String>>,
    /// Shows only the rows with the highest value of this column. For `bar`, it defaults to `window_end` or
    /// `window_start` if the input has one.
    pub window: Option<String>,
    /// The number of rows to show, at most 2,000. Defaults to 20 for `bar` and 100 for `table`. Without it, a `line`
    /// shows its whole range.
    #[schemars(range(min = 1, max = View::MAX_ROWS))]
    pub limit: Option<u32>,
}

/// The keys of every table.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
pub(crate) struct TableKeys {
    /// The interval at which the table is loaded again, such as `"5m"`, or `"never"`. Defaults to `"1m"` for a database
    /// table, and to `"never"` for a file or in Flink's dialect.
    pub refresh: Option<Refresh>,
    /// Declares that `path` names the same file on every worker.
    #[serde(default)]
    pub shared: bool,
    /// As for a source.
    #[serde(default)]
    pub flink_types: BTreeMap<String, String>,
}

impl TableKeys {
    /// Returns the interval that the file sets.
    pub fn refresh_interval(&self) -> Option<Duration> {
        self.refresh?.0
    }
}

/// The interval between the loads of a table, or `None` for `"never"`.
#[derive(Clone, Copy, Debug, Deserialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct Refresh(
    #[serde(deserialize_with = "interval_or_never")]
    #[schemars(with = "String")]
    Option<Duration>,
);

fn interval_or_never<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    let text = String::deserialize(deserializer)?;
    if text == "never" {
        return Ok(None);
    }

    let interval = squall::duration::parse(&text);
    interval.map(Some).map_err(|_| serde::de::Error::custom(r#"`refresh` must be a duration such as "5m", or "never""#))
}

/// A complete result, which clients read from the pipeline's checkpoints.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
pub(crate) struct ResultKeys {
    /// The stream to store. Defaults to the source or bolt that has the result's name.
    #[expect(dead_code, reason = "inputs are read from the document, with their places")]
    pub input: Option<String>,
    /// The name under which clients read it. Defaults to the section's name.
    pub name: Option<String>,
    /// The columns by which rows are looked up. Defaults to those that identify a row of the input, apart from `order`.
    #[expect(dead_code, reason = "columns are read from the document, with their places")]
    pub key: Option<Columns>,
    /// The column by which the rows of one key are sorted, highest first.
    #[expect(dead_code, reason = "columns are read from the document, with their places")]
    pub order: Option<String>,
    /// The time after its last change at which a row is removed, such as `"7d"`. Required if the input only appends.
    pub keep: Option<Period>,
}
