//! Connects a sink's task, and checks that its table can take the input.

use squall::SinkError;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error};

use super::catalog::Catalog;
use super::connection::{Connection, fault};
use super::destination::Destination;
use super::fence::Fence;
use super::group::{Candidate, OWN};
use super::markers::Markers;
use super::relocation;
use super::url::Url;
use super::write::Writer;
use super::{names, target};
use crate::outage::Fault;

/// The connection of a task.
pub(super) struct Session {
    pub connection: Connection,
    pub candidates: Vec<Candidate>,
    /// The tables when the connection was opened.
    pub catalog: Catalog,
    pub fence: Option<Fence>,
}

impl Session {
    /// Connects the sink `own`. `others` are the topology's other PostgreSQL sinks.
    pub(super) async fn open(own: &Destination, others: &[Destination]) -> Result<Self, Fault> {
        let Destination { url, password, table, key, input, .. } = own;
        tracing::debug!(table, "connecting a sink to PostgreSQL");
        let connection = relocation::connect(url, password.as_ref()).await?;
        let failed = |error: Error| match error.code() {
            Some(&SqlState::INVALID_COLUMN_REFERENCE) => Fault::setup(target::missing_index(table, key)),
            _ => cannot_write(&connection, table, fault(&error)),
        };

        let candidates = candidates(own, others);
        let catalog = Catalog::read(&connection.client, &candidates).await.map_err(failed)?;
        if let Some(constraint) = &catalog.deferrable_key {
            return Err(Fault::setup(format!(
                "{} is deferrable, so PostgreSQL cannot upsert by it; run: {}",
                constraint.title(),
                constraint.sql_without(&["DEFERRABLE"])
            )));
        }

        let writer = Writer::new(table, &catalog.tables[&OWN], input, key).map_err(Fault::setup)?;
        writer.probe(&connection.client).await.map_err(failed)?;
        Ok(Self { connection, candidates, catalog, fence: None })
    }

    /// Returns `true` if a member deletes rows, and two of its keys can name the same row.
    pub(super) fn has_key_aliases(&self, member: usize) -> bool {
        let sink = self.sink(member);
        let mut key = sink.input.iter().filter(|column| sink.key.contains(&column.name));
        sink.has_net_changes() && key.any(|column| self.catalog.tables[&member].has_aliases(column))
    }

    /// Creates the marker table if it is missing, and checks that it can be written.
    pub(super) async fn create_markers(&self) -> Result<(), Fault> {
        let markers = self.markers(OWN);
        markers.create(self.client()).await.map_err(|error| match self.fault(&error) {
            Fault { message, is_setup: true, .. } => Fault::setup(format!("{message}; {}", markers.help())),
            outage => outage,
        })
    }

    pub(super) fn client(&self) -> &Client {
        &self.connection.client
    }

    pub(super) fn sink(&self, member: usize) -> &Destination {
        &self.candidates[member].sink
    }

    pub(super) fn markers(&self, member: usize) -> Markers {
        Markers::beside(&self.sink(member).table)
    }

    /// Runs statements without parameters.
    pub(super) async fn execute(&self, statements: &str) -> Result<(), SinkError> {
        self.client().batch_execute(statements).await.map_err(|error| self.failure(OWN, &error))
    }

    /// Returns `true` if the tables have changed since the connection was opened. Reading the constraints takes longer, so
    /// they are compared only `with_constraints`.
    pub(super) async fn is_outdated(&self, with_constraints: bool) -> Result<bool, Error> {
        if with_constraints || self.catalog.group.is_tied() {
            return Ok(Catalog::read(self.client(), &self.candidates).await? != self.catalog);
        }
        Ok(target::read_columns(self.client(), &self.sink(OWN).table).await? != self.catalog.tables[&OWN].columns)
    }

    pub(super) fn fault(&self, error: &Error) -> Fault {
        cannot_write(&self.connection, &self.sink(OWN).table, fault(error))
    }

    pub(super) fn failure(&self, member: usize, error: &Error) -> SinkError {
        cannot_write(&self.connection, &self.sink(member).table, fault(error)).into_retry()
    }

    /// Returns the error that holds the rows because of a member's table.
    pub(super) fn cannot_write(&self, member: usize, cause: &str) -> SinkError {
        cannot_write(&self.connection, &self.sink(member).table, Fault::outage(cause.to_owned())).into_retry()
    }
}

fn cannot_write(connection: &Connection, table: &str, fault: Fault) -> Fault {
    let table = names::quote_table(table);
    let message = format!("cannot write to {table} in PostgreSQL at {}: {}", connection.address, fault.message);
    Fault { message, ..fault }
}

/// Returns `own`, followed by the sinks whose database has the same name. One server can have several addresses.
fn candidates(own: &Destination, others: &[Destination]) -> Vec<Candidate> {
    let login = |sink: &Destination| Some(Url::parse(&sink.url.resolve().ok()?).ok()?.login());
    let own_login = login(own);

    let mut candidates = vec![Candidate { sink: own.clone(), can_join: true }];
    for sink in others {
        let login = if sink.url == own.url { own_login.clone() } else { login(sink) };
        if login.as_ref().map(|it| &it.database) == own_login.as_ref().map(|it| &it.database) {
            let can_join = login == own_login && own.has_markers && sink.has_markers;
            candidates.push(Candidate { sink: sink.clone(), can_join });
        }
    }
    candidates
}
