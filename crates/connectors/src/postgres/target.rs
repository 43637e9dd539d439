//! Compares a sink's input with its table, and builds the statements that write to it.

use squall::{Column, DataType};
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Error};

use super::encode::Format;
use super::names::{quote, quote_all, quote_table};
use super::write::{Deletion, Statement, Writer};
use crate::columns::{DELETED, split_deleted};

/// Lists a table's columns with their base types. A cast to a domain or to `varchar(n)` truncates text silently, while
/// assigning a value of the base type checks it. A trigger of type 7 runs before each inserted row, and may fill a column.
const COLUMNS: &str = "
WITH RECURSIVE columns AS (
    SELECT attnum, attname, atttypid AS type, attnotnull AND NOT atthasdef AND attidentity = '' AS required
    FROM pg_catalog.pg_attribute
    WHERE attrelid = pg_catalog.to_regclass($1::text) AND attnum > 0 AND NOT attisdropped
  UNION ALL
    SELECT attnum, attname, typbasetype, required AND typdefault IS NULL
    FROM columns JOIN pg_catalog.pg_type t ON t.oid = type WHERE typtype = 'd'
)
SELECT attname::text, pg_catalog.format_type(type, -1), typcategory::text, attnum, required AND NOT EXISTS (
    SELECT FROM pg_catalog.pg_trigger WHERE tgrelid = pg_catalog.to_regclass($1) AND tgtype & 7 = 7
)
FROM columns JOIN pg_catalog.pg_type t ON t.oid = type WHERE typtype <> 'd' ORDER BY attnum";

/// The properties of a table that determine the statements for it.
#[derive(PartialEq, Eq)]
pub(super) struct Table {
    pub columns: Vec<TableColumn>,
    /// Whether row-level security applies to the sink's role.
    pub has_row_security: bool,
    /// Whether the key's index is `NULLS NOT DISTINCT`.
    pub has_null_keys: bool,
}

impl Table {
    /// Returns `true` if the table can consider two different values of an input column equal.
    pub(super) fn has_aliases(&self, input: &Column) -> bool {
        const TYPES: [&str; 7] = ["bpchar", "citext", "double precision", "interval", "jsonb", "numeric", "real"];

        let column = self.columns.iter().find(|column| column.name == input.name);
        let name = column.and_then(|column| column.sql_type.rsplit('.').next());
        input.data_type == DataType::Text && name.is_some_and(|name| TYPES.contains(&name))
    }
}

/// A column of the table.
#[derive(PartialEq, Eq)]
pub(super) struct TableColumn {
    name: String,
    /// The base type as SQL, quoted by the server.
    sql_type: String,
    /// The type's `pg_type.typcategory`.
    category: String,
    /// The column's number, from 1. Dropped columns leave gaps.
    number: i16,
    /// Whether an insert that omits the column always fails.
    required: bool,
}

/// Returns the table's columns, or none if it does not exist.
pub(super) async fn read_columns(client: &Client, table: &str) -> Result<Vec<TableColumn>, Error> {
    let column = |row: &tokio_postgres::Row| {
        let (name, sql_type) = (row.try_get(0)?, row.try_get(1)?);
        Ok(TableColumn {
            name,
            sql_type,
            category: row.try_get(2)?,
            number: row.try_get(3)?,
            required: row.try_get(4)?,
        })
    };
    client.query_typed(COLUMNS, &[(&quote_table(table), Type::TEXT)]).await?.iter().map(column).collect()
}

/// Returns the columns of the table to which the values of an earlier version of the topology belong.
///
/// A staged column keeps its name if the table has it. Otherwise it takes the name in `renamed`, unless the table has a
/// dropped column, in which case the new name may belong to an unrelated column. The error names a column that has no
/// place, and the SQL that makes one.
pub(super) fn place_staged(
    table: &str,
    columns: &[TableColumn],
    staged: &[Column],
    renamed: &[Option<&Column>],
) -> Result<Vec<Column>, String> {
    let has = |name: &str| columns.iter().any(|column| column.name == name);
    let has_dropped = columns.iter().zip(1..).any(|(column, number)| column.number != number);
    let place = |(column, renamed): (&Column, &Option<&Column>)| match renamed {
        _ if has(&column.name) || column.name == DELETED => Ok(column.clone()),
        Some(renamed) if !has_dropped => Ok(Column::new(renamed.name.clone(), column.data_type)),
        _ => Err(format!(
            "an earlier version of the topology staged values for the column {}, which the table {1} lacks; run: ALTER \
             TABLE {1} ADD COLUMN {2}; you can drop the column again once these rows are written",
            quote(&column.name),
            quote_table(table),
            definition(column)
        )),
    };
    staged.iter().zip(renamed).map(place).collect()
}

