//! Sends the HTTP request that opens a stream, and classifies its failures.
//!
//! A URL can hold a credential, so messages name only its host.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use reqwest::header::{HeaderMap, RETRY_AFTER};
use reqwest::{ClientBuilder, Response, StatusCode, Url};
use schemars::JsonSchema;
use serde::Deserialize;
use squall::{Secret, duration};

use crate::connector::OptionError;
use crate::http::endpoint::{self, MAX_WAIT};
use crate::outage::{Fault, is_untrusted, request_kind};

/// Twice this time is less than the default `idle_after`, so a dead WebSocket is noticed before it counts as idle.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// The URL schemes of a protocol, without and with TLS.
pub(crate) type Schemes = [&'static str; 2];

/// The credentials and the time limit of a connection.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ConnectionOptions {
    /// More request headers, such as `{ Authorization = { env = "SQUALL_SECRET_TOKEN" } }`.
    #[serde(default)]
    #[schemars(extend("x-role" = "connection"))]
    pub headers: BTreeMap<String, Secret>,
    /// A PEM file with the certificate authorities to trust. Defaults to the system's.
    #[schemars(extend("x-role" = "connection"))]
    pub ca_file: Option<PathBuf>,
    /// The time that the server has to answer. Defaults to `"10s"`.
    #[serde(default, with = "squall::duration::option")]
    #[schemars(with = "Option<String>")]
    #[schemars(extend("x-role" = "tuning"))]
    pub timeout: Option<Duration>,
}

/// Describes a server that has been silent for `time`.
pub(crate) fn no_answer(host: &str, time: Duration) -> Fault {
    Fault::silent(format!("{host} has not answered for {}", duration::format(time)))
}

/// The server of a stream.
#[derive(Clone)]
pub(crate) struct Target {
    pub url: Secret,
    pub schemes: Schemes,
    pub options: ConnectionOptions,
}

impl Target {
    /// Checks all but the values that are read from a variable or file.
    pub fn check(&self) -> Vec<OptionError> {
        let mut errors = Vec::from_iter(self.url.is_literal().then(|| self.http_url().err()).flatten());
        errors.extend(endpoint::check_headers(&self.options.headers));
        if self.timeout().is_zero() || self.timeout() > MAX_WAIT {
            errors.push(OptionError::new("timeout", "`timeout` must be above 0s and at most 1h"));
        }
        errors
    }

    pub fn timeout(&self) -> Duration {
        self.options.timeout.unwrap_or(DEFAULT_TIMEOUT)
    }

    /// Returns the URL with the scheme `http` or `https`.
    fn http_url(&self) -> Result<Url, OptionError> {
        let text = self.url.resolve().map_err(|error| OptionError::new("url", error))?;
        let parse = || {
            let mut url = Url::parse(text.trim()).ok()?;
            let index = self.schemes.iter().position(|scheme| *scheme == url.scheme())?;
            url.set_scheme(["http", "https"][index]).ok().map(|()| url)
        };
        let invalid = || format!("invalid URL; write one such as {}://example.org/stream", self.schemes[1]);
        parse().ok_or_else(|| OptionError::new("url", invalid()))
    }

    /// Makes TCP give up on a silent host after twice the timeout. Server-sent events have no ping of their own.
    fn with_keepalive(&self, builder: ClientBuilder) -> ClientBuilder {
        // The system counts in whole seconds.
        let second = Duration::from_secs(1);
        let idle = self.timeout().max(second);

        // On Linux, this limit replaces the number of probes.
        #[cfg(target_os = "linux")]
        let builder = builder.tcp_user_timeout(idle * 2);
        builder.tcp_keepalive(idle).tcp_keepalive_interval((idle / 5).max(second)).tcp_keepalive_retries(5)
    }

    /// Sends a GET request. Returns the server's `HOST:PORT`, and its response if that has the `expected` status.
    ///
    /// Each call reads the secrets and certificates again, so that it uses rotated ones.
    pub async fn get(
        &self,
        query: &[(&str, String)],
        headers: HeaderMap,
        expected: StatusCode,
    ) -> Result<(String, Response), Fault> {
        let mut url = self.http_url().map_err(Fault::invalid)?;
        if !query.is_empty() {
            url.query_pairs_mut().extend_pairs(query);
        }
        let host = endpoint::host_and_port(&url);
        let own_headers = endpoint::resolve_headers(&self.options.headers).map_err(Fault::invalid)?;
        let builder = endpoint::client(&url, own_headers, self.options.ca_file.as_deref()).map_err(Fault::invalid)?;

        // The connection's own limit ends first, which tells an unreachable server from a silent one.
        let builder = self.with_keepalive(builder).connect_timeout(self.timeout() * 9 / 10).http1_only();
        let describe = |error: &reqwest::Error| format!("cannot connect to {host}: {}", endpoint::root_cause(error));
        let client = builder.build().map_err(|error| Fault::invalid(describe(&error)))?;

        let request = client.get(url.clone()).headers(headers).send();
        let response = match tokio::time::timeout(self.timeout(), request).await {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => {
                let fault = Fault::new(request_kind(&error, &url), describe(&error));
                return Err(Fault { is_setup: is_untrusted(&error), ..fault });
            }
            Err(_) => return Err(no_answer(&host, self.timeout())),
        };
        if response.status() == expected {
            return Ok((host, response));
        }
        let retry_after = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
        let wait = retry_after.and_then(|value| endpoint::retry_after(value, SystemTime::now()));
        Err(Fault { wait: wait.unwrap_or_default(), ..refusal(&host, response.status()) })
    }
}

fn refusal(host: &str, status: StatusCode) -> Fault {
    match status.as_u16() {
        408 | 425 | 429 | 500.. => Fault::outage(format!("{host} answered {status}")),
        401 | 403 => Fault::setup(format!("authentication failed: {host} answered {status}; check the credentials")),
        _ => Fault::setup(format!("{host} answered {status} instead of opening a stream; check the URL")),
    }
}
