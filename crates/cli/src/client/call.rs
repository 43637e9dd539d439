//! Sends a request to the masters and retries until it succeeds or times out.

use std::error::Error;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use squall_daemon::certs::{End, TlsFault};
use squall_daemon::config::HostPort;
use squall_daemon::{Connector, Machine};
use squall_proto::{Failure, v1};
use squall_types::{Backoff, Retry, codes, duration};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::connect::{Bearer, Link, connect};
use super::deadline::Deadline;
use super::ids::request_id;
use super::settings::Settings;
use crate::error::{CliError, Fault};

/// How long to retry masters that refuse connections or have no cluster. It is short, so that a missing cluster is
/// reported quickly.
const RETRY_PERIOD: Duration = Duration::from_secs(2);

/// The time that one connection attempt gets before the next master is tried in parallel.
const HEAD_START: Duration = Duration::from_millis(300);

/// The minimum time for one attempt when there are several masters. An attempt gets only part of the timeout, so that a
/// master without a leader leaves time to try the others.
const SHARE: Duration = Duration::from_secs(3);

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));

/// A client of the masters.
pub struct Client {
    addresses: Vec<HostPort>,
    connector: Connector,
    bearer: Bearer,
    timeout: Duration,
    at: usize,
    link: Option<(HostPort, Channel)>,
}

/// A response that a master can also give without a leader.
pub trait MayBeStale {
    /// Returns `true` if the master answered from its local state.
    fn is_stale(&self) -> bool;
}

macro_rules! may_be_stale {
    ($($answer:ident),*) => {
        $(impl MayBeStale for v1::$answer {
            fn is_stale(&self) -> bool {
                self.stale
            }
        })*
    };
}

may_be_stale!(
    StatusResponse,
    WorkersResponse,
    MastersResponse,
    ListTopologiesResponse,
    Topology,
    VersionsResponse,
    WhyResponse,
    ListBlobsResponse
);

/// The result of one attempt.
enum Attempt<T> {
    Answered(T),
    /// The request may succeed later or on another master.
    Again {
        leader: Option<HostPort>,
        error: Retryable,
    },
    /// The request failed permanently.
    Ended(CliError),
}

impl Client {
    /// Creates a client.
    ///
    /// # Errors
    /// Fails if certificates can't be read.
    pub fn new(settings: &Settings) -> Result<Self, CliError> {
        Ok(Self {
            addresses: settings.connect.clone(),
            connector: Connector::new(Arc::new(Machine), settings.tls()?),
            bearer: Bearer::new(settings.token.as_deref(), settings.hides_rows),
            timeout: settings.timeout,
            at: 0,
            link: None,
        })
    }

    /// Creates a client for a node's own calls, which use neither the user's settings nor a token.
    pub fn of_node(addresses: Vec<HostPort>, tls: squall_daemon::certs::Client) -> Self {
        let connector = Connector::new(Arc::new(Machine), tls);
        Self {
            addresses,
            connector,
            bearer: Bearer::new(None, false),
            timeout: Duration::from_secs(15),
            at: 0,
            link: None,
        }
    }

    /// Gives later calls at least this much time.
    pub fn allow(&mut self, timeout: Duration) {
        self.timeout = self.timeout.max(timeout);
    }

    /// Drops the connection, so that the next call connects to the next master.
    pub fn forget(&mut self) {
        self.turn(None);
    }

    /// Creates the metadata of a change, which all its attempts share.
    ///
    /// # Errors
    /// Fails if the system has no randomness.
    pub fn mutation() -> Result<Option<v1::Mutation>, CliError> {
        Ok(Some(v1::Mutation { request_id: request_id()?.to_string(), expected_revision: None }))
    }

    /// Sends a read-only request. Unlike a change, it cannot have taken effect if it times out.
    ///
    /// # Errors
    /// Fails if a master refuses, or none answers.
    pub async fn ask<T, F: Future<Output = Result<tonic::Response<T>, Status>>>(
        &mut self,
        call: impl Fn(Link) -> F,
    ) -> Result<T, CliError> {
        self.call("nothing was changed", &Deadline::short(), call).await
    }

    /// Sends a request that a master without a leader answers from its local state. A stale answer is accepted only
    /// after every master has been asked.
    ///
    /// # Errors
    /// Fails if a master refuses, or none answers.
    pub async fn call_or_stale<T: MayBeStale, F: Future<Output = Result<tonic::Response<T>, Status>>>(
        &mut self,
        call: impl Fn(Link) -> F,
    ) -> Result<T, CliError> {
        let known = self.ask(&call).await?;
        if !known.is_stale() {
            return Ok(known);
        }
        for _ in 1..self.addresses.len() {
            self.turn(None);
            let within = Some(SHARE.min(self.timeout));
            if let Attempt::Answered(other) = self.attempt(&call, within, &mut true).await
                && !other.is_stale()
            {
                return Ok(other);
            }
        }
        Ok(known)
    }

