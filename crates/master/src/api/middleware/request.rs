//! Headers and request handling shared by local and forwarded calls.

use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use squall_types::Retry;
use tokio::time::Instant;
use tonic::body::Body;
use tonic::service::Routes;
use tower::Service;

use crate::api::fault::{Answer, Fault};

/// Marks a forwarded call and carries the original caller's address.
pub(crate) const FORWARDED: &str = "squall-forwarded-from";

/// Names the worker whose stream is forwarded, as its certificate identified it.
pub(super) const OF_WORKER: &str = "squall-of-worker";

/// Carries a worker's token. It counts only where the worker needs one, unlike an `authorization` header.
pub(super) const WORKER_TOKEN: &str = "squall-worker-token";

/// Names the user whose call is forwarded.
pub(super) const ON_BEHALF_OF: &str = "squall-on-behalf-of";

/// Carries the role of the user whose call is forwarded.
pub(super) const ROLE: &str = "squall-role";

/// Carries the request id that the first master generated for a forwarded call.
pub(super) const REQUEST_ID: &str = "squall-request-id";

/// The maximum time to receive a request message, whatever the caller's deadline. The request counts against the limit
/// on requests in flight meanwhile.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// Time reserved before the deadline for the response to reach the caller.
pub(super) const RESPONSE_MARGIN: Duration = Duration::from_millis(50);

/// Reads a complete request message, within the size limit and deadline.
pub(super) async fn read_body(body: Body, longest: usize, until: Instant) -> Answer<Bytes> {
    let until = until.min(Instant::now() + BODY_TIMEOUT) - RESPONSE_MARGIN;
    // gRPC puts a five-byte prefix before each message.
    let read = axum::body::to_bytes(axum::body::Body::new(body), longest + 5);
    let read = tokio::time::timeout_at(until, read).await;
    let late = |_| Fault::field("message", "timed out before the whole message arrived").with_retry(Retry::Later);
    let long = |_| Fault::field("message", format!("truncated, or longer than {longest} bytes"));
    read.map_err(late)?.map_err(long)
}

pub(super) async fn dispatch(routes: &mut Routes, request: Request<Body>) -> Answer<Response<Body>> {
    match routes.call(request).await {
        Ok(response) => Ok(response),
    }
}
