//! Copies a backup between a local file and one object in S3.

use std::path::Path;

use squall::S3Store;
use squall::store::StoreError;

use crate::commands::checkpoints::with_own_credentials;
use crate::error::CliError;

/// The flags that locate an S3 service.
#[derive(Clone, clap::Args)]
pub struct BucketArgs {
    /// Address of an S3-compatible service [default: AWS_ENDPOINT_URL, or Amazon S3]
    #[arg(long, value_name = "URL")]
    s3_endpoint: Option<String>,
    /// Region of the bucket [default: AWS_REGION, or us-east-1]
    #[arg(long, value_name = "REGION")]
    s3_region: Option<String>,
    /// For S3: use this machine's role instead of AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY
    #[arg(long)]
    instance_credentials: bool,
}

impl BucketArgs {
    /// Returns the settings with which a cluster uses the bucket at `url`.
    pub fn for_cluster(&self, url: &str) -> Result<squall_proto::v1::BucketSettings, CliError> {
        let Self { s3_endpoint, s3_region, instance_credentials } = self.clone();
        crate::commands::bucket::settings(url, s3_endpoint, s3_region, instance_credentials)
    }

    /// Returns the object that `name` refers to, or `None` if it is a local path.
    pub(super) fn object(&self, name: &Path) -> Result<Option<Object>, CliError> {
        let Some(url) = name.to_str().filter(|name| name.starts_with("s3://")) else { return Ok(None) };
        let key = url.splitn(4, '/').nth(3).filter(|key| !key.is_empty() && !key.ends_with('/'));
        let key = key.ok_or_else(|| StoreError::permanent("the URL of a backup must have the form s3://BUCKET/KEY"))?;

        let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
        let mut settings = S3Store::new(url);
        if let Some(endpoint) = self.s3_endpoint.clone().or_else(|| variable("AWS_ENDPOINT_URL")) {
            settings = settings.endpoint(endpoint);
        }
        if let Some(region) = self.s3_region.clone().or_else(|| variable("AWS_REGION")) {
            settings = settings.region(region);
        }

        let subject = format!("the backup is in {}", url.escape_debug());
        Object::new(&with_own_credentials(settings, self.instance_credentials, &subject)?, url, key).map(Some)
    }
}

pub(super) use client::Object;

#[cfg(feature = "s3")]
mod client {
    use std::fs::File;
    use std::io::{self, Read as _, Write as _};
    use std::path::Path;
    use std::sync::Arc;

    use futures_util::StreamExt as _;
    use object_store::path::Path as Key;
    use object_store::{Error, ObjectStoreExt as _};
    use squall::store::StoreError;
    use squall::{S3Client, S3Store};

    use crate::error::CliError;

    /// S3 allows 10,000 parts, each of at least 5 MiB.
    const MAX_PARTS: u64 = 10_000;
    const MIN_PART_BYTES: u64 = 16 << 20;
    /// The name of the object with which conditional writes are tested.
    const PROBE: &str = ".squall-probe";

    /// The object that holds a backup.
    pub struct Object {
        client: Arc<S3Client>,
        url: String,
        key: Key,
    }

    impl Object {
        pub(super) fn new(settings: &S3Store, url: &str, key: &str) -> Result<Self, CliError> {
            let key = Key::parse(key).map_err(StoreError::permanent)?;
            let client = S3Client::new(settings, None)?.without_overwrites()?;
            Ok(Self { client: Arc::new(client), url: url.to_owned(), key })
        }

        fn failed(&self, what: &'static str, error: &Error) -> CliError {
            let source = match error {
                Error::NotFound { .. } if !error.to_string().contains("NoSuchBucket") => io::ErrorKind::NotFound.into(),
                _ => io::Error::other(self.client.explain(error)),
            };
            CliError::File { what, path: self.url.clone().into(), source }
        }

        /// Fails if the object exists, or if an upload could replace it.
        pub async fn check_target(&self) -> Result<(), CliError> {
            match self.client.bucket.head(&self.key).await {
                Ok(_) => Err(CliError::Exists(self.url.clone().into())),
                Err(Error::NotFound { .. }) => Ok(()),
                // The object may exist, so only the upload's condition protects it.
                Err(Error::PermissionDenied { .. }) => self.require_conditional_writes().await,
                Err(error) => Err(self.failed("write", &error)),
            }
        }