    /// Downloads data. Each new byte restarts the timeout.
    ///
    /// # Errors
    /// Fails if a master refuses, or none answers, or bytes stay away.
    pub async fn receive<T, F: Future<Output = Result<tonic::Response<T>, Status>>>(
        &mut self,
        deadline: &Deadline,
        call: impl Fn(Link) -> F,
    ) -> Result<T, CliError> {
        self.call("nothing was changed", deadline, call).await
    }

    /// Uploads data. Each new byte restarts the timeout.
    ///
    /// # Errors
    /// Fails if a master refuses, or none answers, or takes no more bytes.
    pub async fn send<T, F: Future<Output = Result<tonic::Response<T>, Status>>>(
        &mut self,
        deadline: &Deadline,
        call: impl Fn(Link) -> F,
    ) -> Result<T, CliError> {
        self.call("run the command again to resume the upload", deadline, call).await
    }

    /// Sends a change. Every attempt has the same request id.
    ///
    /// # Errors
    /// Fails if a master refuses it, or if none answers, in which case it may have been applied.
    pub async fn change<T, F: Future<Output = Result<tonic::Response<T>, Status>>>(
        &mut self,
        call: impl Fn(Link) -> F,
    ) -> Result<T, CliError> {
        self.call("the change may have been applied, or may still be", &Deadline::short(), call).await
    }

    async fn call<T, F: Future<Output = Result<tonic::Response<T>, Status>>>(
        &mut self,
        outcome: &'static str,
        deadline: &Deadline,
        call: impl Fn(Link) -> F,
    ) -> Result<T, CliError> {
        let start = Instant::now();
        let (timeout, mut backoff, mut reached) = (self.timeout, BACKOFF, false);
        let mut last_error: Option<Retryable> = None;
        loop {
            let within = deadline.answered_within(timeout).map(|left| self.share(left));
            let attempt = tokio::select! {
                biased;
                attempt = self.attempt(&call, within, &mut reached) => Some(attempt),
                () = deadline.over(timeout) => None,
            };
            let leader = match attempt {
                Some(Attempt::Answered(answer)) => return Ok(answer),
                Some(Attempt::Ended(error)) => return Err(error),
                Some(Attempt::Again { leader, error }) => {
                    // A master's own error is more informative than a failure to reach another.
                    last_error = last_error
                        .filter(|last_error| last_error.is_rejection() && !error.is_rejection())
                        .or(Some(error));
                    leader
                }
                None => None,
            };
            deadline.broke();
            let timeout = if last_error.as_ref().is_some_and(Retryable::is_without_cluster) {
                timeout.min(RETRY_PERIOD)
            } else {
                timeout
            };
            let pause = backoff.delay();
            let over = deadline.left(timeout) <= pause;
            if !reached && (over || start.elapsed() >= RETRY_PERIOD.min(self.timeout)) {
                let tried: Vec<_> = self.addresses.iter().map(ToString::to_string).collect();
                return Err(CliError::NoMaster { tried: tried.join(", "), source: last_error.map(Into::into) });
            }
            if over {
                let next = last_error.as_ref().and_then(Retryable::next_step);
                let (within, source) = (duration::format(timeout), last_error.map(Into::into));
                return Err(CliError::TimedOut { within, outcome, next, source });
            }
            self.turn(leader);
            tokio::time::sleep(pause).await;
        }
    }

    /// Returns the time limit of one attempt, given the time that is left.
    fn share(&self, left: Duration) -> Duration {
        if self.addresses.len() == 1 { left } else { left.min((left / 2).max(SHARE)) }
    }

    async fn attempt<T, F: Future<Output = Result<tonic::Response<T>, Status>>>(
        &mut self,
        call: impl Fn(Link) -> F,
        within: Option<Duration>,
        reached: &mut bool,
    ) -> Attempt<T> {
        let (address, channel) = match self.connected().await {
            Ok(connected) => connected,
            Err((address, error)) => return unreachable(address, error),
        };
        // From here on, a server may have applied the request.
        *reached = true;
        match call(Link::new(channel, self.bearer.within(within))).await {
            Ok(answer) => Attempt::Answered(answer.into_inner()),
            Err(status) => judge(&address, status),
        }
    }

