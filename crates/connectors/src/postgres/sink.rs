//! The PostgreSQL sink.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use schemars::JsonSchema;
use serde::Deserialize;
use squall::{
    BoltContext, BoltDeclarer, Column, CommitId, DataType, HealthReporter, Logger, OnError, Rejects, Rows, Secret,
    Sink, SinkError, StagedParts, TopologyBuilder, Value,
};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error};

use super::connection::{Connection, END_IF_ABANDONED, describe, is_setup};
use super::fence::Fence;
use super::markers::Markers;
use super::target::{self, TableColumn};
use super::write::{BEGIN, Writer, Written};
use super::{check_url, encode, names};
use crate::columns::{find_column, split_deleted};
use crate::connector::{Commits, OptionError, SinkConnector};
use crate::marker::{Marker, StagedRows};
use crate::outage::{Fault, SLOW, report_if_slow, report_if_stalled, report_open};
use crate::ownership::Ownership;

/// An output in parts is sent in statements of about this size. The client makes three copies of a statement, and keeps
/// their buffers.
const STATEMENT_BYTES: usize = 1 << 20;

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
    /// With checkpoints, commits rows after each checkpoint, exactly once. With `false`, rows are committed at once,
    /// and a rollback writes them again.
    #[serde(default = "crate::marker::enabled")]
    pub exactly_once: bool,
}

impl PostgresSinkOptions {
    /// Creates options that append to `table`.
    pub fn new(url: Secret, table: impl Into<String>) -> Self {
        Self { url, password: None, table: table.into(), key: Vec::new(), replace_nul: false, exactly_once: true }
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

    fn can_delete(&self) -> bool {
        !self.key.is_empty()
    }

    fn commits(&self) -> Commits {
        if self.exactly_once {
            Commits::AfterCheckpoints("rows are committed after each checkpoint")
        } else {
            Commits::Immediately("`exactly_once` is off")
        }
    }

    fn is_fenced(&self) -> bool {
        true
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
            logger: None,
            markers: None,
            ownership: None,
            checked: None,
            session: None,
            rows: Vec::new(),
            suspects: 0,
            held_since: None,
            has_written_part: AtomicBool::new(false),
        }))
    }
}

struct PostgresSink {
    options: PostgresSinkOptions,
    input: Vec<Column>,
    /// The indexes of the key columns.
    key: Vec<usize>,
    health: Option<HealthReporter>,
    logger: Option<Logger>,
    /// `None` unless the sink commits after checkpoints.
    markers: Option<Markers>,
    /// `None` outside a cluster, or if the markers already exclude the task's other owners.
    ownership: Option<Arc<Ownership>>,
    /// The writer whose marker was read last.
    checked: Option<String>,
    session: Option<Session>,
    /// The values of the rows written since the last `stage`.
    rows: Vec<Value>,
    /// The number of suspect rows that were rejected since the last written row.
    suspects: usize,
    /// The time at which the table first failed to take the current batch.
    held_since: Option<Instant>,
    /// Set after each part of a commit, so that a long commit is not reported as a stalled one.
    has_written_part: AtomicBool,
}

struct Session {
    connection: Connection,
    /// The table's columns when the connection was opened.
    columns: Vec<TableColumn>,
    fence: Option<Fence>,
}

/// The result of a transaction.
enum Outcome {
    Ended(Written),
    /// Nothing was written, because the table may have changed during the transaction.
    TableChanged,
}

/// The rows of one transaction.
enum Output<'a> {
    Whole(&'a StagedRows),
    Parts(&'a mut StagedParts<StagedRows>),
}

impl Output<'_> {
    async fn part(&mut self, index: usize) -> Result<Option<&StagedRows>, SinkError> {
        match self {
            Self::Whole(staged) => Ok((index == 0).then_some(*staged)),
            Self::Parts(parts) => parts.get(index).await,
        }
    }

    fn is_empty(&self) -> bool {
        matches!(self, Self::Whole(staged) if staged.is_empty())
    }
}