        /// Fails unless the service refuses to replace an object. Some services ignore the condition.
        async fn require_conditional_writes(&self) -> Result<(), CliError> {
            let (folder, _) = self.url.rsplit_once('/').unwrap_or_default();
            let mut key: Vec<_> = self.key.parts().collect();
            key.pop();
            key.push(PROBE.into());
            let probe =
                Self { client: self.client.clone(), url: format!("{folder}/{PROBE}"), key: Key::from_iter(key) };

            // The probe stays, because the key may not delete it. Only the first backup to a folder needs two writes.
            for _ in 0..2 {
                match probe.create(std::iter::once(Ok(PROBE.into()))).await {
                    Ok(()) => {}
                    Err(CliError::Exists(_)) => return Ok(()),
                    Err(error) => return Err(error),
                }
            }

            let cause = format!(
                "cannot tell whether {} exists, because the key may not read it and the service ignores conditional \
                 writes; use a key that may read and list the bucket",
                self.url
            );
            Err(StoreError::permanent(cause).into())
        }

        /// Uploads a file. The object appears only when it is complete, and only if it does not exist by then.
        pub async fn upload(&self, path: &Path) -> Result<(), CliError> {
            let unreadable = |source| CliError::File { what: "read", path: path.to_owned(), source };
            let file = File::open(path).map_err(unreadable)?;
            let bytes = file.metadata().map_err(unreadable)?.len();
            let part_bytes = bytes.div_ceil(MAX_PARTS).max(MIN_PART_BYTES);

            let read_part = |_| {
                let mut part = Vec::new();
                (&file).take(part_bytes).read_to_end(&mut part).map_err(unreadable)?;
                Ok(part)
            };
            self.create((0..bytes.div_ceil(part_bytes)).map(read_part)).await
        }

        /// Creates the object with a multipart upload, whatever its size, so that the probe tests the same request.
        async fn create(&self, parts: impl Iterator<Item = Result<Vec<u8>, CliError>>) -> Result<(), CliError> {
            let upload = self.client.bucket.put_multipart(&self.key).await;
            let mut upload = upload.map_err(|error| self.failed("write", &error))?;

            let sent = async {
                for part in parts {
                    upload.put_part(part?.into()).await.map_err(|error| self.failed("write", &error))?;
                }

                match upload.complete().await {
                    Ok(_) => Ok(()),
                    Err(Error::Precondition { .. }) => Err(CliError::Exists(self.url.clone().into())),
                    Err(error) => Err(self.failed("write", &error)),
                }
            };

            let sent = sent.await;
            if sent.is_err() {
                // Ignore this error, because the first one is the cause.
                let _ = upload.abort().await;
            }
            sent
        }

        /// Downloads the object to a new file.
        pub async fn download(&self, path: &Path) -> Result<(), CliError> {
            let unwritable = |source| CliError::File { what: "write", path: path.to_owned(), source };
            let mut file = crate::file::create(path, true).map_err(unwritable)?;

            let object = self.client.bucket.get(&self.key).await.map_err(|error| self.failed("read", &error))?;
            let mut chunks = object.into_stream();
            while let Some(chunk) = chunks.next().await {
                file.write_all(&chunk.map_err(|error| self.failed("read", &error))?).map_err(unwritable)?;
            }
            Ok(())
        }
    }
}

#[cfg(not(feature = "s3"))]
#[expect(clippy::unused_async, reason = "the functions match those of the real client")]
mod client {
    use std::path::Path;

    use squall::S3Store;
    use squall::store::StoreError;

    use crate::error::CliError;

    /// Never exists, because this build has no S3 client.
    pub enum Object {}

    impl Object {
        pub(super) fn new(_: &S3Store, _: &str, _: &str) -> Result<Self, CliError> {
            Err(StoreError::permanent("this program has no S3 client; build it with the cargo feature `s3`").into())
        }

        pub async fn check_target(&self) -> Result<(), CliError> {
            match *self {}
        }

        pub async fn upload(&self, _: &Path) -> Result<(), CliError> {
            match *self {}
        }

        pub async fn download(&self, _: &Path) -> Result<(), CliError> {
            match *self {}
        }
    }
}
