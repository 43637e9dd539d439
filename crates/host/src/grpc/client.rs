//! The gRPC client transport.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioIo, TokioTimer};
use squall_runtime::transport::{
    Ask, ConnectError, Connection as _, Dialled, Hello, Session, StateDownload, Transport,
};
use squall_types::cluster::{Refusal, SlotId};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use super::connection::GrpcConnection;
use super::dial::dial;
use super::security::Security;
use super::serve::Tracked;
use super::settings::Settings;

/// A transport that reaches other slots over gRPC.
///
/// Its connections run on the given runtime, which user code must not be able to block. Otherwise a slow `execute`
/// would make this slot look dead to its peers.
pub struct GrpcTransport {
    settings: Settings,
    security: Security,
    runtime: Handle,
    tasks: TaskTracker,
}

impl GrpcTransport {
    /// Creates a transport with its own connections.
    pub fn new(settings: Settings, security: Security, runtime: Handle) -> Self {
        Self { settings, security, runtime, tasks: TaskTracker::new() }
    }

    async fn reach(&self, address: &str, hello: &Hello, compress: bool) -> Result<Dialled, ConnectError> {
        let connection = self.connection(address, hello, compress).await?;
        let welcome = connection.greet(hello).await?;
        Ok((Arc::new(connection), welcome))
    }

    async fn connection(&self, address: &str, hello: &Hello, compress: bool) -> Result<GrpcConnection, ConnectError> {
        let (settings, security, tasks) = (self.settings, self.security.clone(), self.tasks.clone());
        let (address, to) = (address.to_owned(), hello.to.clone());
        // Connect on the transport's runtime, because a socket belongs to the runtime that creates it.
        let connecting = self.runtime.spawn(async move { make(&address, &to, settings, &security, &tasks).await });
        let (send, gone) = AbortOnDropHandle::new(connecting).await.map_err(unreachable)??;
        Ok(GrpcConnection::new(send, gone, self.settings, self.tasks.clone(), compress))
    }
}

impl Transport for GrpcTransport {
    fn connect<'a>(
        &'a self,
        address: &'a str,
        hello: &'a Hello,
        compress: bool,
    ) -> BoxFuture<'a, Result<Dialled, ConnectError>> {
        self.reach(address, hello, compress).boxed()
    }

    fn take<'a>(
        &'a self,
        address: &'a str,
        ask: &'a Ask,
    ) -> BoxFuture<'a, Result<Box<dyn StateDownload>, ConnectError>> {
        async move { self.connection(address, &ask.hello, false).await?.take(ask).await }.boxed()
    }

    fn coordinate<'a>(
        &'a self,
        address: &'a str,
        hello: &'a Hello,
        invitation: Bytes,
    ) -> BoxFuture<'a, Result<Session, ConnectError>> {
        async move { self.connection(address, hello, false).await?.coordinate(hello, invitation).await }.boxed()
    }

    fn runtime(&self) -> Option<&Handle> {
        Some(&self.runtime)
    }
}

pub(super) fn unreachable(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> ConnectError {
    ConnectError::Unreachable(error.into())
}

pub(super) type Calls = http2::SendRequest<tonic::body::Body>;

/// Opens a connection, and spawns a task that drives it until it is lost or unused. The returned token is then
/// cancelled.
async fn make(
    address: &str,
    to: &SlotId,
    settings: Settings,
    security: &Security,
    tasks: &TaskTracker,
) -> Result<(Calls, CancellationToken), ConnectError> {
    let line = dial(address, security, settings.reach).await.map_err(unreachable)?;
    if !security.is(line.certificate().as_ref(), to) {
        return Err(ConnectError::Refused(Refusal::Malformed));
    }
    let mut builder = http2::Builder::new(Tracked(tasks.clone()));
    builder
        .timer(TokioTimer::new())
        .keep_alive_interval(settings.silence)
        .keep_alive_timeout(settings.patience)
        .keep_alive_while_idle(true)
        .initial_max_send_streams(settings.channels as usize)
        .max_send_buf_size(Settings::PIECE as usize);
    let made = tokio::time::timeout(settings.reach, builder.handshake(TokioIo::new(line))).await;
    let (send, connection) = made.map_err(unreachable)?.map_err(unreachable)?;
    let gone = CancellationToken::new();
    let (peer, ended) = (to.clone(), gone.clone().drop_guard());
    tasks.spawn(async move {
        let _ended = ended;
        if let Err(error) = connection.await {
            tracing::debug!("the connection to slot {peer} is lost: {error}");
        }
    });
    Ok((send, gone))
}
