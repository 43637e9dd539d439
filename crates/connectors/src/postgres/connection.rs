//! Opens connections, and describes their errors.

use std::error::Error as _;
use std::time::Duration;

use squall::Secret;
use tokio_postgres::config::SslMode;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error};
use tokio_util::task::AbortOnDropHandle;

use super::url::Url;
use crate::outage::Fault;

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
        let resolve = |secret: &Secret| secret.resolve().map_err(|error| Fault::setup(error.to_string()));
        let mut url = Url::parse(&resolve(url)?).map_err(|error| Fault::setup(format!("invalid `url`: {error}")))?;
        if let Some(password) = password {
            url.config.password(resolve(password)?);
        }
        let address = url.address();
        // The library's timeout covers only the TCP handshake with each host.
        let per_host = url.config.get_connect_timeout().copied().unwrap_or(Duration::MAX);
        let limit = per_host.saturating_mul(url.config.get_hosts().len() as u32 + 1);
        let tls = url.tls.connector().map_err(Fault::setup)?;
        let connect = async {
            match url.config.connect(tls.clone()).await {
                Err(error) if url.config.get_ssl_mode() == SslMode::Prefer && is_tls_refused(&error) => {
                    url.config.ssl_mode(SslMode::Disable).connect(tls).await.map_err(|_| error)
                }
                result => result,
            }
        };
        let (cause, is_setup) = match tokio::time::timeout(limit, Box::pin(connect)).await {
            Ok(Ok((client, driver))) => {
                return Ok(Self { client, address, _driver: AbortOnDropHandle::new(tokio::spawn(driver)) });
            }
            Ok(Err(error)) => (describe(&error), is_setup(&error)),
            Err(_) => (format!("no answer within {} s", limit.as_secs()), false),
        };
        Err(Fault { message: format!("cannot connect to PostgreSQL at {address}: {cause}"), is_setup })
    }
}

/// Returns `true` if an error is caused by the credentials, the privileges, the schema or the TLS settings.
pub(super) fn is_setup(error: &Error) -> bool {
    match error.code() {
        Some(state) => ["0A", "28", "3D", "3F", "42"].iter().any(|class| state.code().starts_with(class)),
        // The library's own errors, such as "password missing", have a cause that is not an I/O error.
        None => is_tls_refused(error) || error.source().is_some_and(|cause| !cause.is::<std::io::Error>()),
    }
}

/// Returns `true` if the handshake failed or the server's access rules refuse the connection, as `hostnossl` does.
fn is_tls_refused(error: &Error) -> bool {
    let io = error.source().and_then(|source| source.downcast_ref::<std::io::Error>());
    io.and_then(std::io::Error::get_ref).and_then(|cause| cause.downcast_ref::<rustls::Error>()).is_some()
        || error.code() == Some(&SqlState::INVALID_AUTHORIZATION_SPECIFICATION)
}

/// Returns an error with its causes, on one line.
pub(super) fn describe(error: &Error) -> String {
    if let Some(error) = error.as_db_error() {
        let detail = error.detail().map(|detail| format!(": {}", detail.trim_end_matches('.'))).unwrap_or_default();
        return format!("{}{detail} (SQLSTATE {})", error.message(), error.code().code());
    }
    let causes = std::iter::successors(error.source(), |&cause| cause.source());
    causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}
