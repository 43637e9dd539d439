//! Connects one task of the MySQL sink, and runs its transactions.

use std::time::Duration;

use mysql_async::Error;
use squall::{BoltContext, Column, Secret, SinkError};
use squall_component::sink::CompleteResult;

use super::catalog::Table;
use super::connection::{ABANDONED_AFTER, ABANDONED_AFTER_READS, Connection};
use super::fault::{describe, fault};
use super::markers::Markers;
use super::names::{TableName, quote_table};
use super::stale::Comparison;
use super::target::{Writer, check_foreign_keys};
use super::url::Url;
use super::write::{Failure, Sender};
use crate::database::commit::{Commit, Committed, Ending, Refused};
use crate::database::held::{Circumstances, History, Stop};
use crate::database::output::Output;
use crate::database::stale::Reconcile;
use crate::database::task::Database;
use crate::lease::Lease;
use crate::marker::Marker;
use crate::outage::{Fault, SLOW};

/// The settings of one task.
#[derive(Clone)]
pub(super) struct Mysql {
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
    /// Ends only for a sink that has a key and no markers. A marker fences by itself.
    pub lease: Lease,
    /// The URL and the table of each other MySQL sink of the topology.
    pub others: Vec<(Secret, String)>,
}

/// The connection of a task.
pub(super) struct Session {
    connection: Connection,
    table: TableName,
    /// The tables of all MySQL sinks of the topology.
    written: Vec<TableName>,
}

impl Session {
    fn cannot_write(&self, fault: Fault) -> Fault {
        let message = format!("cannot write to {} in {}: {}", self.table, self.connection.server, fault.message);
        Fault { message, ..fault }
    }

    fn failure(&self, error: &Error) -> SinkError {
        self.cannot_write(fault(error)).into_retry()
    }

    fn hold(&self, cause: String) -> Stop {
        Stop::Held(self.cannot_write(Fault::outage(cause)).into_retry())
    }

    /// Reads the table, which then cannot change until the open transaction ends.
    async fn lock_table(&mut self) -> Result<Table, SinkError> {
        Table::read(&mut self.connection, &self.table).await.map_err(|error| self.failure(&error))
    }
}

impl Mysql {
    /// Connects, and checks that the table can take the input.
    async fn connect(&self) -> Result<Session, Fault> {
        tracing::debug!(table = self.table, "connecting a sink to MySQL");
        let connection = Connection::open(&self.url, self.password.as_ref()).await?;
        let table = TableName::new(&self.table, &connection.database);

        // One server can have several addresses, so only the names of databases are compared.
        let mut written = vec![table.clone()];
        for (url, table) in &self.others {
            let url = url.resolve().ok().and_then(|url| Url::parse(&url).ok());
            written.push(TableName::new(table, url.as_ref().map_or(&connection.database, |url| &url.database)));
        }

        let mut session = Session { connection, table, written };
        match self.check(&mut session).await {
            Ok(()) => Ok(session),
            Err(fault) => Err(session.cannot_write(fault)),
        }
    }

    async fn check(&self, session: &mut Session) -> Result<(), Fault> {
        let connection = &mut session.connection;
        let table = Table::read(connection, &session.table).await.map_err(|error| fault(&error))?;
        let writer = Writer::new(&table, &self.input, &self.key).map_err(Fault::setup)?;
        check_foreign_keys(&table, &session.written).map_err(Fault::setup)?;

        connection.prepare(&writer.insertion(1)).await.map_err(|error| fault(&error))?;
        if writer.has_deletions {
            connection.prepare(&writer.deletion(1)).await.map_err(|error| fault(&error))?;
        }

        if self.has_markers {
            Markers::beside(&session.table).create(connection).await?;
        }
        Ok(())
    }

    /// Begins a transaction on `session`, or else on a new one.
    async fn begin(&self, session: Option<Session>, abandoned_after: Duration) -> Result<Session, SinkError> {
        // The server may have closed an idle connection, which is no problem to report.
        if let Some(mut session) = session {
            match session.connection.begin(abandoned_after).await {
                Ok(()) => return Ok(session),
                Err(error) => tracing::debug!(cause = describe(&error), "replacing a connection to MySQL"),
            }
        }

        let mut session = self.connect().await.map_err(Fault::into_retry)?;
        session.connection.begin(abandoned_after).await.map_err(|error| session.failure(&error))?;
        Ok(session)
    }

