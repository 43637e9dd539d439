//! A source that reads a Redis stream, and a sink that writes streams, hashes and sorted sets.

mod command;
mod consumer;
mod entries;
mod facts;
mod head;
mod info;
mod marks;
mod owners;
mod replay;
mod sink;
mod source;
mod stale;
mod trimming;

use std::path::PathBuf;

use redis::aio::MultiplexedConnection;
use redis::{
    AsyncConnectionConfig, Client, ClientTlsConfig, ConnectionAddr, ErrorKind, IntoConnectionInfo, RedisConnectionInfo,
    RedisError, TlsCertificates,
};
use schemars::JsonSchema;
use serde::Deserialize;
use squall::{ProblemKind, Secret};

pub use self::sink::RedisSinkOptions;
pub use self::source::{RedisSourceOptions, Start};
use crate::broker::{Watch, resolve, split_address};
use crate::connector::OptionError;
use crate::outage::{Fault, connect_kind, is_tls_error, unreachable};
pub use crate::tls::Tls;
use crate::tls::pem;

/// The options that connect to a Redis server.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ClientOptions {
    /// The server, as `HOST:PORT`.
    #[schemars(extend("x-role" = "connection"))]
    pub server: String,
    /// The number of the database.
    #[serde(default)]
    #[schemars(extend("x-role" = "target"))]
    pub database: u16,
    /// Enables TLS. `tls = {}` trusts the system's certificate authorities.
    #[schemars(extend("x-role" = "connection"))]
    pub tls: Option<Tls>,
    /// The user name. The default is the user `default`.
    #[schemars(extend("x-role" = "connection"))]
    pub username: Option<Secret>,
    /// The password.
    #[schemars(extend("x-role" = "connection"))]
    pub password: Option<Secret>,
}

impl ClientOptions {
    /// Creates options for a connection without TLS or authentication.
    pub fn new(server: impl Into<String>) -> Self {
        Self { server: server.into(), database: 0, tls: None, username: None, password: None }
    }

    fn check(&self) -> Vec<OptionError> {
        let mut errors = Vec::from_iter(self.tls.as_ref().and_then(Tls::check));
        if split_address(&self.server).is_none() {
            errors.push(OptionError::new("server", "write the server as HOST:PORT, such as `localhost:6379`"));
        }
        if self.username.is_some() && self.password.is_none() {
            errors.push(OptionError::new("username", "a user name needs a `password`"));
        }
        errors
    }

    fn name(&self) -> String {
        format!("Redis at {}", self.server)
    }

    fn client(&self) -> Result<Client, Fault> {
        let invalid = || Fault::invalid("`server` is not a valid HOST:PORT");
        let (host, port) =
            split_address(&self.server).map(|(host, port)| (host.to_owned(), port)).ok_or_else(invalid)?;
        let mut login = RedisConnectionInfo::default().set_db(self.database.into());
        if let Some(username) = &self.username {
            login = login.set_username(resolve(username)?);
        }
        if let Some(password) = &self.password {
            login = login.set_password(resolve(password)?);
        }
        let info = |address: ConnectionAddr| {
            let tcp = redis::io::tcp::TcpSettings::default().set_nodelay(true);
            address.into_connection_info().map(|info| info.set_redis_settings(login).set_tcp_settings(tcp))
        };
        let client = match self.tls.as_ref().map(certificates).transpose().map_err(Fault::invalid)? {
            None => info(ConnectionAddr::Tcp(host, port)).and_then(Client::open),
            Some(certificates) => {
                pem::install_provider();
                info(ConnectionAddr::TcpTls { host, port, insecure: false, tls_params: None })
                    .and_then(|info| Client::build_with_tls(info, certificates))
            }
        };
        client.map_err(Fault::invalid)
    }

    /// Connects, logs in, and checks that the server answers.
    async fn connect(&self) -> Result<MultiplexedConnection, Fault> {
        // The client's own timeouts would cut a blocking read short. The callers limit the time instead.
        let config = AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);
        let client = self.client()?;
        let (host, port) = split_address(&self.server).unwrap_or_default();
        let unreachable = unreachable(host, port);

        let connect = Box::pin(client.get_multiplexed_async_connection_with_config(&config));
        let mut connection = match Watch::reach(&unreachable, connect).await? {
            Ok(connection) => connection,
            Err(error) if error.is_io_error() => {
                return Err(Fault { kind: connect_kind(&error, unreachable), ..failed(error) });
            }
            Err(error) => return Err(failed(error)),
        };

        redis::cmd("PING").exec_async(&mut connection).await.map_err(failed)?;
        Ok(connection)
    }
}

fn failed(error: RedisError) -> Fault {
    if error.kind() == ErrorKind::AuthenticationFailed || matches!(error.code(), Some("NOAUTH" | "WRONGPASS")) {
        return Fault::setup("authentication failed; check `username` and `password`".to_owned());
    }
    match error.code() {
        Some(code) => refused(code, error.detail()),
        None if error.kind() == ErrorKind::InvalidClientConfig => Fault::invalid(error),
        None if is_tls_error(&error) => Fault::setup(error.to_string()),
        None => {
            let kind = if error.is_io_error() { ProblemKind::Silent } else { ProblemKind::Refused };
            Fault::new(kind, error.to_string())
        }
    }
}

/// Classifies an error that the server has returned.
fn refused(code: &str, detail: Option<&str>) -> Fault {
    let message = format!("{code} {}", detail.unwrap_or_default());
    match code {
        "MOVED" | "ASK" | "CROSSSLOT" => Fault::setup(format!("{message}; Redis Cluster is not supported")),
        _ => Fault { is_setup: matches!(code, "NOPERM" | "WRONGTYPE"), ..Fault::outage(message) },
    }
}

/// Reads the TLS files. The client takes them as PEM text.
fn certificates(tls: &Tls) -> Result<TlsCertificates, String> {
    let identity = |(cert, key): (&PathBuf, &PathBuf)| {
        let client_key = Secret::file(key).resolve().map_err(|error| error.to_string())?.into_bytes();
        Ok::<_, String>(ClientTlsConfig { client_cert: pem::read_bundle("cert_file", cert)?, client_key })
    };
    Ok(TlsCertificates {
        root_cert: tls.ca_file.as_ref().map(|path| pem::read_bundle("ca_file", path)).transpose()?,
        client_tls: tls.cert_file.as_ref().zip(tls.key_file.as_ref()).map(identity).transpose()?,
    })
}
