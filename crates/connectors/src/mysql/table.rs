//! Loads a lookup table from MySQL.

use mysql_async::prelude::Queryable as _;
use schemars::JsonSchema;
use serde::Deserialize;
use squall::{Column, Secret, Value};
use squall_formats::Fields;

use super::connection::{ABANDONED_AFTER, Connection, Flavor};
use super::fault::describe;
use super::url::parse_literal;
use super::{decode, names};
use crate::connector::{OptionError, TableConnector};
use crate::database::lookup::{self, Loaded, Selection, TIMEOUT};

/// A lookup table that is read from a table, view or query of MySQL or MariaDB.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct MysqlTableOptions {
    /// The connection URL, as for the sink.
    #[schemars(extend("x-role" = "connection"))]
    pub url: Secret,
    /// The password, if it is not in the URL.
    #[schemars(extend("x-role" = "connection"))]
    pub password: Option<Secret>,
    /// The table or view, as `TABLE` or `DATABASE.TABLE`. Set either this or `query`.
    #[schemars(extend("x-role" = "target"))]
    pub table: Option<String>,
    /// A `SELECT` statement, which runs in a read-only transaction.
    #[schemars(extend("x-role" = "target"))]
    pub query: Option<String>,
    /// The names and types of the columns to read.
    #[schemars(extend("x-role" = "shape"))]
    pub fields: Fields,
}

impl MysqlTableOptions {
    /// Creates options that read `fields` from `table`.
    pub fn new(url: Secret, table: impl Into<String>, fields: Fields) -> Self {
        Self { url, password: None, table: Some(table.into()), query: None, fields }
    }

    fn selection(&self) -> Selection<'_> {
        Selection { table: self.table.as_deref(), query: self.query.as_deref(), fields: &self.fields }
    }
}

impl TableConnector for MysqlTableOptions {
    const TYPE: &'static str = "mysql";

    fn check(&self) -> Result<Vec<Column>, Vec<OptionError>> {
        let mut errors = Vec::from_iter(parse_literal(&self.url).err());
        errors.extend(self.selection().check(names::check_table, names::check));
        if errors.is_empty() { Ok(self.fields.columns()) } else { Err(errors) }
    }

    fn load(&self) -> Result<Vec<Vec<Value>>, String> {
        let columns = self.check().map_err(|mut errors| errors.swap_remove(0).message)?;
        let values: Vec<_> = columns.iter().map(|column| format!("source.{}", names::quote(&column.name))).collect();
        let select = self.selection().select(&values, names::quote_table);

        lookup::block_on(async {
            let connection = Connection::open(&self.url, self.password.as_ref()).await.map_err(|it| it.message)?;
            let server = connection.server.clone();
            lookup::read_in_time(&server, Box::pin(read(connection, &select, &columns))).await
        })
    }
}

async fn read(mut connection: Connection, select: &str, columns: &[Column]) -> Result<Vec<Vec<Value>>, String> {
    let failed = |error| describe(&error);

    // The server would otherwise keep running a query that the client has given up.
    let time_limit = match connection.flavor {
        Flavor::Mysql => format!("max_execution_time = {}", TIMEOUT.as_millis()),
        Flavor::Mariadb => format!("max_statement_time = {}", TIMEOUT.as_secs()),
    };
    connection.run(&format!("SET {time_limit}, wait_timeout = {}", ABANDONED_AFTER.as_secs())).await.map_err(failed)?;
    connection.run("START TRANSACTION READ ONLY").await.map_err(failed)?;

    // A prepared statement is a single one, and its floats arrive with all their digits.
    let mut result = connection.client.exec_iter(select, ()).await.map_err(failed)?;
    let types: Vec<_> = result.columns_ref().iter().map(mysql_async::Column::column_type).collect();

    let mut loaded = Loaded::default();
    while let Some(row) = result.next().await.map_err(failed)? {
        let mut values = Vec::with_capacity(columns.len());
        for ((cell, sql_type), column) in row.unwrap_raw().into_iter().flatten().zip(&types).zip(columns) {
            let value = decode::value(cell, *sql_type, column.data_type);
            values.push(value.map_err(|cause| format!("column `{}`: {cause}", column.name))?);
        }
        loaded.push(values)?;
    }

    // The server logs a connection that only closes its socket as aborted.
    connection.client.disconnect().await.map_err(failed)?;
    Ok(loaded.rows)
}
