//! Sends server-sent events, with limits on the number of streams and on slow clients.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::response::sse::{Event, KeepAlive};
use axum::response::{IntoResponse as _, Response, Sse};
use futures_util::{StreamExt as _, stream};
use serde::Serialize;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::auth::Viewer;
use crate::failure::Failure;

/// The maximum number of open streams.
pub(crate) const MAX_STREAMS: usize = 256;
/// Events that wait for a slow client.
const QUEUE: usize = 8;
/// A client that accepts no event for this long loses its stream. On a follower, the stream shares a connection to the
/// leader with other calls, so it must not stay unread.
const SEND_TIMEOUT: Duration = Duration::from_secs(2);
/// A quiet stream gets a `ping` event at this interval, so that clients can detect a dead connection.
const PING: Duration = Duration::from_secs(3);
/// The interval at which a viewer's token is checked again, so that revoking it ends the stream.
const RECHECK: Duration = Duration::from_secs(1);

/// The sending end of a stream.
pub(crate) struct Events(mpsc::Sender<Event>);

impl Events {
    /// Sends an event. Fails if the client is too slow or gone.
    pub async fn send(&self, name: &str, data: &(impl Serialize + Sync)) -> Result<(), Failure> {
        let sent = self.0.send_timeout(event(name, data), SEND_TIMEOUT).await;
        sent.map_err(|_| Failure::unavailable("the client did not keep up with the stream"))
    }
}

pub(crate) fn ping() -> Event {
    Event::default().event("ping").data("{}")
}

pub(crate) fn event(name: &str, data: &impl Serialize) -> Event {
    Event::default().event(name).json_data(data).expect("the API's types have only string keys")
}

/// Responds with the events that `produce` sends, then with its error as a `failure` event.
///
/// The status is always 200, because a browser's `EventSource` cannot read the body of an error response. `produce`
/// runs as a task that is aborted when the client disconnects.
pub(crate) fn respond<F: Future<Output = Result<Infallible, Failure>> + Send + 'static>(
    viewer: Result<Viewer, Failure>,
    produce: impl FnOnce(Arc<Viewer>, Events) -> F,
) -> Response {
    let admitted = viewer.and_then(|viewer| {
        let permit = viewer.app.streams.clone().try_acquire_owned();
        Ok((Arc::new(viewer), permit.map_err(|_| Failure::too_many_streams(MAX_STREAMS))?))
    });
    let (viewer, permit) = match admitted {
        Ok(admitted) => admitted,
        Err(failure) => {
            return Sse::new(stream::iter([Ok::<_, Infallible>(event("failure", &failure))])).into_response();
        }
    };
    let (sender, queue) = mpsc::channel(QUEUE);
    let producer = produce(viewer.clone(), Events(sender));
    let mut task = JoinSet::new();
    task.spawn(async move {
        let _permit = permit;
        tokio::select! {
            Err(failure) = producer => failure,
            failure = revoked(&viewer) => failure,
        }
    });
    let last = stream::once(async move {
        let failure = task.join_next().await.and_then(Result::ok);
        event("failure", &failure.unwrap_or_else(|| Failure::unavailable("the stream failed unexpectedly")))
    });
    let events = tokio_stream::wrappers::ReceiverStream::new(queue).chain(last).map(Ok::<_, Infallible>);
    // The first ping makes proxies and browsers see the response at once.
    let events = stream::iter([Ok(ping())]).chain(events);
    let keep_alive = KeepAlive::new().interval(PING).event(ping());
    ([("x-accel-buffering", "no")], Sse::new(events).keep_alive(keep_alive)).into_response()
}

/// Returns when the viewer's credentials are no longer valid.
async fn revoked(viewer: &Viewer) -> Failure {
    loop {
        tokio::time::sleep(RECHECK).await;
        if let Err(failure) = viewer.app.backend.authenticate(&viewer.credentials) {
            return failure;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_client_that_stops_reading_is_dropped_after_a_bounded_backlog() {
        let (sender, queue) = mpsc::channel(QUEUE);
        let events = Events(sender);
        for _ in 0..QUEUE {
            events.send("tap", &1).await.unwrap();
        }
        let failure = events.send("tap", &1).await.unwrap_err();
        assert_eq!((failure.code.as_str(), failure.retry, queue.len()), ("SQ7104", true, QUEUE));
    }
}
