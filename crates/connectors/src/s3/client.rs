//! The address and credentials of a bucket, and requests to it.

use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;

use object_store::Error;
use object_store::path::Path;
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall::{HealthReporter, ProblemKind, S3Client, S3Store, Secret};

use crate::connector::OptionError;
use crate::outage::{Fault, SLOW, causes, request_kind};

/// The error codes with which a service refuses an access key.
const BAD_KEY: [&str; 4] = ["SignatureDoesNotMatch", "InvalidAccessKeyId", "InvalidToken", "ExpiredToken"];
/// Other error codes and messages whose cause does not go away by waiting.
const BAD_SETUP: [&str; 3] = ["AccessDenied", "AuthorizationHeaderMalformed", "PermanentRedirect"];
const BAD_CONNECTION: [&str; 2] = ["incorrectly configured region", "invalid peer certificate"];

/// The service that holds a bucket, and the credentials for it. Set an access key or `instance_credentials`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Bucket {
    /// The address of an S3-compatible service. The default is Amazon S3.
    #[schemars(extend("x-role" = "connection"))]
    pub endpoint: Option<String>,
    /// The bucket's region. The default is `us-east-1`.
    #[schemars(extend("x-role" = "connection"))]
    pub region: Option<String>,
    /// The ID of the access key.
    #[schemars(extend("x-role" = "connection"))]
    pub access_key_id: Option<Secret>,
    /// The secret of the access key.
    #[schemars(extend("x-role" = "connection"))]
    pub secret_access_key: Option<Secret>,
    /// The session token of a temporary access key.
    #[schemars(extend("x-role" = "connection"))]
    pub session_token: Option<Secret>,
    /// Whether to use the role of the machine or container. This contacts the cloud's metadata service.
    #[serde(default)]
    #[schemars(extend("x-role" = "connection"))]
    pub instance_credentials: bool,
    /// A PEM file of the certificate authorities to trust, instead of the system's.
    #[schemars(extend("x-role" = "connection"))]
    pub ca_file: Option<PathBuf>,
}

impl Bucket {
    /// Converts the options to those of the checkpoint store, which has the same keys and whose client is reused.
    fn settings(&self, url: &str) -> Result<S3Store, String> {
        let mut settings = serde_json::to_value(self).map_err(|error| error.to_string())?;
        if let Some(keys) = settings.as_object_mut() {
            keys.remove("ca_file");
            keys.insert("url".to_owned(), url.into());
        }
        serde_json::from_value(settings).map_err(|error| error.to_string())
    }

    pub(super) fn check(&self, url: &str) -> Result<(), OptionError> {
        if self.ca_file.is_some() && self.endpoint.as_ref().is_some_and(|it| it.starts_with("http://")) {
            return Err(OptionError::new("ca_file", "`ca_file` needs an `endpoint` that starts with https://"));
        }
        self.settings(url).and_then(|settings| settings.validate()).map_err(|message| {
            let key = ["url", "endpoint", "region"].into_iter().find(|key| message.starts_with(&format!("`{key}`")));
            OptionError::new(key.unwrap_or("access_key_id"), message)
        })
    }

    /// Returns the content of `ca_file`.
    fn authorities(&self) -> Result<Option<Vec<u8>>, String> {
        self.ca_file.as_ref().map(|path| crate::tls::pem::read_bundle("ca_file", path)).transpose()
    }
}

/// A connection to the bucket of a valid URL. Clones share their client.
#[derive(Clone)]
pub(super) struct Connection {
    pub url: String,
    pub bucket: Bucket,
    pub health: Option<HealthReporter>,
    client: Arc<Mutex<Option<Arc<S3Client>>>>,
    /// Multipart uploads that have failed and are not aborted yet.
    pub abandoned: Arc<Mutex<Vec<(Path, String)>>>,
}

