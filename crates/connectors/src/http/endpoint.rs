//! An HTTP endpoint: its options, its client and the meaning of its responses.
//!
//! A URL can be a credential, as Slack's are, so messages name only its host.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use reqwest::header::{CONTENT_LENGTH, CONTENT_TYPE, DATE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};
use reqwest::{Body, Certificate, Client, ClientBuilder, Method, StatusCode, Url, redirect};
use schemars::JsonSchema;
use serde::Deserialize;
use squall::{HealthReporter, ProblemKind, Secret, SinkError};
use tokio::time::Instant;

use super::response::{Outcome, ResponseCheck};
use super::upload::{self, Limit};
use crate::connector::OptionError;
use crate::outage::{Fault, request_kind, unreachable_url};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest wait that `Retry-After` can cause.
pub(crate) const MAX_WAIT: Duration = Duration::from_secs(3_600);
/// The most characters of a response that appear in a message.
const EXCERPT: usize = 200;
/// Shorter parts of the URL and headers stay visible in a response, because they also occur in ordinary text.
const MIN_SECRET: usize = 8;
/// The most bytes that are read of a response, and of one whose body is checked.
const MAX_RESPONSE: usize = 64 << 10;
const MAX_CHECKED_RESPONSE: usize = 32 << 20;

/// The address and credentials of an HTTP endpoint.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct EndpointOptions {
    /// An `http` or `https` URL. A user and password in it are sent with basic authentication.
    #[schemars(extend("x-role" = "connection"))]
    pub url: Secret,
    /// More request headers, such as `{ Authorization = { env = "SQUALL_SECRET_TOKEN" } }`.
    #[serde(default)]
    #[schemars(extend("x-role" = "connection"))]
    pub headers: BTreeMap<String, Secret>,
    /// A PEM file with the certificate authorities to trust. Defaults to the system's.
    #[schemars(extend("x-role" = "connection"))]
    pub ca_file: Option<PathBuf>,
    /// The longest time for which a request may make no progress. Defaults to `"30s"`.
    #[serde(default, with = "squall::duration::option")]
    #[schemars(with = "Option<String>")]
    #[schemars(extend("x-role" = "tuning"))]
    pub timeout: Option<Duration>,
}

impl EndpointOptions {
    /// Creates options with the default settings.
    pub fn new(url: Secret) -> Self {
        Self { url, headers: BTreeMap::new(), ca_file: None, timeout: None }
    }

    /// Checks all but the values that are read from a variable or file.
    pub(super) fn check(&self) -> Vec<OptionError> {
        let mut errors = Vec::from_iter(self.url.is_literal().then(|| self.parse_url().err()).flatten());
        errors.extend(check_headers(&self.headers));
        if self.timeout.is_some_and(|timeout| timeout.is_zero() || timeout > MAX_WAIT) {
            errors.push(OptionError::new("timeout", "`timeout` must be above 0s and at most 1h"));
        }
        errors
    }

    fn parse_url(&self) -> Result<Url, OptionError> {
        let text = self.url.resolve().map_err(|error| OptionError::new("url", error))?;
        let url = Url::parse(text.trim()).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        url.ok_or_else(|| OptionError::new("url", "invalid URL; write one such as https://example.org/hook"))
    }

    /// Creates the client. It does not connect yet.
    pub(super) fn open(&self) -> Result<Endpoint, SinkError> {
        let url = self.parse_url().map_err(invalid)?;
        let headers = resolve_headers(&self.headers).map_err(invalid)?;
        let secrets = secrets(&url, &headers);
        let builder = client(&url, headers, self.ca_file.as_deref()).map_err(invalid)?;
        let client = builder.build().map_err(invalid)?;
        let limit = Limit::new(self.timeout.unwrap_or(DEFAULT_TIMEOUT));
        Ok(Endpoint { client, url, secrets, limit, not_before: None, server_time: None, health: None })
    }
}

fn invalid(error: impl Into<squall::Failure>) -> SinkError {
    SinkError::fatal(error).with_kind(ProblemKind::Local)
}

