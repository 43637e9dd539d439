//! Compares a sink's input with its table, and builds the statements that write to it.

use std::borrow::Cow;

use squall::{Column, Value};

use super::catalog::{Table, TableColumn};
use super::keys;
use super::names::{TableName, is_same, quote, quote_all};
use super::types::{Kind, key_length, key_type, sql_type};
use crate::columns::split_deleted;
use crate::marker::StagedRows;

/// The way in which the rows of one input are written to one table.
pub(super) struct Writer {
    pub table: TableName,
    /// The written columns of the input, each with that of the table.
    pub columns: Vec<(Column, TableColumn)>,
    /// The indexes of the key columns. Without any, rows are appended.
    pub key: Vec<usize>,
    /// Whether each row ends with a bool that says whether it is deleted.
    pub has_deletions: bool,
    /// The table's `AUTO_INCREMENT` column, if the input lacks it.
    pub serial: Option<TableColumn>,
}

impl Writer {
    /// Returns the writer of `input` to a table, or else the mismatch and the SQL that fixes it.
    pub(super) fn new(table: &Table, input: &[Column], key: &[String]) -> Result<Self, String> {
        let (input, deleted) = split_deleted(input);
        let name = &table.name;

        if table.columns.is_empty() {
            return Err(format!("the table {name} does not exist; create it with: {}", create(table, input, key)));
        }
        check_engine(table)?;
        let columns = match_columns(table, input)?;

        let mut unwritten = table.columns.clone();
        unwritten.retain(|column| columns.iter().all(|(_, written)| written.name != column.name));
        if let Some(column) = unwritten.iter().find(|column| column.is_required) {
            return Err(format!(
                "the column {} of {name} is NOT NULL without a default, and the input has no such column; add it to \
                 the input, or give it a default",
                quote(&column.name)
            ));
        }

        let key: Vec<_> = key.iter().filter_map(|name| input.iter().position(|it| it.name == *name)).collect();
        if !key.is_empty() {
            let parts: Vec<_> = key.iter().map(|index| (&input[*index], &columns[*index].1)).collect();
            keys::check(table, input, &parts)?;
        }

        let serial = unwritten.into_iter().find(|column| column.is_auto_increment);
        Ok(Self { table: name.clone(), columns, key, has_deletions: deleted.is_some(), serial })
    }

    /// Returns the writer and the values of staged rows.
    ///
    /// An earlier version of the topology may have staged other columns. They keep their names, because the server does
    /// not tell a renamed column from a new one.
    pub(super) fn for_staged<'a>(
        table: &Table,
        input: &[Column],
        key: &[String],
        staged: &'a StagedRows,
    ) -> Result<(Self, Cow<'a, [Value]>), String> {
        let Some(earlier) = staged.of_earlier_version(input) else {
            return Ok((Self::new(table, input, key)?, staged.values(input)));
        };

        let has_key = key.iter().all(|name| earlier.columns.iter().any(|column| column.name == *name));
        match Self::new(table, &earlier.columns, if has_key { key } else { &[] }) {
            Ok(writer) => Ok((writer, earlier.values.into())),
            Err(cause) => {
                Err(format!("an earlier version of the topology staged rows with other columns, and {cause}"))
            }
        }
    }

    /// Returns the number of values in a row.
    pub(super) fn width(&self) -> usize {
        self.columns.len() + usize::from(self.has_deletions)
    }

    /// Returns `true` if a row deletes its key.
    pub(super) fn is_deleted(&self, row: &[Value]) -> bool {
        row.get(self.columns.len()) == Some(&Value::Bool(true))
    }

    /// Returns the statement that appends or upserts this many rows.
    ///
    /// `REPLACE` would delete the old row, which fires cascades. MariaDB lacks MySQL's newer form of `VALUES(column)`.
    pub(super) fn insertion(&self, rows: usize) -> String {
        let names: Vec<_> = self.columns.iter().map(|(_, column)| quote(&column.name)).collect();
        let values = tuples(&vec!["?"; names.len()].join(","), rows);
        let insert = format!("INSERT INTO {} ({}) VALUES {values}", self.table, names.join(", "));
        if self.key.is_empty() {
            return insert;
        }

        // The key is assigned too, because `ON UPDATE CURRENT_TIMESTAMP` would otherwise change it.
        let updates: Vec<_> = names.iter().map(|name| format!("{name} = VALUES({name})")).collect();
        format!("{insert} ON DUPLICATE KEY UPDATE {}", updates.join(", "))
    }

    /// Returns the statement that deletes this many keys.
    pub(super) fn deletion(&self, rows: usize) -> String {
        let key = self.key.iter().map(|index| &self.columns[*index].1);
        let names = quote_all(key.clone().map(|column| &column.name));

        let parameters = key.map(|column| match column.kind {
            // A decimal travels as text, which the server would compare as a float.
            Kind::Decimal { scale } => format!("CAST(? AS DECIMAL(65, {scale}))"),
            _ => "?".to_owned(),
        });
        let keys = tuples(&Vec::from_iter(parameters).join(","), rows);
        format!("DELETE FROM {} WHERE ({names}) IN ({keys})", self.table)
    }
}

