//! Connects to the primary server of a URL, and authenticates.

use std::sync::Arc;
use std::time::Duration;

use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256};
use postgres_protocol::message::frontend;
use ring::digest;
use rustls::pki_types::ServerName;
use socket2::{SockRef, TcpKeepalive};
use squall::Secret;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio_postgres::Config;
use tokio_postgres::config::{self, Host, SslMode, SslNegotiation};
use tokio_rustls::TlsConnector;

use super::wire::{Client, Cursor, Error, NO_PRIVILEGE, Socket};
use crate::outage::{Fault, is_tls_error};
use crate::postgres::connection::unreachable;
use crate::postgres::names::quote;
use crate::postgres::url::Url;

/// These settings fix the text form of values, and keep a role's defaults from hiding rows or ending a long snapshot.
const SETTINGS: [(&str, &str); 14] = [
    ("client_encoding", "UTF8"),
    ("DateStyle", "ISO"),
    ("IntervalStyle", "postgres"),
    ("TimeZone", "UTC"),
    ("bytea_output", "hex"),
    ("extra_float_digits", "3"),
    ("standard_conforming_strings", "on"),
    ("quote_all_identifiers", "off"),
    ("default_transaction_isolation", "read committed"),
    ("row_security", "off"),
    ("statement_timeout", "0"),
    ("lock_timeout", "0"),
    ("idle_in_transaction_session_timeout", "0"),
    // After a worker is lost, its connection holds the slot for this long.
    ("wal_sender_timeout", "10s"),
];

/// Turns off the timeouts of newer versions. A server refuses a login that names a setting which it does not have.
const DISABLE_TIMEOUTS: &str = "SELECT pg_catalog.set_config(name, '0', false) \
    FROM (VALUES ('transaction_timeout'), ('idle_session_timeout')) AS settings (name) \
    WHERE pg_catalog.current_setting(name, true) IS NOT NULL";

/// The object identifiers of signature algorithms, without their last number.
const RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01];
const ECDSA: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x03];

/// The kind of a connection. Both can run SQL.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Plain,
    Replication,
}

/// Resolves the secrets, and connects to the first host that is not a standby.
pub(super) async fn connect(url: &Secret, password: Option<&Secret>, mode: Mode) -> Result<Client, Fault> {
    let resolve = |secret: &Secret| secret.resolve().map_err(Fault::invalid);
    let url = Url::parse(&resolve(url)?).map_err(|error| Fault::invalid(format!("invalid `url`: {error}")))?;
    let password = password.map(resolve).transpose()?;
    let mut faults = Vec::new();
    for mut config in url.hosts() {
        password.iter().for_each(|password| _ = config.password(password));
        let limit = config.get_connect_timeout().copied().unwrap_or(Duration::MAX);
        // The limit includes the login, but a server that accepts connections rarely stalls there.
        let timeout_kind = unreachable(&config);
        match tokio::time::timeout(limit, Box::pin(connect_to_primary(&url, config, mode))).await {
            Ok(Ok(client)) => return Ok(client),
            Ok(Err(fault)) => faults.push(fault),
            Err(_) => {
                faults.push(Fault::new(timeout_kind, format!("the server has not answered for {} s", limit.as_secs())));
            }
        }
    }
    Err(url.unreachable(faults))
}

async fn connect_to_primary(url: &Url, mut config: Config, mode: Mode) -> Result<Client, Fault> {
    let mut client = match log_in(url, &config, mode).await {
        // The server's access rules may allow only connections without TLS.
        Err(fault) if fault.is_setup && config.get_ssl_mode() == SslMode::Prefer => {
            log_in(url, config.ssl_mode(SslMode::Disable), mode).await.map_err(|_| fault)
        }
        result => result,
    }?;
    client.execute(DISABLE_TIMEOUTS).await?;

    let [is_standby] = client.query_one("SELECT pg_catalog.pg_is_in_recovery()").await?;
    if is_standby == "t" { Err(Fault::outage("the server is a standby".to_owned())) } else { Ok(client) }
}