/// Returns the error for a request that the server has answered, and that must be sent again.
pub(super) fn refused(message: String) -> SinkError {
    Fault::outage(message).into_retry()
}

/// Configures a client that sends `headers` to `url`.
pub(crate) fn client(url: &Url, headers: HeaderMap, ca_file: Option<&Path>) -> Result<ClientBuilder, String> {
    crate::tls::pem::install_provider();
    let mut builder = Client::builder()
        .user_agent(concat!("squall/", env!("CARGO_PKG_VERSION")))
        .default_headers(headers)
        // A redirect would send the headers elsewhere, and can turn a POST into a GET that reports success.
        .redirect(redirect::Policy::none());
    if let Some(path) = ca_file {
        let authorities = Certificate::from_pem_bundle(&crate::tls::pem::read_bundle("ca_file", path)?);
        builder =
            builder.tls_certs_only(authorities.map_err(|error| format!("cannot use `ca_file` {path:?}: {error}"))?);
    } else if url.scheme() == "http" {
        // Plain HTTP must work on a system without certificates.
        builder = builder.tls_certs_only([]);
    }
    if matches!(url.host_str(), Some("localhost" | "127.0.0.1" | "[::1]")) {
        builder = builder.no_proxy();
    }
    Ok(builder)
}

/// Returns the `HOST:PORT` of a URL, which is the only part that messages may show.
pub(crate) fn host_and_port(url: &Url) -> String {
    format!("{}:{}", url.host_str().unwrap_or_default(), url.port_or_known_default().unwrap_or(0))
}

/// Returns the innermost cause of an error. The outer message would show the URL.
pub(crate) fn root_cause(error: &reqwest::Error) -> String {
    let causes = std::iter::successors(std::error::Error::source(error), |cause| cause.source());
    causes.last().map_or_else(|| "the request failed".to_owned(), ToString::to_string)
}

/// Checks the names of headers, and the values that are not read from a variable or file.
pub(crate) fn check_headers(headers: &BTreeMap<String, Secret>) -> impl Iterator<Item = OptionError> {
    headers.iter().filter_map(|(name, value)| {
        let value = if value.is_literal() { value.clone() } else { Secret::literal("") };
        header(name, &value).err()
    })
}

pub(crate) fn resolve_headers(headers: &BTreeMap<String, Secret>) -> Result<HeaderMap, OptionError> {
    headers.iter().map(|(name, value)| header(name, value)).collect()
}

fn header(name: &str, value: &Secret) -> Result<(HeaderName, HeaderValue), OptionError> {
    let error = |message: String| OptionError::new(format!("headers.{name}"), message);
    let parsed = HeaderName::try_from(name).map_err(|_| error(format!("invalid header name {name:?}")))?;
    let text = value.resolve().map_err(|cause| error(cause.to_string()))?;
    let mut value = HeaderValue::try_from(text.trim())
        .map_err(|_| error(format!("the value of header {name} contains a line break or a control character")))?;
    value.set_sensitive(true);
    Ok((parsed, value))
}

/// Returns the parts of a request that can be credentials, longest first.
fn secrets(url: &Url, headers: &HeaderMap) -> Vec<String> {
    let query = url.query().unwrap_or_default().split(['&', '=']);
    let words = headers.values().filter_map(|value| value.to_str().ok()).flat_map(str::split_whitespace);
    let parts = url.path().split('/').chain(query).chain(url.password()).chain(words);
    let mut secrets: Vec<_> = parts.filter(|part| part.len() >= MIN_SECRET).map(str::to_owned).collect();
    secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
    secrets
}

/// Returns the start of a response, without the credentials that it repeats.
fn excerpt(body: &[u8], secrets: &[String]) -> String {
    let text = String::from_utf8_lossy(body).into_owned();
    let text = secrets.iter().fold(text, |text, secret| text.replace(secret.as_str(), "***"));
    text.trim().chars().take(EXCERPT).collect()
}

