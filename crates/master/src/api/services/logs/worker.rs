//! Calls to the log service of one worker.

use std::collections::BTreeMap;
use std::time::Duration;

use squall_control::State;
use squall_proto::internal::slot_logs_client::SlotLogsClient;
use squall_proto::internal::{FindLogs, LogChunk, ReadLogs};
use squall_proto::{Failure, slot, v1};
use squall_types::cluster::{SlotId, TopologyName, WorkerName};
use squall_types::codes;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::{Status, Streaming};

use crate::api::convert;
use crate::api::fault::Fault;
use crate::core::Core;

/// The pause between calls to a worker that is unavailable.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How long one search of a worker's logs may take.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);

/// Slots, each with its worker's endpoint.
pub(super) type Slots = BTreeMap<SlotId, WorkerEndpoint>;

/// Connection details of a worker's daemon.
#[derive(Clone)]
pub(super) struct WorkerEndpoint {
    address: String,
    ticket: Option<String>,
}

impl WorkerEndpoint {
    pub fn of(worker: &WorkerName, state: &State, tickets: &BTreeMap<WorkerName, String>) -> Self {
        Self {
            address: state.worker(worker).map_or_else(String::new, |it| it.registration.address.to_string()),
            ticket: tickets.get(worker).cloned(),
        }
    }
}

/// The reason that a slot's log cannot be read.
pub(super) enum ReadError {
    /// The worker is unavailable. The caller gets this notice, and the other slots are still read.
    Unavailable(String),
    /// Like `Unavailable`, but waiting for the worker does not help.
    Unsupported(String),
    /// The whole request fails, because its pattern is invalid or this master no longer leads.
    Fatal(Box<Status>),
}

impl ReadError {
    pub fn into_response(self, slot: &SlotId) -> Result<v1::LogsResponse, Status> {
        let slot = Some(convert::slot(slot));
        match self {
            Self::Unavailable(notice) | Self::Unsupported(notice) => {
                Ok(v1::LogsResponse { slot, notice, ..Default::default() })
            }
            Self::Fatal(status) => Err(*status),
        }
    }
}

impl From<Fault> for ReadError {
    fn from(fault: Fault) -> Self {
        Self::Fatal(Box::new(fault.into()))
    }
}

/// The positions reached in a slot's two log files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Marks {
    pub stdout: Option<v1::LogMark>,
    pub stderr: Option<v1::LogMark>,
}

impl Marks {
    pub fn of(&mut self, source: v1::LogSource) -> &mut Option<v1::LogMark> {
        if source == v1::LogSource::Stderr { &mut self.stderr } else { &mut self.stdout }
    }
}

/// Builds a request with the worker's ticket. Fails if there is no ticket.
fn with_ticket<T>(worker: &WorkerName, endpoint: &WorkerEndpoint, asked: T) -> Result<tonic::Request<T>, ReadError> {
    let Some(ticket) = endpoint.ticket.as_deref().and_then(|it| it.parse().ok()) else {
        return Err(ReadError::Unavailable(format!("worker {worker} is not connected to the leader")));
    };

    let mut request = tonic::Request::new(asked);
    request.metadata_mut().insert(slot::TICKET, ticket);
    Ok(request)
}

/// Asks a worker which of its slots have log files of a topology.
pub(super) async fn find(
    core: &Core,
    worker: &WorkerName,
    endpoint: WorkerEndpoint,
    topology: &TopologyName,
) -> Result<Slots, ReadError> {
    let request = with_ticket(worker, &endpoint, FindLogs { topology: topology.to_string() })?;

    let mut client = SlotLogsClient::new(core.workers.channel(&endpoint.address));
    let Ok(Ok(found)) = tokio::time::timeout(SEARCH_TIMEOUT, client.find(request)).await else {
        return Err(ReadError::Unavailable(format!("cannot query worker {worker}")));
    };

    let numbers = found.into_inner().numbers.into_iter().filter_map(|number| u16::try_from(number).ok());
    Ok(numbers.map(|number| (SlotId { worker: worker.clone(), number }, endpoint.clone())).collect())
}

/// Calls a worker, and retries for at most `wait` while it is unavailable.
///
/// A busy worker may reconnect late after an election, or receive its new ticket only after the leader has used it. A
/// worker that is dead or has been silent for longer than `wait` is not waited for.
pub(super) async fn retry<T, F: Future<Output = Result<T, ReadError>>>(
    core: &Core,
    worker: &WorkerName,
    mut endpoint: WorkerEndpoint,
    wait: Duration,
    call: impl Fn(WorkerEndpoint) -> F,
) -> Result<T, ReadError> {
    let deadline = Instant::now() + wait;
    loop {
        let notice = match call(endpoint).await {
            Err(ReadError::Unavailable(notice)) if Instant::now() < deadline => notice,
            result => return result,
        };
        tokio::time::sleep(RETRY_INTERVAL).await;

        let view = core.leading()?.view().await?;
        let may_return = view.workers.get(worker).is_some_and(|it| it.status.keeps_executors() && it.silent < wait);
        if !may_return {
            return Err(ReadError::Unavailable(notice));
        }
        endpoint = WorkerEndpoint::of(worker, &core.read(), &view.tickets);
    }
}

/// Opens a slot's output, or only its public log unless the caller `sees_rows`.
pub(super) async fn open_log(
    core: &Core,
    worker: &WorkerName,
    endpoint: WorkerEndpoint,
    asked: ReadLogs,
    sees_rows: bool,
) -> Result<Streaming<LogChunk>, ReadError> {
    let request = with_ticket(worker, &endpoint, asked)?;

    let mut client = SlotLogsClient::new(core.workers.channel(&endpoint.address));
    let response = if sees_rows { client.read(request).await } else { client.read_public(request).await };
    let status = match response {
        Ok(response) => return Ok(response.into_inner()),
        Err(status) => status,
    };

    Err(match Failure::from_status(&status) {
        // Every other worker would refuse the pattern too.
        Some(failure) if failure.code == codes::NO_PATTERN => ReadError::Fatal(Box::new(failure.into())),
        _ if status.code() == tonic::Code::Unimplemented => {
            ReadError::Unsupported(format!("worker {worker} has no logs for this role until it is upgraded"))
        }
        _ => ReadError::Unavailable(format!("cannot query worker {worker}: {}", status.message())),
    })
}

/// Forwards one slot's lines from its worker to the caller.
pub(super) async fn forward(
    slot: &SlotId,
    mut chunks: Streaming<LogChunk>,
    marks: &mut Marks,
    lines: &mpsc::Sender<Result<v1::LogsResponse, Status>>,
) -> Result<(), ReadError> {
    loop {
        match chunks.message().await {
            Ok(Some(chunk)) => {
                let source = if chunk.stderr { v1::LogSource::Stderr } else { v1::LogSource::Stdout };
                let (slot, mark) = (Some(convert::slot(slot)), chunk.mark);
                *marks.of(source) = mark.or(*marks.of(source));
                let notice = String::new();
                let some = v1::LogsResponse { slot, source: source.into(), lines: chunk.lines, notice, mark };
                if lines.send(Ok(some)).await.is_err() {
                    return Ok(());
                }
            }
            Ok(None) => return Ok(()),
            Err(_) => {
                return Err(ReadError::Unavailable(format!("worker {} has stopped or is unreachable", slot.worker)));
            }
        }
    }
}
