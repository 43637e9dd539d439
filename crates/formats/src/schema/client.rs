//! Fetches and registers schemas with the registry's HTTP API.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::time::Duration;

use reqwest::{Certificate, Client, Url, redirect};
use serde::Deserialize;
use squall::{ProblemKind, ServerAddress};

use super::codec::Definition;
use super::frame::SchemaId;
use super::options::{RegistryError, SchemaRegistryOptions};
use crate::FormatError;

/// The time limit for connecting, and for each further piece of an answer.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The limit on a response, and on a schema with its references.
const MAX_BYTES: usize = 8 << 20;
const MAX_REFERENCES: usize = 100;
/// The registry's error code for an unknown schema id. A 404 without it means that the URL is wrong.
const SCHEMA_NOT_FOUND: u32 = 40_403;
/// The error codes for an unknown subject, version or schema.
const NOT_REGISTERED: &[u32] = &[40_401, 40_402, SCHEMA_NOT_FOUND];

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Answer {
    id: Option<u32>,
    /// The answer to a registration may have only the id.
    #[serde(default)]
    schema: String,
    schema_type: Option<String>,
    subject: Option<String>,
    references: Option<Vec<Reference>>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
struct Reference {
    #[serde(default)]
    name: String,
    subject: String,
    version: i32,
}

#[derive(Deserialize)]
struct Refusal {
    error_code: u32,
}

/// The parts of a request besides its path.
#[derive(Clone, Copy)]
struct Request<'a> {
    query: Option<(&'a str, &'a str)>,
    /// The schema to post.
    body: Option<&'a Definition>,
    /// The error codes that mean that there is no answer.
    missing: &'a [u32],
}