    /// Writes all parts of an output in the open transaction, and returns the rows that are rejected.
    async fn write(
        &self,
        session: &mut Session,
        table: &Table,
        output: &mut Output<'_>,
        history: History<'_>,
    ) -> Result<Refused, Stop> {
        check_foreign_keys(table, &session.written).map_err(|cause| session.hold(cause))?;

        let mut refused = Refused::new();
        let mut first_row = 0;
        let mut number = 0;
        while let Some(staged) = output.part(number).await? {
            let planned = Writer::for_staged(table, &self.input, &self.key, staged);
            let (writer, values) = planned.map_err(|cause| session.hold(cause))?;
            let circumstances = Circumstances {
                has_explicit_on_error: self.has_explicit_on_error,
                has_net_changes: writer.has_deletions,
                copies_tables: history.copies_tables,
            };

            let sender = Sender::new(&mut session.connection, &writer, Some(circumstances), history.has_progress);
            match sender.write(&values).await {
                Ok(rows) => refused.extend(rows.into_iter().map(|(row, reason)| (first_row + row, reason))),
                Err(Failure::Held(cause)) => return Err(session.hold(cause)),
                Err(Failure::Server(error)) => return Err(session.failure(&error).into()),
            }

            first_row += values.len() / writer.width();
            number += 1;
        }
        Ok(refused)
    }

    /// Deletes the stale rows in the open transaction. If the server refuses, [`Database::reconcile`] reports that.
    async fn delete_stale(
        &self,
        session: &mut Session,
        table: &Table,
        result: &CompleteResult,
        history: History<'_>,
    ) -> Result<(), SinkError> {
        let deletion = async {
            let connection = &mut session.connection;
            Comparison::load(connection, table, &self.input, result, history.has_progress).await?.delete().await
        };

        match deletion.await {
            Err(error) if error.is_fatal() => Ok(()),
            deleted => deleted,
        }
    }
}

impl Database for Mysql {
    type Session = Session;

    fn input(&self) -> &[Column] {
        &self.input
    }

    fn key(&self) -> &[String] {
        &self.key
    }

    fn fails(&self) -> bool {
        self.fails
    }

    fn has_markers(&self) -> bool {
        self.has_markers
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) {
        self.has_markers &= context.has_checkpoints();
        if !self.has_markers && !self.key.is_empty() {
            self.lease = Lease::new(context);
        }
    }

    fn slow(&self) -> Fault {
        Fault::silent(format!(
            "MySQL has not answered for {} s; check the server, and the locks on the table {}",
            SLOW.as_secs(),
            quote_table(&self.table)
        ))
    }

    async fn open(&self) -> Result<(Session, String), Fault> {
        let session = self.connect().await?;

        // No ID of a table survives both a failover and `ALTER TABLE`.
        let identity = session.table.database.clone();
        Ok((session, identity))
    }

    async fn transact(
        &self,
        session: Option<Session>,
        commit: Commit<'_>,
        output: &mut Output<'_>,
    ) -> Result<(Session, Committed), Stop> {
        self.lease.hold().await.map_err(Fault::into_retry)?;

        let history = commit.history;
        let reads_store = commit.replaces.is_some() || matches!(output, Output::Parts(_));
        let mut session =
            self.begin(session, if reads_store { ABANDONED_AFTER_READS } else { ABANDONED_AFTER }).await?;

        let markers = Markers::beside(&session.table);
        let marker = commit.id.map(Marker::new);
        if let Some(marker) = &marker {
            let stored =
                markers.lock(&mut session.connection, marker).await.map_err(|error| session.failure(&error))?;
            let server = &session.connection.server;
            if let Some(done) = Committed::without_writing(marker, stored, output.is_empty(), commit, server)? {
                session.connection.roll_back().await.map_err(|error| session.failure(&error))?;
                return Ok((session, done));
            }
        }

        let table = session.lock_table().await?;
        let refused = Box::pin(self.write(&mut session, &table, output, history)).await?;
        if self.fails && !refused.is_empty() {
            session.connection.roll_back().await.map_err(|error| session.failure(&error))?;
            return Ok((session, Committed::new(Ending::RolledBack, refused, history)));
        }

        if let Some(result) = commit.replaces {
            Box::pin(self.delete_stale(&mut session, &table, result, history)).await?;
        }

        if let Some(marker) = &marker {
            markers.set(&mut session.connection, marker, &refused).await.map_err(|error| session.failure(&error))?;
        }
        session.connection.commit().await.map_err(|error| session.failure(&error))?;
        Ok((session, Committed::new(Ending::Written, refused, history)))
    }

    async fn reconcile(&self, session: Option<Session>, request: Reconcile<'_>) -> Result<(Session, u64), SinkError> {
        let Reconcile { result, has_progress, .. } = request;
        let mut session = self.begin(session, ABANDONED_AFTER_READS).await?;
        let table = session.lock_table().await?;

        let mut comparison =
            Comparison::load(&mut session.connection, &table, &self.input, result, has_progress).await?;
        if result.deletes_stale {
            comparison.delete().await?;
        }
        let stale = comparison.count().await?;

        // The check follows the deletion, so a replaced process rolls back if it could have seen later rows.
        result.check_current().await?;
        session.connection.commit().await.map_err(|error| session.failure(&error))?;
        Ok((session, stale))
    }
}
