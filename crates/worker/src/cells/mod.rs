//! Forwards the cell and file operations of slots to the masters. While they are down, a local copy answers reads of
//! cells.

mod bucket;
mod copies;
mod secrets;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use squall_daemon::s3::S3;
use squall_daemon::{Peers, chain};
use squall_proto::internal::cell_response::Outcome;
use squall_proto::internal::file_operation::Kind;
use squall_proto::internal::store_client::StoreClient;
use squall_proto::internal::{
    AccessFileRequest, AccessRequest, CellOperation, CellResult, FileOperation, FileResult, SlotIssue,
};
use squall_proto::{Failure, MAX_RESPONSE_BYTES};
use squall_types::cluster::checkpoint_files::{HEAD_KEY, transfer_time};
use squall_types::cluster::{TopologyName, WorkerName};
use squall_types::codes;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use crate::token::TokenFile;
use copies::Copies;

/// The time allowed for a cell operation on one master. The attempts on all masters together may take twice as long.
const CELL_TIMEOUT: Duration = Duration::from_secs(3);
const FILE_TIMEOUT: Duration = Duration::from_secs(5);

/// Identifies the cells that a slot may access.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Scope {
    pub topology: TopologyName,
    /// Distinguishes the topology from earlier ones of the same name.
    pub store_id: u64,
}

/// A client of the masters' store.
pub(crate) struct Cells {
    worker: WorkerName,
    peers: Peers,
    token: TokenFile,
    s3: Arc<dyn S3>,
    /// Addresses in the order in which to try them.
    masters: Mutex<Vec<String>>,
    copies: Arc<Mutex<Copies>>,
    secrets: Mutex<BTreeMap<Scope, secrets::Fetched>>,
}

#[derive(Debug, thiserror::Error)]
enum AccessError {
    #[error("cannot reach the masters' store: {0}")]
    Unavailable(String),
    #[error("the masters' store refused the request: {0}")]
    Refused(String),
    #[error("the masters' store is full: {0}")]
    Full(String),
    #[error("{0}")]
    Bucket(String),
}

impl From<Status> for AccessError {
    fn from(status: Status) -> Self {
        match (status.code(), Failure::from_status(&status)) {
            (_, Some(failure)) if failure.code == codes::CHECKPOINT_STORE_FULL => Self::Full(failure.cause),
            (_, Some(failure)) if failure.code == codes::BUCKET_FAILED => Self::Bucket(failure.cause),
            (Code::Unavailable, Some(failure)) => Self::Unavailable(format!("{}: {}", failure.code, failure.cause)),
            (Code::Cancelled | Code::DeadlineExceeded, _) | (_, None) => Self::Unavailable(status.message().to_owned()),
            (_, Some(failure)) => Self::Refused(format!("{}: {}; {}", failure.code, failure.cause, failure.next_step)),
        }
    }
}

impl Cells {
    /// Creates a client that keeps its copies in `folder`.
    pub(crate) fn new(worker: WorkerName, peers: Peers, token: TokenFile, s3: Arc<dyn S3>, folder: PathBuf) -> Self {
        let copies = Arc::new(Mutex::new(Copies::new(folder)));
        Self { worker, peers, token, s3, masters: Mutex::default(), copies, secrets: Mutex::default() }
    }

    /// Replaces the list of masters.
    pub(crate) fn set_masters(&self, masters: Vec<String>) {
        *self.masters.lock() = masters;
    }

    /// Performs an operation, or returns a message for the slot.
    ///
    /// If no master is available, a read returns the last value that this worker saw, and a swap fails.
    pub(crate) async fn access(&self, scope: Scope, operation: CellOperation) -> Result<CellResult, String> {
        let request = AccessRequest {
            worker: self.worker.to_string(),
            topology: scope.topology.to_string(),
            store_id: scope.store_id,
            operation: Some(operation.clone()),
        };
        let call = |channel, request| async move { StoreClient::new(channel).access(request).await };
        let answer = self.ask_masters(request, CELL_TIMEOUT, call).await;
        // Never answer for the head from the local copy. An outdated list of checkpoints could name deleted files, or
        // hide a commit.
        if operation.key == HEAD_KEY {
            return answer.map_err(|error| error.to_string());
        }
        let copies = self.copies.clone();
        let finished = tokio::task::spawn_blocking(move || with_copy(&copies.lock(), &scope, operation, answer));
        finished.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    }

    /// Performs an operation on checkpoint files.
    pub(crate) async fn access_file(&self, scope: Scope, operation: FileOperation) -> Outcome {
        let result = match operation.kind {
            Some(Kind::Put(file)) => self.put_file(&scope, file).await,
            Some(read @ (Kind::Get(_) | Kind::GetRange(_))) => self.get_file(&scope, read).await,
            kind => self.forward_file(&scope, kind, false).await,
        };

        match result {
            Ok(result) => Outcome::File(result),
            Err(error @ AccessError::Full(_)) => Outcome::FileError(SlotIssue {
                code: codes::CHECKPOINT_STORE_FULL.number().into(),
                cause: error.to_string(),
                next_step: String::new(),
            }),
            Err(error) => Outcome::Error(error.to_string()),
        }
    }

