//! Refuses a new value of a secret that leads to another database than the last one that worked.
//!
//! A database with the same tables accepts every row, so nothing else would fail the value's trial.

use std::collections::BTreeSet;
use std::time::Duration;

use parking_lot::Mutex;
use squall::Secret;
use tokio_postgres::Client;

use super::connection::{Connection, fault};
use super::url::Url;
use crate::outage::Fault;

/// The trial must not run out while the previous server is silent.
const PREVIOUS_TIMEOUT: Duration = Duration::from_secs(5);

/// The URLs that have passed. The process outlives the trial, and must not judge again if the previous server returns.
static ACCEPTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Identifies a database, also on a standby and behind a pooler.
#[derive(Debug, PartialEq, Eq)]
struct Database {
    name: String,
    /// The system identifier of its cluster. `None` if the server does not tell it.
    system: Option<String>,
}

impl Database {
    async fn of(client: &Client) -> Result<Self, tokio_postgres::Error> {
        let name = client.query_typed_one("SELECT pg_catalog.current_database()::text", &[]).await?.try_get(0)?;

        let select = "SELECT system_identifier::text FROM pg_catalog.pg_control_system()";
        let system = client.query_typed_one(select, &[]).await.and_then(|row| row.try_get(0)).ok();
        Ok(Self { name, system })
    }

    /// Describes the difference from `previous`, if one is certain.
    fn difference(&self, previous: &Self) -> Option<String> {
        if self.name != previous.name {
            return Some(format!("the database `{}` instead of `{}`", self.name, previous.name));
        }

        let is_other_cluster = self.system.is_some() && previous.system.is_some() && self.system != previous.system;
        is_other_cluster
            .then(|| format!("a database `{}` on a server that is no replica of the previous one", self.name))
    }
}

/// Opens a connection. While a new value of `url` is on trial, it must lead to the same database as the previous one.
pub(super) async fn connect(url: &Secret, password: Option<&Secret>) -> Result<Connection, Fault> {
    let connection = Connection::open(url, password).await?;
    let Some(previous) = url.previous() else { return Ok(connection) };

    let current = url.resolve().map_err(Fault::invalid)?;
    if ACCEPTED.lock().contains(&current) {
        return Ok(connection);
    }

    let database = Database::of(&connection.client).await.map_err(|error| fault(&error))?;
    let previous = Box::pin(previous_database(previous, password)).await;
    if let Some(difference) = previous.and_then(|previous| database.difference(&previous)) {
        return Err(Fault::setup(format!(
            "the secret's new value names {difference}; to move there, set it with --erase-old"
        )));
    }

    ACCEPTED.lock().insert(current);
    Ok(connection)
}

/// Asks the previous server for its database. If that is gone or refuses the login, only the URL tells the name.
async fn previous_database(url: String, password: Option<&Secret>) -> Option<Database> {
    let name = Url::parse(&url).ok()?.login().database;
    let url = Secret::literal(url);
    let password = password.map(|password| password.previous().map_or_else(|| password.clone(), Secret::literal));

    let ask = async {
        let connection = Connection::open(&url, password.as_ref()).await.ok()?;
        Database::of(&connection.client).await.ok()
    };
    match tokio::time::timeout(PREVIOUS_TIMEOUT, ask).await {
        Ok(Some(database)) => Some(database),
        Ok(None) | Err(_) => Some(Database { name: name?, system: None }),
    }
}
