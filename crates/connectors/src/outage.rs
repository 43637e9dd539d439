//! Reports servers that are down, slow or misconfigured.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use squall::{HealthReporter, ProblemKind, ServerAddress, SinkError};

/// A request that takes longer is reported as a problem.
pub(crate) const SLOW: Duration = Duration::from_secs(5);

/// A failed attempt to use a server, or the end of a connection.
#[derive(Clone, Debug)]
pub(crate) struct Fault {
    pub message: String,
    /// The evidence from which a cluster decides whether another worker could help.
    pub kind: ProblemKind,
    /// Whether the configuration is wrong. That ends a local run, while a cluster retries until it is fixed.
    pub is_setup: bool,
    /// The least time before the next attempt, as the server has requested.
    pub wait: Duration,
}

impl Fault {
    /// Creates a fault that may end by itself.
    pub(crate) fn new(kind: ProblemKind, message: String) -> Self {
        Self { message, kind, is_setup: false, wait: Duration::ZERO }
    }

    /// The server has answered that it cannot serve the request for now.
    pub(crate) fn outage(message: String) -> Self {
        Self::new(ProblemKind::Refused, message)
    }

    /// The server's answer shows that the configuration is wrong.
    pub(crate) fn setup(message: String) -> Self {
        Self { is_setup: true, ..Self::outage(message) }
    }

    /// The server does not answer, or has dropped the connection.
    pub(crate) fn silent(message: String) -> Self {
        Self::new(ProblemKind::Silent, message)
    }

    /// The task's own machine has failed, for example to start a thread.
    pub(crate) fn local(message: String) -> Self {
        Self::new(ProblemKind::Local, message)
    }

    /// An option, a secret or a local file cannot be used, whatever the server would answer.
    pub(crate) fn invalid(cause: impl ToString) -> Self {
        Self { is_setup: true, ..Self::local(cause.to_string()) }
    }

    /// Reports the fault, as a fatal error if the configuration is wrong.
    pub(crate) fn report(&self, health: &HealthReporter) {
        if self.is_setup {
            health.fatal_of(self.kind.clone(), &self.message);
        } else {
            self.report_problem(health);
        }
    }

    /// Reports the fault as a problem, which does not end a local run.
    pub(crate) fn report_problem(&self, health: &HealthReporter) {
        health.problem_of(self.kind.clone(), &self.message);
    }

    /// Returns the error after which the runtime repeats a sink's call.
    pub(crate) fn into_retry(self) -> SinkError {
        SinkError::retry(self.message).with_kind(self.kind)
    }

    /// Returns the error that ends a sink's call for good.
    pub(crate) fn into_fatal(self) -> SinkError {
        SinkError::fatal(self.message).with_kind(self.kind)
    }
}

#[cfg(any(feature = "kafka", feature = "mqtt", feature = "nats", feature = "redis"))]
impl From<squall_formats::RegistryError> for Fault {
    fn from(error: squall_formats::RegistryError) -> Self {
        Self { is_setup: error.is_setup, ..Self::new(unless_proxied(error.kind), error.message) }
    }
}

/// Returns an error and its causes, outermost first.
pub(crate) fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    fn inner<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)> {
        // The `source` of these two skips the error that they wrap. The Redis client shares its causes.
        if let Some(shared) = error.downcast_ref::<Arc<dyn Error + Send + Sync>>() {
            return Some(&**shared);
        }
        match error.downcast_ref::<io::Error>() {
            Some(error) => Some(error.get_ref()?),
            None => error.source(),
        }
    }

    std::iter::successors(Some(error), |error| inner(*error))
}

