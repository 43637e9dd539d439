//! Downloads the next object on a second thread, while the reading thread decodes the current one.

use std::fs::File;

use squall::HealthReporter;
use tokio::sync::{mpsc, oneshot};

use super::{Content, Object, Origin};

/// A larger object is downloaded only when it is needed, so that two never share the temporary folder needlessly.
const MAX_BYTES: u64 = 64 << 20;

/// An object to download, and the receiver of its content. Dropping the receiver cancels the download.
pub(super) type Request = (Object, oneshot::Sender<File>);

/// The reading thread's handle of at most one early download.
pub(super) struct Prefetch {
    requests: mpsc::Sender<Request>,
    pending: Option<(Object, oneshot::Receiver<File>)>,
}

impl Prefetch {
    /// Returns a handle, and the requests for [`serve`]. Nothing is downloaded early if they are dropped.
    pub(super) fn new() -> (Self, mpsc::Receiver<Request>) {
        let (requests, receiver) = mpsc::channel(1);
        (Self { requests, pending: None }, receiver)
    }

    /// Begins to download an object, unless another download has not been taken yet.
    pub(super) fn start(&mut self, object: Object) {
        if self.pending.is_none() && object.size <= MAX_BYTES {
            let (sender, receiver) = oneshot::channel();
            self.pending = self.requests.try_send((object.clone(), sender)).ok().map(|()| (object, receiver));
        }
    }

    /// Waits for the early download if it is of this object, and otherwise cancels it.
    ///
    /// Returns `None` if there is none or it has failed. The caller then opens the object, and so learns the cause.
    pub(super) async fn take(&mut self, object: &Object) -> Option<File> {
        self.pending.take().filter(|(pending, _)| pending == object)?.1.await.ok()
    }
}

/// Downloads the requested objects. `origin` reports slow requests to `health`.
pub(super) async fn serve(origin: impl Origin, mut requests: mpsc::Receiver<Request>, health: HealthReporter) {
    while let Some((object, mut sender)) = requests.recv().await {
        let content = tokio::select! {
            content = origin.open(&object) => content.ok(),
            () = sender.closed() => None,
        };
        health.clear();
        if let Some(Content::Ready(file)) = content {
            // The reading thread may have moved on to another object.
            let _ = sender.send(file);
        }
    }
}
