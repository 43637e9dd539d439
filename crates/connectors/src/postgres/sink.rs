//! The PostgreSQL sink.

use schemars::JsonSchema;
use serde::Deserialize;
use squall::{
    BoltContext, BoltDeclarer, Column, CommitId, DataType, HealthReporter, OnError, Rejects, Rows, Secret, Sink,
    SinkError, TopologyBuilder, Value,
};
use tokio_postgres::Error;
use tokio_postgres::error::SqlState;

use super::connection::{Connection, describe, is_setup};
use super::target::{self, Target};
use super::write::Writer;
use super::{check_url, encode, names};
use crate::columns::find_column;
use crate::outage::{Fault, SLOW, report_if_slow, report_open};
use crate::registry::{OptionError, SinkConnector};

/// Appends rows to a PostgreSQL table, or upserts them by key.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PostgresSinkOptions {
    /// The connection URL: `postgres://USER:PASSWORD@HOST:5432/DATABASE?sslmode=verify-full`.
    pub url: Secret,
    /// The password, if it is not in the URL.
    pub password: Option<Secret>,
    /// An existing table, as `TABLE` or `SCHEMA.TABLE`. Names are case-sensitive.
    pub table: String,
    /// The columns of a unique index. With a key, a row replaces the one with the same key; without, it is appended.
    #[serde(default)]
    pub key: Vec<String>,
    /// Replaces the character NUL in text with U+FFFD, instead of rejecting the row.
    #[serde(default)]
    pub replace_nul: bool,
}

impl PostgresSinkOptions {
    /// Creates options that append to `table`.
    pub fn new(url: Secret, table: impl Into<String>) -> Self {
        Self { url, password: None, table: table.into(), key: Vec::new(), replace_nul: false }
    }
}

impl SinkConnector for PostgresSinkOptions {
    const TYPE: &'static str = "postgres";

    fn check(&self, input: &[Column]) -> Vec<OptionError> {
        let mut errors = Vec::from_iter(check_url(&self.url).err());
        errors.extend(names::check_table(&self.table).err().map(|error| OptionError::new("table", error)));
        let bad_names = input.iter().filter_map(|column| names::check(&column.name).err());
        errors.extend(bad_names.map(|error| OptionError::new("input", error)));
        if input.is_empty() {
            errors.push(OptionError::new("input", "the input has no columns"));
        }
        for (index, name) in self.key.iter().enumerate() {
            errors.extend(find_column("key", name, input, &[]).err());
            if self.key[..index].contains(name) {
                errors.push(OptionError::new("key", format!("the key lists `{name}` twice")));
            }
        }
        errors
    }

    fn key(&self) -> &[String] {
        &self.key
    }

    fn is_idempotent(&self) -> bool {
        !self.key.is_empty()
    }

    fn add<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        id: &str,
        on_error: OnError,
        input: &[Column],
    ) -> Result<BoltDeclarer<'a>, OptionError> {
        self.check(input).into_iter().next().map_or(Ok(()), Err)?;
        let key: Vec<_> = self.key.iter().map(|name| find_column("key", name, input, &[])).collect::<Result<_, _>>()?;
        let (options, input) = (self.clone(), input.to_vec());
        Ok(topology.sink(id, on_error, move || PostgresSink {
            options: options.clone(),
            input: input.clone(),
            key: key.clone(),
            health: None,
            session: None,
            rows: Vec::new(),
        }))
    }
}

struct PostgresSink {
    options: PostgresSinkOptions,
    input: Vec<Column>,
    /// The indexes of the key columns.
    key: Vec<usize>,
    health: Option<HealthReporter>,
    session: Option<Session>,
    /// The values of the rows written since the last `stage`.
    rows: Vec<Value>,
}

struct Session {
    connection: Connection,
    writer: Writer,
}

