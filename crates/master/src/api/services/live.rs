//! Streams taps and views from a topology's slots to the caller, and follows executors that move.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use prost::Message as _;
use squall_control::leader::cells;
use squall_control::{Deployed, State};
use squall_proto::internal::slot_live_client::SlotLiveClient;
use squall_proto::internal::{SlotViews, TapSlot};
use squall_proto::live::{DEFAULT_TAP_RATE, alert_components, alert_list_name, tapped_stream, view_components};
use squall_proto::v1::live_server::Live;
use squall_proto::{slot, v1};
use squall_types::cluster::{SlotId, TopologyName};
use squall_types::codes;
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::read;
use crate::api::convert;
use crate::api::fault::Fault;
use crate::core::Core;

/// The interval at which the placement is checked and broken streams are reopened.
const RETRY: Duration = Duration::from_millis(500);
/// The number of messages that may wait for a slow caller. When the queue is full, slots skip rows and updates.
const QUEUE: usize = 4;

/// The `Live` service.
pub(crate) struct LiveService(pub Arc<Core>);

type Items<T> = BoxStream<'static, Result<T, Status>>;

#[tonic::async_trait]
impl Live for LiveService {
    type TapStream = Items<v1::TapBatch>;
    type ViewsStream = Items<v1::ViewUpdate>;

    async fn tap(&self, request: Request<v1::TapRequest>) -> Result<Response<Self::TapStream>, Status> {
        let context = read::context(&request)?;
        let tap = request.into_inner();
        let batches = follow(&self.0, &tap.topology, tap.clone()).await?;
        let v1::TapRequest { topology, component, stream, .. } = &tap;
        let user = context.actor.map_or_default(|name| name.to_string());
        tracing::info!(topology, component, stream, user, origin = context.origin.as_str(), "opened a tap");
        Ok(batches)
    }

    async fn views(&self, request: Request<v1::ViewsRequest>) -> Result<Response<Self::ViewsStream>, Status> {
        let views = request.into_inner();
        follow(&self.0, &views.topology, views.clone()).await
    }
}

/// A request for a stream that is merged from several slots.
trait Feed: Send + Sync + 'static {
    /// A slot's part of the request. The slot's stream is reopened when it changes.
    type Part: Clone + PartialEq + Send + Sync + 'static;
    type Item: Send + 'static;

    /// Returns the slots to read.
    fn parts(&self, topology: &Deployed) -> Result<BTreeMap<SlotId, Self::Part>, Status>;

    /// Returns the items that were saved when the topology finished.
    fn saved(_: &State, _: &Deployed) -> Vec<Self::Item> {
        Vec::new()
    }

    /// Opens one slot's stream.
    fn open(
        &self,
        worker: Worker,
        slot: &SlotId,
        part: Self::Part,
    ) -> impl Future<Output = Result<Items<Self::Item>, Status>> + Send;

    /// Returns the message that tells the caller why a slot cannot be read, if the feed has one.
    fn notice(slot: &SlotId, cause: String) -> Option<Self::Item>;
}

impl Feed for v1::TapRequest {
    /// The slot's share of the rate.
    type Part = u32;
    type Item = v1::TapBatch;

    fn parts(&self, topology: &Deployed) -> Result<BTreeMap<SlotId, u32>, Status> {
        if topology.is_finished() {
            let cause = format!("topology {} has finished, so no more rows pass through it", topology.name());
            let next_step = "read its output in its sinks or views";
            return Err(Fault::new(tonic::Code::FailedPrecondition, codes::BAD_REQUEST, cause, next_step).into());
        }
        let checked = topology.shape().checked();
        let tasks = checked.tasks_of(tapped_stream(checked, self)?.0);
        let places = topology.assignment().into_iter().flat_map(|assignment| &assignment.places);
        let slots: BTreeSet<_> = places.filter(|(it, _)| tasks.contains(it.first)).map(|(_, slot)| slot).collect();
        let rate = if self.rate == 0 { DEFAULT_TAP_RATE } else { self.rate };
        let share = (rate / u32::try_from(slots.len().max(1)).unwrap_or(u32::MAX)).max(1);
        Ok(slots.into_iter().map(|slot| (slot.clone(), share)).collect())
    }

