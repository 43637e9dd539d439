//! Sends the requests of a pipeline that always has small changes, and does nothing else.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use squall_proto::internal::file_operation::Kind;
use squall_proto::internal::store_client::StoreClient;
use squall_proto::internal::{
    AccessFileRequest, AccessRequest, CellOperation, CellSwap, DeleteFiles, FileOperation, FileResult, ListFiles,
    PutFile,
};
use squall_types::cluster::checkpoint_files::HEAD_KEY;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::Status;
use tonic::transport::Channel;

use super::streams::Totals;
use super::timed;

const INTERVAL: Duration = Duration::from_secs(1);
const CLEAN_UP_EVERY: u64 = 8;
static MANIFEST: [u8; 1_500] = [0; 1_500];
static HEAD: [u8; 300] = [0; 300];

/// The coordinator of a simulated pipeline.
pub(super) struct Coordinator {
    pub store: StoreClient<Channel>,
    pub worker: String,
    pub topology: String,
    pub store_id: u64,
    pub totals: Arc<Totals>,
}

impl Coordinator {
    /// Takes checkpoints until it is dropped. The first one begins after `delay`.
    pub(super) async fn run(mut self, delay: Duration) {
        sleep(delay).await;
        while self.generation().await.is_err() {
            self.totals.failures.fetch_add(1, Relaxed);
            sleep(5 * INTERVAL).await;
        }
    }

    async fn generation(&mut self) -> Result<(), Box<Status>> {
        let mut version = self.head(None).await?;
        for number in 1.. {
            let began = Instant::now();
            let name = format!("manifest-{version:012}");
            let written = self.file(Kind::Put(PutFile { name, data: Bytes::from_static(&MANIFEST) })).await?;
            version = self.head(Some(CellSwap { expected: version, value: Bytes::from_static(&HEAD) })).await?;
            self.totals.checkpoints.fetch_add(1, Relaxed);

            if number % CLEAN_UP_EVERY == 0 {
                let mut names = self.file(Kind::List(ListFiles { paged: true, after: String::new() })).await?.names;
                names.truncate(names.len().saturating_sub(2));
                self.file(Kind::Delete(DeleteFiles { names })).await?;
            }
            sleep_until(began + INTERVAL.max(Duration::from_millis(written.least_interval_ms.into()))).await;
        }
        Ok(())
    }

    async fn head(&mut self, swap: Option<CellSwap>) -> Result<u64, Box<Status>> {
        let request = AccessRequest {
            worker: self.worker.clone(),
            topology: self.topology.clone(),
            store_id: self.store_id,
            operation: Some(CellOperation { key: HEAD_KEY.to_owned(), swap }),
        };
        Ok(self.store.access(timed(request)).await?.into_inner().version)
    }

    async fn file(&mut self, kind: Kind) -> Result<FileResult, Box<Status>> {
        let request = AccessFileRequest {
            worker: self.worker.clone(),
            topology: self.topology.clone(),
            store_id: self.store_id,
            operation: Some(FileOperation { kind: Some(kind) }),
            accepts_urls: true,
        };
        Ok(self.store.access_file(timed(request)).await?.into_inner())
    }
}
