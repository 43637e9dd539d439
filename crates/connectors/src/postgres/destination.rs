//! Describes a sink, so that any task can write its rows.

use std::borrow::Cow;

use squall::{Column, Secret, Value};

use super::target::{self, Table};
use super::write::Writer;
use crate::columns::split_deleted;
use crate::marker::StagedRows;

/// The table of a sink, and the way in which the sink writes to it.
#[derive(Clone)]
pub(super) struct Destination {
    pub id: String,
    /// The sink's name in checkpoints and markers.
    pub stored_name: String,
    pub url: Secret,
    pub password: Option<Secret>,
    pub table: String,
    pub key: Vec<String>,
    pub input: Vec<Column>,
    /// Whether the sink commits after checkpoints, exactly once.
    pub has_markers: bool,
    pub has_explicit_on_error: bool,
    /// Whether the sink has `on_error = "fail"`.
    pub fails: bool,
    pub has_several_tasks: bool,
}

impl Destination {
    /// Returns `true` if the input is the net change of an updating result, and can therefore delete rows.
    pub(super) fn has_net_changes(&self) -> bool {
        split_deleted(&self.input).1.is_some()
    }

    /// Returns the writer and the values of staged rows.
    ///
    /// An earlier version of the topology may have staged other columns. All their values are written, and columns that
    /// they lack get their defaults.
    pub(super) fn plan<'a>(&self, table: &Table, staged: &'a StagedRows) -> Result<(Writer, Cow<'a, [Value]>), String> {
        let Self { table: name, key, input, .. } = self;
        let Some(earlier) = staged.of_earlier_version(input) else {
            return Ok((Writer::new(name, table, input, key)?, staged.values(input)));
        };

        let columns = target::place_staged(name, &table.columns, &earlier.columns, &earlier.renamed)?;
        let has_key = key.iter().all(|name| columns.iter().any(|column| column.name == *name));
        Ok((Writer::new(name, table, &columns, if has_key { key } else { &[] })?, earlier.values.into()))
    }
}