/// One request.
pub(super) struct Request<'a> {
    pub method: Method,
    pub content_type: &'a str,
    pub idempotency_key: Option<&'a str>,
    pub body: Bytes,
}

/// The final answer to a request.
pub(super) enum Answer {
    Accepted,
    /// The server refuses the content.
    Refused(Refusal),
}

/// The answer to a request whose response is checked.
pub(super) enum Checked {
    Whole(Answer),
    /// The answer for each row. An error means that the row must be sent again.
    ByRow(Vec<Result<Answer, SinkError>>),
}

/// The refusal of a request's content.
pub(super) struct Refusal {
    pub reason: String,
    /// Whether the status shows that the rows are at fault: they conflict with others, or are too large. A server that
    /// is misconfigured, or has changed its schema, also calls valid rows invalid.
    pub is_certain: bool,
}

/// A client for one URL.
pub(super) struct Endpoint {
    client: Client,
    pub url: Url,
    secrets: Vec<String>,
    limit: Limit,
    /// The `Date` of the last response. It is rounded down to a second.
    pub server_time: Option<SystemTime>,
    /// The end of the wait that the server has asked for.
    not_before: Option<Instant>,
    /// Reports a request that makes no progress, before it times out.
    pub health: Option<HealthReporter>,
}

impl Endpoint {
    /// Sends a request. An error means that it must be sent again.
    pub async fn send(&mut self, request: Request<'_>) -> Result<Answer, SinkError> {
        let (status, body) = self.exchange(request, MAX_RESPONSE).await?;
        self.answer(status, &body)
    }

    /// Like [`send`](Self::send), but applies `check` to a 2xx response. `deletions` says for each of the request's rows
    /// whether it is a deletion.
    pub async fn send_checked(
        &mut self,
        request: Request<'_>,
        check: &ResponseCheck,
        deletions: &[bool],
    ) -> Result<Checked, SinkError> {
        let (status, body) = self.exchange(request, MAX_CHECKED_RESPONSE).await?;
        if !status.is_success() {
            return self.answer(status, &body).map(Checked::Whole);
        }

        let host = host_and_port(&self.url);
        let describe = |cause: &str, body: &[u8]| {
            format!("{host} answered {status}, but {cause}: {:?}", excerpt(body, &self.secrets))
        };
        let answer_row = |((status, item), is_deletion): ((StatusCode, String), &bool)| {
            if check.excuses(status, *is_deletion) {
                return Ok(Answer::Accepted);
            }

            let reason = || describe(&format!("a row has the status {status}"), item.as_bytes());
            match self.answer(status, &[]).map_err(|_| refused(reason()))? {
                Answer::Accepted => Ok(Answer::Accepted),
                Answer::Refused(refusal) => Ok(Answer::Refused(Refusal { reason: reason(), ..refusal })),
            }
        };

        match check.read(&body, deletions.len()) {
            Ok(Outcome::Delivered) => Ok(Checked::Whole(Answer::Accepted)),
            Ok(Outcome::Unexpected) => {
                let reason = describe("the response differs from `expect`", &body);
                Ok(Checked::Whole(Answer::Refused(Refusal { reason, is_certain: false })))
            }
            Ok(Outcome::Items(items)) => Ok(Checked::ByRow(items.into_iter().zip(deletions).map(answer_row).collect())),
            Err(cause) => Err(refused(describe(&cause, &body) + "; check the sink's url and options")),
        }
    }

