//! Writes objects below a prefix.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryFutureExt as _;
use futures_util::future::join_all;
use object_store::multipart::MultipartStore as _;
use object_store::path::Path;
use object_store::{Error, ObjectStore as _, ObjectStoreExt as _};
use squall::{HealthReporter, S3Client, StagingArea, StagingFuture};

use super::client::{Connection, path};
use crate::file::staging;
use crate::object::Target;
use crate::outage::Fault;

/// S3 needs at least 5 MiB, and some services need equal parts. Its 10,000 parts hold far more than a segment can.
const PART_BYTES: usize = 8 << 20;
const CONCURRENT_PARTS: usize = 2;

impl Connection {
    fn object(&self, name: &str) -> Result<Path, Fault> {
        path(&format!("{}{name}", self.key()))
    }

    async fn upload_parts(&self, client: &S3Client, path: &Path, id: &String, content: &Bytes) -> Result<(), Fault> {
        let (mut parts, count) = (Vec::new(), content.len().div_ceil(PART_BYTES));
        while parts.len() < count {
            let mut requests = Vec::new();
            for index in parts.len()..count.min(parts.len() + CONCURRENT_PARTS) {
                let part = content.slice(index * PART_BYTES..content.len().min((index + 1) * PART_BYTES));
                requests.push(self.request(client, client.bucket.put_part(path, id, index, part.into())));
            }
            for part in join_all(requests).await {
                parts.push(part?);
            }
        }
        self.request(client, client.bucket.complete_multipart(path, id, parts)).await.map(drop)
    }

    /// Aborts failed uploads, whose parts are billed. One that cannot be aborted now is kept for the next call.
    async fn abort_abandoned(&self, client: &S3Client) {
        let abandoned = || self.abandoned.lock();
        let uploads = std::mem::take(&mut *abandoned());
        for (path, id) in uploads {
            let abort = async { unless_missing(client.bucket.abort_multipart(&path, &id).await) };
            match self.request(client, abort).await {
                Ok(()) => {}
                Err(fault) if fault.is_setup => tracing::warn!("cannot abort the upload of {path}: {}", fault.message),
                Err(_) => abandoned().push((path, id)),
            }
        }
    }
}

fn unless_missing(result: Result<(), Error>) -> Result<(), Error> {
    if matches!(result, Err(Error::NotFound { .. })) { Ok(()) } else { result }
}

impl Target for Connection {
    fn reporting_to(&self, health: HealthReporter) -> Self {
        self.with_health(health)
    }

    fn location(&self) -> String {
        self.url.clone()
    }

    fn at(&self, location: &str) -> Self {
        let mut other = if location == self.url { self.clone() } else { Self::new(location, &self.bucket) };
        other.health.clone_from(&self.health);
        other
    }

    fn staging_area(&self) -> Arc<dyn StagingArea> {
        Arc::new(StagingPrefix(self.at(&format!("{}{}", self.url, staging::FOLDER))))
    }

    async fn put(&self, name: &str, content: Bytes) -> Result<(), Fault> {
        let (client, path) = (self.client()?, self.object(name)?);
        if content.len() <= PART_BYTES {
            return self.request(&client, client.bucket.put(&path, content.into())).await.map(drop);
        }
        let id = self.request(&client, client.bucket.create_multipart(&path)).await?;
        let uploaded = self.upload_parts(&client, &path, &id, &content).await;
        if uploaded.is_err() {
            self.abandoned.lock().push((path, id));
        }
        self.abort_abandoned(&client).await;
        uploaded
    }

    async fn get(&self, name: &str) -> Result<Bytes, Fault> {
        let (client, path) = (self.client()?, self.object(name)?);
        self.request(&client, async { client.bucket.get(&path).await?.bytes().await }).await
    }

    async fn names(&self, folder: &str) -> Result<Vec<String>, Fault> {
        let (client, path) = (self.client()?, self.object(folder)?);
        let listing = self.request(&client, client.bucket.list_with_delimiter(Some(&path))).await?;
        Ok(listing.objects.iter().filter_map(|object| object.location.filename()).map(str::to_owned).collect())
    }

    async fn delete(&self, name: &str) -> Result<(), Fault> {
        let (client, path) = (self.client()?, self.object(name)?);
        self.request(&client, async { unless_missing(client.bucket.delete(&path).await) }).await
    }
}

struct StagingPrefix(Connection);

fn io_error(fault: Fault) -> io::Error {
    io::Error::other(fault.message)
}

impl StagingArea for StagingPrefix {
    fn location(&self) -> String {
        self.0.location()
    }

    fn put<'a>(&'a self, name: &'a str, content: Bytes) -> StagingFuture<'a, ()> {
        Box::pin(self.0.put(name, content).map_err(io_error))
    }

    fn get<'a>(&'a self, location: &'a str, name: &'a str) -> StagingFuture<'a, Bytes> {
        Box::pin(async move { self.0.at(location).get(name).await.map_err(io_error) })
    }

    fn names(&self) -> StagingFuture<'_, Vec<String>> {
        Box::pin(self.0.names("").map_err(io_error))
    }

    fn delete<'a>(&'a self, name: &'a str) -> StagingFuture<'a, ()> {
        Box::pin(self.0.delete(name).map_err(io_error))
    }
}
