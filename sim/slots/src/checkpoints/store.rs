//! A slot's view of the checkpoint store, with latency, outages and crash points.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::FutureExt as _;
use squall::store::{Bytes, Cell, MemoryStore, Store, StoreError, StoreFuture, Swap};
use squall_types::cluster::SlotId;
use squall_types::cluster::checkpoint_files::TRIAL_KEY;

use super::{Audit, Point};

const LATENCY: Duration = Duration::from_millis(4);
/// The maximum number of checkpoints with files in the store: the retained ones, one that an upgrade has pinned, and
/// one that awaits deletion.
const MAX_CHECKPOINTS: usize = 5;

/// The store as one slot reaches it.
#[derive(Clone)]
pub struct Remote {
    pub audit: Audit,
    pub slot: SlotId,
}

impl Remote {
    /// Delivers a request or an answer.
    async fn travel(&self, point: Option<Point>) -> Result<(), StoreError> {
        tokio::time::sleep(LATENCY).await;
        if self.audit.state().offline.contains(&self.slot.worker) {
            return Err(StoreError::unavailable("the masters are unreachable"));
        }
        match point {
            Some(point) if !self.audit.pass(&self.slot, point).await => Err(StoreError::unavailable("timed out")),
            Some(_) | None => Ok(()),
        }
    }
}

/// Runs a write so that it takes effect even if the caller dies or gives up.
fn detached<'a, T: Send + 'static>(
    write: impl Future<Output = Result<T, StoreError>> + Send + 'static,
) -> StoreFuture<'a, T> {
    Box::pin(async move { tokio::spawn(write).await.expect("a write does not panic") })
}

impl Store for Remote {
    fn get<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Option<Cell>> {
        Box::pin(async move {
            self.travel(None).await?;
            if key == TRIAL_KEY {
                return Ok(self.audit.state().trial.clone());
            }
            self.audit.store.get(key).await
        })
    }

    fn swap<'a>(&'a self, key: &'a str, expected: Option<u64>, value: Bytes) -> StoreFuture<'a, Swap> {
        let (this, key) = (self.clone(), key.to_owned());
        detached(async move {
            this.travel(Some(Point::BeforeSwap)).await?;
            let swap = this.audit.store.swap(&key, expected, value).await?;
            this.travel(Some(Point::AfterSwap)).await.map(|()| swap)
        })
    }

    fn put_file<'a>(&'a self, name: &'a str, data: Bytes) -> StoreFuture<'a, ()> {
        let (this, name) = (self.clone(), name.to_owned());
        detached(async move {
            this.travel(Some(Point::BeforeUpload)).await?;
            this.audit.store.put_file(&name, data).await?;
            this.travel(Some(Point::AfterUpload)).await
        })
    }

    fn get_file<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Option<Bytes>> {
        Box::pin(async move {
            self.travel(Some(Point::Restore)).await?;
            self.audit.store.get_file(name).await
        })
    }

    fn list_files(&self) -> StoreFuture<'_, Vec<String>> {
        Box::pin(async move {
            self.travel(None).await?;
            self.audit.store.list_files().await
        })
    }

    fn delete_files<'a>(&'a self, names: &'a [String]) -> StoreFuture<'a, ()> {
        let (this, names) = (self.clone(), names.to_vec());
        detached(async move {
            let (first, second) = names.split_at(names.len() / 2);
            this.travel(None).await?;
            this.audit.store.delete_files(first).await?;
            this.travel(Some(Point::Deletion)).await?;
            this.audit.store.delete_files(second).await
        })
    }
}

/// Describes the files that should have been deleted, if there are any.
pub fn leftovers(store: &MemoryStore) -> Option<String> {
    let names = store.list_files().now_or_never().and_then(Result::ok).unwrap_or_default();
    let numbers: BTreeSet<_> = names.iter().filter_map(|name| name.split('-').nth(1)).collect();
    (numbers.len() > MAX_CHECKPOINTS).then(|| format!("the store still has files of checkpoints {numbers:?}"))
}