fn tuples(parameters: &str, count: usize) -> String {
    let mut tuples = format!("({parameters}),").repeat(count);
    tuples.pop();
    tuples
}

/// Refuses a foreign key to one of the `written` tables.
///
/// Each task commits alone and sorts its rows, and MySQL cannot defer a constraint. Such a key would therefore refuse
/// valid rows, and its cascade could delete rows that are about to move to another parent.
pub(super) fn check_foreign_keys(table: &Table, written: &[TableName]) -> Result<(), String> {
    for (name, parent) in &table.foreign_keys {
        if written.iter().any(|it| it.may_equal(parent)) {
            return Err(format!(
                "the foreign key {0} of {1} refers to {parent}, which this topology also writes, so a row could arrive \
                 before its parent; run: ALTER TABLE {1} DROP FOREIGN KEY {0};",
                quote(name),
                table.name
            ));
        }
    }
    Ok(())
}

fn check_engine(table: &Table) -> Result<(), String> {
    let name = &table.name;
    match table.engine.as_deref() {
        Some("InnoDB") => Ok(()),
        Some(engine) => Err(format!(
            "the table {name} has the engine {engine}, but the sink needs the transactions of InnoDB; run: ALTER TABLE \
             {name} ENGINE = InnoDB;"
        )),
        None => Err(format!("{name} is a view, whose indexes the sink cannot check; write to its table instead")),
    }
}

fn match_columns(table: &Table, input: &[Column]) -> Result<Vec<(Column, TableColumn)>, String> {
    let mut columns = Vec::new();
    let mut missing = Vec::new();

    for input in input {
        match table.column(&input.name) {
            Some(column) if column.kind.fits(input.data_type) => columns.push((input.clone(), column.clone())),
            Some(column) => {
                return Err(format!(
                    "the column {} of {} has the type {}, but the input has {}; cast the value in the query, or change \
                     the column to {}",
                    quote(&column.name),
                    table.name,
                    column.declared,
                    input.data_type,
                    sql_type(input.data_type),
                ));
            }
            None => missing.push(input),
        }
    }

    if missing.is_empty() { Ok(columns) } else { Err(missing_columns(table, &missing)) }
}

fn missing_columns(table: &Table, missing: &[&Column]) -> String {
    let mut names = Vec::new();
    let mut additions = Vec::new();

    for column in missing {
        let nearest = squall_types::nearest(&column.name, table.columns.iter().map(|column| column.name.as_str()));
        let hint = nearest.map_or_default(|nearest| format!(" (the nearest is {})", quote(nearest)));
        names.push(format!("{}{hint}", quote(&column.name)));
        additions.push(format!("ADD COLUMN {} {}", quote(&column.name), sql_type(column.data_type)));
    }

    format!(
        "the table {0} has no column {1}; change the input's columns, or run: ALTER TABLE {0} {2};",
        table.name,
        names.join(", "),
        additions.join(", ")
    )
}

fn create(table: &Table, input: &[Column], key: &[String]) -> String {
    let mut items = Vec::new();
    for column in input {
        let sql_type = if key.iter().any(|name| is_same(name, &column.name)) {
            key_type(column.data_type, key_length(key.len()), table.flavor)
        } else {
            sql_type(column.data_type)
        };
        items.push(format!("{} {sql_type}", quote(&column.name)));
    }

    if !key.is_empty() {
        items.push(format!("PRIMARY KEY ({})", quote_all(key)));
    }
    format!("CREATE TABLE {} ({}) ENGINE = InnoDB;", table.name, items.join(", "))
}
