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

    use futures_util::StreamExt as _;
    use object_store::{Error, MultipartUpload, ObjectStoreExt as _};
    use squall::store::StoreError;
    use squall::{S3Client, S3Store};

    use crate::error::CliError;

    /// S3 allows 10,000 parts, each of at least 5 MiB.
    const MAX_PARTS: u64 = 10_000;
    const MIN_PART_BYTES: u64 = 16 << 20;

    /// The object that holds a backup.
    pub struct Object {
        client: S3Client,
        url: String,
        key: object_store::path::Path,
    }

    impl Object {
        pub(super) fn new(settings: &S3Store, url: &str, key: &str) -> Result<Self, CliError> {
            let key = object_store::path::Path::parse(key).map_err(StoreError::permanent)?;
            Ok(Self { client: S3Client::new(settings, None)?, url: url.to_owned(), key })
        }

        fn failed(&self, what: &'static str, error: &Error) -> CliError {
            let source = match error {
                Error::NotFound { .. } if !error.to_string().contains("NoSuchBucket") => io::ErrorKind::NotFound.into(),
                _ => io::Error::other(self.client.explain(error)),
            };
            CliError::File { what, path: self.url.clone().into(), source }
        }

        /// Fails if the object exists.
        pub async fn require_absent(&self) -> Result<(), CliError> {
            match self.client.bucket.head(&self.key).await {
                Ok(_) => Err(CliError::Exists(self.url.clone().into())),
                // A key that may only write cannot tell.
                Err(Error::NotFound { .. } | Error::PermissionDenied { .. }) => Ok(()),
                Err(error) => Err(self.failed("write", &error)),
            }
        }

        /// Uploads a file. The object appears only when it is complete.
        pub async fn upload(&self, path: &Path) -> Result<(), CliError> {
            let upload = self.client.bucket.put_multipart(&self.key).await;
            let mut upload = upload.map_err(|error| self.failed("write", &error))?;

            let sent = self.send(path, &mut *upload).await;
            if sent.is_err() {
                // Ignore this error, because the first one is the cause.
                let _ = upload.abort().await;
            }
            sent
        }

        async fn send(&self, path: &Path, upload: &mut dyn MultipartUpload) -> Result<(), CliError> {
            let unreadable = |source| CliError::File { what: "read", path: path.to_owned(), source };
            let file = File::open(path).map_err(unreadable)?;
            let part_bytes = file.metadata().map_err(unreadable)?.len().div_ceil(MAX_PARTS).max(MIN_PART_BYTES);

            loop {
                let mut part = Vec::new();
                if (&file).take(part_bytes).read_to_end(&mut part).map_err(unreadable)? == 0 {
                    return upload.complete().await.map(drop).map_err(|error| self.failed("write", &error));
                }
                upload.put_part(part.into()).await.map_err(|error| self.failed("write", &error))?;
            }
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

        pub async fn require_absent(&self) -> Result<(), CliError> {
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