impl Connection {
    pub(super) fn new(url: &str, bucket: &Bucket) -> Self {
        let (url, bucket) = (url.to_owned(), bucket.clone());
        Self { url, bucket, health: None, client: Arc::default(), abandoned: Arc::default() }
    }

    /// Returns a separate connection that reports slow requests.
    pub(super) fn with_health(&self, health: HealthReporter) -> Self {
        Self { health: Some(health), ..Self::new(&self.url, &self.bucket) }
    }

    /// Returns the part of the URL after the bucket and its slash.
    pub(super) fn key(&self) -> &str {
        self.url.splitn(4, '/').nth(3).unwrap_or_default()
    }

    /// Returns the client, which is replaced when the keys change.
    pub(super) fn client(&self) -> Result<Arc<S3Client>, Fault> {
        let mut current = self.client.lock();
        if let Some(client) = current.as_ref().filter(|client| client.is_current()) {
            return Ok(client.clone());
        }
        let settings = self.bucket.settings(&self.url).map_err(Fault::invalid)?;
        let client = S3Client::new(&settings, self.bucket.authorities().map_err(Fault::invalid)?.as_deref());
        Ok(current.insert(Arc::new(client.map_err(Fault::invalid)?)).clone())
    }

    fn service(&self) -> String {
        self.bucket.endpoint.as_ref().map_or_else(|| "Amazon S3".to_owned(), |endpoint| format!("S3 at {endpoint}"))
    }

    /// Classifies a failed request. An error without a cause in the network is the service's answer.
    fn kind_of(&self, error: &Error) -> ProblemKind {
        let region = self.bucket.region.as_deref().unwrap_or("us-east-1");
        let endpoint = self.bucket.endpoint.clone().unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));
        let Ok(url) = reqwest::Url::parse(&endpoint) else { return ProblemKind::Local };

        for cause in causes(error) {
            if let Some(request) = cause.downcast_ref::<reqwest::Error>() {
                return request_kind(request, &url);
            }
            if cause.is::<std::io::Error>() {
                return ProblemKind::Silent;
            }
        }
        ProblemKind::Refused
    }

    /// Awaits a request, and reports a problem while `client` transfers nothing.
    async fn report_if_stalled<T>(&self, client: &S3Client, request: impl Future<Output = T>) -> T {
        let Some(health) = &self.health else { return request.await };
        let (mut request, mut is_reported) = (pin!(request), false);
        loop {
            let before = client.transferred();
            let answer = tokio::time::timeout(SLOW, &mut request).await.ok();
            if answer.is_none() && client.transferred() == before {
                Fault::silent(format!("{} has not answered for {} s", self.service(), SLOW.as_secs())).report(health);
                is_reported = true;
            } else if std::mem::take(&mut is_reported) {
                health.clear();
            }
            if let Some(answer) = answer {
                return answer;
            }
        }
    }

    /// Awaits a request of `client`, and explains its error.
    pub(super) async fn request<T>(
        &self,
        client: &S3Client,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Fault> {
        self.report_if_stalled(client, request).await.map_err(|error| {
            let kind = self.kind_of(&error);
            let (service, error) = (self.service(), client.explain(&error));
            // The object's name must not decide, so the markup of a code is part of the test.
            let text = error.to_string();
            let has_code = |code: &&str| text.contains(&format!(">{code}<"));
            match BAD_KEY.into_iter().find(has_code) {
                Some(code) => Fault::setup(format!("{service}: authentication failed ({code}); check the access key")),
                None => Fault {
                    is_setup: error.is_permanent()
                        || BAD_SETUP.iter().any(has_code)
                        || BAD_CONNECTION.iter().any(|cause| text.contains(cause)),
                    ..Fault::new(kind, format!("{service}: {text}"))
                },
            }
        })
    }
}

pub(super) fn path(key: &str) -> Result<Path, Fault> {
    Path::parse(key).map_err(|error| Fault::invalid(format!("{key:?} is not a valid key: {error}")))
}
