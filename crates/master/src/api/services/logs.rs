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
/// How long a request without `follow` waits for a worker that may be reconnecting.
const RECONNECT_WAIT: Duration = Duration::from_secs(10);
/// The pause between attempts to open a log on such a worker.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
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
    let reading = LogReader { core: core.clone(), name, request, lines };
    // The reader is part of the response stream, so it is dropped when the caller disconnects.
    let read = futures_util::stream::once(reading.run())
        .filter_map(|ended| async move { ended.err().map(|fault| Err(fault.into())) });
    let receiver = tokio_stream::wrappers::ReceiverStream::new(receiver);
    Ok(Box::pin(futures_util::stream::select(receiver, read)))
}

struct LogReader {
    core: Arc<Core>,
    name: TopologyName,
    request: v1::LogsRequest,
    lines: mpsc::Sender<Result<v1::LogsResponse, Status>>,
}

impl LogReader {
    async fn run(self) -> Answer<()> {
        self.await_workers().await?;

        // A follower needs no such wait, because this loop reopens its logs.
        let wait = if self.request.follow { Duration::ZERO } else { RECONNECT_WAIT };
        let mut readers = JoinSet::new();
        // The slots that are being read, and the positions reached in slots read earlier, so that no line is sent
        // twice.
        let (mut open, mut positions) = (BTreeSet::new(), positions(&self.request));
        let mut left = self.slots_with_logs().await?;
        loop {
            let is_gone = self.core.read().topology(&self.name).is_none();
            let slots = self.slots().await?.into_iter().map(|it| (it, self.request.follow));
            for ((slot, endpoint), goes_on) in slots.chain(std::mem::take(&mut left).into_iter().map(|it| (it, false)))
            {
                if open.len() < MAX_SLOTS && open.insert(slot.clone()) {
                    let asked =
                        ReadLogs { follow: goes_on, ..read_request(&self.request, &slot, positions.get(&slot)) };
                    let (core, lines) = (self.core.clone(), self.lines.clone());
                    readers.spawn(async move {
                        let mut marks = Marks { stdout: asked.stdout_after, stderr: asked.stderr_after };
                        let ended = match open_log(&core, &slot.worker, endpoint, &asked, wait).await {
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
            if !self.request.follow {
                while readers.join_next().await.is_some() {}
                return Ok(());
            }
            let until = tokio::time::sleep(CHECK_INTERVAL);
            tokio::pin!(until);
            loop {
                tokio::select! {
                    // By now, the processes of a removed topology have had time to write their last lines.
                    () = &mut until => if is_gone { return Ok(()) } else { break },
                    () = self.lines.closed() => return Ok(()),
                    Some(ended) = readers.join_next() => {
                        if let Ok((slot, marks)) = ended {
                            open.remove(&slot);
                            positions.insert(slot, marks);
                        }
                    }
                }
            }
        }
    }

    /// Waits briefly for the slots' workers to reconnect after an election, so that they can be asked for older logs.
    async fn await_workers(&self) -> Answer<()> {
        const POLLS: u32 = 10;

        for _ in 0..POLLS {
            if self.request.follow || self.slots().await?.values().all(|worker| worker.ticket.is_some()) {
                break;
            }
            tokio::time::sleep(2 * CHECK_INTERVAL / POLLS).await;
        }
        Ok(())
    }

    /// Returns all slots that still have logs of the topology, such as those of a version that was rolled back.
    ///
    /// The components that ran in these slots are unknown. A request for specific components therefore skips them,
    /// unless the topology has finished.
    async fn slots_with_logs(&self) -> Answer<Vec<(SlotId, WorkerEndpoint)>> {
        if !self.request.components.is_empty()
            && !self.core.read().topology(&self.name).is_some_and(Deployed::is_finished)
        {
            return Ok(Vec::new());
        }
        let tickets = self.core.leading()?.view().await?.tickets;
        let mut asked = JoinSet::new();
        for (worker, ticket) in tickets {
            let Some(it) = self.core.read().worker(&worker).map(|it| it.registration.address.to_string()) else {
                continue;
            };
            let endpoint = WorkerEndpoint { address: it, ticket: Some(ticket) };
            let (core, topology) = (self.core.clone(), self.name.to_string());
            asked.spawn(async move {
                let found = tokio::time::timeout(CHECK_INTERVAL, find(&core, &endpoint, topology)).await;
                let slot = |number| {
                    Some((SlotId { worker: worker.clone(), number: u16::try_from(number).ok()? }, endpoint.clone()))
                };
                found.ok().flatten().unwrap_or_default().into_iter().filter_map(slot).collect::<Vec<_>>()
            });
        }
        Ok(asked.join_all().await.concat())
    }

    /// Returns the selected slots of the topology, each with its worker's endpoint.
    async fn slots(&self) -> Answer<BTreeMap<SlotId, WorkerEndpoint>> {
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

/// Builds a request with the worker's ticket, or returns `None` if there is no ticket.
fn with_ticket<T>(endpoint: &WorkerEndpoint, asked: T) -> Option<tonic::Request<T>> {
    let mut request = tonic::Request::new(asked);
    request.metadata_mut().insert(slot::TICKET, endpoint.ticket.as_deref()?.parse().ok()?);
    Some(request)
}

/// Asks a worker which of its slots have log files of a topology.
async fn find(core: &Core, endpoint: &WorkerEndpoint, topology: String) -> Option<Vec<u32>> {
    let request = with_ticket(endpoint, FindLogs { topology })?;
    let found = SlotLogsClient::new(core.workers.channel(&endpoint.address)).find(request).await;
    Some(found.ok()?.into_inner().numbers)
}

/// Opens a slot's log, and retries for at most `wait`.
///
/// A busy worker may reconnect late after an election, or receive its new ticket only after the leader has used it. A
/// worker that is dead or has been silent for longer than `wait` is not waited for.
async fn open_log(
    core: &Core,
    worker: &WorkerName,
    mut endpoint: WorkerEndpoint,
    asked: &ReadLogs,
    wait: Duration,
) -> Result<Streaming<LogChunk>, ReadError> {
    let deadline = Instant::now() + wait;
    loop {
        let notice = match try_open_log(core, worker, &endpoint, asked.clone()).await {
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

async fn try_open_log(
    core: &Core,
    worker: &WorkerName,
    endpoint: &WorkerEndpoint,
    asked: ReadLogs,
) -> Result<Streaming<LogChunk>, ReadError> {
    let Some(request) = with_ticket(endpoint, asked) else {
        return Err(ReadError::Unavailable(format!("worker {worker} is not connected to the leader")));
    };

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
