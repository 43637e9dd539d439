//! The streams, tables, parameters and functions that a query can use.

use std::collections::BTreeMap;

use squall_types::{Column, DataType};

use super::changelog::Changelog;
use super::state_version::layout_version;
use crate::expr::types::holds_timestamps;
use crate::{Environment, Narrow, Nominal, NominalType};

/// The stream on which a table with an event time emits its history. It only appends.
pub const VERSIONS: &str = "versions";
/// The last fields of [`VERSIONS`]: the time from which a version is valid, and `false` if it is a deletion.
pub const VERSION_COLUMNS: [&str; 2] = ["squall.valid_from", "squall.exists"];

/// The columns of a stream, and their roles.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamSchema {
    /// The columns, in the order of the stream's fields.
    pub columns: Vec<Column>,
    /// The timestamp column that the stream's watermark refers to.
    pub event_time: Option<usize>,
    /// The column that `proctime()` returns. If its name starts with `squall.`, `*` leaves it out.
    pub arrival_time: Option<usize>,
    /// The key columns, if each row replaces the previous row with the same key.
    pub update_key: Option<Vec<usize>>,
    /// Whether the stream carries changes: rows with a weight, on the component's stream `changes`.
    pub has_changes: bool,
    /// For a table that a source follows: the timestamp column from which each row is valid. The component then also
    /// has the stream [`VERSIONS`].
    pub version_time: Option<usize>,
    /// For a stream of changes: the sets of columns that identify a row.
    pub(super) keys: Vec<Vec<usize>>,
    /// For a result that only appends: the sets of columns that identify a row.
    pub(super) row_keys: Vec<Vec<usize>>,
    /// For a stored table: the columns that identify a row. They affect only the columns that a group can select.
    pub(super) primary_key: Option<Vec<usize>>,
    /// For a result with an `update_key`: a user-defined function that could give another value when a row is removed.
    pub(super) unrepeatable_call: Option<String>,
    /// Whether `HAVING` or a corrected window can remove a row of a result with an `update_key`.
    pub(super) deletes_keys: bool,
    /// For an updating result: a hash of the way in which it is computed.
    pub(super) lineage: u32,
    /// The timestamps, and the lists of them, that have no time zone.
    pub(super) local: Vec<usize>,
    /// For each result of a query, the type that a float stands for.
    pub(super) nominal: Vec<Nominal>,
    /// Whether a column can be an instant that had no zone in release 0.5, such as one that was a date.
    pub(super) has_zoned_date: bool,
    /// Whether a column can be a local time that was an instant in release 0.5.
    pub(super) has_new_local: bool,
    /// The parts of a query's result that the stream cannot carry.
    pub(super) lost: super::boundary::Lost,
    /// For each result of a query, its number of nested counts and sums.
    pub(super) sums: Vec<u8>,
    /// For each result of a query in Flink's dialect, its type there.
    pub(super) narrow: Vec<Narrow>,
    /// For window results: the columns that identify the window, each with the microseconds from it to `window_time`.
    pub(super) window: Vec<(usize, i64)>,
}

impl StreamSchema {
    /// Creates the schema of an append-only stream without event time.
    pub fn new(columns: Vec<Column>) -> Self {
        Self { columns, ..Self::default() }
    }

    /// Returns `true` if a column holds the last instant of each row's window.
    pub fn is_window_time(&self, column: usize) -> bool {
        self.window.contains(&(column, 0))
    }

    /// Returns whether a timestamp column holds instants, if a declared type or its expression tells that.
    ///
    /// The bounds of a window need a declared type, because the format of a deployed sink can depend on the answer.
    #[doc(hidden)]
    pub fn has_zone(&self, column: usize) -> Option<bool> {
        match self.narrow.get(column) {
            Some(Narrow::Instant(_)) => Some(true),
            Some(Narrow::Local(_)) => Some(false),
            _ if self.window.iter().any(|(bound, _)| *bound == column) => None,
            _ => self.local.contains(&column).then_some(false),
        }
    }

    /// Returns the nominal type of each column.
    #[doc(hidden)]
    pub fn nominal_types(&self) -> Vec<NominalType> {
        (0..self.columns.len()).map(|column| self.nominal_type(column)).collect()
    }