    /// Returns the open connection, or connects to the first master that answers, starting with the current one.
    /// Attempts overlap, because a host without power never refuses a connection.
    async fn connected(&mut self) -> Result<(HostPort, Channel), (HostPort, tonic::transport::Error)> {
        if let Some(link) = &self.link {
            return Ok(link.clone());
        }
        let count = self.addresses.len();
        let mut left = (0..count).map(|step| (self.at + step) % count);
        let (mut racing, mut failed) = (JoinSet::new(), None);
        loop {
            if let Some(at) = left.next() {
                let (connector, address) = (self.connector.clone(), self.addresses[at].clone());
                racing.spawn(async move { (at, connect(&connector, &address).await) });
            }
            let head_start = if left.len() > 0 { HEAD_START } else { Duration::MAX };
            match tokio::time::timeout(head_start, racing.join_next()).await {
                Ok(Some(Ok((at, Ok(channel))))) => {
                    self.at = at;
                    return Ok(self.link.insert((self.addresses[at].clone(), channel)).clone());
                }
                Ok(Some(Ok((at, Err(error))))) => failed = failed.or(Some((self.addresses[at].clone(), error))),
                Ok(Some(Err(panicked))) => std::panic::resume_unwind(panicked.into_panic()),
                Ok(None) | Err(_) => {}
            }
            if racing.is_empty()
                && left.len() == 0
                && let Some(failed) = failed.take()
            {
                return Err(failed);
            }
        }
    }

    /// Selects the leader if it is known, and otherwise the next master.
    fn turn(&mut self, leader: Option<HostPort>) {
        self.link = None;
        match leader {
            Some(leader) => match self.addresses.iter().position(|address| *address == leader) {
                Some(at) => self.at = at,
                None => {
                    self.addresses.push(leader);
                    self.at = self.addresses.len() - 1;
                }
            },
            None => self.at = (self.at + 1) % self.addresses.len(),
        }
    }
}

fn unreachable<T>(address: HostPort, error: tonic::transport::Error) -> Attempt<T> {
    match TlsFault::find(&error, End::Client) {
        // A retry cannot fix a certificate.
        Some(fault) if !matches!(fault, TlsFault::Broken(_)) => {
            Attempt::Ended(CliError::Tls { address: address.to_string(), fault: Fault(Box::new(fault)) })
        }
        _ => Attempt::Again { leader: None, error: Retryable::Broken(innermost(&error)) },
    }
}

fn judge<T>(address: &HostPort, status: Status) -> Attempt<T> {
    if let Some(failure) = Failure::from_status(&status) {
        let leader = failure.leader.as_ref().and_then(|leader| leader.parse().ok());
        // The state may allow the request later, but only after someone has changed it, so waiting is pointless.
        let refused = matches!(failure.grpc, Code::FailedPrecondition | Code::InvalidArgument);
        return match failure.retry {
            Retry::Later if !refused => {
                let Failure { code, cause, next_step, .. } = failure;
                Attempt::Again { leader, error: Retryable::Rejected { code, cause, next_step } }
            }
            Retry::Later | Retry::No => Attempt::Ended(CliError::Refused(failure)),
        };
    }
    if let Some(fault) = TlsFault::find(&status, End::Client) {
        return Attempt::Ended(CliError::Tls { address: address.to_string(), fault: Fault(Box::new(fault)) });
    }
    match status.code() {
        Code::Cancelled | Code::DeadlineExceeded => {
            let error = Retryable::Broken(format!("{address} accepted the request but did not respond in time"));
            Attempt::Again { leader: None, error }
        }
        Code::Unavailable | Code::Unknown | Code::Aborted => {
            Attempt::Again { leader: None, error: Retryable::Broken(innermost(&status)) }
        }
        _ => Attempt::Ended(CliError::NotAMaster { address: address.to_string(), source: Box::new(status) }),
    }
}

/// A failure after which the request can be retried.
#[derive(Debug, thiserror::Error)]
enum Retryable {
    /// A master asked to try again.
    #[error("{code}: {cause}")]
    Rejected {
        /// The error code.
        code: squall_types::Code,
        /// The error message.
        cause: String,
        /// The suggested fix.
        next_step: String,
    },
    /// The connection broke, or there was none.
    #[error("{0}")]
    Broken(String),
}

impl Retryable {
    const fn is_rejection(&self) -> bool {
        matches!(self, Self::Rejected { .. })
    }

    /// Returns `true` if the master has no cluster yet, which needs an operator.
    fn is_without_cluster(&self) -> bool {
        matches!(self, Self::Rejected { code, .. } if *code == codes::NO_CLUSTER)
    }

    fn next_step(&self) -> Option<String> {
        match self {
            Self::Rejected { next_step, .. } => Some(next_step.clone()),
            Self::Broken(_) => None,
        }
    }
}

/// Returns the root cause of a transport error, because the outer errors are generic.
fn innermost(error: &(dyn Error + 'static)) -> String {
    let mut inner = error;
    while let Some(source) = inner.source() {
        inner = source;
    }
    match inner.downcast_ref::<Status>() {
        Some(status) => status.message().to_owned(),
        None => inner.to_string(),
    }
}