impl Writer {
    /// Returns the writer of `input` to a table, or else the mismatch and the SQL that fixes it.
    pub(super) fn new(table: &str, found: &Table, input: &[Column], key: &[String]) -> Result<Self, String> {
        let Table { columns, has_row_security, has_null_keys } = found;
        let (table, (input, deleted)) = (quote_table(table), split_deleted(input));
        if columns.is_empty() {
            return Err(format!("the table {table} does not exist; create it with: {}", create(&table, input, key)));
        }
        let find = |input: &Column| columns.iter().find(|column| column.name == input.name);
        let Some(matched) = input.iter().map(find).collect::<Option<Vec<_>>>() else {
            let missing: Vec<_> = input.iter().filter(|column| find(column).is_none()).collect();
            return Err(missing_columns(&table, &missing, columns));
        };
        if let Some((input, column)) = input.iter().zip(&matched).find(|(input, column)| !fits(input, column)) {
            return Err(format!(
                "the column {} of {table} has the type {}, but the input has {}; cast the value in the query, or \
                 change the column to {}",
                quote(&column.name),
                column.sql_type,
                input.data_type,
                sql_type(input.data_type),
            ));
        }
        let is_written = |column: &TableColumn| input.iter().any(|input| input.name == column.name);
        if let Some(column) = columns.iter().find(|column| column.required && !is_written(column)) {
            return Err(format!(
                "the column {} of {table} is NOT NULL without a default, and the input has no such column; add it to \
                 the input, or give it a default",
                quote(&column.name)
            ));
        }
        let names = quote_all(input.iter().map(|column| &column.name));
        // `COPY` does not support row-level security.
        let copy = (key.is_empty() && !has_row_security).then(|| format!("COPY {table} ({names}) FROM STDIN"));
        let is_updated = |it: &&Column| !key.contains(&it.name) || deleted.is_some() && found.has_aliases(it);
        let insertion = insertion(&table, &matched, key, input.iter().filter(is_updated));
        let formats = input.iter().zip(&matched).map(|(input, column)| Format::new(input.data_type, &column.sql_type));
        let key: Vec<_> = key.iter().filter_map(|name| input.iter().position(|column| column.name == *name)).collect();
        let deletion = deleted.map(|_| deletion(&table, &matched, &key, *has_null_keys));
        Ok(Self { copy, insertion, deletion, input: input.to_vec(), formats: formats.collect(), key })
    }
}

/// Returns `false` if the column would refuse every value of the input's type. Text may be the notation of any type.
fn fits(input: &Column, column: &TableColumn) -> bool {
    let category = match input.data_type.base() {
        DataType::Bool => "B",
        DataType::Int | DataType::Float => "N",
        DataType::Timestamp => "D",
        DataType::TextList | DataType::List(_) => "A",
        DataType::Bytes => "U",
        _ => return true,
    };
    column.category == category || !["B", "N", "D", "A"].contains(&column.category.as_str())
}