impl PostgresSink {
    /// Connects, and checks that the table can take the input.
    async fn connect(&self) -> Result<Session, Fault> {
        let PostgresSinkOptions { url, password, table, key, .. } = &self.options;
        let connection = Connection::open(url, password.as_ref()).await?;
        let client = &connection.client;
        let fault = |error: Error| match error.code() {
            Some(&SqlState::INVALID_COLUMN_REFERENCE) => Fault::setup(target::missing_index(table, key)),
            _ => Fault { message: self.failure(&connection, &error), is_setup: is_setup(&error) },
        };
        let columns = target::read_columns(client, table).await.map_err(fault)?;
        let Target { statement, formats } = Target::new(table, &columns, &self.input, key).map_err(Fault::setup)?;
        let statement = client.prepare(&statement).await.map_err(fault)?;
        let writer = Writer { statement, formats, key: self.key.clone() };
        writer.probe(client).await.map_err(fault)?;
        Ok(Session { connection, writer })
    }

    fn failure(&self, connection: &Connection, error: &Error) -> String {
        let table = names::quote_table(&self.options.table);
        format!("cannot write to {table} in PostgreSQL at {}: {}", connection.address, describe(error))
    }

    fn slow(&self) -> String {
        format!(
            "PostgreSQL has not answered for {} s; check the server, and the locks on the table {}",
            SLOW.as_secs(),
            names::quote_table(&self.options.table)
        )
    }

    /// Returns the reason why a row cannot be written, if that is known without the server.
    fn refusal(&self, row: &[Value]) -> Option<String> {
        if let Some(&column) = self.key.iter().find(|&&column| row[column].is_null()) {
            // A unique index treats nulls as distinct, so a replay would add a second row.
            let name = &self.input[column].name;
            return Some(format!("the key column `{name}` is null; filter such rows out, or use coalesce"));
        }
        let mut values = row.iter().zip(&self.input).filter(|_| !self.options.replace_nul);
        let (_, column) = values.find(|(value, _)| encode::has_nul(value))?;
        let kind = if column.data_type == DataType::Json { "JSON" } else { "text" };
        Some(format!(
            "the column `{}` holds the character NUL, which PostgreSQL cannot store in {kind}; set \
             `replace_nul = true` to replace it",
            column.name
        ))
    }
}

impl Sink for PostgresSink {
    type Staged = Vec<Value>;

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> squall::Result {
        self.health = Some(context.health());
        Ok(())
    }

    async fn open(&mut self) -> Result<(), SinkError> {
        let session = report_if_slow(self.health.as_ref(), || self.slow(), self.connect()).await;
        report_open(self.health.as_ref(), session.map(|session| self.session = Some(session)))
    }

    async fn write(&mut self, rows: Rows<'_>, rejects: &mut Rejects) -> Result<(), SinkError> {
        crate::columns::check_fields(&rows, &self.input)?;
        for row in rows.iter() {
            match self.refusal(row) {
                Some(reason) => rejects.push(row, reason),
                None if self.options.replace_nul && row.iter().any(encode::has_nul) => {
                    self.rows.extend(row.iter().map(encode::replace_nul));
                }
                None => self.rows.extend_from_slice(row),
            }
        }
        Ok(())
    }

    async fn stage(&mut self) -> Result<Vec<Value>, SinkError> {
        Ok(std::mem::take(&mut self.rows))
    }

    async fn commit(
        &mut self,
        _: Option<CommitId>,
        staged: &Vec<Value>,
        rejects: &mut Rejects,
    ) -> Result<(), SinkError> {
        if staged.is_empty() {
            return Ok(());
        }
        // The session is put back only after a success, so a retry starts with a new connection and a fresh schema.
        let session = self.session.take().filter(|session| !session.connection.client.is_closed());
        let rows: Vec<_> = staged.chunks(self.input.len()).collect();
        let write = async {
            let session = match session {
                Some(session) => session,
                None => self.connect().await.map_err(|fault| fault.message)?,
            };
            let refused = session.writer.commit(&session.connection.client, &rows).await;
            let refused = refused.map_err(|error| self.failure(&session.connection, &error))?;
            Ok::<_, String>((session, refused))
        };
        let written = report_if_slow(self.health.as_ref(), || self.slow(), Box::pin(write)).await;
        let (session, refused) = written.map_err(SinkError::retry)?;
        self.session = Some(session);
        for (row, reason) in refused {
            rejects.push(row, reason);
        }
        Ok(())
    }
}
