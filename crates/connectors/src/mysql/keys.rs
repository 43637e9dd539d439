//! Refuses a table in which an upsert could merge two keys.
//!
//! `ON DUPLICATE KEY UPDATE` overwrites the row that any unique index finds, under the rules of that index's types and
//! collations. The sink therefore needs indexes that find a row only if its key has exactly the same values.

use squall::{Column, DataType};

use super::catalog::{Index, Table, TableColumn};
use super::names::{is_same, quote, quote_all};
use super::types::{Kind, MAX_SCALE, exact_collation, key_length, key_type};

const PRIMARY: &str = "PRIMARY";

/// The faults of a table, and the clauses of the `ALTER TABLE` that cures them.
#[derive(Default)]
struct Findings {
    causes: Vec<String>,
    cures: Vec<String>,
}

/// Checks that a table keeps all keys apart. `key` has the input's and the table's column for each part of the key.
///
/// The error has one statement that cures every fault.
pub(super) fn check(table: &Table, input: &[Column], key: &[(&Column, &TableColumn)]) -> Result<(), String> {
    let mut findings = Findings::default();
    check_types(table, key, &mut findings);

    let names: Vec<_> = key.iter().map(|(_, column)| column.name.as_str()).collect();
    check_indexes(table, input, &names, &mut findings);

    if findings.causes.is_empty() {
        return Ok(());
    }
    Err(format!(
        "the table {0} cannot keep one row for each key, because {1}; run: ALTER TABLE {0} {2};",
        table.name,
        findings.causes.join(", and "),
        findings.cures.join(", ")
    ))
}

fn check_types(table: &Table, key: &[(&Column, &TableColumn)], findings: &mut Findings) {
    for (input, column) in key {
        if keeps_values_apart(input.data_type, column, exact_collation(table.flavor)) {
            continue;
        }

        let collation = column.collation.as_ref().map(|name| format!(" with the collation {name}"));
        findings.causes.push(format!(
            "the column {} of the type {}{} can treat different {} values as equal",
            quote(&column.name),
            column.declared,
            collation.unwrap_or_default(),
            input.data_type
        ));

        let has_length = ["char", "varchar", "binary"].contains(&column.data_type.as_str());
        let length = if has_length { column.length } else { key_length(key.len()) };
        findings.cures.push(column.modify(&key_type(input.data_type, length, table.flavor)));
    }
}

/// Returns `true` if a column keeps apart all values that pass [`encode::key`](super::encode::key).
fn keeps_values_apart(input: DataType, column: &TableColumn, exact_collation: &str) -> bool {
    // Other numbers have no fixed scale, so only their values can be checked.
    let input_scale = match input {
        DataType::Decimal { scale, .. } => scale.min(MAX_SCALE),
        _ => 0,
    };

    match (input.base(), column.kind) {
        (DataType::Bool | DataType::Int | DataType::Float, Kind::Integer) => input_scale == 0,
        (DataType::Bool | DataType::Int | DataType::Float, Kind::Decimal { scale }) => input_scale <= scale,
        (_, Kind::OtherNumber) => input == DataType::Float && column.declared == "double",
        (DataType::Timestamp, Kind::DateTime { .. } | Kind::Date) => true,
        // No collation confuses digits.
        (DataType::Bool | DataType::Int, Kind::Text) => ["char", "varchar"].contains(&column.data_type.as_str()),
        // CHAR drops trailing spaces, and an index holds only a prefix of a TEXT.
        (_, Kind::Text) => column.data_type == "varchar" && column.collation.as_deref() == Some(exact_collation),
        (DataType::Bytes, Kind::Binary) => ["binary", "varbinary"].contains(&column.data_type.as_str()),
        (_, Kind::Binary) => column.data_type == "varbinary",
        // The server would parse text, and `1` is the same number as `01`.
        _ => false,
    }
}

fn check_indexes(table: &Table, input: &[Column], key: &[&str], findings: &mut Findings) {
    let mut has_key = false;
    let mut has_primary_key = false;

    for index in &table.unique_indexes {
        if key.iter().all(|column| has_whole_column(index, column)) {
            // A longer index finds no row that the key does not find.
            has_key |= index.parts.len() == key.len();
        } else if let Some(serial) = generated_serial(table, input, index) {
            check_serial(serial, findings);
        } else {
            findings.causes.push(format!("its unique index {} can match a row with another key", quote(&index.name)));
            findings.cures.extend(without_uniqueness(index));
            continue;
        }
        has_primary_key |= index.name == PRIMARY;
    }

    if !has_key {
        let key = quote_all(key);
        findings.causes.push(format!("it has no unique index on ({key})"));
        findings.cures.push(format!("ADD {} ({key})", if has_primary_key { "UNIQUE" } else { "PRIMARY KEY" }));
    }
}

fn has_whole_column(index: &Index, name: &str) -> bool {
    index.parts.iter().any(|part| part.prefix.is_none() && part.column.as_ref().is_some_and(|it| is_same(it, name)))
}

/// Returns the column of an index that gets a new number for each row, so that the index never finds an old one.
fn generated_serial<'a>(table: &'a Table, input: &[Column], index: &Index) -> Option<&'a TableColumn> {
    let serial = table.columns.iter().find(|column| column.is_auto_increment)?;
    let is_written = input.iter().any(|column| is_same(&column.name, &serial.name));

    if is_written || !has_whole_column(index, &serial.name) { None } else { Some(serial) }
}

/// An upsert uses up a number even if it updates a row, and MySQL repeats the last number when it has no more.
fn check_serial(serial: &TableColumn, findings: &mut Findings) {
    let cure = format!("{} AUTO_INCREMENT", serial.modify("BIGINT"));
    if serial.data_type == "bigint" || findings.cures.contains(&cure) {
        return;
    }

    findings.causes.push(format!("its AUTO_INCREMENT column {} can run out and repeat a number", quote(&serial.name)));
    findings.cures.push(cure);
}

/// Returns the clauses that replace a unique index with an ordinary one, which queries and foreign keys may need.
fn without_uniqueness(index: &Index) -> Vec<String> {
    let mut parts = Vec::new();
    for part in &index.parts {
        let prefix = part.prefix.map_or_default(|length| format!("({length})"));
        parts.extend(part.column.as_ref().map(|column| quote(column) + &prefix));
    }
    let parts = parts.join(", ");

    let name = quote(&index.name);
    if index.name == PRIMARY {
        vec!["DROP PRIMARY KEY".to_owned(), format!("ADD INDEX ({parts})")]
    } else if parts.is_empty() {
        vec![format!("DROP INDEX {name}")]
    } else {
        vec![format!("DROP INDEX {name}"), format!("ADD INDEX {name} ({parts})")]
    }
}
