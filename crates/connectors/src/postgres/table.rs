//! Loads a lookup table from PostgreSQL.

use std::error::Error;
use std::pin::pin;

use futures_util::TryStreamExt;
use schemars::JsonSchema;
use serde::Deserialize;
use squall::{Column, DataType, Secret, Timestamp, Value};
use squall_formats::Fields;
use tokio_postgres::Row;
use tokio_postgres::types::{FromSql, Type};

use super::connection::{Connection, END_IF_ABANDONED, describe};
use super::relocation;
use super::{check_url, names};
use crate::connector::{OptionError, TableConnector};
use crate::database::lookup::{self, Loaded, Selection, TIMEOUT};

/// PostgreSQL counts time from 2000-01-01.
const EPOCH_MICROS: i64 = 946_684_800_000_000;

/// A lookup table that is read from a PostgreSQL table, view or query.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PostgresTableOptions {
    /// The connection URL, as for the sink.
    #[schemars(extend("x-role" = "connection"))]
    pub url: Secret,
    /// The password, if it is not in the URL.
    #[schemars(extend("x-role" = "connection"))]
    pub password: Option<Secret>,
    /// The table or view, as `TABLE` or `SCHEMA.TABLE`. Set either this or `query`.
    #[schemars(extend("x-role" = "target"))]
    pub table: Option<String>,
    /// A `SELECT` statement, which runs in a read-only transaction.
    #[schemars(extend("x-role" = "target"))]
    pub query: Option<String>,
    /// The names and types of the columns to read.
    #[schemars(extend("x-role" = "shape"))]
    pub fields: Fields,
}

impl PostgresTableOptions {
    /// Creates options that read `fields` from `table`.
    pub fn new(url: Secret, table: impl Into<String>, fields: Fields) -> Self {
        Self { url, password: None, table: Some(table.into()), query: None, fields }
    }

    fn selection(&self) -> Selection<'_> {
        Selection { table: self.table.as_deref(), query: self.query.as_deref(), fields: &self.fields }
    }

    fn select(&self, columns: &[Column]) -> String {
        let value = |column: &Column| {
            let name = format!("source.{}", names::quote(&column.name));
            match column.data_type {
                // A direct cast would round 1.5 silently.
                DataType::Int => format!("{name}::text::bigint"),
                DataType::Json | DataType::Nested(_) => format!("to_json({name})::text"),
                DataType::Date => format!("to_json({name}::date)::text"),
                // A cast to the field's scale would round silently.
                decimal if decimal.is_decimal() => format!("to_json({name}::numeric)::text"),
                list if list.item() == Some(DataType::Bytes) => format!(
                    "CASE WHEN {name} IS NOT NULL THEN to_json(ARRAY(\
                     SELECT replace(encode(item, 'base64'), chr(10), '') FROM unnest({name}) AS item))::text END"
                ),
                list if list.item().is_some() => format!("to_json({name})::text"),
                other => format!("{name}::{}", super::target::sql_type(other)),
            }
        };
        self.selection().select(&Vec::from_iter(columns.iter().map(value)), names::quote_table)
    }
}

impl TableConnector for PostgresTableOptions {
    const TYPE: &'static str = "postgres";

    fn check(&self) -> Result<Vec<Column>, Vec<OptionError>> {
        let mut errors = Vec::from_iter(check_url(&self.url).err());
        errors.extend(self.selection().check(names::check_table, names::check));
        if errors.is_empty() { Ok(self.fields.columns()) } else { Err(errors) }
    }

    fn load(&self) -> Result<Vec<Vec<Value>>, String> {
        load_table(self)
    }
}

/// Reads all rows of a table or query. This blocks, so do not call it from an async task.
///
/// # Errors
/// Returns the cause if the options are invalid, the server or the query fails, a value does not fit its field, the
/// rows take more than 256 MiB, or the load takes more than two minutes.
pub fn load_table(options: &PostgresTableOptions) -> Result<Vec<Vec<Value>>, String> {
    let columns = options.check().map_err(|mut errors| errors.swap_remove(0).message)?;
    lookup::block_on(async {
        let connection = relocation::connect(&options.url, options.password.as_ref()).await.map_err(|it| it.message)?;
        let server = format!("PostgreSQL at {}", connection.address);
        lookup::read_in_time(&server, read(&connection, &options.select(&columns), &columns)).await
    })
}

async fn read(connection: &Connection, select: &str, columns: &[Column]) -> Result<Vec<Vec<Value>>, String> {
    let (client, failed) = (&connection.client, |error| describe(&error));
    let timeout = TIMEOUT.as_millis();
    let begin = format!(
        "BEGIN READ ONLY; SET LOCAL timezone = 'UTC'; SET LOCAL statement_timeout = {timeout}; {END_IF_ABANDONED}"
    );
    client.batch_execute(&begin).await.map_err(failed)?;
    let mut stream = pin!(client.query_typed_raw(select, std::iter::empty::<(i32, Type)>()).await.map_err(failed)?);
    let mut loaded = Loaded::default();
    while let Some(row) = stream.try_next().await.map_err(failed)? {
        let cell = |(index, column): (usize, &Column)| {
            value(&row, index, column.data_type).map_err(|cause| format!("column `{}`: {cause}", column.name))
        };
        loaded.push(columns.iter().enumerate().map(cell).collect::<Result<_, _>>()?)?;
    }
    // A pooler discards a server connection whose client leaves during a transaction.
    client.batch_execute("COMMIT").await.map_err(failed)?;
    Ok(loaded.rows)
}

fn value(row: &Row, index: usize, data_type: DataType) -> Result<Value, String> {
    fn get<'a, T: FromSql<'a>>(row: &'a Row, index: usize) -> Result<Option<T>, String> {
        row.try_get(index).map_err(|error| describe(&error))
    }
    let value = match data_type {
        DataType::Bool => get(row, index)?.map(Value::Bool),
        DataType::Int => get(row, index)?.map(Value::Int),
        DataType::Float => get(row, index)?.map(Value::Float),
        DataType::Bytes => get::<&[u8]>(row, index)?.map(|bytes| Value::Bytes(bytes.into())),
        DataType::Timestamp => get::<Instant>(row, index)?.map(|instant| Value::Timestamp(instant.0)),
        DataType::Text => get::<&str>(row, index)?.map(|text| Value::Str(text.into())),
        _ => get(row, index)?.map(|json| squall_formats::parse_json(json, data_type)).transpose()?,
    };
    Ok(value.unwrap_or_default())
}

/// A `timestamptz` in the binary protocol.
struct Instant(Timestamp);

impl FromSql<'_> for Instant {
    fn from_sql(_: &Type, raw: &[u8]) -> Result<Self, Box<dyn Error + Send + Sync>> {
        let micros = i64::from_be_bytes(raw.try_into()?);
        // The extremes stand for minus and plus infinity.
        let micros = micros.checked_add(EPOCH_MICROS).filter(|_| micros != i64::MIN);
        Ok(Self(Timestamp::from_micros(micros.ok_or("the timestamp is infinite or out of range")?)))
    }

    fn accepts(sql_type: &Type) -> bool {
        *sql_type == Type::TIMESTAMPTZ
    }
}