async fn log_in(url: &Url, config: &Config, mode: Mode) -> Result<Client, Fault> {
    let user = config.get_user().map(str::to_owned).or_else(|| std::env::var("USER").ok());
    let user = user.ok_or_else(|| Fault::invalid("the URL has no user name"))?;
    let (socket, binding) = open_socket(url, config).await?;
    let mut client = Client::new(socket, url.address());
    let optional = [
        ("user", Some(user.as_str())),
        ("database", config.get_dbname()),
        ("options", config.get_options()),
        ("application_name", config.get_application_name()),
        ("replication", (mode == Mode::Replication).then_some("database")),
    ];
    let parameters = optional.into_iter().filter_map(|(name, value)| Some((name, value?))).chain(SETTINGS);
    frontend::startup_message(parameters, &mut client.output).map_err(Error::from)?;
    authenticate(&mut client, config, &user, binding).await?;
    match client.receive(b"Z").await {
        Err(Error { code, message, .. }) if code == NO_PRIVILEGE && mode == Mode::Replication => {
            Err(Fault::setup(format!("{message}; the role needs: ALTER ROLE {} REPLICATION;", quote(&user))))
        }
        ready => Ok(ready.map(|_| client)?),
    }
}

/// Returns the socket, and the data that binds a login to its TLS session.
async fn open_socket(url: &Url, config: &Config) -> Result<(Box<dyn Socket>, Option<Vec<u8>>), Fault> {
    let port = config.get_ports().first().copied().unwrap_or(5432);
    let address = config.get_hostaddrs().first().map(ToString::to_string);
    let not_opened = |error: std::io::Error| Fault::new(unreachable(config), error.to_string());
    let name = match config.get_hosts().first() {
        Some(Host::Unix(folder)) => {
            let socket = UnixStream::connect(folder.join(format!(".s.PGSQL.{port}"))).await.map_err(not_opened)?;
            return Ok((Box::new(socket), None));
        }
        Some(Host::Tcp(name)) => name.clone(),
        None => address.clone().unwrap_or_default(),
    };
    let mut socket = TcpStream::connect((address.as_deref().unwrap_or(&name), port)).await.map_err(not_opened)?;
    socket.set_nodelay(true).map_err(Error::from)?;
    // Creating a slot can wait for any time, so only keepalives reveal a server that has disappeared.
    if config.get_keepalives() {
        let keepalive = TcpKeepalive::new().with_time(config.get_keepalives_idle());
        let keepalive = config.get_keepalives_interval().into_iter().fold(keepalive, TcpKeepalive::with_interval);
        let keepalive = config.get_keepalives_retries().into_iter().fold(keepalive, TcpKeepalive::with_retries);
        SockRef::from(&socket).set_tcp_keepalive(&keepalive).map_err(Error::from)?;
    }
    let ssl_mode = config.get_ssl_mode();
    if ssl_mode == SslMode::Disable {
        return Ok((Box::new(socket), None));
    }
    if config.get_ssl_negotiation() == SslNegotiation::Postgres {
        let mut request = bytes::BytesMut::new();
        frontend::ssl_request(&mut request);
        socket.write_all(&request).await.map_err(Error::from)?;
        match socket.read_u8().await.map_err(Error::from)? {
            b'S' => {}
            b'N' if ssl_mode == SslMode::Prefer => return Ok((Box::new(socket), None)),
            b'N' => return Err(Fault::setup("the server does not support TLS".to_owned())),
            _ => return Err(Error::malformed().into()),
        }
    }
    let connector = TlsConnector::from(Arc::new(url.tls.config().map_err(Fault::invalid)?));
    let name = ServerName::try_from(name).map_err(Fault::invalid)?;
    let socket = connector.connect(name, socket).await.map_err(|error| {
        let message = format!("the TLS handshake failed: {error}");
        if is_tls_error(&error) { Fault::setup(message) } else { Fault::silent(message) }
    })?;
    let binding = socket.get_ref().1.peer_certificates().and_then(|chain| end_point_hash(chain.first()?));
    Ok((Box::new(socket), binding))
}

