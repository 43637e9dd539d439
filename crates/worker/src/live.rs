//! Relays taps and views from slots to the leader.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use hyper_util::rt::TokioIo;
use squall_proto::internal::slot_live_client::SlotLiveClient;
use squall_proto::internal::slot_live_server::SlotLive;
use squall_proto::internal::{SlotViews, TapSlot};
use squall_proto::{slot, v1};
use tokio::net::UnixStream;
use tokio::sync::Semaphore;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status, Streaming};

use crate::logs::Ticket;
use crate::store::Store;

/// The maximum number of open streams on one worker.
const MAX_STREAMS: usize = 256;
/// The time that a slot has to accept a stream.
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);

/// The `SlotLive` service of a worker.
pub(crate) struct LiveRelay {
    store: Arc<Store>,
    ticket: Ticket,
    tls: bool,
    streams: Arc<Semaphore>,
}

type Items<T> = BoxStream<'static, Result<T, Status>>;

impl LiveRelay {
    pub(crate) fn new(store: Arc<Store>, ticket: Ticket, tls: bool) -> Self {
        Self { store, ticket, tls, streams: Arc::new(Semaphore::new(MAX_STREAMS)) }
    }

    /// Opens a stream on a new connection to the slot, so that a slow reader cannot delay the slot's heartbeats.
    async fn relay<R, T: Send + 'static, F: Future<Output = Result<Response<Streaming<T>>, Status>>>(
        &self,
        number: u32,
        request: Request<R>,
        call: impl FnOnce(SlotLiveClient<Channel>, R) -> F,
    ) -> Result<Response<Items<T>>, Status> {
        if !self.ticket.admits(&request, self.tls) {
            return Err(Status::permission_denied("only the leader may read taps and views"));
        }
        let permit = self.streams.clone().try_acquire_owned();
        let permit = permit.map_err(|_| Status::resource_exhausted("the worker has too many open taps and views"))?;
        let number = u16::try_from(number).map_err(|_| Status::invalid_argument("invalid slot number"))?;
        let socket = self.store.slot(number).join(slot::SOCKET);
        let connector = tower::service_fn(move |_| {
            let socket = socket.clone();
            async move { UnixStream::connect(socket).await.map(TokioIo::new) }
        });
        let open = async {
            let channel = Endpoint::from_static("http://slot").connect_with_connector(connector).await;
            let channel = channel.map_err(|_| Status::unavailable("the slot's process is not running"))?;
            call(SlotLiveClient::new(channel), request.into_inner()).await
        };
        let opened = tokio::time::timeout(OPEN_TIMEOUT, open).await;
        let items = opened.map_err(|_| Status::unavailable("the slot's process is not responding"))??.into_inner();
        Ok(Response::new(items.inspect(move |_| _ = &permit).boxed()))
    }
}

#[tonic::async_trait]
impl SlotLive for LiveRelay {
    type TapStream = Items<v1::TapBatch>;
    type ViewsStream = Items<v1::ViewUpdate>;

    async fn tap(&self, request: Request<TapSlot>) -> Result<Response<Self::TapStream>, Status> {
        self.relay(request.get_ref().number, request, |mut slot, tap| async move { slot.tap(tap).await }).await
    }

    async fn views(&self, request: Request<SlotViews>) -> Result<Response<Self::ViewsStream>, Status> {
        self.relay(request.get_ref().number, request, |mut slot, views| async move { slot.views(views).await }).await
    }
}
