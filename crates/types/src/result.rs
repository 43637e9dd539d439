//! Results: the complete output of a stream, which clients read from committed checkpoints.
//!
//! A result's bolt and the server that reads it can be of different releases, so [`FORMAT`] covers all stored forms here.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::Column;
use crate::setting::Setting;

/// The version of a [`Layout`] and of the tables that it describes.
pub const FORMAT: u64 = 1;
/// The map with a [`Header`] and a list of values for each row. Its key is the result's key, or null if that is empty.
pub const ROWS_TABLE: &str = "rows";
/// The map with the highest stamp among the markers that each key group has dropped.
pub const DROPPED_TABLE: &str = "dropped";

/// Marks the bolt that stores a result.
pub const RESULT: Setting<Declaration> = Setting::new("squall.result");
/// Marks the bolt that stores the rows of a keyed source. They are values of [`ROWS_TABLE`], and have no [`Header`].
pub const SOURCE_ROWS: Setting<Declaration> = Setting::new("squall.source_rows");
/// The pipelines of the same cluster whose results a spout reads.
pub const READS_RESULTS: Setting<Vec<String>> = Setting::new("squall.reads_results");

/// The most results in one subscription.
pub const MAX_FOLLOWED: usize = 64;

/// The variable from which a slot learns its masters, as `SCHEME://HOST:PORT,HOST:PORT`.
pub const MASTERS_VARIABLE: &str = "SQUALL_SLOT_MASTERS";
/// The variable that has the cluster's certificate authority in PEM, if it uses TLS.
pub const AUTHORITY_VARIABLE: &str = "SQUALL_SLOT_AUTHORITY";

/// The columns of a result, and the way in which its rows are found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    /// [`FORMAT`] in the release that wrote it.
    pub format: u64,
    /// The columns of a row.
    pub columns: Vec<Column>,
    /// The positions of the columns by which rows are looked up.
    pub key: Vec<usize>,
    /// The column by which the rows of one key are sorted, highest first.
    pub order: Option<usize>,
    /// The columns that identify a row. They begin with those of `key` and `order`.
    pub identity: Vec<usize>,
}

impl Layout {
    /// Returns the names of the columns at these positions.
    pub fn names(&self, positions: &[usize]) -> Vec<String> {
        positions.iter().map(|position| self.columns[*position].name.clone()).collect()
    }
}

/// Describes a result in a topology.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declaration {
    /// The name under which clients read it.
    pub name: String,
    /// The form of its rows.
    pub layout: Layout,
    /// The spouts before it that begin with a snapshot. The result is incomplete until they have read that.
    pub snapshots: Vec<String>,
    /// Whether any new input brings the next checkpoint forward. Updates reach the bolt only at a barrier.
    pub follows_input: bool,
}

/// The results and sources that a caller may read. The default has all results, and no source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scope {
    names: Vec<String>,
    has_sources: bool,
}

impl Scope {
    /// The request header in which a master tells its own server the scope of a caller.
    pub const HEADER: &str = "squall-results";
    /// The request header that the master adds if the caller may read the stored rows of sources.
    pub const SOURCES_HEADER: &str = "squall-sources";
    /// The most names in the scope of a token.
    pub const MAX_NAMES: usize = 64;

    /// Creates a scope from names such as `sales.totals` and `sales.*`. Without any, it has all results.
    pub fn new(names: Vec<String>) -> Self {
        Self { names, has_sources: false }
    }

    /// Sets whether the scope has the stored rows of all sources. One that names its results never has them.
    #[must_use]
    pub fn with_sources(self, has_sources: bool) -> Self {
        Self { has_sources: has_sources && self.names.is_empty(), ..self }
    }

    /// Returns `true` if the scope has the stored rows of all sources.
    pub fn has_sources(&self) -> bool {
        self.has_sources
    }

    /// Returns `true` if a scope can have this name.
    pub fn is_valid_name(name: &str) -> bool {
        let is_legal = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '_' | '-');
        let is_valid = |part: &str| (1..=64).contains(&part.len()) && part.chars().all(is_legal);
        name.split_once('.').is_some_and(|(pipeline, result)| is_valid(pipeline) && (result == "*" || is_valid(result)))
    }

    /// Returns `true` if the scope has this result.
    pub fn allows(&self, pipeline: &str, result: &str) -> bool {
        let matches =
            |name: &String| name.split_once('.').is_some_and(|it| it == (pipeline, result) || it == (pipeline, "*"));
        self.names.is_empty() || self.names.iter().any(matches)
    }

    /// Returns `true` if the scope has any result of this pipeline.
    pub fn reaches(&self, pipeline: &str) -> bool {
        self.names.is_empty() || self.names.iter().any(|name| name.split_once('.').is_some_and(|it| it.0 == pipeline))
    }
}

/// Precedes the values of a stored row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The number of the first checkpoint that contains this entry.
    pub stamp: u64,
    /// Whether the entry is the marker of a removed row. It then has only the values of the row's identity.
    pub is_removed: bool,
    /// The time of the write, in Unix milliseconds.
    pub written_ms: i64,
}

/// Identifies the checkpoint that an answer comes from. Its text is `EPOCH-LINEAGE-CHECKPOINT`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// Changes when the cluster is restored from a backup.
    pub epoch: u64,
    /// Changes when a pipeline is killed and created again.
    pub lineage: u64,
    /// The checkpoint's number.
    pub checkpoint: u64,
}

impl Position {
    /// Returns `true` if the numbers of both checkpoints can be compared.
    pub fn has_history_of(self, other: Self) -> bool {
        (self.epoch, self.lineage) == (other.epoch, other.lineage)
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}-{:016x}-{}", self.epoch, self.lineage, self.checkpoint)
    }
}

/// A text is not a [`Position`].
#[derive(Debug, thiserror::Error)]
#[error("the position is invalid")]
pub struct InvalidPosition;

impl FromStr for Position {
    type Err = InvalidPosition;

    fn from_str(text: &str) -> Result<Self, InvalidPosition> {
        let mut parts = text.split('-');
        let mut next = |radix| u64::from_str_radix(parts.next().unwrap_or_default(), radix).or(Err(InvalidPosition));

        let position = Self { epoch: next(16)?, lineage: next(16)?, checkpoint: next(10)? };
        if parts.next().is_some() { Err(InvalidPosition) } else { Ok(position) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scope_has_only_the_results_that_it_names() {
        let scope = Scope::new(vec!["sales.totals".to_owned(), "traffic.*".to_owned()]);
        assert!(scope.allows("sales", "totals") && scope.allows("traffic", "speeds"));
        assert!(!scope.allows("sales", "totals2") && !scope.allows("sales", "*") && !scope.allows("sale", "totals"));
        assert!(!scope.with_sources(true).has_sources() && !Scope::default().has_sources());

        for invalid in ["", "sales", "*.totals", "sales.", "a.b.c", "a.b,c.d", "a.b*"] {
            assert!(!Scope::is_valid_name(invalid), "{invalid}");
        }
    }

    #[test]
    fn a_position_is_read_from_its_text() {
        let position = Position { epoch: 26, lineage: 0xbeef, checkpoint: 41 };
        assert_eq!(position.to_string(), "1a-000000000000beef-41");
        assert_eq!(position.to_string().parse::<Position>().unwrap(), position);

        for invalid in ["", "41", "1-2", "1-2-3-4", "1-2-f", "1--3", "1-2-99999999999999999999"] {
            assert!(invalid.parse::<Position>().is_err(), "{invalid}");
        }
    }
}