/// Returns the number of rows for the next statement of an output in parts.
fn rows_in_statement(rows: &[&[Value]]) -> usize {
    let mut bytes = 0;
    let is_last = |row: &&[Value]| {
        bytes += size_of_val(*row) + row.iter().map(Value::payload_bytes).sum::<usize>();
        bytes >= STATEMENT_BYTES
    };
    rows.iter().position(is_last).map_or(rows.len(), |last| last + 1)
}

impl PostgresSink {
    /// Connects, and checks that the table can take the input.
    async fn connect(&self) -> Result<Session, Fault> {
        let PostgresSinkOptions { url, password, table, key, .. } = &self.options;
        tracing::debug!(table, "connecting a sink to PostgreSQL");
        let connection = Connection::open(url, password.as_ref()).await?;
        let client = &connection.client;
        let fault = |error: Error| match error.code() {
            Some(&SqlState::INVALID_COLUMN_REFERENCE) => Fault::setup(target::missing_index(table, key)),
            _ => Fault { message: self.failure(&connection, &error), is_setup: is_setup(&error) },
        };
        let columns = target::read_columns(client, table).await.map_err(fault)?;
        let writer = Writer::new(table, &columns, &self.input, key).map_err(Fault::setup)?;
        writer.probe(client).await.map_err(fault)?;
        if let Some(markers) = &self.markers {
            markers.create(client).await.map_err(|error| match fault(error) {
                Fault { message, is_setup: true } => Fault::setup(format!("{message}; {}", markers.help())),
                outage => outage,
            })?;
        }
        let fence = self.fence(client).await.map_err(fault)?;
        Ok(Session { connection, columns, fence })
    }

    /// Returns the fence for a new connection, if the sink needs one and the server allows it.
    async fn fence(&self, client: &Client) -> Result<Option<Fence>, Error> {
        let Some(ownership) = &self.ownership else { return Ok(None) };

        let fence = Fence::new(client, ownership).await?;
        if let (None, Some(logger)) = (&fence, &self.logger) {
            logger.warn(
                "the sink cannot use pg_locks, advisory locks or pg_terminate_backend, so an isolated worker would \
                 keep writing beside its successor; grant the role access to them, or set `stop_when_isolated`",
            );
        }
        Ok(fence)
    }

    /// Fails if a later owner of the task has written. The rows are then held, so their sources do not advance.
    fn check_ownership(&self) -> Result<(), SinkError> {
        self.ownership.as_deref().map_or(Ok(()), Ownership::check).map_err(|fault| SinkError::retry(fault.message))
    }

