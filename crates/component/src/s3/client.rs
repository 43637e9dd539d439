//! Builds the S3 client, and turns its errors into messages without secrets.

use std::time::Duration;

use object_store::RetryConfig;
use object_store::aws::{AmazonS3, AmazonS3Builder, AwsAuthorizer};
use object_store::client::{HttpRequestBody, HttpResponse};
use squall_types::codes;

use super::S3Store;
use super::transport::{CONNECT_TIMEOUT, STALL, Transport};
use crate::secret::Secret;
use crate::store::StoreError;

/// The variables through which ECS and EKS point to a container's role.
const ROLE_VARIABLES: [&str; 6] = [
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_ROLE_ARN",
    "AWS_ROLE_SESSION_NAME",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
];
const DEFAULT_REGION: &str = "us-east-1";
const MAX_MESSAGE_CHARS: usize = 600;

/// The resolved key ID, secret and session token.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Keys([Option<String>; 3]);

impl Keys {
    pub(super) fn resolve(settings: &S3Store) -> Result<Self, StoreError> {
        let resolve = |name: &str, secret: &Option<Secret>| {
            let invalid = |cause: &dyn std::fmt::Display| StoreError::permanent(format!("S3 `{name}`: {cause}"));
            match secret.as_ref().map(Secret::resolve).transpose().map_err(|error| invalid(&error))? {
                Some(value) if value.is_empty() || !value.bytes().all(|byte| byte.is_ascii_graphic()) => {
                    Err(invalid(&"the value is empty, or has spaces or characters other than ASCII"))
                }
                value => Ok(value),
            }
        };
        Ok(Self([
            resolve("access_key_id", &settings.access_key_id)?,
            resolve("secret_access_key", &settings.secret_access_key)?,
            resolve("session_token", &settings.session_token)?,
        ]))
    }

    /// Describes an error of the client. A service may quote the request, so the secrets are removed.
    fn cause_of(&self, error: &object_store::Error) -> String {
        let mut text = describe(error);
        for secret in self.0[1..].iter().flatten() {
            text = text.replace(secret, "<hidden>");
        }
        text.chars().map(|char| if char.is_control() { ' ' } else { char }).take(MAX_MESSAGE_CHARS).collect()
    }

    /// Converts an error of the client to one without secrets.
    pub(super) fn explain(&self, url: &str, error: &object_store::Error) -> StoreError {
        let text = self.cause_of(error);
        let is_full = ["QuotaExceeded", "507 Insufficient Storage"].iter().any(|sign| text.contains(sign));
        match error {
            _ if is_full => {
                StoreError::unavailable(format!("{url} is full: {text}")).with_code(codes::CHECKPOINT_STORE_FULL)
            }
            object_store::Error::PermissionDenied { .. } | object_store::Error::Unauthenticated { .. } => {
                StoreError::permanent(format!("permission denied for {url}: {text}"))
            }
            _ if text.contains("NoSuchBucket") => StoreError::permanent(format!("the bucket of {url} does not exist")),
            _ => StoreError::unavailable(format!("cannot use {url}: {text}")),
        }
    }
}