    async fn open(&self, mut worker: Worker, slot: &SlotId, rate: u32) -> Result<Items<v1::TapBatch>, Status> {
        let request =
            worker.request(TapSlot { number: slot.number.into(), tap: Some(Self { rate, ..self.clone() }) })?;
        let (batches, slot) = (worker.client.tap(request).await?.into_inner(), convert::slot(slot));
        Ok(batches.map_ok(move |batch| v1::TapBatch { slot: Some(slot.clone()), ..batch }).boxed())
    }

    fn notice(slot: &SlotId, notice: String) -> Option<v1::TapBatch> {
        Some(v1::TapBatch { slot: Some(convert::slot(slot)), notice, ..v1::TapBatch::default() })
    }
}

impl Feed for v1::ViewsRequest {
    /// The names of the views and alert lists that run in the slot. The slot may also hold outdated rows of views that
    /// have moved away.
    type Part = BTreeSet<String>;
    type Item = v1::ViewUpdate;

    fn parts(&self, topology: &Deployed) -> Result<BTreeMap<SlotId, Self::Part>, Status> {
        let checked = topology.shape().checked();
        let name = |view: usize| (checked.tasks_of(view).first(), checked.component(view).id.to_string());
        let mut views: BTreeMap<_, _> = view_components(checked).map(name).collect();
        let rules: Vec<_> = alert_components(checked).collect();
        let mut parts = BTreeMap::<SlotId, Self::Part>::new();
        for (executor, slot) in topology.assignment().into_iter().flat_map(|assignment| &assignment.places) {
            if let Some(view) = views.remove(&executor.first) {
                parts.entry(slot.clone()).or_default().insert(view);
            }
            if rules.iter().any(|rule| checked.tasks_of(*rule).contains(executor.first)) {
                let tasks = u32::from(executor.first.get())..=u32::from(executor.last.get());
                parts.entry(slot.clone()).or_default().extend(tasks.map(alert_list_name));
            }
        }
        Ok(parts)
    }

    fn saved(state: &State, topology: &Deployed) -> Vec<v1::ViewUpdate> {
        let checked = topology.shape().checked();
        let tasks = alert_components(checked).flat_map(|rule| checked.tasks_of(rule).iter());
        let views = view_components(checked).map(|view| checked.component(view).id.to_string());
        let names = views.chain(tasks.map(|task| alert_list_name(task.get().into())));
        let cells = names.filter_map(|name| state.topology_cell(topology.name(), &cells::view_key(&name)));
        cells.filter_map(|cell| v1::ViewUpdate::decode(&*cell.value).ok()).collect()
    }

    async fn open(&self, mut worker: Worker, slot: &SlotId, views: Self::Part) -> Result<Items<Self::Item>, Status> {
        let request = worker.request(SlotViews { number: slot.number.into(), topology: self.topology.clone() })?;
        let updates = worker.client.views(request).await?.into_inner();
        Ok(updates.try_filter(move |update| std::future::ready(views.contains(&update.view))).boxed())
    }

    fn notice(_: &SlotId, _: String) -> Option<v1::ViewUpdate> {
        None
    }
}

/// Returns the current content of all views and alert lists of a running topology.
pub(crate) async fn current_views(core: &Core, topology: &Deployed) -> Result<Vec<v1::ViewUpdate>, Status> {
    let (request, mut views) = (v1::ViewsRequest { topology: topology.name().to_string() }, Vec::new());
    for (slot, mut missing) in request.parts(topology)? {
        let mut updates = request.open(Worker::connect(core, &slot).await?, &slot, missing.clone()).await?;
        while !missing.is_empty() {
            let update = updates.try_next().await?.ok_or_else(|| Status::unavailable("a slot has stopped"))?;
            if missing.remove(&update.view) {
                views.push(update);
            }
        }
    }
    Ok(views)
}

/// A connection to a worker's daemon.
struct Worker {
    client: SlotLiveClient<Channel>,
    ticket: String,
}