    /// Returns the writer and the values of staged rows.
    ///
    /// An earlier version of the topology may have staged other columns. All their values are written, and columns that
    /// they lack get their defaults.
    fn plan<'a>(&self, table: &[TableColumn], staged: &'a StagedRows) -> Result<(Writer, Cow<'a, [Value]>), String> {
        let PostgresSinkOptions { table: name, key, .. } = &self.options;
        let Some(earlier) = staged.of_earlier_version(&self.input) else {
            return Ok((Writer::new(name, table, &self.input, key)?, staged.values(&self.input)));
        };
        let columns = target::place_staged(name, table, &earlier.columns, &earlier.renamed)?;
        let has_key = key.iter().all(|name| columns.iter().any(|column| column.name == *name));
        Ok((Writer::new(name, table, &columns, if has_key { key } else { &[] })?, earlier.values.into()))
    }

    /// Writes all parts in the open transaction, or only their deletions. Refused rows are numbered across the parts.
    async fn write_parts(
        &self,
        Session { connection, columns, .. }: &Session,
        output: &mut Output<'_>,
        only_deletions: bool,
    ) -> Result<Written, SinkError> {
        let held = self.held_since.map_or(Duration::ZERO, |since| since.elapsed());
        let (mut refused, mut suspects, mut has_suspects) = (Vec::new(), self.suspects, false);
        let (mut index, mut earlier_rows, has_parts) = (0, 0, matches!(output, Output::Parts(_)));
        let fail = |error| SinkError::retry(self.failure(connection, &error));
        while let Some(staged) = output.part(index).await? {
            let (writer, values) = self.plan(columns, staged).map_err(SinkError::retry)?;
            let rows = values.chunks(writer.input.len() + usize::from(writer.deletion.is_some()));
            let rows: Vec<_> = rows.filter(|row| !only_deletions || writer.is_deleted(row)).collect();
            let mut rest = rows.as_slice();
            while !rest.is_empty() {
                let count = if has_parts { rows_in_statement(rest) } else { rest.len() };
                let written = writer.write(&connection.client, &rest[..count], suspects, held).await;
                match written.map_err(fail)? {
                    Written::Rows { refused: more, suspects: since, has_suspects: found } => {
                        refused.extend(more.into_iter().map(|(row, reason)| (earlier_rows + row, reason)));
                        (suspects, has_suspects) = (since, has_suspects || found);
                    }
                    held @ Written::Held(_) => return Ok(held),
                }
                (rest, earlier_rows) = (&rest[count..], earlier_rows + count);
                if has_parts {
                    // Each open savepoint takes an entry in the server's lock table.
                    connection.client.batch_execute("RELEASE part").await.map_err(fail)?;
                }
            }
            self.has_written_part.store(has_parts, Ordering::Relaxed);
            index += 1;
        }
        Ok(Written::Rows { refused, suspects, has_suspects })
    }

    /// Writes rows in one transaction, unless the marker shows that they are written.
    ///
    /// Unless the outcome has written rows, the connection must be closed. After an error, either no row was written,
    /// or all were and the answer was lost.
    async fn transact(
        &self,
        session: &Session,
        marker: Option<&Marker>,
        staged: &mut Output<'_>,
        was_held: bool,
    ) -> Result<Outcome, SinkError> {
        let Session { connection, columns, fence } = session;
        let (client, fail) = (&connection.client, |error| SinkError::retry(self.failure(connection, &error)));
        let marker = self.markers.as_ref().zip(marker);
        if let Some((markers, marker)) = marker {
            let (stored, refused) = markers.begin(client, marker).await.map_err(fail)?.unzip();
            if marker.is_committed(stored, &format!("PostgreSQL at {}", connection.address))? || staged.is_empty() {
                client.batch_execute("ROLLBACK").await.map_err(fail)?;
                // Rejected rows belong to the next checkpoint, so a repeated commit must reject them again.
                let is_repeated = stored == Some(marker.checkpoint);
                let refused = refused.filter(|_| is_repeated).unwrap_or_default();
                return Ok(Outcome::Ended(Written::Rows { refused, suspects: self.suspects, has_suspects: false }));
            }
        } else {
            let begin = format!("{BEGIN}; {END_IF_ABANDONED}");
            match fence {
                Some(fence) => fence.begin(client, &begin).await.map_err(fail)?,
                None => client.batch_execute(&begin).await.map_err(fail)?,
            }
            self.check_ownership()?;
        }
        if matches!(staged, Output::Parts(_)) && split_deleted(&self.input).1.is_some() {
            // A new row may take a unique value from one that a later part deletes. The second pass finds any refusal.
            self.write_parts(session, staged, true).await?;
        }
        let written = self.write_parts(session, staged, false).await?;
        // The write has locked the table, so the columns cannot change between this check and the commit.
        if target::read_columns(client, &self.options.table).await.map_err(fail)? != *columns {
            return Ok(Outcome::TableChanged);
        }
        if let Written::Rows { refused, has_suspects, .. } = &written {
            // The repair that has ended the hold may have come after the first rows were refused.
            if was_held && *has_suspects {
                return Ok(Outcome::TableChanged);
            }
            if let Some((markers, marker)) = marker {
                markers.set(client, marker, refused).await.map_err(fail)?;
            }
            client.batch_execute("COMMIT").await.map_err(fail)?;
        }
        Ok(Outcome::Ended(written))
    }

    /// Runs [`transact`](Self::transact) on `session` or a new one, until the table stays the same.
    async fn write_staged(
        &self,
        mut session: Option<Session>,
        marker: Option<&Marker>,
        staged: &mut Output<'_>,
    ) -> Result<(Session, Written), SinkError> {
        self.check_ownership()?;

        let mut was_held = self.held_since.is_some();
        loop {
            let session = match session.take() {
                Some(session) => session,
                None => self.connect().await.map_err(|fault| SinkError::retry(fault.message))?,
            };
            if let Outcome::Ended(written) =
                self.transact(&session, marker, staged, std::mem::take(&mut was_held)).await?
            {
                return Ok((session, written));
            }
        }
    }

    /// Commits the output of a checkpoint or a batch, and rejects the rows that the server refuses.
    async fn commit_output(
        &mut self,
        id: Option<CommitId>,
        mut staged: Output<'_>,
        rejects: &mut Rejects,
    ) -> Result<(), SinkError> {
        let marker = id.as_ref().map(Marker::new);
        // The first commit of a writer reads the marker even without rows, to find out if it is ahead.
        let writer = marker.as_ref().map(|marker| marker.writer.clone());
        if staged.is_empty() && writer == self.checked {
            return Ok(());
        }
        // The session is put back only after a success, so a retry starts with a new connection and a fresh schema.
        let session = self.session.take().filter(|session| !session.connection.client.is_closed());
        let write = Box::pin(self.write_staged(session, marker.as_ref(), &mut staged));
        let (session, written) =
            report_if_stalled(self.health.as_ref(), || self.slow(), &self.has_written_part, write).await?;
        let (refused, suspects) = match written {
            Written::Rows { refused, suspects, .. } => (refused, suspects),
            Written::Held(cause) => {
                self.held_since.get_or_insert_with(Instant::now);
                return Err(SinkError::retry(self.cannot_write(&session.connection, &cause)));
            }
        };
        (self.session, self.checked, self.suspects, self.held_since) = (Some(session), writer, suspects, None);
        let (mut refused, mut index, mut earlier_rows) = (refused.into_iter().peekable(), 0, 0);
        while refused.peek().is_some()
            && let Some(part) = staged.part(index).await?
        {
            let values = part.values(&self.input);
            let (rows, end) = (values.chunks(self.input.len()), earlier_rows + values.len() / self.input.len());
            while let Some((row, reason)) = refused.next_if(|(row, _)| *row < end) {
                rows.clone().nth(row - earlier_rows).into_iter().for_each(|row| rejects.push(row, &reason));
            }
            (index, earlier_rows) = (index + 1, end);
        }
        Ok(())
    }

    fn failure(&self, connection: &Connection, error: &Error) -> String {
        self.cannot_write(connection, &describe(error))
    }

    fn cannot_write(&self, connection: &Connection, cause: &str) -> String {
        let table = names::quote_table(&self.options.table);
        format!("cannot write to {table} in PostgreSQL at {}: {cause}", connection.address)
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
    type Staged = StagedRows;

    fn is_transactional(&self) -> bool {
        self.options.exactly_once
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> squall::Result {
        self.health = Some(context.health());
        let uses_markers = self.options.exactly_once && context.has_checkpoints();
        self.markers = uses_markers.then(|| Markers::beside(&self.options.table));
        self.logger = Some(context.logger());

        let ownership = Ownership::new(context.fencing(), context.stored_name(), context.task_index());
        self.ownership = ownership.filter(|_| !uses_markers).map(Arc::new);
        Ok(())
    }

    fn commit_due_in(&self) -> Option<Duration> {
        None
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

    async fn stage(&mut self) -> Result<StagedRows, SinkError> {
        Ok(StagedRows::new(&self.input, std::mem::take(&mut self.rows)))
    }

    async fn commit(
        &mut self,
        id: Option<CommitId>,
        staged: &StagedRows,
        rejects: &mut Rejects,
    ) -> Result<(), SinkError> {
        self.commit_output(id, Output::Whole(staged), rejects).await
    }

    fn stages_in_parts(&self) -> bool {
        true
    }

    async fn commit_parts(
        &mut self,
        id: CommitId,
        parts: &mut StagedParts<StagedRows>,
        rejects: &mut Rejects,
    ) -> Result<(), SinkError> {
        self.commit_output(Some(id), Output::Parts(parts), rejects).await
    }
}
