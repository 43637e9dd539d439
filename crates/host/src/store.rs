//! Implements [`Store`] for a slot by relaying operations over the worker's stream.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use squall_component::store::{Cell, MAX_CELL_BYTES, Store, StoreError, StoreFuture, Swap};
use squall_proto::files::{self, Listing};
use squall_proto::internal::cell_response::Outcome;
use squall_proto::internal::file_operation::Kind;
use squall_proto::internal::{
    CellOperation, CellRequest, CellResponse, CellResult, CellSwap, FileOperation, FileRange, FileResult, FromSlot,
    PutFile, from_slot,
};
use squall_proto::slot;
use squall_types::Code;
use squall_types::cluster::checkpoint_files::transfer_time;
use tokio::sync::{Semaphore, mpsc, oneshot};

/// The timeout of an operation. A worker answers sooner, but it drops responses if the slot is not reading them.
const TIMEOUT: Duration = Duration::from_secs(25);
/// A worker takes at most this multiple of a file's transfer time, even if it tries the bucket and two masters.
const TRANSFERS: u32 = 6;
/// The number of large files that a slot sends at once. It bounds the memory that the slot takes on a master.
const LARGE_WRITES: usize = 3;

/// An operation and the channel for its outcome. Dropping it fails the operation.
pub(super) struct Call {
    /// The request. Its ID is assigned when it is sent.
    request: CellRequest,
    reply: oneshot::Sender<Outcome>,
}

/// Matches the worker's responses with the calls of components.
pub(super) struct Relay {
    calls: (mpsc::Sender<Call>, mpsc::Receiver<Call>),
    pending: BTreeMap<u64, oneshot::Sender<Outcome>>,
    last_id: u64,
}

impl Relay {
    pub(super) fn new() -> Self {
        Self { calls: mpsc::channel(slot::MAX_CELL_REQUESTS), pending: BTreeMap::new(), last_id: 0 }
    }

    /// Returns the store that components use.
    pub(super) fn store(&self) -> Arc<dyn Store> {
        Arc::new(WorkerStore {
            calls: self.calls.0.clone(),
            early_interval_ms: AtomicU32::new(0),
            least_interval_ms: AtomicU32::new(0),
            takes_large_files: AtomicBool::new(false),
            large_writes: Semaphore::new(LARGE_WRITES),
        })
    }

    /// Waits for the next call, or returns `None` at once if too many are in flight. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<Call> {
        self.pending.retain(|_, reply| !reply.is_closed());
        if self.pending.len() < slot::MAX_CELL_REQUESTS { self.calls.1.recv().await } else { None }
    }

    /// Sends a call to the worker, given its stream if it is connected.
    pub(super) fn send(&mut self, call: Call, worker: Option<&mpsc::Sender<FromSlot>>) {
        let Call { request, reply } = call;
        let Some(stream) = worker else { return };

        self.last_id += 1;
        let request = CellRequest { id: self.last_id, ..request };
        if stream.try_send(FromSlot { kind: Some(from_slot::Kind::Cell(request)) }).is_ok() {
            self.pending.insert(self.last_id, reply);
        }
    }

    /// Completes the call that a response belongs to.
    pub(super) fn receive(&mut self, response: CellResponse) {
        if let (Some(reply), Some(outcome)) = (self.pending.remove(&response.id), response.outcome) {
            // Ignore errors, because the caller may have timed out.
            let _ = reply.send(outcome);
        }
    }

    /// Fails the calls in flight, because their stream has ended.
    pub(super) fn disconnect(&mut self) {
        self.pending.clear();
    }
}

struct WorkerStore {
    calls: mpsc::Sender<Call>,
    /// This and the next two are the values in the masters' latest response.
    early_interval_ms: AtomicU32,
    least_interval_ms: AtomicU32,
    takes_large_files: AtomicBool,
    large_writes: Semaphore,
}

impl WorkerStore {
    /// Returns the worker's response, or `None` if the worker is not connected or does not answer.
    async fn send(&self, request: CellRequest) -> Option<Outcome> {
        let limit = TIMEOUT + TRANSFERS * transfer_time(request.file.as_ref().map_or(0, FileOperation::written_bytes));

        let (reply, outcome) = oneshot::channel();
        self.calls.send(Call { request, reply }).await.ok()?;
        tokio::time::timeout(limit, outcome).await.ok()?.ok()
    }

    async fn call(&self, key: &str, swap: Option<CellSwap>) -> Result<CellResult, StoreError> {
        let operation = Some(CellOperation { key: key.to_owned(), swap });
        match self.send(CellRequest { operation, ..CellRequest::default() }).await {
            Some(Outcome::Result(result)) => Ok(result),
            other => Err(failure(other)),
        }
    }

    async fn call_file(&self, kind: Kind) -> Result<FileResult, StoreError> {
        let file = Some(FileOperation { kind: Some(kind) });
        match self.send(CellRequest { file, ..CellRequest::default() }).await {
            Some(Outcome::File(result)) => {
                self.early_interval_ms.store(result.early_interval_ms, Ordering::Relaxed);
                self.least_interval_ms.store(result.least_interval_ms, Ordering::Relaxed);
                self.takes_large_files.store(result.large_files, Ordering::Relaxed);
                Ok(result)
            }
            other => Err(failure(other)),
        }
    }
}

