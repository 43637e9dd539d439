//! Opens connections, and describes their errors.

use std::error::Error as _;
use std::time::Duration;

use squall::{ProblemKind, Secret};
use tokio_postgres::config::{Host, SslMode};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Config, Error};
use tokio_util::task::AbortOnDropHandle;

use super::url::{Role, Url};
use crate::outage::{Fault, connect_kind, is_tls_error};

/// Makes the server end a transaction whose client has vanished, because its locks would block the task's successor.
/// Keepalives cover a client that vanishes in the middle of a statement. A transaction with a marker needs neither,
/// because its successor ends it. Servers before release 12 lack the last setting.
pub(super) const END_IF_ABANDONED: &str = "SET LOCAL idle_in_transaction_session_timeout = '10s'; \
    SET LOCAL tcp_keepalives_idle = 5; SET LOCAL tcp_keepalives_interval = 1; SET LOCAL tcp_keepalives_count = 5; \
    SELECT pg_catalog.set_config('tcp_user_timeout', '10s', true) \
    WHERE pg_catalog.current_setting('tcp_user_timeout', true) IS NOT NULL";

/// An open connection. Dropping it closes the socket, which rolls back any open transaction.
pub(super) struct Connection {
    pub client: Client,
    /// The hosts and ports, for messages.
    pub address: String,
    _driver: AbortOnDropHandle<Result<(), Error>>,
}

impl Connection {
    /// Resolves the secrets and connects. They are read again each time, so a changed password file takes effect.
    pub(super) async fn open(url: &Secret, password: Option<&Secret>) -> Result<Self, Fault> {
        let resolve = |secret: &Secret| secret.resolve().map_err(Fault::invalid);
        let url = Url::parse(&resolve(url)?).map_err(|error| Fault::invalid(format!("invalid `url`: {error}")))?;
        let password = password.map(resolve).transpose()?;
        let mut faults = Vec::new();
        for (mut config, role) in url.attempts() {
            password.iter().for_each(|password| _ = config.password(password));
            match Self::attempt(&url, config, role).await {
                Ok(connection) => return Ok(connection),
                Err(fault) => faults.push(fault),
            }
        }
        Err(url.unreachable(faults))
    }

    async fn attempt(url: &Url, mut config: Config, role: Option<Role>) -> Result<Self, Fault> {
        // The library's timeout covers only the TCP handshake with each host.
        let per_host = config.get_connect_timeout().copied().unwrap_or(Duration::MAX);
        let limit = per_host.saturating_mul(config.get_hosts().len() as u32 + 1);
        let tls = url.tls.connector().map_err(Fault::invalid)?;
        let unreachable = unreachable(&config);
        let connect = async {
            let (client, driver) = match config.connect(tls.clone()).await {
                Err(error) if config.get_ssl_mode() == SslMode::Prefer && is_tls_refused(&error) => {
                    config.ssl_mode(SslMode::Disable).connect(tls).await.map_err(|_| error)
                }
                result => result,
            }?;
            let driver = AbortOnDropHandle::new(tokio::spawn(driver));
            let mut found = None;
            if role.is_some() {
                let is_standby: bool =
                    client.query_typed_one("SELECT pg_catalog.pg_is_in_recovery()", &[]).await?.try_get(0)?;
                found = Some(if is_standby { Role::Standby } else { Role::Primary });
            }
            Ok::<_, Error>((Self { client, address: url.address(), _driver: driver }, found))
        };
        match tokio::time::timeout(limit, Box::pin(connect)).await {
            Ok(Ok((connection, found))) if found == role => Ok(connection),
            Ok(Ok(_)) if role == Some(Role::Primary) => Err(Fault::outage("the server is a standby".to_owned())),
            Ok(Ok(_)) => Err(Fault::outage("the server is not a standby".to_owned())),
            Ok(Err(error)) if has_io_cause(&error) => {
                Err(Fault { kind: connect_kind(&error, unreachable), ..fault(&error) })
            }
            Ok(Err(error)) => Err(fault(&error)),
            Err(_) => Err(Fault::silent(format!("no answer within {} s", limit.as_secs()))),
        }
    }
}

/// Returns the kind for settings with which no socket could be opened. The library's error is about their last host.
pub(super) fn unreachable(config: &Config) -> ProblemKind {
    let port = config.get_ports().last().copied().unwrap_or(5432);
    match (config.get_hostaddrs().last(), config.get_hosts().last()) {
        (Some(address), _) => crate::outage::unreachable(&address.to_string(), port),
        (None, Some(Host::Tcp(name))) => crate::outage::unreachable(name, port),
        (None, Some(Host::Unix(_)) | None) => ProblemKind::Local,
    }
}

/// Returns the kind of an error that the server has sent, from its SQLSTATE and the routine that raised it.
pub(super) fn refusal_kind(code: &str, routine: &str) -> ProblemKind {
    // This routine applies `pg_hba.conf`. Others give the same code to an unknown role or a failed login.
    if (code, routine) == ("28000", "ClientAuthentication") { ProblemKind::HostRefused } else { ProblemKind::Refused }
}

/// Describes and classifies an error of an open connection.
pub(super) fn fault(error: &Error) -> Fault {
    let kind = match error.as_db_error() {
        Some(details) => refusal_kind(details.code().code(), details.routine().unwrap_or_default()),
        None if error.is_closed() || has_io_cause(error) && !is_tls_error(error) => ProblemKind::Silent,
        None => ProblemKind::Refused,
    };
    Fault { is_setup: is_setup(error), ..Fault::new(kind, describe(error)) }
}

fn has_io_cause(error: &Error) -> bool {
    error.source().is_some_and(<dyn std::error::Error>::is::<std::io::Error>)
}

/// Returns `true` if an error is caused by the credentials, the privileges, the schema or the TLS settings.
pub(super) fn is_setup(error: &Error) -> bool {
    match error.code() {
        // Another client of a pooler has left a statement with the same name. The next attempt uses a new name.
        Some(&SqlState::DUPLICATE_PSTATEMENT) => false,
        // PgBouncer reports a failed login as a violation of the protocol.
        Some(&SqlState::PROTOCOL_VIOLATION) => describe(error).contains("authentication failed"),
        Some(state) => ["0A", "28", "3D", "3F", "42"].iter().any(|class| state.code().starts_with(class)),
        // The library's own errors, such as "password missing", have a cause that is not an I/O error.
        None => is_tls_refused(error) || error.source().is_some_and(|cause| !cause.is::<std::io::Error>()),
    }
}

/// Returns `true` if the handshake failed or the server's access rules refuse the connection, as `hostnossl` does.
fn is_tls_refused(error: &Error) -> bool {
    is_tls_error(error) || error.code() == Some(&SqlState::INVALID_AUTHORIZATION_SPECIFICATION)
}

/// Returns an error with its causes, on one line.
pub(super) fn describe(error: &Error) -> String {
    if let Some(error) = error.as_db_error() {
        let detail = error.detail().map_or_default(|detail| format!(": {}", detail.trim_end_matches('.')));
        return format!("{}{detail} (SQLSTATE {})", error.message(), error.code().code());
    }
    let causes = std::iter::successors(error.source(), |&cause| cause.source());
    causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}