    async fn forward_file(
        &self,
        scope: &Scope,
        kind: Option<Kind>,
        accepts_urls: bool,
    ) -> Result<FileResult, AccessError> {
        let timeout = FILE_TIMEOUT + transfer_time(kind.as_ref().map_or(0, Kind::written_bytes));
        let request = AccessFileRequest {
            worker: self.worker.to_string(),
            topology: scope.topology.to_string(),
            store_id: scope.store_id,
            operation: Some(FileOperation { kind }),
            accepts_urls,
        };

        let call = |channel, request| async move {
            StoreClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES).access_file(request).await
        };
        self.ask_masters(request, timeout, call).await
    }

    /// Deletes the copies of all other scopes.
    pub(crate) fn retain(&self, scopes: &BTreeSet<Scope>) {
        self.secrets.lock().retain(|scope, _| scopes.contains(scope));
        if let Err(error) = self.copies.lock().retain(scopes) {
            tracing::warn!(error = chain(&error), "cannot delete unused copies of cells");
        }
    }

    /// Sends a request to one master after another, until one gives a final answer.
    async fn ask_masters<T: Clone, R, F: Future<Output = Result<Response<R>, Status>>>(
        &self,
        message: T,
        timeout: Duration,
        call: impl Fn(Channel, Request<T>) -> F,
    ) -> Result<R, AccessError> {
        let (masters, deadline) = (self.masters.lock().clone(), Instant::now() + 2 * timeout);
        let mut last = AccessError::Unavailable("no master is known".to_owned());
        for master in masters {
            let mut request = self.token.request(message.clone());
            request.set_timeout(timeout);
            let attempt = call(self.peers.channel(&master), request);
            let Ok(answer) = tokio::time::timeout_at(deadline, attempt).await else {
                return Err(AccessError::Unavailable("no master responded".to_owned()));
            };
            match answer.map_err(AccessError::from) {
                Ok(response) => return Ok(response.into_inner()),
                Err(error @ (AccessError::Refused(_) | AccessError::Full(_) | AccessError::Bucket(_))) => {
                    return Err(error);
                }
                Err(error) => last = error,
            }
            // Later operations try this master last.
            self.masters.lock().sort_by_key(|address| *address == master);
        }
        Err(last)
    }
}

/// Updates the local copy of a cell from the masters' answer. If the masters are unavailable, answers a read from the
/// local copy.
fn with_copy(
    copies: &Copies,
    scope: &Scope,
    CellOperation { key, swap }: CellOperation,
    answer: Result<CellResult, AccessError>,
) -> Result<CellResult, AccessError> {
    let cell = match (&answer, swap) {
        (Err(AccessError::Unavailable(_)), None) => return copies.read(scope, &key).map_or(answer, Ok),
        (Ok(result), None) => result.clone(),
        (Ok(result), Some(swap)) if result.version > 0 => CellResult { version: result.version, value: swap.value },
        (Ok(_) | Err(_), _) => return answer,
    };
    // The masters have the value, so a failure here only leaves the copy stale.
    if let Err(error) = copies.write(scope, &key, &cell) {
        tracing::warn!(error = chain(&error), topology = %scope.topology, "cannot update the local copy of a cell");
    }
    answer
}

#[cfg(test)]
mod tests {
    use squall_proto::internal::CellSwap;

    use super::*;

    fn scope(store_id: u64) -> Scope {
        Scope { topology: "t".parse().unwrap(), store_id }
    }

    fn cell(version: u64, value: &'static str) -> CellResult {
        CellResult { version, value: value.into() }
    }

    fn get() -> CellOperation {
        CellOperation { key: "../a/b".to_owned(), swap: None }
    }

    fn swap(value: &'static str) -> CellOperation {
        CellOperation { swap: Some(CellSwap { expected: 1, value: value.into() }), ..get() }
    }

    fn offline(copies: &Copies, scope: &Scope, operation: CellOperation) -> Option<CellResult> {
        with_copy(copies, scope, operation, Err(AccessError::Unavailable(String::new()))).ok()
    }

    #[test]
    fn the_copy_serves_reads_only_while_masters_are_unavailable() {
        let dir = tempfile::tempdir().unwrap();
        let copies = Copies::new(dir.path().to_owned());
        assert_eq!(offline(&copies, &scope(1), get()), None, "an unknown cell is not reported as absent");
        with_copy(&copies, &scope(1), get(), Ok(cell(0, ""))).unwrap();
        assert_eq!(offline(&copies, &scope(1), get()), Some(cell(0, "")));
        with_copy(&copies, &scope(1), swap("stored"), Ok(cell(5, ""))).unwrap();
        with_copy(&copies, &scope(1), swap("conflict"), Ok(cell(0, ""))).unwrap();
        with_copy(&copies, &scope(1), get(), Ok(cell(4, "delayed"))).unwrap();
        assert_eq!(offline(&copies, &scope(1), swap("offline")), None);
        assert_eq!(offline(&copies, &scope(1), get()), Some(cell(5, "stored")));
        assert_eq!(offline(&copies, &scope(2), get()), None, "a new topology of the same name starts empty");
        assert!(with_copy(&copies, &scope(1), get(), Err(AccessError::Refused(String::new()))).is_err());
    }

    #[test]
    fn corrupt_and_unused_copies_are_not_served() {
        let dir = tempfile::tempdir().unwrap();
        let copies = Copies::new(dir.path().to_owned());
        for store_id in 1..=3 {
            with_copy(&copies, &scope(store_id), get(), Ok(cell(5, "stored"))).unwrap();
        }
        copies.retain(&[scope(1), scope(2)].into()).unwrap();
        let file = std::fs::read_dir(dir.path().join("t.2")).unwrap().next().unwrap().unwrap().path();
        let bytes = std::fs::read(&file).unwrap();
        std::fs::write(&file, &bytes[..bytes.len() - 1]).unwrap();
        let served = [1, 2, 3].map(|store_id| offline(&copies, &scope(store_id), get()).is_some());
        assert_eq!(served, [true, false, false]);
    }
}