fn failure(outcome: Option<Outcome>) -> StoreError {
    match outcome {
        Some(Outcome::Error(message)) => StoreError::unavailable(message),
        Some(Outcome::FileError(issue)) => {
            let error = StoreError::unavailable(issue.cause);
            let code = u16::try_from(issue.code).map_or(error.code(), Code::new);
            error.with_code(code)
        }
        Some(Outcome::Result(_) | Outcome::File(_)) => {
            StoreError::unavailable("the worker sent an unexpected response")
        }
        None => StoreError::unavailable("cannot reach the masters' store: the worker is not connected"),
    }
}

impl Store for WorkerStore {
    fn early_interval(&self) -> Option<Duration> {
        let millis = self.early_interval_ms.load(Ordering::Relaxed);
        (millis > 0).then(|| Duration::from_millis(millis.into()))
    }

    fn least_interval(&self) -> Duration {
        Duration::from_millis(self.least_interval_ms.load(Ordering::Relaxed).into())
    }

    fn state_folder(&self) -> Option<std::path::PathBuf> {
        std::env::var_os(squall_proto::slot::VARIABLE)
            .map(|slot| std::path::Path::new(&slot).join(squall_proto::slot::STATE))
    }

    fn get<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Option<Cell>> {
        Box::pin(async move {
            let CellResult { version, value } = self.call(key, None).await?;
            Ok((version > 0).then(|| Cell::new(version, value)))
        })
    }

    fn swap<'a>(&'a self, key: &'a str, expected: Option<u64>, value: Bytes) -> StoreFuture<'a, Swap> {
        Box::pin(async move {
            if value.len() > MAX_CELL_BYTES {
                let size = value.len();
                return Err(StoreError::permanent(format!("cell {key:?} has {size} bytes; the limit is 1 MiB")));
            }
            let version = self.call(key, Some(CellSwap { expected: expected.unwrap_or(0), value })).await?.version;
            Ok(if version > 0 { Swap::Stored(version) } else { Swap::Conflict })
        })
    }

    fn put_file<'a>(&'a self, name: &'a str, data: Bytes) -> StoreFuture<'a, ()> {
        Box::pin(async move { self.call_file(Kind::Put(PutFile { name: name.to_owned(), data })).await.map(drop) })
    }

    fn get_file<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Option<Bytes>> {
        Box::pin(async move { Ok(self.call_file(Kind::Get(name.to_owned())).await?.data) })
    }

    fn takes_large_files(&self) -> bool {
        self.takes_large_files.load(Ordering::Relaxed)
    }

    fn put_large_file<'a>(&'a self, name: &'a str, pieces: Vec<Bytes>) -> StoreFuture<'a, ()> {
        Box::pin(async move {
            let _permit = self.large_writes.acquire().await.map_err(StoreError::unavailable)?;
            self.put_file(name, pieces.concat().into()).await
        })
    }

    fn get_range<'a>(&'a self, name: &'a str, range: Range<u64>) -> StoreFuture<'a, Option<Bytes>> {
        Box::pin(async move { Ok(self.call_file(Kind::GetRange(FileRange::new(name, &range))).await?.data) })
    }

    fn list_files(&self) -> StoreFuture<'_, Vec<String>> {
        Box::pin(async move {
            let mut listing = Listing::default();
            while let Some(request) = listing.next_request() {
                listing.add(self.call_file(Kind::List(request)).await?);
            }
            Ok(listing.into_names())
        })
    }

    fn delete_files<'a>(&'a self, names: &'a [String]) -> StoreFuture<'a, ()> {
        Box::pin(async move {
            for request in files::deletions(names) {
                self.call_file(Kind::Delete(request)).await?;
            }
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads a cell through a worker that calls `then` once it has the request.
    async fn get(then: impl FnOnce(&mut Relay)) -> Result<Option<Cell>, StoreError> {
        let (mut relay, (stream, _received)) = (Relay::new(), mpsc::channel(1));
        let store = relay.store();
        let worker = async {
            let call = relay.next().await.unwrap();
            relay.send(call, Some(&stream));
            then(&mut relay);
        };
        tokio::join!(store.get("key"), worker).0
    }

    #[tokio::test]
    async fn a_response_completes_only_its_own_call() {
        let respond = |relay: &mut Relay| {
            for (id, version) in [(9, 2), (1, 7)] {
                let outcome = Some(Outcome::Result(CellResult { version, value: "x".into() }));
                relay.receive(CellResponse { id, outcome });
            }
        };
        assert_eq!(get(respond).await.unwrap(), Some(Cell::new(7, "x".into())));
    }

    #[tokio::test]
    async fn a_lost_worker_fails_the_call() {
        let lost = get(Relay::disconnect).await.unwrap_err();
        assert!(lost.to_string().contains("not connected") && !lost.is_permanent(), "{lost}");
    }
}
