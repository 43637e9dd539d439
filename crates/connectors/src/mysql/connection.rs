//! Opens connections, and runs statements on them.

use std::io::{self, ErrorKind};
use std::time::Duration;

use mysql_async::prelude::{FromRow, Queryable as _};
use mysql_async::{Conn, DriverError, Error, OptsBuilder, Params, Row};
use squall::Secret;

use super::fault::{fault, is_tls_refused};
use super::tls;
use super::url::{SslMode, Url};
use crate::outage::{Fault, connect_kind, unreachable};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const KEEPALIVE: Duration = Duration::from_secs(10);
/// The library cannot limit the time for which sent data stays unacknowledged, so only this detects a host that has
/// vanished. It is longer than a wait for a lock, which the server ends by itself.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(120);

/// The server ends a transaction whose client is silent for this long, because its locks block the task's successor.
pub(super) const ABANDONED_AFTER: Duration = Duration::from_secs(10);
/// Replaces [`ABANDONED_AFTER`] in a transaction that also waits for the checkpoint store.
pub(super) const ABANDONED_AFTER_READS: Duration = Duration::from_secs(60);

/// Overrides each default of the server that could change or drop rows. Without `NO_AUTO_VALUE_ON_ZERO`, the key 0
/// would be replaced with a generated one.
const SETTINGS: &str = "SET NAMES utf8mb4, \
    sql_mode = 'STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO,NO_ZERO_DATE,NO_ZERO_IN_DATE,ERROR_FOR_DIVISION_BY_ZERO,NO_ENGINE_SUBSTITUTION', \
    time_zone = '+00:00', autocommit = 1, completion_type = NO_CHAIN, unique_checks = 1, foreign_key_checks = 1, \
    sql_safe_updates = 0, sql_select_limit = 18446744073709551615, lock_wait_timeout = 50, \
    innodb_lock_wait_timeout = 50, net_read_timeout = 10";
/// A stricter level would lock the gaps between rows, on which the tasks of one sink then deadlock.
const ISOLATION: &str = "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED";

/// The product that a server runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flavor {
    Mysql,
    Mariadb,
}

/// An open connection. Dropping it closes the socket, which rolls back any open transaction.
pub(super) struct Connection {
    /// Requests through this field have no time limit.
    pub client: Conn,
    /// The server, for messages.
    pub server: String,
    /// The database that the URL names.
    pub database: String,
    pub flavor: Flavor,
    /// The server's `max_allowed_packet`, in bytes.
    pub max_packet: usize,
}

impl Connection {
    /// Resolves the secrets and connects. They are read again each time, so a changed password file takes effect.
    pub(super) async fn open(secret: &Secret, password: Option<&Secret>) -> Result<Self, Fault> {
        let text = secret.resolve().map_err(Fault::invalid)?;
        let mut url = Url::parse(&text).map_err(|error| Fault::invalid(format!("invalid `url`: {error}")))?;
        if let Some(password) = password {
            url.password = Some(password.resolve().map_err(Fault::invalid)?);
        }

        // Another database with the same tables accepts every row, so nothing else would fail the value's trial.
        if let Some(previous) = secret.previous().and_then(|previous| Url::parse(&previous).ok())
            && previous.database != url.database
        {
            return Err(Fault::setup(format!(
                "the secret's new value names the database `{}` instead of `{}`; to move there, set it with --erase-old",
                url.database, previous.database
            )));
        }

        let fault = match tokio::time::timeout(CONNECT_TIMEOUT, Box::pin(Self::connect(&url))).await {
            Ok(Ok(connection)) => return Ok(connection),
            Ok(Err(fault)) => fault,
            // The library does not tell whether the socket was open. The leader's probes find that out.
            Err(_) => {
                let message = format!("no answer within {} s", CONNECT_TIMEOUT.as_secs());
                Fault::new(unreachable(&url.host, url.port), message)
            }
        };
        Err(Fault { message: format!("cannot connect to MySQL at {}: {}", url.address(), fault.message), ..fault })
    }