const GET: Request<'static> = Request { query: None, body: None, missing: &[SCHEMA_NOT_FOUND] };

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

    pub fn options(&self) -> &SchemaRegistryOptions {
        &self.options
    }

    /// Blocks until the registry answers. Returns `None` if it has no such schema.
    pub fn fetch(&self, id: SchemaId) -> Result<Option<Definition>, RegistryError> {
        self.block_on(async |client| match self.fetch_root(client, id).await? {
            Some(root) => self.with_references(client, id, root).await.map(Some),
            None => Ok(None),
        })
    }

    /// Returns the latest version of the subject. Blocks.
    pub fn latest(&self) -> Result<(u32, Definition), RegistryError> {
        let subject = self.subject()?;
        self.block_on(async |client| {
            let request = Request { missing: NOT_REGISTERED, ..GET };
            let found = self.send(client, &["subjects", subject, "versions", "latest"], request).await?;
            let help = "register a schema, or set `schema_file`";
            let root = found.ok_or_else(|| self.setup(&format!("it has no subject {subject:?}; {help}")))?;
            let id = root.id.ok_or_else(|| self.setup("its answer has no schema id"))?;
            Ok((id, self.with_references(client, SchemaId::Number(id), root).await?))
        })
    }

    /// Returns the id of a schema in the subject, after adding it if it is new. Blocks.
    pub fn register(&self, definition: &Definition) -> Result<u32, RegistryError> {
        let (subject, request) = (self.subject()?, Request { body: Some(definition), missing: NOT_REGISTERED, ..GET });
        self.block_on(async |client| {
            // Looking a schema up needs no permission to write.
            let found = match self.send(client, &["subjects", subject], request).await? {
                None => self.send(client, &["subjects", subject, "versions"], request).await?,
                found => found,
            };
            found.and_then(|it| it.id).ok_or_else(|| self.setup("its answer has no schema id"))
        })
    }

    fn subject(&self) -> Result<&str, RegistryError> {
        self.options.subject.as_deref().ok_or_else(|| self.setup("no `subject` is set"))
    }

    /// Requests are rare, so each has its own runtime and client, and sees the current password and certificates.
    fn block_on<T>(&self, work: impl AsyncFnOnce(&Client) -> Result<T, RegistryError>) -> Result<T, RegistryError> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| RegistryError { is_setup: false, ..self.local(&error.to_string()) })?;
        let result = runtime.block_on(async { work(&self.client()?).await });
        // Dropping the runtime would wait for a name lookup that hangs.
        runtime.shutdown_background();
        result
    }

    /// Fetches a schema by its id. A number is unique only within the schema context that the subject selects.
    async fn fetch_root(&self, client: &Client, id: SchemaId) -> Result<Option<Answer>, RegistryError> {
        if let SchemaId::Guid(_) = id {
            // A registry that predates GUIDs does not know the path.
            let request = Request { missing: &[SCHEMA_NOT_FOUND, 404], ..GET };
            return self.send(client, &["schemas", "guids", &id.to_string()], request).await;
        }

        let (path, subject) = (["schemas", "ids", &id.to_string()], self.options.subject.as_deref());
        let found =
            self.send(client, &path, Request { query: subject.map(|subject| ("subject", subject)), ..GET }).await;
        let is_refused = found.as_ref().map_or_else(|error| error.is_setup, Option::is_none);
        // With another naming strategy, the subject may not exist or be forbidden. A named context has no substitute.
        match subject {
            Some(subject) if is_refused && context(subject).is_none() => self.send(client, &path, GET).await,
            _ => found,
        }
    }

    async fn with_references(&self, client: &Client, id: SchemaId, root: Answer) -> Result<Definition, RegistryError> {
        let prefix = root.subject.iter().chain(&self.options.subject).find_map(|it| context(it)).unwrap_or_default();
        let kind = root.schema_type.unwrap_or_else(|| "AVRO".to_owned());
        let mut fetched = Definition { kind, schema: root.schema, references: Vec::new() };
        let (mut pending, mut seen) = (root.references.unwrap_or_default(), BTreeSet::new());
        while let Some(reference) = pending.pop().filter(|_| fetched.kind != "JSON") {
            if !seen.insert(reference.clone()) {
                continue;
            }
            if seen.len() > MAX_REFERENCES || fetched.bytes() > MAX_BYTES {
                let limits = format!("{MAX_REFERENCES} references or {} MiB", MAX_BYTES >> 20);
                return Err(self.setup(&format!("schema {id} exceeds the limit of {limits}")));
            }
            let Reference { name, subject, version } = reference;
            let subject = if context(&subject).is_some() { subject } else { format!("{prefix}{subject}") };
            // Old messages can refer to a version that has been soft-deleted since.
            let path = ["subjects", &subject, "versions", &version.to_string()];
            let answer = self.send(client, &path, Request { query: Some(("deleted", "true")), ..GET }).await?;
            let answer = answer.ok_or_else(|| self.setup(&format!("it lacks {subject:?}, which schema {id} needs")))?;
            fetched.references.push((name, answer.schema));
            pending.extend(answer.references.unwrap_or_default());
        }
        Ok(fetched)
    }

    fn client(&self) -> Result<Client, RegistryError> {
        // This fails only if the process has already chosen a provider.
        #[expect(deprecated, reason = "the other provider, aws-lc, is slow to build")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let mut builder = Client::builder()
            .user_agent(concat!("squall/", env!("CARGO_PKG_VERSION")))
            // This limit ends first, which tells an unreachable registry from a silent one.
            .connect_timeout(TIMEOUT * 99 / 100)
            .read_timeout(TIMEOUT)
            .redirect(redirect::Policy::none());
        if let Some(path) = &self.options.ca_file {
            let invalid = |cause: &str| self.local(&format!("cannot read ca_file {}: {cause}", path.display()));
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
        builder.build().map_err(|error| self.local(&root_cause(&error)))
    }

    async fn send(
        &self,
        client: &Client,
        path: &[&str],
        request: Request<'_>,
    ) -> Result<Option<Answer>, RegistryError> {
        let Request { query, body: posted, missing } = request;
        let mut url = self.url.clone();
        url.path_segments_mut().map_err(|()| self.setup("invalid URL"))?.pop_if_empty().extend(path);
        if let Some((name, value)) = query {
            url.query_pairs_mut().append_pair(name, value);
        }
        let mut request = match posted {
            Some(Definition { kind, schema, .. }) => client
                .post(url)
                .header(reqwest::header::CONTENT_TYPE, "application/vnd.schemaregistry.v1+json")
                .body(serde_json::json!({ "schemaType": kind, "schema": schema }).to_string()),
            None => client.get(url),
        };
        if let Some(user) = &self.options.username {
            let password = self.options.password.as_ref().map(squall::Secret::resolve).transpose();
            request = request.basic_auth(user, password.map_err(|error| self.local(&error.to_string()))?);
        }
        let failed = |error: reqwest::Error| {
            let described = match root_cause(&error) {
                _ if error.is_timeout() => self.outage(&format!("no answer within {} seconds", TIMEOUT.as_secs())),
                cause if cause.contains("invalid peer certificate") => self.setup(&format!("{cause}; check `ca_file`")),
                cause => self.outage(&cause),
            };
            RegistryError { kind: self.kind_of(&error), ..described }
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
            200 => {
                let answer = serde_json::from_slice::<Answer>(&body).ok();
                let answer = answer.filter(|answer| posted.is_some() || !answer.schema.is_empty());
                answer.map(Some).ok_or_else(|| self.setup("its answer is not a schema"))
            }
            404 if error_code().is_some_and(|code| missing.contains(&code)) => Ok(None),
            409 if posted.is_some() => Err(self.setup(
                "the schema is incompatible with an earlier version of the subject; restore the columns' types, or set \
                 `schema_file` or another `subject`",
            )),
            422 if posted.is_some() => Err(self.setup("it refuses the schema, or is read-only; check `schema_file`")),
            401 | 403 => Err(self.setup(&format!("it answered {status}; check `username` and `password`"))),
            408 | 425 | 429 | 500.. => Err(self.outage(&format!("it answered {status}"))),
            _ => Err(self.setup(&format!("it answered {status} for /{}; check `url`", path.join("/").escape_debug()))),
        }
    }

    fn outage(&self, cause: &str) -> RegistryError {
        let message = format!("cannot use the schema registry {}: {cause}", self.url.origin().ascii_serialization());
        RegistryError { message, is_setup: false, kind: ProblemKind::Refused }
    }

    fn local(&self, cause: &str) -> RegistryError {
        RegistryError { kind: ProblemKind::Local, ..self.setup(cause) }
    }

    /// Classifies a request that has no complete response.
    fn kind_of(&self, error: &reqwest::Error) -> ProblemKind {
        let mut causes = std::iter::successors(std::error::Error::source(error), |cause| cause.source());
        let outer = causes.find_map(|cause| cause.downcast_ref::<io::Error>());
        // The TLS client wraps one I/O error in another.
        let inner = outer.and_then(|outer| outer.get_ref()?.downcast_ref::<io::Error>());

        match inner.or(outer).map(io::Error::kind) {
            Some(ErrorKind::InvalidData) => ProblemKind::Refused,
            Some(ErrorKind::ConnectionReset | ErrorKind::UnexpectedEof) => ProblemKind::Silent,
            _ if error.is_connect() => {
                let port = self.url.port_or_known_default().unwrap_or_default();
                let address = ServerAddress::new(self.url.host_str().unwrap_or_default(), port);
                address.map_or(ProblemKind::Silent, ProblemKind::Unreachable)
            }
            _ => ProblemKind::Silent,
        }
    }

    pub fn setup(&self, cause: &str) -> RegistryError {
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