/// Splits DER into the content of its first element and the rest.
fn split_der(der: &[u8]) -> Option<(&[u8], &[u8])> {
    let [_tag, first, rest @ ..] = der else { return None };
    let Some(bytes) = first.checked_sub(0x80) else { return rest.split_at_checked(usize::from(*first)) };
    let (length, rest) = rest.split_at_checked(usize::from(bytes))?;
    rest.split_at_checked(length.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte)))
}

/// Hashes a certificate with the function of its own signature, as RFC 5929 defines for `tls-server-end-point`.
fn end_point_hash(certificate: &[u8]) -> Option<Vec<u8>> {
    let (_signed, after) = split_der(split_der(certificate)?.0)?;
    let (algorithm, _parameters) = split_der(split_der(after)?.0)?;
    // The last number of an object identifier for RSA or ECDSA selects the hash function.
    let function = match algorithm.split_last()? {
        (0x0b, RSA) | (0x02, ECDSA) => &digest::SHA256,
        (0x0c, RSA) | (0x03, ECDSA) => &digest::SHA384,
        (0x0d, RSA) | (0x04, ECDSA) => &digest::SHA512,
        _ => return None,
    };
    Some(digest::digest(function, certificate).as_ref().to_vec())
}

/// Answers the server's requests until it accepts the login.
async fn authenticate(client: &mut Client, config: &Config, user: &str, binding: Option<Vec<u8>>) -> Result<(), Fault> {
    let password = || config.get_password().ok_or_else(|| Fault::setup("the server needs a password".to_owned()));
    let refused = |cause: &str| Fault::setup(format!("authentication failed: {cause}"));
    let must_bind = config.get_channel_binding() == config::ChannelBinding::Require;
    let mut binding = binding.filter(|_| config.get_channel_binding() != config::ChannelBinding::Disable);
    // The exchange that the server has yet to finish, and whether it is bound to the TLS session.
    let (mut scram, mut is_bound) = (None::<ScramSha256>, false);
    loop {
        client.flush().await?;
        let (_, body) = client.receive(b"R").await?;
        let (mut body, output) = (Cursor(&body), &mut client.output);
        let request = body.u32()?;
        if request == 10 {
            let offers_plus = body.0.split(|byte| *byte == 0).any(|name| name == SCRAM_SHA_256_PLUS.as_bytes());
            is_bound = offers_plus && binding.is_some();
        }
        if must_bind && !is_bound {
            return Err(refused("the server did not use channel binding"));
        }
        let written = match (request, &mut scram) {
            (0, None) => return Ok(()),
            (3, None) => frontend::password_message(password()?, output),
            (5, None) => {
                frontend::password_message(md5_hash(user.as_bytes(), password()?, body.array()?).as_bytes(), output)
            }
            (10, None) => {
                let (mechanism, binding) = match binding.take() {
                    Some(data) if is_bound => (SCRAM_SHA_256_PLUS, ChannelBinding::tls_server_end_point(data)),
                    Some(_) => (SCRAM_SHA_256, ChannelBinding::unrequested()),
                    None => (SCRAM_SHA_256, ChannelBinding::unsupported()),
                };
                let exchange = scram.insert(ScramSha256::new(password()?, binding));
                frontend::sasl_initial_response(mechanism, exchange.message(), output)
            }
            (11, Some(exchange)) => {
                exchange.update(body.0).and_then(|()| frontend::sasl_response(exchange.message(), output))
            }
            (12, Some(exchange)) => exchange.finish(body.0).map(|()| scram = None),
            _ => return Err(refused("the server asks for a method other than a password or a certificate")),
        };
        written.map_err(|error| refused(&error.to_string()))?;
    }
}
