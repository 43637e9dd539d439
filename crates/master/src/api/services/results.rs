//! The public `Results` gRPC service, which passes each call on to this master's result server.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::BoxStream;
use squall_control::Deployed;
use squall_daemon::{Outbox, STALL_TIME, Stalled};
use squall_proto::v1::results_client::ResultsClient;
use squall_proto::v1::results_server::Results;
use squall_proto::{Failure, v1};
use squall_types::result::Scope;
use squall_types::{Code, codes};
use tokio::sync::Semaphore;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tonic::{Extensions, Request, Response, Status, Streaming};

use super::read;
use crate::api::fault::{Answer, Fault};
use crate::core::Core;
use crate::results::{declared_results, declared_sources};

const READER_DROPPED: Code = Code::new(7219);
/// The time for which a call waits for the server to start.
const START_TIME: Duration = Duration::from_secs(5);
/// The most pages that this process receives at once. Each can have more than 1 MiB.
const MAX_READS: usize = 32;

#[derive(Clone)]
pub(crate) struct ResultsService {
    core: Arc<Core>,
    /// Has a permit for each page that may be on its way from the server.
    reads: Arc<Semaphore>,
}

fn unavailable(cause: &str) -> Fault {
    let cause = format!("this master's result server is not available: {cause}");
    Fault::new(tonic::Code::Unavailable, codes::RESULT_SERVER_FAILED, cause, "try again, or use another master")
}

/// Gives a code to the error of a broken connection to the server.
fn explain(status: Status) -> Status {
    if Failure::from_status(&status).is_some() { status } else { unavailable("it has stopped").into() }
}

/// Passes a stream on. The server drops a client that stops reading too, but that frees none of this process's buffers.
fn pass_stream<T: Send + 'static>(response: Result<Response<Streaming<T>>, Status>) -> Reply<Stream<T>> {
    let mut messages = response.map_err(explain)?.into_inner();

    Ok(Response::new(Outbox::stream(STALL_TIME, async move |outbox| {
        while let Some(message) = messages.message().await.map_err(explain)? {
            outbox.send(message).await.map_err(dropped)?;
        }
        Ok(())
    })))
}

fn dropped(stalled: Stalled) -> Status {
    let next_step = "read without pauses; a subscriber can resume from its position";
    Fault::new(tonic::Code::Unavailable, READER_DROPPED, stalled, next_step).into()
}

impl ResultsService {
    pub fn new(core: Arc<Core>) -> Self {
        Self { core, reads: Arc::new(Semaphore::new(MAX_READS)) }
    }

    /// Returns `true` if the server runs, or a pipeline has a table that it could serve to the caller.
    fn has_server(&self, sees_rows: bool) -> bool {
        let has_table =
            |it: &Deployed| !declared_results(it).is_empty() || sees_rows && !declared_sources(it).is_empty();
        let is_running = self.core.results.channel.borrow().is_some();
        is_running || self.core.read().topologies().values().any(has_table)
    }

    /// Returns a client of the server, and the request with its caller's scope.
    async fn pass<T: Send>(&self, request: Request<T>) -> Answer<(ResultsClient<Channel>, Request<T>)> {
        let scope = read::context(&request)?.caller.results()?.join(" ");
        let sees_rows = read::context(&request)?.sees_rows();

        let mut request = Request::new(request.into_inner());
        request.metadata_mut().insert(Scope::HEADER, scope.parse().map_err(|error| Fault::field("token", error))?);
        if sees_rows {
            request.metadata_mut().insert(Scope::SOURCES_HEADER, AsciiMetadataValue::from_static("true"));
        }

        if !self.has_server(sees_rows) {
            let next_step = "apply a pipeline that has a [result.NAME] section";
            return Err(Fault::new(tonic::Code::NotFound, codes::UNKNOWN_RESULT, "no pipeline has results", next_step));
        }

        self.core.results.wanted.notify_one();
        let mut channel = self.core.results.channel.subscribe();
        let started = tokio::time::timeout(START_TIME, channel.wait_for(Option::is_some)).await;
        let Some(channel) = started.ok().and_then(|channel| channel.ok()?.clone()) else {
            let failure = self.core.results.failure.lock();
            return Err(unavailable(failure.as_ref().map_or("it is starting", |failure| &failure.cause)));
        };
        Ok((ResultsClient::new(channel), request))
    }
}

type Stream<T> = BoxStream<'static, Result<T, Status>>;
type Reply<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl Results for ResultsService {
    type QueryStream = Stream<v1::QueryResultsResponse>;
    type FollowStream = Stream<v1::ResultEvent>;

    async fn list(&self, request: Request<v1::ListResultsRequest>) -> Reply<v1::ListResultsResponse> {
        if !self.has_server(read::context(&request)?.sees_rows()) {
            return Ok(Response::new(v1::ListResultsResponse::default()));
        }
        let (mut server, request) = self.pass(request).await?;
        Ok(Response::new(server.list(request).await.map_err(explain)?.into_inner()))
    }

    async fn read(&self, request: Request<v1::ReadResultRequest>) -> Reply<v1::ReadResultResponse> {
        let (mut server, request) = self.pass(request).await?;

        // A wait for a position must not keep others from their turn.
        if !request.get_ref().after.is_empty() {
            let first_row = v1::ReadResultRequest { limit: 1, ..request.get_ref().clone() };
            let wait = Request::from_parts(request.metadata().clone(), Extensions::new(), first_row);
            server.read(wait).await.map_err(explain)?;
        }

        let _turn = self.reads.acquire().await;
        Ok(Response::new(server.read(request).await.map_err(explain)?.into_inner()))
    }

    async fn query(&self, request: Request<v1::QueryResultsRequest>) -> Reply<Self::QueryStream> {
        let (mut server, request) = self.pass(request).await?;
        pass_stream(server.query(request).await)
    }

    async fn follow(&self, request: Request<v1::FollowResultsRequest>) -> Reply<Self::FollowStream> {
        let (mut server, request) = self.pass(request).await?;
        pass_stream(server.follow(request).await)
    }
}
