//! The traits that the options of every connector implement.

use std::path::Path;

use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use squall::{BoltDeclarer, Column, OnError, SourceSettings, SpoutDeclarer, TopologyBuilder, Value};

use squall_formats::{FormatError, Pushdown};

use crate::facts::{History, SinkFacts, SourceFacts, Writes};

/// The text metric in which a source that is a server publishes its URL. `squall describe` shows it.
pub const LISTEN_URL: &str = "listen_url";

/// The text metric in which a source describes what it leaves on its server when the topology is removed, and how to
/// remove that. `squall kill` shows it.
pub const LEFT_BEHIND: &str = "left_behind";

/// The setting that tells a source that no later run will resume from its positions, so that it should leave nothing on
/// its server.
pub const EPHEMERAL_SETTING: &str = "squall.ephemeral";

/// An invalid connector option.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct OptionError {
    /// The option's key.
    pub key: String,
    /// The cause and the next step.
    pub message: String,
}

impl OptionError {
    /// Creates an error about the option `key`.
    pub fn new(key: impl Into<String>, message: impl ToString) -> Self {
        Self { key: key.into(), message: message.to_string() }
    }
}

/// Returns the first of a decoder's errors.
pub(crate) fn first_error(mut errors: Vec<FormatError>) -> OptionError {
    let error = errors.swap_remove(0);
    OptionError::new(error.key, error.message)
}

/// Returns the fields of a source's rows. With a `key`, they end with the change.
pub(crate) fn field_names(columns: Vec<Column>, key: &[String]) -> Vec<String> {
    let change = (!key.is_empty()).then(|| squall::CHANGE.to_owned());
    columns.into_iter().map(|column| column.name).chain(change).collect()
}

/// The options of a source. No method does I/O.
pub trait SourceConnector: DeserializeOwned + JsonSchema + Clone + Send + Sync + 'static {
    /// The value of `type` in a pipeline file.
    const TYPE: &'static str;

    /// Validates the options and returns the source's columns.
    ///
    /// # Errors
    /// Returns every invalid option.
    fn check(&self) -> Result<Vec<Column>, Vec<OptionError>>;

    /// Returns `true` if the source ends by itself.
    fn is_bounded(&self) -> bool;

    /// Returns `true` if the source can read again from a saved position.
    fn is_replayable(&self) -> bool;

    /// Returns `true` if the source relies on its server to send unacknowledged records again, instead of returning to
    /// a position. Records can then be repeated even with checkpoints, unless it [skips them](SourceFacts::skips_repeats).
    fn is_acked(&self) -> bool {
        false
    }

    /// Describes the source. The default is [cautious](SourceFacts::new).
    fn facts(&self) -> SourceFacts {
        SourceFacts::new(match (self.is_replayable(), self.is_acked()) {
            (true, true) => History::Acked,
            (true, false) => History::Rewinds,
            (false, _) => History::Live,
        })
    }

    /// Returns `true` if the source must have exactly one task.
    fn is_single_task(&self) -> bool {
        false
    }

    /// Returns the local path or pattern that the source reads, if any.
    fn local_path(&self) -> Option<&Path> {
        None
    }

    /// Returns the key columns if the source follows a table, instead of only appending. The key may be empty.
    ///
    /// The source's rows then have one more field than [`check`](Self::check) lists: [`squall::CHANGE`].
    fn change_key(&self) -> Option<&[String]> {
        None
    }

    /// Returns `true` if two sources that follow tables must have one reader, so that they share a position. This must
    /// be an equivalence relation.
    fn shares_reader(&self, other: &Self) -> bool {
        let _ = other;
        false
    }

    /// Adds the reader of the named sources that [share one](Self::shares_reader). This source is the first.
    ///
    /// With several sources, each row's columns are padded with nulls to the widest source's. They are followed by the
    /// index of the row's source, and then by its change.
    ///
    /// # Errors
    /// Fails if the options are invalid.
    fn add_shared<'a>(
        &self,
        sources: &[(&str, &Self)],
        topology: &'a mut TopologyBuilder,
        id: &str,
        settings: SourceSettings,
    ) -> Result<SpoutDeclarer<'a>, OptionError> {
        let _ = sources;
        self.add(topology, id, settings, &Pushdown::default())
    }

    /// Returns `true` if the source does the [work of its reader](Pushdown::precompute), and declares the fields for that.
    fn precomputes(&self) -> bool {
        false
    }

    /// Adds the source to a topology.
    ///
    /// # Errors
    /// Fails if the options are invalid.
    fn add<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        id: &str,
        settings: SourceSettings,
        pushdown: &Pushdown,
    ) -> Result<SpoutDeclarer<'a>, OptionError>;
}