impl Worker {
    /// Opens a separate connection, so that flow control for a slow caller stalls no other call.
    async fn connect(core: &Core, slot: &SlotId) -> Result<Self, Status> {
        let ticket = core.leading()?.view().await?.tickets.remove(&slot.worker);
        let address = core.read().worker(&slot.worker).map(|it| it.registration.address.to_string());
        let known = ticket.zip(address);
        let (ticket, address) =
            known.ok_or_else(|| Status::unavailable("the worker is not connected to the leader"))?;
        Ok(Self { client: SlotLiveClient::new(core.workers.with_own_connections().channel(&address)), ticket })
    }

    fn request<T>(&self, message: T) -> Result<Request<T>, Status> {
        let mut request = Request::new(message);
        let ticket = self.ticket.parse().map_err(|_| Status::internal("the worker's ticket is not a valid header"))?;
        request.metadata_mut().insert(slot::TICKET, ticket);
        Ok(request)
    }
}

/// Validates a request and returns its merged stream. Dropping the stream closes those of the slots.
async fn follow<F: Feed>(core: &Arc<Core>, topology: &str, feed: F) -> Result<Response<Items<F::Item>>, Status> {
    let name: TopologyName = read::parsed("topology", topology)?;
    core.barrier().await?;
    {
        let state = core.read();
        feed.parts(state.topology(&name).ok_or_else(|| Fault::from(state.unknown_topology(&name)))?)?;
    }
    let (items, queue) = mpsc::channel(QUEUE);
    let supervisor = stream::once(supervise(core.clone(), name, Arc::new(feed), items));
    let failure = supervisor.filter_map(|ended| std::future::ready(ended.err().map(Err)));
    Ok(Response::new(stream::select(ReceiverStream::new(queue).map(Ok), failure).boxed()))
}

/// Keeps one reader per slot until the topology is removed or this master stops leading.
async fn supervise<F: Feed>(
    core: Arc<Core>,
    name: TopologyName,
    feed: Arc<F>,
    items: mpsc::Sender<F::Item>,
) -> Result<(), Status> {
    let mut tasks = JoinSet::new();
    let mut readers = BTreeMap::<SlotId, (F::Part, AbortHandle)>::new();
    let mut sent_version = None;
    loop {
        core.leading()?;
        let Some(parts) = core.read().topology(&name).map(|topology| feed.parts(topology)).transpose()? else {
            return Ok(());
        };
        for (_, (_, task)) in readers.extract_if(.., |slot, (part, _)| parts.get(slot) != Some(part)) {
            task.abort();
        }
        for (slot, part) in parts {
            readers.entry(slot.clone()).or_insert_with(|| {
                (part.clone(), tasks.spawn(read_slot(core.clone(), feed.clone(), slot, part, items.clone())))
            });
        }
        let saved = {
            let state = core.read();
            let finished = state.topology(&name).filter(|topology| topology.is_finished());
            let unsent = finished.filter(|it| sent_version.replace(it.current().version) != Some(it.current().version));
            unsent.map_or_default(|topology| F::saved(&state, topology))
        };
        for item in saved {
            // If the caller has gone, this future is dropped with its stream.
            let _ = items.send(item).await;
        }
        while tasks.try_join_next().is_some() {}
        tokio::time::sleep(RETRY).await;
    }
}

/// Forwards one slot's items, and reconnects after each failure.
async fn read_slot<F: Feed>(core: Arc<Core>, feed: Arc<F>, slot: SlotId, part: F::Part, items: mpsc::Sender<F::Item>) {
    let mut reported = String::new();
    while !items.is_closed() {
        let forward = async {
            let mut stream = feed.open(Worker::connect(&core, &slot).await?, &slot, part.clone()).await?;
            reported.clear();
            while let Ok(Some(item)) = stream.try_next().await {
                if items.send(item).await.is_err() {
                    break;
                }
            }
            Ok::<_, Status>(())
        };
        let cause = match forward.await {
            Ok(()) => "the connection to the slot was lost".to_owned(),
            Err(status) if status.code() == tonic::Code::Unimplemented => {
                "the worker or the topology's program is too old for taps; upgrade or rebuild it".to_owned()
            }
            Err(status) => status.message().to_owned(),
        };
        if cause != reported
            && let Some(notice) = F::notice(&slot, cause.clone())
        {
            reported = cause;
            // A closed queue ends the loop.
            let _ = items.send(notice).await;
        }
        tokio::time::sleep(RETRY).await;
    }
}
