//! A connection to NATS that fails instead of reconnecting.
//!
//! The client would reconnect silently, although the messages and requests in its buffers are lost.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_nats::{Client, ConnectError, ConnectErrorKind, ConnectOptions, Event, ServerError};
use squall::ProblemKind;
use tokio::sync::watch;

use super::ClientOptions;
use crate::broker::{Watch, resolve, split_address};
use crate::outage::{Fault, connect_kind, is_tls_error, unreachable};

/// The client closes the connection after a few unanswered pings.
const PING_INTERVAL: Duration = Duration::from_secs(5);
/// The number of messages that a subscription buffers. The client drops further ones.
const SUBSCRIPTION_CAPACITY: usize = 16_384;
/// The subjects of the one request that a source can do without.
pub(super) const STREAM_INFO: &str = "$JS.API.STREAM.INFO";

pub(super) struct Link {
    pub client: Client,
    /// The first fault that the client has reported.
    fault: watch::Receiver<Option<Fault>>,
    /// Whether the server has refused a request to [`STREAM_INFO`].
    stream_info_denied: watch::Receiver<bool>,
    /// A lower bound of the messages that the client has dropped.
    dropped: Arc<AtomicU64>,
}

impl Link {
    pub(super) async fn connect(options: &ClientOptions) -> Result<Self, Fault> {
        let servers: Vec<_> = options.addresses().collect();
        let ((report, fault), dropped) = (watch::channel(None), Arc::new(AtomicU64::new(0)));
        let ((deny, stream_info_denied), counter) = (watch::channel(false), dropped.clone());
        let on_event = move |event| {
            if let Event::SlowConsumer(_) = event {
                counter.fetch_add(1, Ordering::Relaxed);
            } else if matches!(&event, Event::ServerError(ServerError::Other(it)) if it.to_uppercase().contains(STREAM_INFO))
            {
                deny.send_replace(true);
            } else if let Some(fault) = fault_of(&event) {
                report.send_modify(|first| _ = first.get_or_insert(fault));
            }
            std::future::ready(())
        };
        let connect = login(options)?
            .name("squall")
            .event_callback(on_event)
            .ping_interval(PING_INTERVAL)
            .subscription_capacity(SUBSCRIPTION_CAPACITY)
            .request_timeout(None)
            // This ends the client's task soon after the link is dropped. The first attempts count too.
            .max_reconnects(servers.len())
            .connect(servers);

        // The client tries every server, and does not tell which one an error is from.
        let (host, port) = options.addresses().find_map(split_address).unwrap_or_default();
        let unreachable = unreachable(host, port);
        let client = Watch::reach(&unreachable, Box::pin(connect)).await?;
        let client = client.map_err(|error| not_connected(&error, unreachable))?;
        Ok(Self { client, fault, stream_info_denied, dropped })
    }

    /// Awaits a request, unless the connection fails first.
    pub(super) async fn guard<T>(&self, request: impl Future<Output = Result<T, Fault>>) -> Result<T, Fault> {
        let mut reported = self.fault.clone();
        let fault = async move { reported.wait_for(Option::is_some).await.ok().and_then(|fault| fault.clone()) };
        tokio::select! {
            biased;
            fault = fault => Err(fault.unwrap_or_else(closed)),
            result = request => result,
        }
    }

    /// Awaits a request to [`STREAM_INFO`]. Returns `None` if the user may not send it, in which case no answer comes.
    pub(super) async fn if_permitted<T>(&self, request: impl Future<Output = T>) -> Option<T> {
        let mut denied = self.stream_info_denied.clone();
        tokio::select! {
            biased;
            true = async { denied.wait_for(|denied| *denied).await.is_ok() } => None,
            answer = request => Some(answer),
        }
    }

    /// Returns the number of messages that were dropped since the last call.
    pub(super) fn take_dropped(&self) -> u64 {
        self.dropped.swap(0, Ordering::Relaxed)
    }
}

fn login(options: &ClientOptions) -> Result<ConnectOptions, Fault> {
    let mut login = ConnectOptions::new();
    if let Some(tls) = &options.tls {
        login = login.require_tls(true).tls_client_config(tls.config()?);
    } else {
        // A server can demand TLS, and the client then needs a default provider. An error means that there is one.
        crate::tls::pem::install_provider();
    }
    if let Some((username, password)) = options.username.as_ref().zip(options.password.as_ref()) {
        login = login.user_and_password(resolve(username)?, resolve(password)?);
    }
    if let Some(token) = &options.token {
        login = login.token(resolve(token)?);
    }
    if let Some(seed) = &options.nkey {
        login = login.nkey(resolve(seed)?);
    }
    if let Some(credentials) = &options.credentials {
        let invalid = |_| Fault::invalid("`credentials` does not hold a user's JWT and NKey seed");
        login = login.credentials(&resolve(credentials)?).map_err(invalid)?;
    }
    Ok(login)
}

fn not_connected(error: &ConnectError, unreachable: ProblemKind) -> Fault {
    match error.kind() {
        ConnectErrorKind::Authentication | ConnectErrorKind::AuthorizationViolation => {
            Fault::setup("authentication failed; check the credentials".to_owned())
        }
        ConnectErrorKind::TimedOut => Fault::new(unreachable, "the server has not answered".to_owned()),
        _ if is_tls_error(error) => Fault::setup(error.to_string()),
        ConnectErrorKind::Dns => Fault::new(unreachable, error.to_string()),
        // The client also gives this kind, without an I/O error, to a connection that ends during the handshake.
        ConnectErrorKind::Io if error.source().is_some_and(<dyn Error>::is::<std::io::Error>) => {
            Fault::new(connect_kind(error, unreachable), error.to_string())
        }
        ConnectErrorKind::Tls => Fault::outage(error.to_string()),
        _ => Fault::silent(error.to_string()),
    }
}

fn fault_of(event: &Event) -> Option<Fault> {
    match event {
        Event::Disconnected | Event::Closed => Some(closed()),
        Event::ServerError(ServerError::Other(text)) if text.to_lowercase().contains("permissions violation") => {
            Some(Fault::setup(format!("{text}; grant the user this permission")))
        }
        Event::ServerError(error) => Some(Fault::outage(error.to_string())),
        _ => None,
    }
}

pub(super) fn closed() -> Fault {
    Fault::silent("the connection was lost".to_owned())
}

/// Describes a request that the server has refused. [`Link::guard`] and [`Watch`] find the connections that fail.
pub(super) fn failed(error: impl Error) -> Fault {
    Fault::outage(error.to_string())
}