/// The behaviour of a sink in a topology with checkpoints. Each text is part of the printed guarantee.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Commits {
    /// The sink commits exactly once, after each checkpoint. The text says when and for whom the rows are visible.
    AfterCheckpoints(&'static str),
    /// The sink commits at once, so a rollback repeats rows. The text is the reason.
    Immediately(&'static str),
}

/// The options of a sink. No method does I/O.
pub trait SinkConnector: DeserializeOwned + JsonSchema + Clone + Send + Sync + 'static {
    /// The value of `type` in a pipeline file.
    const TYPE: &'static str;

    /// Validates the options against the input's columns.
    fn check(&self, input: &[Column]) -> Vec<OptionError>;

    /// Returns the fields by which the input must be grouped, so that rows with one key stay in order.
    fn key(&self) -> &[String] {
        &[]
    }

    /// Returns `true` if writing a row twice has the same effect as writing it once.
    fn is_idempotent(&self) -> bool {
        false
    }

    /// Describes the sink. The default is [cautious](SinkFacts::new).
    fn facts(&self) -> SinkFacts {
        SinkFacts::new(match (self.is_idempotent(), self.key()) {
            (false, _) => Writes::Appends,
            (true, []) => Writes::Once,
            (true, key) => Writes::Upserts(key.to_vec()),
        })
    }

    /// Returns `true` if the sink can delete by its [`key`](Self::key). If its input then ends with the bool column
    /// `squall.deleted`, it does not write that column, and deletes the key of each row in which it is true.
    fn can_delete(&self) -> bool {
        false
    }

    /// Returns the way in which the sink commits a checkpoint's rows exactly once, or else the reason why it cannot.
    fn commits(&self) -> Commits {
        Commits::Immediately("the sink has no transactions")
    }

    /// Returns `true` if a process that is cut off from the masters stops writing before or when its successor starts,
    /// even without checkpoints.
    fn is_fenced(&self) -> bool {
        false
    }

    /// Returns `true` if the sink must have exactly one task.
    fn is_single_task(&self) -> bool {
        false
    }

    /// Returns the local path that the sink writes, if any.
    fn local_path(&self) -> Option<&Path> {
        None
    }

    /// Adds the sink to a topology. The caller subscribes it to its input.
    ///
    /// # Errors
    /// Fails if the options are invalid.
    fn add<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        id: &str,
        on_error: OnError,
        input: &[Column],
    ) -> Result<BoltDeclarer<'a>, OptionError>;

    /// Like [`add`](Self::add), for a sink that may have to commit together with others. `others` lists the topology's
    /// other sinks of this type.
    ///
    /// # Errors
    /// Fails if the options are invalid.
    fn add_among<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        sink: &DeclaredSink,
        others: &[(&Self, &DeclaredSink)],
    ) -> Result<BoltDeclarer<'a>, OptionError> {
        let _ = others;
        self.add(topology, &sink.id, sink.on_error, &sink.input)
    }

    /// Returns `true` if the target has constraints that only the whole output of a checkpoint is sure to meet.
    ///
    /// This may ask the server and block. It returns `false` if the server cannot be used.
    fn needs_checkpoints(&self, sink: &DeclaredSink, others: &[(&Self, &DeclaredSink)]) -> bool {
        let _ = (sink, others);
        false
    }
}

/// The settings that every sink has, whatever its connector.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DeclaredSink {
    /// The component's ID.
    pub id: String,
    /// The policy for rows that the sink refuses.
    pub on_error: OnError,
    /// Whether the user has chosen `on_error`. It then also applies to single rows that the sink would otherwise hold.
    pub has_explicit_on_error: bool,
    /// The input's columns.
    pub input: Vec<Column>,
}

impl DeclaredSink {
    /// Creates settings whose `on_error` applies only to bad rows.
    pub fn new(id: &str, on_error: OnError, input: Vec<Column>) -> Self {
        Self { id: id.to_owned(), on_error, has_explicit_on_error: false, input }
    }
}

/// The options of a lookup table, which SQL can join with a stream.
pub trait TableConnector: DeserializeOwned + JsonSchema + Clone + Send + Sync + 'static {
    /// The value of `type` in a pipeline file.
    const TYPE: &'static str;

    /// Validates the options and returns the table's columns. Does no I/O.
    ///
    /// # Errors
    /// Returns every invalid option.
    fn check(&self) -> Result<Vec<Column>, Vec<OptionError>>;

    /// Returns the local file that holds the table, if any.
    fn local_path(&self) -> Option<&Path> {
        None
    }

    /// Reads all rows. The call runs on its own thread and may block.
    ///
    /// # Errors
    /// Returns the cause if the table cannot be read.
    fn load(&self) -> Result<Vec<Vec<Value>>, String>;
}
