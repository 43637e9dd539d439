//! Streams a topology's logs from its workers to the caller, buffering only while the caller is slow.

mod worker;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt as _};
use squall_control::{Deployed, StandbyVersion};
use squall_proto::internal::ReadLogs;
use squall_proto::v1;
use squall_types::cluster::{SlotId, TopologyName, WorkerName};
use squall_types::{ComponentId, codes};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tonic::Status;

use self::worker::{Marks, ReadError, Slots, WorkerEndpoint};
use super::read;
use crate::api::fault::{Answer, Fault};
use crate::core::Core;

/// The capacity of the queue to a slow caller.
const QUEUE: usize = 16;
/// The interval at which the topology's slots are checked while following.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a request waits for a worker that may be reconnecting.
const RECONNECT_WAIT: Duration = Duration::from_secs(10);
/// The most slots that are read at once.
const MAX_SLOTS: usize = 512;
/// The most components that a request may name.
const MAX_COMPONENTS: usize = 256;
/// The notice for a caller that gets only the public logs.
const ONLY_PUBLIC: &str = "only Squall's own messages are shown, without the values of rows; the operate role sees all \
                           output, which is the only log of a program of release 0.5";

pub(crate) type Lines = Pin<Box<dyn Stream<Item = Result<v1::LogsResponse, Status>> + Send>>;

/// Returns the log lines that a request selects. A caller gets the slots' own output only if it `sees_rows`.
pub(crate) async fn lines(core: &Arc<Core>, request: v1::LogsRequest, sees_rows: bool) -> Answer<Lines> {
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

    // The components that ran in earlier slots are unknown. A request for specific components therefore skips those
    // slots, unless the topology has finished and has no others.
    let reads_earlier_slots =
        request.components.is_empty() || core.read().topology(&name).is_some_and(Deployed::is_finished);

    let (lines, receiver) = mpsc::channel(QUEUE);
    let reading = LogReader {
        core: core.clone(),
        name,
        positions: positions(&request),
        request,
        sees_rows,
        lines,
        readers: JoinSet::new(),
        open: BTreeSet::new(),
        reads_earlier_slots,
        searches: JoinSet::new(),
        searched: BTreeSet::new(),
        past_tail: BTreeSet::new(),
        started_ms: core.wall_time().get(),
    };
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
    sees_rows: bool,
    lines: mpsc::Sender<Result<v1::LogsResponse, Status>>,
    readers: JoinSet<ReaderEnd>,
    /// The slots that have a task in `readers`.
    open: BTreeSet<SlotId>,
    /// The positions reached by earlier readers, so that no line is sent twice.
    positions: BTreeMap<SlotId, Marks>,
    reads_earlier_slots: bool,
    searches: JoinSet<(WorkerName, Result<Slots, ReadError>)>,
    /// The workers whose search is running or has succeeded.
    searched: BTreeSet<WorkerName>,
    /// The slots that started after the request. Their lines are new, so `tail` must not skip any.
    past_tail: BTreeSet<SlotId>,
    /// The time of the request, in Unix milliseconds.
    started_ms: u64,
}

/// The result of reading one slot.
struct ReaderEnd {
    slot: SlotId,
    marks: Marks,
    /// Whether the worker ended the stream without new lines. For a follower, the slot has no log of the topology.
    is_empty: bool,
}

impl LogReader {
    async fn run(self) -> Answer<()> {
        if !self.sees_rows {
            let notice = ONLY_PUBLIC.to_owned();
            let _ = self.lines.send(Ok(v1::LogsResponse { notice, ..Default::default() })).await;
        }

        if self.request.follow { self.follow().await } else { self.read_once().await }
    }

    /// Reads the current slots and those that the workers find, and waits for workers that are reconnecting.
    async fn read_once(mut self) -> Answer<()> {
        let view = self.core.leading()?.view().await?;
        self.start_readers(self.current_slots(&view.tickets));
        self.start_searches(view.workers.keys(), &view.tickets);

        let mut unavailable = Vec::new();
        while let Some(Ok((_, found))) = self.searches.join_next().await {
            match found {
                Ok(slots) => self.start_readers(slots),
                Err(ReadError::Unavailable(cause) | ReadError::Unsupported(cause)) => unavailable.push(cause),
                Err(ReadError::Fatal(status)) => _ = self.lines.send(Err(*status)).await,
            }
        }

        // An unavailable worker may never have run the topology, so it is reported only if no other has logs.
        if self.open.is_empty() && !unavailable.is_empty() {
            let notice = format!("no reachable worker has logs of {}: {}", self.name, unavailable.join("; "));
            let _ = self.lines.send(Ok(v1::LogsResponse { notice, ..Default::default() })).await;
        }

        while self.readers.join_next().await.is_some() {}
        Ok(())
    }

