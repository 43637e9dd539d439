//! Notices that an external store does not answer this process.
//!
//! The coordinator only sees that a checkpoint is late. This report names the slot, so that the leader can tell a
//! worker's broken link from an outage of the store.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use squall_types::codes;
use tokio::time::Instant;

use super::External;
use crate::health::Issue;
use crate::store::{Bytes, Cell, Store, StoreError, StoreFuture, Swap};

/// A store is reported once it has answered no request for this long.
const SILENT_AFTER: Duration = Duration::from_secs(5);
/// A request that follows an unanswered one within this time counts as its retry.
const RETRY_GAP: Duration = Duration::from_secs(2);

/// A store that records whether its requests are answered.
pub struct Watched {
    store: Arc<dyn Store>,
    url: String,
    requests: Mutex<Requests>,
}

struct Requests {
    in_flight: usize,
    /// The time of the last answer, or of the first request after a pause if that is later.
    waiting_since: Instant,
    /// The time at which the last request ended, if it got no answer.
    failed_at: Option<Instant>,
}

impl Requests {
    fn is_waiting(&self) -> bool {
        self.in_flight > 0 || self.failed_at.is_some_and(|at| at.elapsed() < RETRY_GAP)
    }
}

/// A request in flight. It is a guard, because a caller may drop the request's future.
struct Request<'a> {
    watched: &'a Watched,
    is_answered: bool,
}

impl Drop for Request<'_> {
    fn drop(&mut self) {
        let mut requests = self.watched.requests();
        requests.in_flight -= 1;
        requests.failed_at = (!self.is_answered).then(Instant::now);
        if self.is_answered {
            requests.waiting_since = Instant::now();
        }
    }
}

impl Watched {
    pub(super) fn new(external: &External) -> Self {
        let requests = Requests { in_flight: 0, waiting_since: Instant::now(), failed_at: None };
        Self { store: external.store.clone(), url: external.url.clone(), requests: Mutex::new(requests) }
    }

    /// Returns an issue while the store is silent.
    pub fn issue(&self) -> Option<Issue> {
        let requests = self.requests();
        let is_silent = requests.is_waiting() && requests.waiting_since.elapsed() >= SILENT_AFTER;

        is_silent.then(|| Issue {
            code: codes::CHECKPOINT_STORE_FAILED,
            cause: format!("the checkpoint store {} does not answer", self.url),
            next_step: "check the store, and the network between it and this worker",
        })
    }

    fn requests(&self) -> MutexGuard<'_, Requests> {
        self.requests.lock()
    }

    fn begin(&self) -> Request<'_> {
        let mut requests = self.requests();
        if !requests.is_waiting() {
            requests.waiting_since = Instant::now();
        }

        requests.in_flight += 1;
        Request { watched: self, is_answered: false }
    }

    fn watch<'a, T: Send + 'a>(&'a self, operation: StoreFuture<'a, T>) -> StoreFuture<'a, T> {
        Box::pin(async move {
            let mut request = self.begin();
            let result = operation.await;

            // A refusal, such as that of a full bucket, is an answer, and would be the same on any worker.
            let is_refusal =
                |error: &StoreError| error.is_permanent() || error.code() != codes::CHECKPOINT_STORE_FAILED;
            request.is_answered = result.as_ref().err().is_none_or(is_refusal);
            drop(request);
            result
        })
    }
}

impl Store for Watched {
    fn get<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Option<Cell>> {
        self.watch(self.store.get(key))
    }

    fn swap<'a>(&'a self, key: &'a str, expected: Option<u64>, value: Bytes) -> StoreFuture<'a, Swap> {
        self.watch(self.store.swap(key, expected, value))
    }

    fn put_file<'a>(&'a self, name: &'a str, data: Bytes) -> StoreFuture<'a, ()> {
        self.watch(self.store.put_file(name, data))
    }

    fn get_file<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Option<Bytes>> {
        self.watch(self.store.get_file(name))
    }

    // A listing or a deletion is not watched, because it can consist of any number of requests.
    fn list_files(&self) -> StoreFuture<'_, Vec<String>> {
        self.store.list_files()
    }

    fn delete_files<'a>(&'a self, names: &'a [String]) -> StoreFuture<'a, ()> {
        self.store.delete_files(names)
    }

    fn checkpoint_size_limit(&self) -> Option<u64> {
        self.store.checkpoint_size_limit()
    }

    fn is_local(&self) -> bool {
        self.store.is_local()
    }

    fn state_folder(&self) -> Option<PathBuf> {
        self.store.state_folder()
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::FutureExt as _;
    use tokio::time::advance;

    use super::*;
    use crate::store::MemoryStore;

    fn watched() -> Watched {
        let store = Arc::new(MemoryStore::default());
        Watched::new(&External { store, url: "s3://b/p".to_owned(), owner: None, take_over: false })
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_hangs_is_reported_until_another_is_answered() {
        let watched = watched();
        advance(SILENT_AFTER * 2).await;

        let mut hung = watched.watch::<()>(Box::pin(pending()));
        assert!((&mut hung).now_or_never().is_none());
        assert_eq!(watched.issue(), None, "an idle store is not silent");

        advance(SILENT_AFTER).await;
        assert_eq!(watched.issue().unwrap().cause, "the checkpoint store s3://b/p does not answer");

        watched.get("key").await.unwrap();
        assert_eq!(watched.issue(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn failures_are_reported_while_they_are_retried_unless_they_are_refusals() {
        let unreachable = StoreError::unavailable("no route");
        let full = unreachable.clone().with_code(codes::CHECKPOINT_STORE_FULL);

        for (error, is_reported) in [(unreachable, true), (full, false), (StoreError::permanent("denied"), false)] {
            let watched = watched();
            for _ in 0..SILENT_AFTER.as_secs() {
                watched.watch::<()>(Box::pin(ready(Err(error.clone())))).await.unwrap_err();
                advance(Duration::from_secs(1)).await;
            }
            assert_eq!(watched.issue().is_some(), is_reported, "{error}");

            advance(RETRY_GAP).await;
            assert_eq!(watched.issue(), None);
        }
    }
}
