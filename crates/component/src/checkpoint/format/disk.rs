//! Handles the errors of the local files into which runs are downloaded.

use std::sync::Arc;
use std::time::Duration;

use squall_state::{DISK_FULL, Pool, StoredError};

use crate::store::StoreError;

const RETRY_EVERY: Duration = Duration::from_secs(1);

pub(super) fn local_error(error: StoredError) -> StoreError {
    StoreError::permanent(&error).with_code(error.code())
}

/// Repeats a write to the pool's folder until the disk has room. The slot is paused meanwhile.
pub(super) async fn retry_while_full<T, F: Future<Output = Result<T, StoreError>>>(
    pool: &Arc<Pool>,
    write: impl Fn() -> F,
) -> Result<T, StoreError> {
    let mut full_disk = None;
    loop {
        match write().await {
            Err(error) if error.code() == DISK_FULL => {
                full_disk.get_or_insert_with(|| pool.report_full_disk(&error.to_string()));
            }
            result => return result,
        }
        tokio::time::sleep(RETRY_EVERY).await;
    }
}