/// Describes an error in words that stay the same from one attempt to the next, so that an outage is logged once.
fn describe(error: &object_store::Error) -> String {
    let mut text = error.to_string();
    // The description of a failed request has its duration and retries. Only the innermost cause is of use.
    let is_request = text.contains("Error performing ") || text.contains("HTTP error: ");
    for cause in std::iter::successors(std::error::Error::source(error), |cause| cause.source()) {
        let cause = cause.to_string();
        if is_request {
            text = cause;
        } else if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    // The rest of an error document identifies the request.
    let end = ["</Code>", "</Message>"].iter().filter_map(|tag| Some(text.find(tag)? + tag.len())).max();
    text.truncate(end.unwrap_or(text.len()));
    text
}

/// A client of a bucket, for the S3 connector.
#[doc(hidden)]
pub struct S3Client {
    /// The bucket.
    pub bucket: AmazonS3,
    transport: Transport,
    settings: S3Store,
    keys: Keys,
}

impl S3Client {
    /// Resolves the keys and builds a client that trusts the PEM bundle `authorities`, if any. Nothing is contacted.
    pub fn new(settings: &S3Store, authorities: Option<&[u8]>) -> Result<Self, StoreError> {
        settings.validate().map_err(StoreError::permanent)?;
        let (keys, transport) = (Keys::resolve(settings)?, transport(settings, authorities)?);
        Ok(Self { bucket: build(settings, &keys, transport.clone())?, transport, settings: settings.clone(), keys })
    }

    /// Makes multipart uploads conditional. One whose object exists then fails to complete, with
    /// [`Precondition`](object_store::Error::Precondition), unless the service ignores the condition.
    pub fn without_overwrites(mut self) -> Result<Self, StoreError> {
        self.transport.protects_objects = true;
        self.bucket = build(&self.settings, &self.keys, self.transport.clone())?;
        Ok(self)
    }

    /// Returns the number of bytes that the client has transferred, which shows whether requests make progress.
    pub fn transferred(&self) -> u64 {
        self.transport.transferred()
    }

    /// Sends a signed `GET` and returns the response, whatever its status. `target` follows the bucket in the URL, and
    /// must be percent-encoded.
    ///
    /// Unlike [`bucket`](Self::bucket), this can name any key, such as one with `//`.
    pub async fn get(&self, target: &str, headers: &[(&str, &str)]) -> Result<HttpResponse, object_store::Error> {
        let failed = |source| object_store::Error::Generic { store: "S3", source };
        let region = self.settings.region.as_deref().unwrap_or(DEFAULT_REGION);
        let endpoint = self.settings.endpoint.clone().unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));
        let (bucket, _) = self.settings.bucket_and_prefix().unwrap_or_default();
        let request = http::Request::get(format!("{}/{bucket}{target}", endpoint.trim_end_matches('/')));
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        let mut request = request.body(HttpRequestBody::empty()).map_err(|error| failed(error.into()))?;
        let credential = self.bucket.credentials().get_credential().await?;
        AwsAuthorizer::new(&credential, "s3", region).try_authorize(&mut request, None)?;
        self.transport.send(request).await.map_err(|error| failed(error.into()))
    }

    /// Returns `false` if the keys have been rotated, or can no longer be read.
    pub fn is_current(&self) -> bool {
        Keys::resolve(&self.settings).is_ok_and(|keys| keys == self.keys)
    }

    /// Converts an error of the client to one without secrets.
    pub fn explain(&self, error: &object_store::Error) -> StoreError {
        self.keys.explain(&self.settings.url, error)
    }

    /// Like [`explain`](Self::explain), but gives only the cause.
    pub fn cause_of(&self, error: &object_store::Error) -> String {
        self.keys.cause_of(error)
    }
}

fn invalid(cause: &dyn std::fmt::Display) -> StoreError {
    StoreError::permanent(format!("invalid S3 settings: {cause}"))
}

/// Builds the HTTP client. The PEM bundle `authorities` replaces the system's, unless instance credentials need those.
pub(super) fn transport(settings: &S3Store, authorities: Option<&[u8]>) -> Result<Transport, StoreError> {
    // This fails only if the program has installed a provider already.
    #[expect(deprecated, reason = "the other provider, aws-lc, is slow to build")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let is_plain = settings.endpoint.as_ref().is_some_and(|endpoint| endpoint.starts_with("http://"));
    let trusted = reqwest::Certificate::from_pem_bundle(authorities.unwrap_or_default()).map_err(|it| invalid(&it))?;
    let builder = reqwest::Client::builder().user_agent("squall").http1_only().connect_timeout(CONNECT_TIMEOUT);
    // An object must arrive as it is stored. The metadata service has no TLS.
    let builder =
        builder.no_gzip().no_brotli().no_zstd().no_deflate().https_only(!is_plain && !settings.instance_credentials);
    let builder = if (is_plain || authorities.is_some()) && !settings.instance_credentials {
        builder.tls_certs_only(trusted)
    } else {
        builder.tls_certs_merge(trusted)
    };
    Ok(Transport::new(builder.build().map_err(|error| invalid(&error))?, STALL))
}

