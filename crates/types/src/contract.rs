//! The contract between pipelines: the results that one declares, and the parts of them that others read.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::result::{Layout, RESULT};
use crate::setting::Setting;
use crate::topology::Topology;
use crate::{Column, DataType};

/// The results of the same cluster that a spout reads. A spout of release 0.5 lists only
/// [their pipelines](crate::result::READS_RESULTS).
pub const READS: Setting<Vec<ResultRead>> = Setting::new("squall.reads_columns");

/// The name under which a slot gets its token for those results, along with its stored secrets. No secret can have it.
pub const SLOT_TOKEN: &str = "~results";

/// The results of one pipeline, by name.
pub type ResultSchemas = BTreeMap<String, ResultSchema>;

/// The results of several pipelines, by the pipeline's name.
pub type ResultCatalog = BTreeMap<String, ResultSchemas>;

/// A result as its readers see it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResultSchema {
    /// The columns of a row.
    pub columns: Vec<Column>,
    /// The names of the columns that identify a row.
    pub identity: Vec<String>,
    /// The names of the columns whose timestamps have no zone.
    pub local: Vec<String>,
}

impl ResultSchema {
    /// Reads the stored form of a [`Layout`]. Returns `None` if it is invalid, or has a type of a later release.
    fn of(stored: &serde_json::Value) -> Option<Self> {
        let Layout { columns, identity, .. } = Layout::deserialize(stored).ok()?;
        let identity = identity.iter().map(|position| Some(columns.get(*position)?.name.clone()));
        let identity = identity.collect::<Option<_>>()?;

        let local = columns.iter().enumerate().filter(|(position, _)| stored["nominal"][position] == "local");
        let local = local.map(|(_, column)| column.name.clone()).collect();
        Some(Self { columns, identity, local })
    }
}

/// Returns the results that a topology declares.
pub fn declared_by(topology: &Topology) -> ResultSchemas {
    let declarations = topology.components.iter().filter_map(|component| component.config.get(RESULT.key()));
    declarations.filter_map(|it| Some((it["name"].as_str()?.to_owned(), ResultSchema::of(&it["layout"])?))).collect()
}

/// Returns the results that a topology reads in its own cluster, in the order of their names.
pub fn read_by(topology: &Topology) -> Vec<ResultRead> {
    let reads = topology.components.iter().filter_map(|component| READS.get(&component.config));
    let mut reads = Vec::from_iter(reads.flatten());
    reads.sort_by_key(ResultRead::name);
    reads
}

/// The part of a result on which a reader depends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResultRead {
    /// The pipeline that has the result.
    pub pipeline: String,
    /// The name of the result.
    pub result: String,
    /// The result's names of the columns that are read, with the types that the reader expects.
    pub columns: Vec<Column>,
    /// The columns by which the reader identifies a row.
    pub key: Vec<String>,
}

impl ResultRead {
    /// Returns `PIPELINE.RESULT`.
    pub fn name(&self) -> String {
        format!("{}.{}", self.pipeline, self.result)
    }

    /// Returns the ways in which the `results` of its pipeline differ from the reader's expectation.
    pub fn mismatches(&self, results: &ResultSchemas) -> Vec<Mismatch> {
        let Some(schema) = results.get(&self.result) else { return vec![Mismatch::NoResult] };

        let mut mismatches = Vec::new();
        for expected in &self.columns {
            match schema.columns.iter().find(|column| column.name == expected.name) {
                None => mismatches.push(Mismatch::NoColumn(expected.name.clone())),
                Some(found) if holds(expected.data_type, found.data_type) => {}
                Some(found) => mismatches.push(Mismatch::Type { expected: expected.clone(), found: found.data_type }),
            }
        }

        let is_same_key =
            self.key.len() == schema.identity.len() && schema.identity.iter().all(|name| self.key.contains(name));
        if !is_same_key {
            mismatches.push(Mismatch::Key { expected: self.key.clone(), found: schema.identity.clone() });
        }
        mismatches
    }

    /// Returns the mismatches with which the reader cannot run.
    pub fn obstacles(&self, results: &ResultSchemas) -> Vec<Mismatch> {
        let mut mismatches = self.mismatches(results);
        mismatches.retain(|mismatch| !mismatch.is_narrowing());
        mismatches
    }

