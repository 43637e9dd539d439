//! Fetches schemas from the registry's HTTP API.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use reqwest::{Certificate, Client, Url, redirect};
use serde::Deserialize;

use super::{RegistryError, SchemaRegistryOptions};
use crate::FormatError;

/// The time limit for connecting, and for each further piece of an answer.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The limit on a response, and on a schema with its references.
const MAX_BYTES: usize = 8 << 20;
const MAX_REFERENCES: usize = 100;
/// The registry's error code for an unknown schema id. A 404 without it means that the URL is wrong.
const SCHEMA_NOT_FOUND: u32 = 40_403;

/// The number by which a message names its schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct SchemaId(pub u32);

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A schema, and those that it refers to.
pub(super) struct Fetched {
    /// `AVRO`, `PROTOBUF` or `JSON`.
    pub kind: String,
    pub schema: String,
    pub references: Vec<String>,
}

impl Fetched {
    pub fn bytes(&self) -> usize {
        self.schema.len() + self.references.iter().map(String::len).sum::<usize>()
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Answer {
    schema: String,
    schema_type: Option<String>,
    subject: Option<String>,
    references: Option<Vec<Reference>>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
struct Reference {
    subject: String,
    version: i32,
}

#[derive(Deserialize)]
struct Refusal {
    error_code: u32,
}

pub(super) struct Registry {
    url: Url,
    options: SchemaRegistryOptions,
}

impl Registry {
    /// Validates the options. It reads no file and does not connect.
    pub fn new(options: &SchemaRegistryOptions) -> Result<Self, FormatError> {
        let invalid = |key: &str, message: &str| FormatError::new(&format!("schema_registry.{key}"), message);
        let url = Url::parse(options.url.trim()).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let url = url.ok_or_else(|| invalid("url", "invalid URL; write one such as https://registry:8081"))?;
        if !url.username().is_empty() || url.password().is_some() {
            return Err(invalid("url", "move the credentials from the URL to `username` and `password`"));
        }
        if options.password.is_some() && options.username.is_none() {
            return Err(invalid("password", "a password needs a user; add `username`"));
        }
        if options.ca_file.is_some() && url.scheme() != "https" {
            return Err(invalid("ca_file", "`ca_file` has no effect without TLS; use an https URL, or remove it"));
        }
        Ok(Self { url, options: options.clone() })
    }

    /// Blocks until the registry answers. Returns `None` if it has no such schema.
    pub fn fetch(&self, id: SchemaId) -> Result<Option<Fetched>, RegistryError> {
        // Fetches are rare, so each has its own runtime and client, and sees the current password and certificates.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| self.outage(&error.to_string()))?;
        let fetched = runtime.block_on(self.fetch_all(id));
        // Dropping the runtime would wait for a name lookup that hangs.
        runtime.shutdown_background();
        fetched
    }

    /// Fetches a schema by its id, which is unique only within the schema context that the subject selects.
    async fn fetch_root(&self, client: &Client, id: SchemaId) -> Result<Option<Answer>, RegistryError> {
        let (path, subject) = (["schemas", "ids", &id.to_string()], self.options.subject.as_deref());
        let found = self.get(client, &path, subject.map(|subject| ("subject", subject))).await;
        let is_refused = found.as_ref().map_or_else(|error| error.is_setup, Option::is_none);
        // With another naming strategy, the subject may not exist or be forbidden. A named context has no substitute.
        match subject {
            Some(subject) if is_refused && context(subject).is_none() => self.get(client, &path, None).await,
            _ => found,
        }
    }

    async fn fetch_all(&self, id: SchemaId) -> Result<Option<Fetched>, RegistryError> {
        let client = self.client()?;
        let Some(root) = self.fetch_root(&client, id).await? else { return Ok(None) };
        let prefix = root.subject.iter().chain(&self.options.subject).find_map(|it| context(it)).unwrap_or_default();
        let kind = root.schema_type.unwrap_or_else(|| "AVRO".to_owned());
        let mut fetched = Fetched { kind, schema: root.schema, references: Vec::new() };
        let (mut pending, mut seen) = (root.references.unwrap_or_default(), BTreeSet::new());
        while let Some(reference) = pending.pop().filter(|_| fetched.kind == "AVRO") {
            if !seen.insert(reference.clone()) {
                continue;
            }
            if seen.len() > MAX_REFERENCES || fetched.bytes() > MAX_BYTES {
                let limits = format!("{MAX_REFERENCES} references or {} MiB", MAX_BYTES >> 20);
                return Err(self.setup(&format!("schema {id} exceeds the limit of {limits}")));
            }
            let Reference { subject, version } = reference;
            let subject = if context(&subject).is_some() { subject } else { format!("{prefix}{subject}") };
            // Old messages can refer to a version that has been soft-deleted since.
            let path = ["subjects", &subject, "versions", &version.to_string()];
            let answer = self.get(&client, &path, Some(("deleted", "true"))).await?;
            let answer = answer.ok_or_else(|| self.setup(&format!("it lacks {subject:?}, which schema {id} needs")))?;
            fetched.references.push(answer.schema);
            pending.extend(answer.references.unwrap_or_default());
        }
        Ok(Some(fetched))
    }

    fn client(&self) -> Result<Client, RegistryError> {
        // This fails only if the process has already chosen a provider.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let mut builder = Client::builder()
            .user_agent(concat!("squall/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(TIMEOUT)
            .read_timeout(TIMEOUT)
            .redirect(redirect::Policy::none());
        if let Some(path) = &self.options.ca_file {
            let invalid = |cause: &str| self.setup(&format!("cannot read ca_file {}: {cause}", path.display()));
            let pem = std::fs::read(path).map_err(|error| invalid(&error.to_string()))?;
            let authorities = Certificate::from_pem_bundle(&pem).ok().filter(|found| !found.is_empty());
            builder = builder.tls_certs_only(authorities.ok_or_else(|| invalid("it has no PEM certificate"))?);
        } else if self.url.scheme() == "http" {
            // Plain HTTP must work on a system without certificates.
            builder = builder.tls_certs_only([]);
        }
        if matches!(self.url.host_str(), Some("localhost" | "127.0.0.1" | "[::1]")) {
            builder = builder.no_proxy();
        }
        builder.build().map_err(|error| self.setup(&root_cause(&error)))
    }

    async fn get(
        &self,
        client: &Client,
        path: &[&str],
        query: Option<(&str, &str)>,
    ) -> Result<Option<Answer>, RegistryError> {
        let mut url = self.url.clone();
        url.path_segments_mut().map_err(|()| self.setup("invalid URL"))?.pop_if_empty().extend(path);
        if let Some((name, value)) = query {
            url.query_pairs_mut().append_pair(name, value);
        }
        let mut request = client.get(url);
        if let Some(user) = &self.options.username {
            let password = self.options.password.as_ref().map(squall::Secret::resolve).transpose();
            request = request.basic_auth(user, password.map_err(|error| self.setup(&error.to_string()))?);
        }
        let failed = |error: reqwest::Error| match root_cause(&error) {
            _ if error.is_timeout() => self.outage(&format!("no answer within {} seconds", TIMEOUT.as_secs())),
            cause if cause.contains("invalid peer certificate") => self.setup(&format!("{cause}; check `ca_file`")),
            cause => self.outage(&cause),
        };
        let mut response = request.send().await.map_err(failed)?;
        let (status, mut body) = (response.status(), Vec::new());
        while let Some(chunk) = response.chunk().await.map_err(failed)? {
            if body.len() + chunk.len() > MAX_BYTES {
                return Err(self.setup(&format!("its answer is larger than {} MiB", MAX_BYTES >> 20)));
            }
            body.extend_from_slice(&chunk);
        }
        // Messages never quote the body, which could repeat the credentials.
        let error_code = || serde_json::from_slice::<Refusal>(&body).ok().map(|refusal| refusal.error_code);
        match status.as_u16() {
            200 => serde_json::from_slice(&body).map(Some).map_err(|_| self.setup("its answer is not a schema")),
            404 if error_code() == Some(SCHEMA_NOT_FOUND) => Ok(None),
            401 | 403 => Err(self.setup(&format!("it answered {status}; check `username` and `password`"))),
            408 | 425 | 429 | 500.. => Err(self.outage(&format!("it answered {status}"))),
            _ => Err(self.setup(&format!("it answered {status} for /{}; check `url`", path.join("/").escape_debug()))),
        }
    }

    fn outage(&self, cause: &str) -> RegistryError {
        let message = format!("cannot use the schema registry {}: {cause}", self.url.origin().ascii_serialization());
        RegistryError { message, is_setup: false }
    }

    fn setup(&self, cause: &str) -> RegistryError {
        RegistryError { is_setup: true, ..self.outage(cause) }
    }
}

/// Returns the prefix `:.CONTEXT:` of a subject, if it has one.
fn context(subject: &str) -> Option<&str> {
    Some(&subject[..subject.strip_prefix(":.")?.find(':')? + 3])
}

fn root_cause(error: &reqwest::Error) -> String {
    let causes = std::iter::successors(std::error::Error::source(error), |cause| cause.source());
    causes.last().map_or_else(|| "the request failed".to_owned(), ToString::to_string)
}