fn insertion<'a>(
    table: &str,
    columns: &[&TableColumn],
    key: &[String],
    updated: impl Iterator<Item = &'a Column>,
) -> Statement {
    let list = |item: &dyn Fn(usize, &TableColumn) -> String| {
        columns.iter().zip(1..).map(|(column, number)| item(number, column)).collect::<Vec<_>>().join(", ")
    };
    let updates: Vec<_> = updated.map(|column| format!("{0} = EXCLUDED.{0}", quote(&column.name))).collect();
    let action = if updates.is_empty() { "NOTHING".to_owned() } else { format!("UPDATE SET {}", updates.join(", ")) };
    let conflict = if key.is_empty() { String::new() } else { format!("ON CONFLICT ({}) DO {action}", quote_all(key)) };

    Statement {
        // Like `COPY`, this writes the input's values to an identity column.
        head: format!(
            "INSERT INTO {table} AS target ({}) OVERRIDING SYSTEM VALUE SELECT {} FROM",
            list(&|_, column| quote(&column.name)),
            list(&|number, column| format!("c{number}::{}", column.sql_type)),
        ),
        columns: (0..columns.len()).collect(),
        tail: conflict,
    }
}

fn deletion(table: &str, columns: &[&TableColumn], key: &[usize], has_null_keys: bool) -> Deletion {
    let condition = |(column, number): (&usize, usize)| {
        let name = quote(&columns[*column].name);
        let equal = format!("target.{name} = batch.c{number}::{}", columns[*column].sql_type);
        // Unlike `IS NOT DISTINCT FROM`, this can use the index.
        if has_null_keys { format!("({equal} OR target.{name} IS NULL AND batch.c{number} IS NULL)") } else { equal }
    };
    let conditions: Vec<_> = key.iter().zip(1..).map(condition).collect();
    let stored: Vec<_> = key.iter().map(|column| format!("target.{}", quote(&columns[*column].name))).collect();

    let statement =
        |head| Statement { head, columns: key.to_vec(), tail: format!("WHERE {}", conditions.join(" AND ")) };
    Deletion {
        delete: statement(format!("DELETE FROM {table} AS target USING")),
        find: statement(format!("SELECT FROM {table} AS target,")),
        identify: statement(format!(
            "SELECT batch.ordinality::oid, ROW({})::text FROM {table} AS target,",
            stored.join(", ")
        )),
    }
}

fn missing_columns(table: &str, missing: &[&Column], columns: &[TableColumn]) -> String {
    let name = |column: &&Column| {
        let nearest = squall_types::nearest(&column.name, columns.iter().map(|column| column.name.as_str()));
        let hint = nearest.map_or_default(|nearest| format!(" (the nearest is {})", quote(nearest)));
        format!("{}{hint}", quote(&column.name))
    };
    let names: Vec<_> = missing.iter().map(name).collect();
    let additions: Vec<_> = missing.iter().map(|column| format!("ADD COLUMN {}", definition(column))).collect();
    format!(
        "the table {table} has no column {}; change the input's columns, or run: ALTER TABLE {table} {};",
        names.join(", "),
        additions.join(", ")
    )
}

/// Describes a table on which `ON CONFLICT` finds no index.
pub(super) fn missing_index(table: &str, key: &[String]) -> String {
    let (table, key) = (quote_table(table), quote_all(key));
    format!(
        "the table {table} has no unique index on ({key}); create one with: CREATE UNIQUE INDEX ON {table} ({key});"
    )
}

fn create(table: &str, input: &[Column], key: &[String]) -> String {
    let mut items: Vec<_> = input.iter().map(definition).collect();
    if !key.is_empty() {
        items.push(format!("PRIMARY KEY ({})", quote_all(key)));
    }
    format!("CREATE TABLE {table} ({});", items.join(", "))
}

fn definition(column: &Column) -> String {
    format!("{} {}", quote(&column.name), sql_type(column.data_type))
}

/// Returns the PostgreSQL type that holds every value of a type.
pub(super) fn sql_type(data_type: DataType) -> String {
    if let Some(item) = data_type.item() {
        return format!("{}[]", sql_type(item));
    }
    let name = match data_type {
        DataType::Bool => "boolean",
        DataType::Int => "bigint",
        DataType::Float => "double precision",
        DataType::Bytes => "bytea",
        DataType::Timestamp => "timestamptz",
        DataType::Json | DataType::Nested(_) => "jsonb",
        DataType::Date => "date",
        DataType::Numeric => "numeric",
        DataType::Decimal { precision, scale } => return format!("numeric({precision}, {scale})"),
        _ => "text",
    };
    name.to_owned()
}