    /// Sends a request, and returns the status and about the first `max_bytes` of the response.
    async fn exchange(&mut self, request: Request<'_>, max_bytes: usize) -> Result<(StatusCode, Vec<u8>), SinkError> {
        if let Some(time) = self.not_before {
            tokio::time::sleep_until(time).await;
        }
        let host = host_and_port(&self.url);
        let mut builder =
            self.client.request(request.method, self.url.clone()).header(CONTENT_TYPE, request.content_type);
        if let Some(key) = request.idempotency_key {
            builder = builder.header("Idempotency-Key", key);
        }
        let size = request.body.len();
        let (pieces, progress) = upload::track(request.body);
        let response = builder.header(CONTENT_LENGTH, size).body(Body::wrap_stream(pieces)).send();

        let stalled = |time| {
            // Only an open connection takes a part of the body.
            let kind = if progress.left() == size { unreachable_url(&self.url) } else { ProblemKind::Silent };
            Fault::new(kind, format!("cannot send to {host}: no progress for {}", squall::duration::format(time)))
        };
        let report = |time| {
            if let Some(health) = &self.health {
                stalled(time).report(health);
            }
        };
        let response = self.limit.run(size, progress.clone(), response, report).await;
        self.health.as_ref().inspect(|health| health.clear());

        let mut response = match response {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => {
                let message = format!("cannot send to {host}: {}", root_cause(&error));
                return Err(Fault::new(request_kind(&error, &self.url), message).into_retry());
            }
            Err(time) => return Err(stalled(time).into_retry()),
        };
        let status = response.status();
        self.server_time =
            response.headers().get(DATE).and_then(|it| httpdate::parse_http_date(it.to_str().ok()?).ok());
        let wait = response.headers().get(RETRY_AFTER).and_then(|it| retry_after(it.to_str().ok()?, SystemTime::now()));
        self.not_before = wait.filter(|_| !status.is_success()).map(|wait| Instant::now() + wait);
        // Reading a short body to its end lets the connection be reused.
        let mut body = Vec::new();
        let read = async {
            while let (true, Ok(Some(chunk))) = (body.len() < max_bytes, response.chunk().await) {
                body.extend_from_slice(&chunk);
            }
        };
        // The status is the answer, even if the rest never arrives.
        let _ = tokio::time::timeout(self.limit.timeout, read).await;
        Ok((status, body))
    }

    /// Interprets the status of a request or of one row.
    fn answer(&self, status: StatusCode, body: &[u8]) -> Result<Answer, SinkError> {
        let host = host_and_port(&self.url);
        match status.as_u16() {
            200..300 => Ok(Answer::Accepted),
            _ if blames_content(status) => {
                let reason = format!("{host} answered {status}: {:?}", excerpt(body, &self.secrets));
                Ok(Answer::Refused(Refusal { reason, is_certain: matches!(status.as_u16(), 409 | 413) }))
            }
            408 | 425 | 429 | 500.. => Err(refused(format!("{host} answered {status}"))),
            // Such a body often repeats the URL's path.
            _ => Err(refused(format!("{host} answered {status}; check the sink's url, headers and content type"))),
        }
    }
}

/// Returns `true` if the status is about the rows. Other client errors are about the sink's setup, and drop no row.
fn blames_content(status: StatusCode) -> bool {
    matches!(status.as_u16(), 400 | 409 | 413 | 422)
}

/// Parses `Retry-After`, which is a number of seconds or a date.
pub(crate) fn retry_after(value: &str, now: SystemTime) -> Option<Duration> {
    let until = || httpdate::parse_http_date(value).ok()?.duration_since(now).ok();
    value.trim().parse().ok().map(Duration::from_secs).or_else(until).map(|wait| wait.min(MAX_WAIT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_does_not_reveal_the_url_or_headers() {
        let url = Url::parse("http://127.0.0.1/hook/path-secret?key=query-secret").unwrap();
        let headers =
            HeaderMap::from_iter([header("Authorization", &Secret::literal("Bearer header-secret")).unwrap()]);
        let body = b"bad POST /hook/path-secret?key=query-secret with header-secret\n";
        assert_eq!(excerpt(body, &secrets(&url, &headers)), "bad POST /hook/***?key=*** with ***");
    }

    #[test]
    fn retry_after_is_seconds_or_a_date_and_has_a_limit() {
        let wait = |value| retry_after(value, SystemTime::UNIX_EPOCH).map(|wait| wait.as_secs());
        let values = ["7", "Thu, 01 Jan 1970 00:01:00 GMT", "18446744073709551615", "soon", "-1"];
        assert_eq!(values.map(wait), [Some(7), Some(60), Some(3_600), None, None]);
    }
}
