//! Serves a slot's taps and views to its worker, or to a dashboard in the same process.

use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use squall_proto::internal::slot_live_server::SlotLive;
use squall_proto::internal::{SlotViews, TapSlot};
use squall_proto::v1;
use squall_runtime::{Monitor, MonitorExt as _, Traffic, live};
use tokio::sync::watch;
use tonic::{Request, Response, Status};

use crate::stats;

/// Reads live data from whichever slot currently runs in this process. Clones share the slot.
#[derive(Clone, Default)]
pub struct LiveSlot(watch::Sender<Option<Monitor>>);

impl LiveSlot {
    /// Sets the running slot. Streams of an earlier one end, so that their readers reconnect.
    pub fn set(&self, monitor: Monitor) {
        self.0.send_replace(Some(monitor));
    }

    /// Returns the slot's metrics, without those of its connections to other slots.
    pub fn stats(&self) -> Option<v1::SlotStats> {
        let monitor = self.0.borrow().clone()?;
        Some(stats::of(&monitor.totals(), &monitor.statuses(), Traffic::default()))
    }

    /// Opens a [tap](live::tap).
    ///
    /// # Errors
    /// Fails if the request is invalid or its topology is not running here.
    pub fn open_tap(&self, request: &v1::TapRequest) -> Result<BoxStream<'static, v1::TapBatch>, Status> {
        self.open(&request.topology, |monitor| Ok(live::tap(monitor, request)?))
    }

    /// Streams a topology's [views](live::views).
    ///
    /// # Errors
    /// Fails if the topology is not running here.
    pub fn open_views(&self, topology: &str) -> Result<BoxStream<'static, v1::ViewUpdate>, Status> {
        self.open(topology, |monitor| Ok(live::views(monitor)))
    }

    fn open<T: Send + 'static>(
        &self,
        topology: &str,
        open: impl FnOnce(&Monitor) -> Result<BoxStream<'static, T>, Status>,
    ) -> Result<BoxStream<'static, T>, Status> {
        let mut current = self.0.subscribe();
        let monitor = current.borrow_and_update().clone().filter(|it| &*it.parts().0.topology().name == topology);
        let monitor = monitor.ok_or_else(|| Status::unavailable("the topology has not started yet"))?;
        Ok(open(&monitor)?.take_until(async move { current.changed().await }).boxed())
    }
}

#[tonic::async_trait]
impl SlotLive for LiveSlot {
    type TapStream = BoxStream<'static, Result<v1::TapBatch, Status>>;
    type ViewsStream = BoxStream<'static, Result<v1::ViewUpdate, Status>>;

    async fn tap(&self, request: Request<TapSlot>) -> Result<Response<Self::TapStream>, Status> {
        Ok(Response::new(self.open_tap(&request.into_inner().tap.unwrap_or_default())?.map(Ok).boxed()))
    }

    async fn views(&self, request: Request<SlotViews>) -> Result<Response<Self::ViewsStream>, Status> {
        Ok(Response::new(self.open_views(&request.get_ref().topology)?.map(Ok).boxed()))
    }
}
