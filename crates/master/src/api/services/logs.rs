//! Streams a topology's logs from its workers to the caller, buffering only while the caller is slow.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt as _};
use squall_control::{Deployed, StandbyVersion, State};
use squall_proto::internal::slot_logs_client::SlotLogsClient;
use squall_proto::internal::{FindLogs, LogChunk, ReadLogs};
use squall_proto::{Failure, slot, v1};
use squall_types::cluster::{SlotId, TopologyName, WorkerName};
use squall_types::{ComponentId, codes};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tonic::{Status, Streaming};

use super::read;
use crate::api::convert;
use crate::api::fault::{Answer, Fault};
use crate::core::Core;

/// The capacity of the queue to a slow caller.
const QUEUE: usize = 16;
/// The interval at which the topology's slots are checked while following.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a request waits for a worker that may be reconnecting.
const RECONNECT_WAIT: Duration = Duration::from_secs(10);
/// The pause between calls to such a worker.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How long one search of a worker's logs may take.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);
/// The most slots that are read at once.
const MAX_SLOTS: usize = 512;
/// The most components that a request may name.
const MAX_COMPONENTS: usize = 256;

pub(crate) type Lines = Pin<Box<dyn Stream<Item = Result<v1::LogsResponse, Status>> + Send>>;

/// Returns the log lines that a request selects.
pub(crate) async fn lines(core: &Arc<Core>, request: v1::LogsRequest) -> Answer<Lines> {
    let name: TopologyName = read::parsed("name", &request.name)?;
    if request.components.len() > MAX_COMPONENTS {
        return Err(Fault::field("components", format!("at most {MAX_COMPONENTS} components may be listed")));
    }
    core.barrier().await?;
    {
        let state = core.read();
        let topology = state.topology(&name).ok_or_else(|| Fault::from(state.unknown_topology(&name)))?;
        let checked = topology.shape().checked();
        for component in &request.components {
            if !checked.components().iter().any(|it| it.id.as_str() == component) {
                let cause = format!("components: {name} has no component {component}");
                let next_step = format!("squall describe {name} lists the components");
                return Err(Fault::new(tonic::Code::InvalidArgument, codes::BAD_REQUEST, cause, next_step));
            }
        }
    }
    let (lines, receiver) = mpsc::channel(QUEUE);
    let reading = LogReader {
        core: core.clone(),
        name,
        positions: positions(&request),
        request,
        lines,
        readers: JoinSet::new(),
        open: BTreeSet::new(),
    };
    // The reader is part of the response stream, so it is dropped when the caller disconnects.
    let read = futures_util::stream::once(reading.run())
        .filter_map(|ended| async move { ended.err().map(|fault| Err(fault.into())) });
    let receiver = tokio_stream::wrappers::ReceiverStream::new(receiver);
    Ok(Box::pin(futures_util::stream::select(receiver, read)))
}

/// Slots, each with its worker's endpoint.
type Slots = BTreeMap<SlotId, WorkerEndpoint>;

struct LogReader {
    core: Arc<Core>,
    name: TopologyName,
    request: v1::LogsRequest,
    lines: mpsc::Sender<Result<v1::LogsResponse, Status>>,
    readers: JoinSet<(SlotId, Marks)>,
    /// The slots that have a task in `readers`.
    open: BTreeSet<SlotId>,
    /// The positions reached by earlier readers, so that no line is sent twice.
    positions: BTreeMap<SlotId, Marks>,
}

impl LogReader {
    async fn run(mut self) -> Answer<()> {
        let mut searches = self.search_workers().await?;
        if self.request.follow {
            return self.follow(searches).await;
        }

        self.start_readers(self.slots().await?, false);
        while let Some(search) = searches.join_next().await {
            self.start_readers(search.unwrap_or_default(), false);
        }

        while self.readers.join_next().await.is_some() {}
        Ok(())
    }

    /// Follows the topology's current slots until it is removed, and reads each slot that a search finds once.
    async fn follow(mut self, mut searches: JoinSet<Slots>) -> Answer<()> {
        loop {
            let is_gone = self.core.read().topology(&self.name).is_none();
            self.start_readers(self.slots().await?, true);

            let until = tokio::time::sleep(CHECK_INTERVAL);
            tokio::pin!(until);
            loop {
                tokio::select! {
                    // By now, the processes of a removed topology have had time to write their last lines.
                    () = &mut until => if is_gone { return Ok(()) } else { break },
                    () = self.lines.closed() => return Ok(()),
                    Some(search) = searches.join_next() => {
                        // Current slots come first, because a single read would also send their unfinished last line.
                        self.start_readers(self.slots().await?, true);
                        self.start_readers(search.unwrap_or_default(), false);
                    }
                    Some(ended) = self.readers.join_next() => {
                        if let Ok((slot, marks)) = ended {
                            self.open.remove(&slot);
                            self.positions.insert(slot, marks);
                        }
                    }
                }
            }
        }
    }