    fn nominal_type(&self, column: usize) -> NominalType {
        let has_zone = self.has_zone(column).unwrap_or(!self.local.contains(&column));
        if !has_zone && holds_timestamps(self.columns[column].data_type) {
            return NominalType::Local;
        }

        let nominal = self.nominal.get(column).copied().unwrap_or_default();
        let sums = self.sums.get(column).copied().unwrap_or(0);
        match self.columns[column].data_type {
            _ if nominal.is_float() => NominalType::Decimal,
            _ if nominal == Nominal::Root => NominalType::Root,
            DataType::Int if sums == 1 => NominalType::Count,
            DataType::Int if sums > 1 => NominalType::Sum,
            _ => NominalType::Own,
        }
    }

    /// Sets the nominal type of each column.
    #[doc(hidden)]
    #[must_use]
    pub fn with_nominal_types(mut self, types: &[NominalType]) -> Self {
        let nominal = |it: &NominalType| match it {
            NominalType::Decimal => Nominal::PlainFloat,
            NominalType::Root => Nominal::Root,
            _ => Nominal::Own,
        };
        let sums = |it: &NominalType| match it {
            NominalType::Count => 1,
            NominalType::Sum => 2,
            _ => 0,
        };

        self.local = (0..types.len()).filter(|column| types[*column] == NominalType::Local).collect();
        self.nominal = types.iter().map(nominal).collect();
        self.sums = types.iter().map(sums).collect();
        self
    }

    /// Sets the event time column by position.
    #[must_use]
    pub fn with_event_time(mut self, column: usize) -> Self {
        self.event_time = Some(column);
        self
    }

    /// Declares the columns that identify a row of a stored table, so that a query that groups by them can select the others.
    #[must_use]
    pub fn with_primary_key(mut self, key: Vec<usize>) -> Self {
        self.primary_key = Some(key);
        self
    }

    /// Declares that the stream carries changes, and the columns that identify a row if there are any.
    #[must_use]
    pub fn with_changes(mut self, key: Option<Vec<usize>>) -> Self {
        (self.has_changes, self.keys) = (true, Vec::from_iter(key));
        let columns = Vec::from_iter(self.columns.iter().map(|it| format!("{} {}", it.name, it.data_type)));
        self.lineage = layout_version(&format!("{} by {:?}", columns.join(", "), self.keys));
        self
    }

    /// Returns the way in which the rows change the stream's result.
    #[doc(hidden)]
    pub fn changelog(&self) -> Changelog {
        match &self.update_key {
            _ if self.has_changes => Changelog::Retract,
            Some(key) => Changelog::Upsert { key: key.clone(), deletes: self.deletes_keys },
            None => Changelog::Append,
        }
    }

    /// Sets the public form of a changelog. `keys` identify a row if it is [`Changelog::Retract`].
    pub(super) fn set_changelog(&mut self, changelog: &Changelog, keys: Vec<Vec<usize>>) {
        match changelog {
            Changelog::Append => {}
            Changelog::Upsert { key, deletes } => {
                self.update_key = Some(key.clone());
                self.deletes_keys = *deletes;
            }
            Changelog::Retract => {
                self.has_changes = true;
                self.keys = keys;
            }
        }
    }

    /// Returns `true` if later rows can replace or remove earlier ones.
    pub fn is_updating(&self) -> bool {
        self.has_changes || self.update_key.is_some()
    }

    /// Returns `true` if a row can be removed without being replaced.
    pub fn removes_rows(&self) -> bool {
        self.has_changes || self.deletes_keys
    }

    /// Returns a state version for a bolt that stores the rows of an updating result. It changes when a removal would no
    /// longer repeat the stored row.
    pub fn version(&self) -> u32 {
        self.lineage.max(1)
    }

    /// Returns the sets of columns that identify a row of an updating result, the shortest first. An empty set means that
    /// the result has at most one row.
    pub fn unique_keys(&self) -> impl Iterator<Item = &Vec<usize>> {
        self.update_key.iter().chain(&self.keys)
    }

    /// Returns the sets of columns that identify a row of a result that only appends, such as a window and its key.
    pub fn row_keys(&self) -> impl Iterator<Item = &Vec<usize>> {
        self.row_keys.iter()
    }
}

/// Returns `true` if an intermediate column keeps this name as a field. State refers to those fields, so the rule is fixed.
pub(super) fn is_plain_name(name: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
    (1..=128).contains(&name.len()) && !name.starts_with(['-', '.']) && name.bytes().all(allowed)
}

/// The names that a query can refer to.
#[derive(Clone, Default)]
pub struct Catalog {
    /// The streams. The name `a` is a component's default stream, and `a.b` is its stream `b`.
    pub streams: BTreeMap<String, StreamSchema>,
    /// The tables that streams can be joined with.
    pub tables: BTreeMap<String, Vec<Column>>,
    /// The parameters and user-defined functions.
    pub env: Environment,
}