/// Builds a client. It never falls back to instance credentials.
pub(super) fn build(settings: &S3Store, keys: &Keys, transport: Transport) -> Result<AmazonS3, StoreError> {
    // Callers retry for ever and report the cause meanwhile, so the client gives up early.
    let retry = RetryConfig { max_retries: 2, retry_timeout: Duration::from_secs(10), ..RetryConfig::default() };
    let (bucket, _) = settings.bucket_and_prefix().unwrap_or_default();
    let builder = AmazonS3Builder::new().with_bucket_name(bucket).with_http_connector(transport).with_retry(retry);
    // Some services lack `DeleteObjects`, and it reports a missing permission inside a successful response.
    let mut builder = builder.with_disable_bulk_delete(true);
    if let Some(endpoint) = &settings.endpoint {
        reqwest::Url::parse(endpoint).map_err(|error| invalid(&format_args!("`endpoint`: {error}")))?;
        builder = builder.with_endpoint(endpoint);
    }
    if let Some(region) = &settings.region {
        builder = builder.with_region(region);
    }
    match &keys.0 {
        [Some(id), Some(secret), token] => {
            builder = builder.with_access_key_id(id).with_secret_access_key(secret);
            builder = token.iter().fold(builder, AmazonS3Builder::with_token);
        }
        _ if settings.instance_credentials => {
            for name in ROLE_VARIABLES {
                if let (Ok(key), Ok(value)) = (name.to_ascii_lowercase().parse(), std::env::var(name)) {
                    builder = builder.with_config(key, value);
                }
            }
        }
        _ => return Err(invalid(&"there are no credentials")),
    }
    builder.build().map_err(|error| invalid(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(secret: &str) -> S3Store {
        let store = S3Store::new("s3://bucket/a").endpoint("http://127.0.0.1:1");
        store.access_key(Secret::literal("id"), Secret::literal(secret)).session_token(Secret::literal("t0ken"))
    }

    #[test]
    fn a_message_has_no_secrets_or_control_characters() {
        let keys = Keys::resolve(&settings("hunter2")).unwrap();
        let source = "x-amz-security-token:t0ken\n\u{1b}[2Jhunter2 QuotaExceeded".into();
        let error = keys.explain("s3://bucket/a", &object_store::Error::Generic { store: "S3", source });
        assert!(error.to_string().ends_with("token:<hidden>  [2J<hidden> QuotaExceeded"), "{error}");
        assert_eq!((error.code(), error.is_permanent()), (codes::CHECKPOINT_STORE_FULL, false));
    }

    #[tokio::test]
    async fn a_failed_request_is_described_by_its_cause_alone() {
        use object_store::ObjectStoreExt as _;

        // The socket reserves a port, and refuses connections because it does not listen.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let settings = settings("hunter2").endpoint(format!("http://{}", socket.local_addr().unwrap()));
        let client = S3Client::new(&settings, None).unwrap();
        let text = describe(&client.bucket.get(&"a".into()).await.unwrap_err());
        assert!(text.starts_with("Connection refused"), "{text}");
    }

    #[test]
    fn a_message_has_no_request_id() {
        let source = "<Error><Code>SlowDown</Code><Message>Wait</Message><RequestId>7</RequestId></Error>".into();
        let text = describe(&object_store::Error::Generic { store: "S3", source });
        assert!(text.ends_with("<Code>SlowDown</Code><Message>Wait</Message>"), "{text}");
    }

    #[test]
    fn a_key_that_cannot_be_sent_is_refused() {
        for secret in ["", "hunter2 ", "hunter2\n", "\u{feff}hunter2"] {
            let error = Keys::resolve(&settings(secret)).err().unwrap().to_string();
            assert!(error.contains("`secret_access_key`") && !error.contains("hunter2"), "{error}");
        }
    }
}