    /// Starts to read each of the slots that is not open yet.
    fn start_readers(&mut self, slots: Slots, follow: bool) {
        // A followed log needs no retries, because `follow` reopens it.
        let wait = if follow { Duration::ZERO } else { RECONNECT_WAIT };

        for (slot, endpoint) in slots {
            if self.open.len() >= MAX_SLOTS || !self.open.insert(slot.clone()) {
                continue;
            }

            let asked = ReadLogs { follow, ..read_request(&self.request, &slot, self.positions.get(&slot)) };
            let core = self.core.clone();
            let lines = self.lines.clone();
            self.readers.spawn(async move {
                let mut marks = Marks { stdout: asked.stdout_after, stderr: asked.stderr_after };
                let open = |endpoint| open_log(&core, &slot.worker, endpoint, asked.clone());
                let ended = match retry(&core, &slot.worker, endpoint, wait, open).await {
                    Ok(chunks) => forward(&slot, chunks, &mut marks, &lines).await,
                    Err(error) => Err(error),
                };

                if let Err(error) = ended {
                    let _ = lines.send(error.into_response(&slot)).await;
                }
                (slot, marks)
            });
        }
    }

    /// Searches each worker for slots that still have logs of the topology, such as those of a rolled-back version.
    ///
    /// The components that ran in these slots are unknown. A request for specific components therefore skips them,
    /// unless the topology has finished.
    async fn search_workers(&self) -> Answer<JoinSet<Slots>> {
        let mut searches = JoinSet::new();
        let is_finished = self.core.read().topology(&self.name).is_some_and(Deployed::is_finished);
        if !self.request.components.is_empty() && !is_finished {
            return Ok(searches);
        }

        let view = self.core.leading()?.view().await?;
        for worker in view.workers.into_keys() {
            let endpoint = WorkerEndpoint::of(&worker, &self.core.read(), &view.tickets);
            let core = self.core.clone();
            let name = self.name.clone();
            let lines = self.lines.clone();
            searches.spawn(async move {
                let search = |endpoint| find(&core, &worker, endpoint, &name);
                match retry(&core, &worker, endpoint, RECONNECT_WAIT, search).await {
                    Ok(slots) => return slots,
                    // The worker may never have run the topology. If it has a current slot, that reader reports it.
                    Err(ReadError::Unavailable(cause)) => tracing::debug!(%name, "cannot search for logs: {cause}"),
                    Err(ReadError::Fatal(status)) => _ = lines.send(Err(*status)).await,
                }
                Slots::new()
            });
        }
        Ok(searches)
    }

    /// Returns the selected slots of the topology.
    async fn slots(&self) -> Answer<Slots> {
        let tickets = self.core.leading()?.view().await?.tickets;
        let state = self.core.read();
        // The topology may have been removed while it was followed.
        let Some(topology) = state.topology(&self.name) else { return Ok(BTreeMap::new()) };
        // Include the standby version, whose logs matter most while it fails to start.
        let standby = state.standby(&self.name).map(StandbyVersion::other);
        let wanted = [topology].into_iter().chain(standby).flat_map(|it| selected_slots(it, &self.request.components));
        Ok(wanted.map(|slot| (slot.clone(), WorkerEndpoint::of(&slot.worker, &state, &tickets))).collect())
    }
}

/// Returns the slots that run any of these components, or all slots if none is named.
fn selected_slots<'a>(topology: &'a Deployed, components: &[String]) -> BTreeSet<&'a SlotId> {
    let checked = topology.shape().checked();
    let named = |id: &ComponentId| components.is_empty() || components.iter().any(|it| it == id.as_str());
    let places = topology.assignment().into_iter().flat_map(|assignment| &assignment.places);
    places
        .filter(|(executor, _)| {
            checked.component_of(executor.first).is_some_and(|index| named(&checked.component(index).id))
        })
        .map(|(_, slot)| slot)
        .collect()
}

/// Connection details of a worker's daemon.
#[derive(Clone)]
struct WorkerEndpoint {
    address: String,
    ticket: Option<String>,
}

impl WorkerEndpoint {
    fn of(worker: &WorkerName, state: &State, tickets: &BTreeMap<WorkerName, String>) -> Self {
        Self {
            address: state.worker(worker).map_or_else(String::new, |it| it.registration.address.to_string()),
            ticket: tickets.get(worker).cloned(),
        }
    }
}