    async fn connect(url: &Url) -> Result<Self, Fault> {
        let plain = OptsBuilder::default()
            .ip_or_hostname(&url.host)
            .tcp_port(url.port)
            .user(Some(&url.user))
            .pass(url.password.as_ref())
            .db_name(Some(&url.database))
            .tcp_keepalive(Some(KEEPALIVE))
            // The library would otherwise move to the path of the server's socket, on this machine.
            .prefer_socket(false);

        let connected = match Conn::new(plain.clone().ssl_opts(tls::settings(url).map_err(Fault::invalid)?)).await {
            Err(error) if url.ssl_mode == SslMode::Preferred && is_tls_refused(&error) => Conn::new(plain).await,
            result => result,
        };
        let client = connected.map_err(|error| match error {
            Error::Io(_) => Fault { kind: connect_kind(&error, unreachable(&url.host, url.port)), ..fault(&error) },
            _ => fault(&error),
        })?;

        Self::configure(client, url).await.map_err(|error| fault(&error))
    }

    async fn configure(mut client: Conn, url: &Url) -> Result<Self, Error> {
        client.query_drop(SETTINGS).await?;
        client.query_drop(ISOLATION).await?;

        let row = client.query_first("SELECT VERSION(), @@max_allowed_packet").await?;
        let (version, max_packet): (String, usize) = convert(row.ok_or(DriverError::ConnectionClosed)?)?;
        let flavor = if version.contains("MariaDB") { Flavor::Mariadb } else { Flavor::Mysql };

        let server = format!("MySQL at {}", url.address());
        Ok(Self { client, server, database: url.database.clone(), flavor, max_packet })
    }

    /// Runs statements without parameters.
    pub(super) async fn run(&mut self, statements: &str) -> Result<(), Error> {
        in_time(self.client.query_drop(statements)).await
    }

    /// Prepares a statement, which checks its privileges.
    pub(super) async fn prepare(&mut self, statement: &str) -> Result<(), Error> {
        in_time(self.client.prep(statement)).await.map(drop)
    }

    /// Runs a statement that returns no rows.
    pub(super) async fn execute(&mut self, statement: &str, params: impl Into<Params>) -> Result<(), Error> {
        in_time(self.client.exec_drop(statement, params.into())).await
    }

    /// Runs a query, and returns its rows.
    pub(super) async fn select<T: FromRow>(&mut self, query: &str, params: impl Into<Params>) -> Result<Vec<T>, Error> {
        let rows = in_time(self.client.exec(query, params.into())).await?;
        rows.into_iter().map(convert).collect()
    }

    /// Begins a transaction, which the server ends if this process is silent for `abandoned_after`.
    pub(super) async fn begin(&mut self, abandoned_after: Duration) -> Result<(), Error> {
        self.run(&format!("START TRANSACTION; SET wait_timeout = {}", abandoned_after.as_secs())).await
    }

    pub(super) async fn commit(&mut self) -> Result<(), Error> {
        self.run("COMMIT; SET wait_timeout = DEFAULT").await
    }

    pub(super) async fn roll_back(&mut self) -> Result<(), Error> {
        self.run("ROLLBACK; SET wait_timeout = DEFAULT").await
    }
}

/// Converts a row. The library's own conversion panics if a server returns other types.
pub(super) fn convert<T: FromRow>(row: Row) -> Result<T, Error> {
    T::from_row_opt(row).map_err(|error| DriverError::FromRow { row: error.0 }.into())
}

async fn in_time<T>(request: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    match tokio::time::timeout(ANSWER_TIMEOUT, request).await {
        Ok(answer) => answer,
        Err(_) => {
            let message = format!("no answer within {} s", ANSWER_TIMEOUT.as_secs());
            Err(io::Error::new(ErrorKind::TimedOut, message).into())
        }
    }
}