    /// Returns the mismatches that a change of the results from `old` to `new` would cause. A reader that cannot run with
    /// `old` has none.
    pub fn broken_by(&self, old: &ResultSchemas, new: &ResultSchemas) -> Vec<Mismatch> {
        if !self.obstacles(old).is_empty() {
            return Vec::new();
        }

        let known = self.mismatches(old);
        let mut mismatches = self.mismatches(new);
        mismatches.retain(|mismatch| !known.contains(mismatch));
        mismatches
    }
}

/// Returns `true` if a field of the type `expected` holds every value of the type `found` unchanged.
fn holds(expected: DataType, found: DataType) -> bool {
    match (expected, found) {
        (DataType::Numeric, _) => found.is_decimal(),
        (DataType::Decimal { precision, scale }, DataType::Decimal { precision: digits, scale: fraction }) => {
            scale >= fraction && precision.saturating_sub(scale) >= digits.saturating_sub(fraction)
        }
        _ => expected == found,
    }
}

/// A difference between a result and its reader's expectation. Its text follows the name of the result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mismatch {
    /// The pipeline has no such result.
    NoResult,
    /// The result has no column with this name.
    NoColumn(String),
    /// A column has another type.
    Type {
        /// The column as the reader declares it.
        expected: Column,
        /// Its type in the result.
        found: DataType,
    },
    /// Other columns identify a row.
    Key {
        /// The reader's key.
        expected: Vec<String>,
        /// The result's identity.
        found: Vec<String>,
    },
}

impl Mismatch {
    /// Returns `true` if the reader only declares a decimal with fewer digits, which it may choose to do.
    fn is_narrowing(&self) -> bool {
        matches!(self, Self::Type { expected, found } if expected.data_type.is_decimal() && found.is_decimal())
    }
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoResult => f.write_str("does not exist"),
            Self::NoColumn(name) => write!(f, "has no column `{name}`"),
            Self::Type { expected, found } => {
                write!(f, "has `{}` as {found} instead of {}", expected.name, expected.data_type)
            }
            Self::Key { expected, found } => {
                write!(f, "has the key ({}) instead of ({})", found.join(", "), expected.join(", "))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn columns(text: &str) -> Vec<Column> {
        let column = |text: &str| text.split_once(' ').map(|(name, kind)| Column::new(name, kind.parse().unwrap()));
        text.split("; ").filter_map(column).collect()
    }

    fn totals(text: &str, identity: &[&str]) -> ResultSchemas {
        let identity = identity.iter().map(|name| (*name).to_owned()).collect();
        [("totals".to_owned(), ResultSchema { columns: columns(text), identity, local: Vec::new() })].into()
    }

    fn read(text: &str) -> ResultRead {
        let key = vec!["id".to_owned()];
        ResultRead { pipeline: "shop".to_owned(), result: "totals".to_owned(), columns: columns(text), key }
    }

    #[test]
    fn only_a_change_of_the_parts_that_are_read_breaks_a_reader() {
        let read = read("id int; total decimal(12, 2)");
        let old = totals("id int; total decimal(12, 2); n int", &["id"]);
        let broken = |new| Vec::from_iter(read.broken_by(&old, &new).iter().map(ToString::to_string)).join("; ");

        assert_eq!(broken(totals("added text; total decimal(10, 1); id int", &["id"])), "");
        assert_eq!(broken(ResultSchemas::new()), "does not exist");
        assert_eq!(broken(totals("id int; sum decimal(12, 2)", &["id"])), "has no column `total`");
        assert_eq!(broken(totals("id text; total decimal(12, 2)", &["id"])), "has `id` as text instead of int");
        assert!(broken(totals("id int; total decimal(12, 3)", &["id"])).starts_with("has `total` as decimal(12"));
        assert_eq!(
            broken(totals("id int; total decimal(12, 2); n int", &["id", "n"])),
            "has the key (id, n) instead of (id)"
        );
    }

    #[test]
    fn a_reader_may_declare_a_narrower_decimal_but_it_must_not_narrow_further() {
        let read = read("id int; total decimal(12, 2)");
        let old = totals("id int; total decimal(38, 2)", &["id"]);

        assert_eq!(read.obstacles(&old), []);
        assert_eq!(read.broken_by(&old, &old), []);
        assert_eq!(read.broken_by(&old, &totals("id int; total decimal(38, 4)", &["id"])).len(), 1);
    }

    #[test]
    fn a_reader_that_cannot_run_blocks_no_change() {
        let old = totals("id int", &["id"]);
        assert_eq!(read("id int; gone int").broken_by(&old, &ResultSchemas::new()), []);
    }
}