/// Returns `true` if a connection failed in the TLS protocol, for example over a certificate.
pub(crate) fn is_tls_error(error: &(dyn Error + 'static)) -> bool {
    causes(error).any(<dyn Error>::is::<rustls::Error>)
}

/// Returns `true` if the client does not trust the server's certificate.
pub(crate) fn is_untrusted(error: &(dyn Error + 'static)) -> bool {
    causes(error).any(|cause| matches!(cause.downcast_ref(), Some(rustls::Error::InvalidCertificate(_))))
}

/// Returns the kind for a server to which no TCP connection could be opened.
pub(crate) fn unreachable(host: &str, port: u16) -> ProblemKind {
    ServerAddress::new(host, port).map_or(ProblemKind::Silent, ProblemKind::Unreachable)
}

/// Classifies an error of a library's call that opens a connection, and may also shake hands or log in.
///
/// `unreachable` is the result if the error does not show that a TCP connection was open.
pub(crate) fn connect_kind(error: &(dyn Error + 'static), unreachable: ProblemKind) -> ProblemKind {
    if is_tls_error(error) {
        return ProblemKind::Refused;
    }

    let innermost = causes(error).filter_map(|cause| cause.downcast_ref::<io::Error>()).last();
    match innermost.map(io::Error::kind) {
        Some(ErrorKind::InvalidData) => ProblemKind::Refused,
        Some(
            ErrorKind::ConnectionReset
            | ErrorKind::ConnectionAborted
            | ErrorKind::BrokenPipe
            | ErrorKind::UnexpectedEof,
        ) => ProblemKind::Silent,
        // A name that does not resolve has no kind of its own.
        _ => unreachable,
    }
}

/// Returns the kind for an HTTP server to which no TCP connection could be opened.
#[cfg(any(feature = "http", feature = "s3"))]
pub(crate) fn unreachable_url(url: &reqwest::Url) -> ProblemKind {
    unless_proxied(unreachable(url.host_str().unwrap_or_default(), url.port_or_known_default().unwrap_or_default()))
}

/// Classifies a request to `url` that has no complete response.
#[cfg(any(feature = "http", feature = "s3"))]
pub(crate) fn request_kind(error: &reqwest::Error, url: &reqwest::Url) -> ProblemKind {
    if error.is_connect() {
        connect_kind(error, unreachable_url(url))
    } else if is_tls_error(error) {
        ProblemKind::Refused
    } else {
        ProblemKind::Silent
    }
}

/// Withholds the address of an HTTP server behind a proxy, because a direct connection to it proves nothing.
#[cfg(any(feature = "http", feature = "s3", feature = "mqtt", feature = "nats", feature = "redis"))]
fn unless_proxied(kind: ProblemKind) -> ProblemKind {
    let ProblemKind::Unreachable(address) = &kind else { return kind };
    if address.is_machine_local() {
        return kind;
    }

    let proxies = hyper_util::client::proxy::matcher::Matcher::from_system();
    for scheme in ["http", "https"] {
        if format!("{scheme}://{address}").parse().is_ok_and(|uri| proxies.intercept(&uri).is_some()) {
            return ProblemKind::Silent;
        }
    }
    kind
}

/// Reports the outcome of a sink's `open`. A wrong setup ends a local run, while a cluster retries until it is fixed.
pub(crate) fn report_open(health: Option<&HealthReporter>, result: Result<(), Fault>) -> Result<(), SinkError> {
    match (health, &result) {
        (Some(health), Err(fault)) if fault.is_setup => fault.report(health),
        (Some(health), _) => health.clear(),
        (None, _) => {}
    }
    result.map_err(Fault::into_retry)
}

/// Awaits a request, and reports `problem` while it is slow. Abandoning it instead could write its rows twice.
pub(crate) async fn report_if_slow<T>(
    health: Option<&HealthReporter>,
    problem: impl Fn() -> Fault,
    request: impl Future<Output = T>,
) -> T {
    report_if_stalled(health, problem, &AtomicBool::new(false), request).await
}

/// Like [`report_if_slow`], for a series of requests that sets `has_answer` after each.
pub(crate) async fn report_if_stalled<T>(
    health: Option<&HealthReporter>,
    problem: impl Fn() -> Fault,
    has_answer: &AtomicBool,
    request: impl Future<Output = T>,
) -> T {
    let Some(health) = health else { return request.await };
    let mut request = pin!(request);
    let mut reported = false;
    loop {
        if let Ok(answer) = tokio::time::timeout(SLOW, &mut request).await {
            if reported {
                health.clear();
            }
            return answer;
        }
        if !has_answer.swap(false, Ordering::Relaxed) {
            problem().report_problem(health);
            reported = true;
        } else if std::mem::take(&mut reported) {
            health.clear();
        }
    }
}
