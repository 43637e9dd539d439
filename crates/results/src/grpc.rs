//! The public `Results` gRPC service.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::{BoxStream, FuturesUnordered};
use squall_daemon::Outbox;
use squall_daemon::certs::Peer;
use squall_proto::v1;
use squall_proto::v1::results_server::Results;
use squall_sql::Parameter;
use squall_types::result::Scope;
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

use crate::budget::Share;
use crate::catalog::parse_position;
use crate::error::{Error, Kind, Result};
use crate::follow::Subscription;
use crate::json;
use crate::shared::Shared;
use crate::sql::{Answer, Recent, Session, Statement};

const MAX_SUBSCRIBERS: usize = 512;
/// The memory of a subscriber whose buffers are all full.
const SUBSCRIBER_BYTES: usize = 128 << 10;
/// The most pages that are read at once.
const MAX_READS: usize = 16;
/// The size of the rows in one message of a query's answer.
const MESSAGE_BYTES: usize = 32 << 10;
/// The memory of the buffers between such an answer and its client, if it has several messages.
const ANSWER_BYTES: usize = 256 << 10;
/// The interval at which a subscriber's token is checked.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The source of a caller's permissions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Callers {
    /// A master has checked each call, and names the caller's results in [`Scope::HEADER`]. Only that master may be
    /// able to reach the service.
    Checked,
    /// The service checks the token in the `authorization` header.
    WithTokens,
}

/// Serves the results over gRPC.
#[derive(Clone)]
pub struct ResultService {
    shared: Arc<Shared>,
    callers: Callers,
    subscribers: Arc<Semaphore>,
    reads: Arc<Semaphore>,
}

impl ResultService {
    pub(crate) fn new(shared: Arc<Shared>, callers: Callers) -> Self {
        let subscribers = Arc::new(Semaphore::new(MAX_SUBSCRIBERS));
        Self { shared, callers, subscribers, reads: Arc::new(Semaphore::new(MAX_READS)) }
    }

    async fn scope<T: Sync>(&self, request: &Request<T>) -> Result<Scope> {
        let header = |name| request.metadata().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        match self.callers {
            Callers::Checked => {
                let results = header(Scope::HEADER).split_whitespace().map(str::to_owned).collect();
                Ok(Scope::new(results).with_sources(!header(Scope::SOURCES_HEADER).is_empty()))
            }
            Callers::WithTokens => {
                let token = header("authorization").rsplit(' ').next().unwrap_or_default();
                let is_other_user = request.extensions().get::<Peer>().is_none_or(|peer| peer.is_other_user);
                self.shared.admit(token, is_other_user).await
            }
        }
    }

    /// Waits until a caller's token is no longer valid.
    async fn revoked(&self, caller: &Request<()>) -> Error {
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            if let Err(error) = self.scope(caller).await {
                return error;
            }
        }
    }
}

type Stream<T> = BoxStream<'static, std::result::Result<T, Status>>;
type Reply<T> = std::result::Result<Response<T>, Status>;

#[tonic::async_trait]
impl Results for ResultService {
    type QueryStream = Stream<v1::QueryResultsResponse>;
    type FollowStream = Stream<v1::ResultEvent>;

    async fn list(&self, request: Request<v1::ListResultsRequest>) -> Reply<v1::ListResultsResponse> {
        let scope = self.scope(&request).await?;
        let wanted = &request.get_ref().pipeline;
        let catalog = &self.shared.catalog;
        catalog.listed().await?;

        let mut results = Vec::new();
        let mut sources = Vec::new();
        for view in catalog.views(&scope).iter().filter(|view| wanted.is_empty() || view.pipeline == *wanted) {
            results.extend(view.names(&scope).into_iter().map(|name| view.describe(name, &scope)));
            sources.extend(view.source_names(&scope).into_iter().map(|name| view.describe(name, &scope)));
        }
        Ok(Response::new(v1::ListResultsResponse { results, sources }))
    }

    async fn read(&self, request: Request<v1::ReadResultRequest>) -> Reply<v1::ReadResultResponse> {
        let scope = self.scope(&request).await?;
        let page = crate::read::read(&self.shared, &scope, request.into_inner(), &self.reads);
        Ok(Response::new(page.await?))
    }

    async fn query(&self, request: Request<v1::QueryResultsRequest>) -> Reply<Self::QueryStream> {
        let mut session = Session::new(Arc::clone(&self.shared), self.scope(&request).await?, "", "");
        let v1::QueryResultsRequest { sql, parameters, after } = request.into_inner();
        session.wait_for(parse_position("after", &after)?);

        let parameters = Vec::from_iter(parameters.into_iter().map(|it| Parameter { text: it.text, data_type: None }));
        let mut answer = session.query(&Statement::single(&sql, &mut Recent::default())?, &parameters).await?;
        // An HTTP response has its status before its first row.
        answer.complete().await?;

        let views = std::mem::take(&mut answer.views);
        let memory = self.shared.connections.share();

        Ok(Response::new(Outbox::stream(self.shared.limits.stall_time(), async move |messages| {
            let freshness = views.iter().map(|view| view.freshness()).collect();
            let mut recalls = FuturesUnordered::from_iter(views.iter().map(|view| view.recalled()));
            drop(views);

            tokio::select! {
                sent = send_answer(answer, freshness, memory, messages) => Ok(sent?),
                Some(recalled) = recalls.next() => Err(recalled.into()),
            }
        })))
    }

    async fn follow(&self, request: Request<v1::FollowResultsRequest>) -> Reply<Self::FollowStream> {
        let (headers, extensions, request) = request.into_parts();
        let caller = Request::from_parts(headers, extensions, ());
        let scope = self.scope(&caller).await?;
        let place = Arc::clone(&self.subscribers).try_acquire_owned().map_err(|_| {
            let cause = format!("the server has {MAX_SUBSCRIBERS} subscribers");
            Error::new(Kind::Busy, cause, "use another master, or start a further server with `squall serve`")
        })?;
        let memory = self.shared.connections.take(SUBSCRIBER_BYTES)?;
        let subscription = Subscription::open(&self.shared.catalog, scope, request).await?;

        let service = self.clone();
        Ok(Response::new(Outbox::stream(self.shared.limits.stall_time(), async move |events| {
            let _held = (place, memory);
            let error = tokio::select! {
                error = subscription.run(events) => error,
                error = service.revoked(&caller) => error,
            };
            Err(error.into())
        })))
    }
}

/// Sends an answer. Only its first message has the columns and the freshness, and only that one can lack rows.
async fn send_answer(
    mut answer: Answer,
    freshness: Vec<v1::Freshness>,
    mut memory: Share,
    messages: Outbox<v1::QueryResultsResponse>,
) -> Result<()> {
    let mut message =
        v1::QueryResultsResponse { columns: json::describe(&answer.columns), freshness, rows: Vec::new() };
    let mut bytes = 0;

    while let Some(row) = answer.next_row().await? {
        if bytes >= MESSAGE_BYTES {
            memory.resize(ANSWER_BYTES)?;
            messages.send(std::mem::take(&mut message)).await?;
            bytes = 0;
        }

        let row = json::array(&answer.columns, &row);
        bytes += row.len();
        message.rows.push(row);
    }
    Ok(messages.send(message).await?)
}