/// The reason that a slot's log cannot be read.
enum ReadError {
    /// The worker is unavailable. The caller gets this notice, and the other slots are still read.
    Unavailable(String),
    /// The whole request fails, because its pattern is invalid or this master no longer leads.
    Fatal(Box<Status>),
}

impl ReadError {
    fn into_response(self, slot: &SlotId) -> Result<v1::LogsResponse, Status> {
        let slot = Some(convert::slot(slot));
        match self {
            Self::Unavailable(notice) => Ok(v1::LogsResponse { slot, notice, ..Default::default() }),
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
struct Marks {
    stdout: Option<v1::LogMark>,
    stderr: Option<v1::LogMark>,
}

impl Marks {
    fn of(&mut self, source: v1::LogSource) -> &mut Option<v1::LogMark> {
        if source == v1::LogSource::Stderr { &mut self.stderr } else { &mut self.stdout }
    }
}

/// Returns the positions that the caller reached in an earlier stream.
fn positions(request: &v1::LogsRequest) -> BTreeMap<SlotId, Marks> {
    let mut positions = BTreeMap::<_, Marks>::new();
    for place in &request.after {
        let slot = place
            .slot
            .as_ref()
            .and_then(|it| Some(SlotId { worker: it.worker.parse().ok()?, number: u16::try_from(it.number).ok()? }));
        if let Some(slot) = slot {
            *positions.entry(slot).or_default().of(place.source()) = place.mark;
        }
    }
    positions
}

fn read_request(request: &v1::LogsRequest, slot: &SlotId, positions: Option<&Marks>) -> ReadLogs {
    ReadLogs {
        stdout_after: positions.and_then(|marks| marks.stdout),
        stderr_after: positions.and_then(|marks| marks.stderr),
        number: slot.number.into(),
        topology: request.name.clone(),
        follow: request.follow,
        grep: request.grep.clone(),
        since_ms: request.since_ms,
        // `tail` applies only to files without a resume position, from which nothing has been sent yet.
        tail: request.tail,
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
async fn find(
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
async fn retry<T, F: Future<Output = Result<T, ReadError>>>(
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

async fn open_log(
    core: &Core,
    worker: &WorkerName,
    endpoint: WorkerEndpoint,
    asked: ReadLogs,
) -> Result<Streaming<LogChunk>, ReadError> {
    let request = with_ticket(worker, &endpoint, asked)?;

    let mut client = SlotLogsClient::new(core.workers.channel(&endpoint.address));
    let status = match client.read(request).await {
        Ok(response) => return Ok(response.into_inner()),
        Err(status) => status,
    };

    Err(match Failure::from_status(&status) {
        // Every other worker would refuse the pattern too.
        Some(failure) if failure.code == codes::NO_PATTERN => ReadError::Fatal(Box::new(failure.into())),
        _ => ReadError::Unavailable(format!("cannot query worker {worker}: {}", status.message())),
    })
}

/// Forwards one slot's lines from its worker to the caller.
async fn forward(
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{History, slot, topology};

    #[test]
    fn components_select_the_slots_that_run_them() {
        let mut history = History::new(1);
        (1..=2).for_each(|number| history.registers(&format!("w{number}"), 1, &format!("w{number}:7500")));
        history.submits("words", None);
        history.assigns("words", &[slot("w1", 0), slot("w2", 0)]);
        let words = history.state.topology(&topology("words")).unwrap();
        let of = |names: &[&str]| {
            let names: Vec<_> = names.iter().map(|&it| it.to_owned()).collect();
            selected_slots(words, &names).into_iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        assert_eq!(of(&[]), ["w1/0", "w2/0"]);
        assert_eq!(of(&["words"]).len(), 1);
        assert_eq!(of(&["words", "count"]), ["w1/0", "w2/0"]);
    }

    #[test]
    fn a_slot_resumes_from_the_callers_position() {
        let mut request = v1::LogsRequest { name: "t".to_owned(), follow: true, tail: Some(5), ..Default::default() };
        assert_eq!(read_request(&request, &slot("w1", 3), None).tail, Some(5));
        let mark = v1::LogMark { file: 7, offset: 8 };
        let at = |source: v1::LogSource| v1::LogPlace {
            slot: Some(convert::slot(&slot("w1", 3))),
            source: source.into(),
            mark: Some(mark),
        };
        request.after = vec![at(v1::LogSource::Stderr)];
        let positions = positions(&request);
        let again = read_request(&request, &slot("w1", 3), positions.get(&slot("w1", 3)));
        assert_eq!((again.number, again.tail, again.stdout_after, again.stderr_after), (3, Some(5), None, Some(mark)));
        assert_eq!(read_request(&request, &slot("w1", 4), positions.get(&slot("w1", 4))).tail, Some(5));
    }
}
