//! A connection to a peer: greeting it, and opening channels.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use http::header::{CONTENT_TYPE, TE};
use http::{Request, Response, StatusCode, Uri};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use squall_proto::internal::generations_client::GenerationsClient;
use squall_proto::internal::peers_client::PeersClient;
use squall_proto::internal::{ControlMessage, Frame, LaneNotice};
use squall_runtime::transport::{
    Ask, Channel, ConnectError, Connection, Handed, Hello, Lost, Outbound, Session, StateDownload, Welcome,
};
use squall_runtime::wire;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::body::Body;
use tonic::codec::Codec as _;
use tonic::{Status, Streaming};
use tonic_prost::ProstCodec;
use tower::Service;

use super::client::{Calls, unreachable};
use super::outbound::GrpcOutbound;
use super::queue::queue;
use super::settings::Settings;
use super::{CHANNEL, SEND, control, convert};

/// The origin of every request. HTTP requires a host, but its value is unused, because the hello identifies the peer.
const ORIGIN: &str = "http://slot";

/// A connection to a peer.
pub(super) struct GrpcConnection {
    send: Calls,
    gone: CancellationToken,
    settings: Settings,
    tasks: TaskTracker,
    /// Whether this end offers compression.
    compress: bool,
    /// Whether both ends have agreed to compress.
    pack: Arc<AtomicBool>,
}

impl GrpcConnection {
    pub(super) fn new(
        send: Calls,
        gone: CancellationToken,
        settings: Settings,
        tasks: TaskTracker,
        compress: bool,
    ) -> Self {
        Self { send, gone, settings, tasks, compress, pack: Arc::default() }
    }

    /// Waits for a peer's answer, with a timeout.
    async fn answer<T>(&self, answer: impl Future<Output = Result<T, ConnectError>>) -> Result<T, ConnectError> {
        tokio::time::timeout(self.settings.reach, answer).await.map_err(unreachable)?
    }

    async fn send_hello(&self, hello: &Hello) -> Result<Welcome, ConnectError> {
        let mut peers = PeersClient::with_origin(Caller(self.send.clone()), Uri::from_static(ORIGIN));
        let response = peers.greet(convert::hello(hello, self.compress)).await.map_err(refused)?.into_inner();
        self.pack.store(self.compress && response.pack, Relaxed);
        convert::read_welcome(response).map_err(unreachable)
    }

    /// Requests the keyed state of a slot of another version. This connection needs no hello.
    pub(super) async fn take(self, ask: &Ask) -> Result<Box<dyn StateDownload>, ConnectError> {
        let mut peers = PeersClient::with_origin(Caller(self.send.clone()), Uri::from_static(ORIGIN));
        let asking = async { peers.take(convert::ask(ask)).await.map_err(refused) };
        let frames = self.answer(asking).await?.into_inner();
        Ok(Box::new(Taken { frames, _connection: self }))
    }

    /// Opens a control session, which is the only use of this connection.
    pub(super) async fn coordinate(self, hello: &Hello, invitation: Bytes) -> Result<Session, ConnectError> {
        let client = GenerationsClient::with_origin(Caller(self.send.clone()), Uri::from_static(ORIGIN));
        let mut client = client.max_decoding_message_size(control::MAX_MESSAGE_BYTES);
        let first = ControlMessage { hello: Some(convert::hello(hello, false)), data: invitation };
        let (sender, outgoing) = control::outgoing();
        let messages = stream::iter([first]).chain(outgoing).boxed();
        let call = client.coordinate(messages).boxed();
        let call = async { call.await.map_err(refused) };
        let messages = self.answer(call).await?.into_inner();
        Ok(Session { sender, receiver: control::incoming(messages, self) })
    }

    async fn open_channel(&self, channel: Channel) -> Result<Box<dyn Outbound>, ConnectError> {
        let (sending, taking) = queue();
        let mut request = Request::new(Body::new(taking.map_err(|never: Infallible| match never {})));
        *request.method_mut() = http::Method::POST;
        *request.version_mut() = http::Version::HTTP_2;
        *request.uri_mut() = format!("{ORIGIN}{SEND}").try_into().expect("a path behind an origin is a URI");
        let word = convert::channel(channel).try_into().expect("a channel's word is of letters and digits");
        let headers = request.headers_mut();
        headers.insert(TE, http::HeaderValue::from_static("trailers"));
        headers.insert(CONTENT_TYPE, http::HeaderValue::from_static("application/grpc"));
        headers.insert(CHANNEL, word);
        let response = self.send.clone().send_request(request).await.map_err(unreachable)?;
        match Status::from_header_map(response.headers()) {
            Some(status) => return Err(refused(status)),
            None if response.status() != StatusCode::OK => {
                return Err(unreachable(format!("the peer is not a slot: HTTP status {}", response.status())));
            }
            None => {}
        }
        let (latest, notices) = watch::channel(LaneNotice { row_cost_ns: 0, row_limit: 0 });
        self.tasks.spawn(read_responses(channel, response.into_body(), latest));
        Ok(Box::new(GrpcOutbound::new(sending, self.pack.clone(), notices)))
    }
}

/// The stream of state from a slot of another version.
struct Taken {
    frames: Streaming<Frame>,
    /// Keeps the connection open until the stream is dropped.
    _connection: GrpcConnection,
}

impl StateDownload for Taken {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<Handed>, Lost>> {
        async move {
            match self.frames.message().await {
                Ok(None) => Ok(None),
                Ok(Some(frame)) => wire::read_state(&frame.data).map(Some).map_err(|_| Lost),
                Err(_) => Err(Lost),
            }
        }
        .boxed()
    }
}

fn refused(status: Status) -> ConnectError {
    convert::read_refusal(&status).map_or_else(|| unreachable(status), ConnectError::Refused)
}

/// Reads the peer's notices about a channel until it ends, and logs the reason if the peer ended it.
async fn read_responses(channel: Channel, body: Incoming, latest: watch::Sender<LaneNotice>) {
    let decoder = ProstCodec::<Frame, LaneNotice>::default().decoder();
    let mut notices = Streaming::new_response(decoder, body, StatusCode::OK, None, None);
    loop {
        match notices.message().await {
            Ok(Some(notice)) => _ = latest.send_replace(notice),
            Ok(None) => return,
            Err(status) => {
                // Log only a refusal. A lost connection is reported to its owner.
                if status.code() == tonic::Code::FailedPrecondition {
                    tracing::warn!("the peer closed channel {channel:?}: {}", status.message());
                }
                return;
            }
        }
    }
}

impl Connection for GrpcConnection {
    fn greet<'a>(&'a self, hello: &'a Hello) -> BoxFuture<'a, Result<Welcome, ConnectError>> {
        self.answer(self.send_hello(hello)).boxed()
    }

    fn open(&self, channel: Channel) -> BoxFuture<'_, Result<Box<dyn Outbound>, ConnectError>> {
        self.answer(self.open_channel(channel)).boxed()
    }

    fn lost(&self) -> BoxFuture<'_, ()> {
        self.gone.cancelled().boxed()
    }
}

/// The service through which generated clients send their calls.
struct Caller(Calls);

impl Service<Request<Body>> for Caller {
    type Response = Response<Incoming>;
    type Error = hyper::Error;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        self.0.send_request(request).boxed()
    }
}
