//! Moves the bytes of large checkpoint files between slots and the cluster's bucket.
//!
//! The worker has no credentials. The leader signs a URL for each request.

use std::time::Duration;

use squall_daemon::s3::{S3Error, within};
use squall_proto::internal::file_operation::Kind;
use squall_proto::internal::store_client::StoreClient;
use squall_proto::internal::{FileResult, PutFile, SignedUrls, UploadRequest};
use squall_types::cluster::checkpoint_files::{MIN_BUCKET_BYTES, transfer_time};

use super::{AccessError, CELL_TIMEOUT, Cells, Scope};

/// The time allowed for a request to the bucket, besides the transfer of a large file.
const BUCKET_TIMEOUT: Duration = Duration::from_secs(12);
/// A bucket may be further away than the masters.
const SLOWER: u32 = 4;

impl Cells {
    /// Writes a file to the bucket if it belongs there, and otherwise to the masters.
    pub(super) async fn put_file(&self, scope: &Scope, file: PutFile) -> Result<FileResult, AccessError> {
        if file.data.len() >= MIN_BUCKET_BYTES
            && let Some(written) = self.upload(scope, &file).await?
        {
            return Ok(written);
        }
        self.forward_file(scope, Some(Kind::Put(file)), false).await
    }

    /// Returns `None` if the file must go to the masters.
    async fn upload(&self, scope: &Scope, file: &PutFile) -> Result<Option<FileResult>, AccessError> {
        let mut request = UploadRequest {
            worker: self.worker.to_string(),
            topology: scope.topology.to_string(),
            store_id: scope.store_id,
            name: file.name.clone(),
            bytes: file.data.len() as u64,
            bucket_id: 0,
        };

        let begin = |channel, request| async move { StoreClient::new(channel).begin_upload(request).await };
        let grant = self.ask_masters(request.clone(), CELL_TIMEOUT, begin).await?;
        let Some((signed, url)) = grant.signed.as_ref().and_then(|it| Some((it, it.urls.first()?))) else {
            return Ok(None);
        };

        let limit = BUCKET_TIMEOUT + SLOWER * transfer_time(file.data.len());
        let written = within(limit, self.s3.put(url.clone(), file.data.clone())).await;
        written.map_err(|error| self.bucket_error("write to", signed, &error))?;

        request.bucket_id = grant.bucket_id;
        let end = |channel, request| async move { StoreClient::new(channel).end_upload(request).await };
        Ok(self.ask_masters(request, CELL_TIMEOUT, end).await?.written)
    }

    /// Reads a file, or a range of it, from the masters or the bucket.
    pub(super) async fn get_file(&self, scope: &Scope, read: Kind) -> Result<FileResult, AccessError> {
        let mut result = self.forward_file(scope, Some(read.clone()), true).await?;
        let Some(signed) = result.signed.take() else { return Ok(result) };

        let range = read.read().and_then(|(_, range)| range);
        for url in &signed.urls {
            let data = within(BUCKET_TIMEOUT, self.s3.get(url.clone(), range.clone())).await;
            result.data = data.map_err(|error| self.bucket_error("read from", &signed, &error))?;
            if result.data.is_some() {
                return Ok(result);
            }
        }

        // Another master may have the file. Only the leader can tell that it is lost.
        self.forward_file(scope, Some(read), false).await
    }

    fn bucket_error(&self, action: &str, signed: &SignedUrls, error: &S3Error) -> AccessError {
        AccessError::Bucket(format!("worker {} cannot {action} the bucket {}: {error}", self.worker, signed.bucket))
    }
}
