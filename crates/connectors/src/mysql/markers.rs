//! The table in which each sink task records the last checkpoint that it has committed.

use mysql_async::Error;
use squall::{Column, DataType};

use super::catalog::Table;
use super::connection::Connection;
use super::fault::fault;
use super::names::TableName;
use super::target::Writer;
use super::write::HEADER_BYTES;
use crate::database::commit::{MARKER_TABLE, Refused, StoredMarker};
use crate::marker::Marker;
use crate::outage::Fault;

const DEFINITION: &str = "(writer VARBINARY(512) PRIMARY KEY, checkpoint BIGINT NOT NULL, rejected LONGBLOB NOT NULL, \
                          committed_at DATETIME(6) NOT NULL) ENGINE = InnoDB";
const COLUMNS: [(&str, DataType); 4] = [
    ("writer", DataType::Text),
    ("checkpoint", DataType::Int),
    ("rejected", DataType::Text),
    ("committed_at", DataType::Timestamp),
];

/// The marker table in the database of a sink's table.
pub(super) struct Markers {
    table: TableName,
}

impl Markers {
    pub(super) fn beside(table: &TableName) -> Self {
        Self { table: table.beside(MARKER_TABLE) }
    }

    /// Creates the table if it is missing, and checks that it can be written.
    ///
    /// No transaction may be open, because `CREATE TABLE` would commit it.
    pub(super) async fn create(&self, connection: &mut Connection) -> Result<(), Fault> {
        let table = self.read_or_create(connection).await.map_err(|error| self.explain(&error))?;

        // A marker must roll back with its rows, and must not stand for two writers.
        let input = COLUMNS.map(|(name, data_type)| Column::new(name, data_type));
        Writer::new(&table, &input, &["writer".to_owned()]).map_err(Fault::setup)?;

        connection.prepare(&self.insertion()).await.map_err(|error| self.explain(&error))
    }

    async fn read_or_create(&self, connection: &mut Connection) -> Result<Table, Error> {
        // Even `IF NOT EXISTS` needs the privilege to create tables.
        let table = Table::read(connection, &self.table).await?;
        if !table.columns.is_empty() {
            return Ok(table);
        }

        connection.run(&format!("CREATE TABLE IF NOT EXISTS {} {DEFINITION}", self.table)).await?;
        Table::read(connection, &self.table).await
    }

    /// Adds the advice for a user who cannot create or write the table.
    fn explain(&self, error: &Error) -> Fault {
        let mut fault = fault(error);
        if fault.is_setup {
            fault.message += &format!(
                "; exactly-once output needs the table {0}; set `exactly_once = false`, or run: CREATE TABLE IF NOT \
                 EXISTS {0} {DEFINITION}; GRANT SELECT, INSERT, UPDATE ON {0} TO USER_NAME;",
                self.table
            );
        }
        fault
    }

    /// Returns the statement that locks a writer's row. Without a row, `FOR UPDATE` would lock nothing, and two
    /// instances of a task could both make its first commit. A new row precedes every checkpoint.
    fn insertion(&self) -> String {
        format!(
            "INSERT INTO {} (writer, checkpoint, rejected, committed_at) VALUES (?, -1, '', NOW(6)) \
             ON DUPLICATE KEY UPDATE checkpoint = checkpoint",
            self.table
        )
    }

    /// Excludes all other instances of the task until the open transaction ends, and returns the task's marker.
    pub(super) async fn lock(
        &self,
        connection: &mut Connection,
        marker: &Marker,
    ) -> Result<Option<StoredMarker>, Error> {
        let writer = (marker.writer.as_str(),);
        connection.execute(&self.insertion(), writer).await?;

        let select = format!("SELECT checkpoint, rejected FROM {} WHERE writer = ? FOR UPDATE", self.table);
        let row = connection.select::<(i64, String)>(&select, writer).await?.pop();
        Ok(row.map(|(checkpoint, rejected)| StoredMarker::new(checkpoint, &rejected)))
    }

    /// Moves the marker that the open transaction has locked.
    pub(super) async fn set(
        &self,
        connection: &mut Connection,
        marker: &Marker,
        refused: &Refused,
    ) -> Result<(), Error> {
        let mut rejected = StoredMarker::rejected(refused);

        // Only a repeated commit reads the reasons, and they must not keep this one from fitting in a request.
        if rejected.len() + marker.writer.len() + HEADER_BYTES > connection.max_packet {
            rejected = StoredMarker::rejected(&refused.iter().map(|(row, _)| (*row, "refused".to_owned())).collect());
        }

        let update =
            format!("UPDATE {} SET checkpoint = ?, rejected = ?, committed_at = NOW(6) WHERE writer = ?", self.table);
        connection.execute(&update, (marker.checkpoint, rejected, marker.writer.as_str())).await
    }
}