    /// Follows the topology until it is removed.
    ///
    /// A slot that the topology has left is followed while it has the logs, because its last lines can arrive late.
    async fn follow(mut self) -> Answer<()> {
        let mut known: BTreeSet<_> = self.positions.keys().cloned().collect();
        known.extend(self.current_slots(&BTreeMap::new()).into_keys());

        loop {
            let is_gone = self.core.read().topology(&self.name).is_none();
            let tickets = self.core.leading()?.view().await?.tickets;

            let mut slots = self.current_slots(&tickets);
            self.past_tail.extend(slots.keys().filter(|slot| !known.contains(slot)).cloned());
            known.extend(slots.keys().cloned());
            for slot in known.iter().filter(|slot| tickets.contains_key(&slot.worker)) {
                slots.insert(slot.clone(), WorkerEndpoint::of(&slot.worker, &self.core.read(), &tickets));
            }

            self.start_readers(slots);
            self.start_searches(tickets.keys(), &tickets);

            let until = tokio::time::sleep(CHECK_INTERVAL);
            tokio::pin!(until);
            loop {
                tokio::select! {
                    // By now, the processes of a removed topology have had time to write their last lines.
                    () = &mut until => if is_gone { return Ok(()) } else { break },
                    () = self.lines.closed() => return Ok(()),
                    Some(Ok((worker, found))) = self.searches.join_next() => match found {
                        Ok(slots) => {
                            known.extend(slots.keys().cloned());
                            self.start_readers(slots);
                        }
                        Err(_) => _ = self.searched.remove(&worker),
                    },
                    Some(Ok(end)) = self.readers.join_next() => {
                        if end.is_empty {
                            known.remove(&end.slot);
                        }
                        self.open.remove(&end.slot);
                        self.positions.insert(end.slot, end.marks);
                    }
                }
            }
        }
    }

    /// Returns how long a call waits for its worker. A follower repeats its calls instead.
    const fn wait(&self) -> Duration {
        if self.request.follow { Duration::ZERO } else { RECONNECT_WAIT }
    }

    /// Starts to read each of the slots that is not open yet.
    fn start_readers(&mut self, slots: Slots) {
        for (slot, endpoint) in slots {
            if self.open.len() >= MAX_SLOTS || !self.open.insert(slot.clone()) {
                continue;
            }

            let mut asked = read_request(&self.request, &slot, self.positions.get(&slot));
            if self.past_tail.contains(&slot) && asked.tail.take().is_some() {
                asked.since_ms = asked.since_ms.max(self.started_ms);
            }

            let core = self.core.clone();
            let lines = self.lines.clone();
            let wait = self.wait();
            let sees_rows = self.sees_rows;
            self.readers.spawn(async move {
                let start = Marks { stdout: asked.stdout_after, stderr: asked.stderr_after };
                let mut marks = start;
                let open = |endpoint| worker::open_log(&core, &slot.worker, endpoint, asked.clone(), sees_rows);
                let ended = match worker::retry(&core, &slot.worker, endpoint, wait, open).await {
                    Ok(chunks) => worker::forward(&slot, chunks, &mut marks, &lines).await,
                    Err(error) => Err(error),
                };

                let is_empty = ended.is_ok() && marks == start;
                if let Err(error) = ended {
                    let _ = lines.send(error.into_response(&slot)).await;
                }
                ReaderEnd { slot, marks, is_empty }
            });
        }
    }

    /// Searches workers for slots that still have logs of the topology, such as those of a rolled-back version.
    fn start_searches<'a>(
        &mut self,
        workers: impl Iterator<Item = &'a WorkerName>,
        tickets: &BTreeMap<WorkerName, String>,
    ) {
        if !self.reads_earlier_slots {
            return;
        }

        for worker in workers.cloned() {
            if !self.searched.insert(worker.clone()) {
                continue;
            }

            let endpoint = WorkerEndpoint::of(&worker, &self.core.read(), tickets);
            let core = self.core.clone();
            let name = self.name.clone();
            let wait = self.wait();
            self.searches.spawn(async move {
                let search = |endpoint| worker::find(&core, &worker, endpoint, &name);
                let found = worker::retry(&core, &worker, endpoint, wait, search).await;
                (worker, found)
            });
        }
    }

    /// Returns the selected slots of the topology.
    fn current_slots(&self, tickets: &BTreeMap<WorkerName, String>) -> Slots {
        let state = self.core.read();
        // The topology may have been removed while it was followed.
        let Some(topology) = state.topology(&self.name) else { return Slots::new() };
        // Include the standby version, whose logs matter most while it fails to start.
        let standby = state.standby(&self.name).map(StandbyVersion::other);
        let wanted = [topology].into_iter().chain(standby).flat_map(|it| selected_slots(it, &self.request.components));
        wanted.map(|slot| (slot.clone(), WorkerEndpoint::of(&slot.worker, &state, tickets))).collect()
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::convert;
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
