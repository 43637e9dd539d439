//! The routes of the query editor. Its queries can read the user's files, so every route requires a token.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{DefaultBodyLimit, Request, State};
use axum::middleware::{self, Next};
use axum::response::sse::{Event, KeepAlive};
use axum::response::{IntoResponse as _, Response, Sse};
use axum::routing::{get, post};
use axum::{Json, Router};
use futures_util::{StreamExt as _, stream};
use http::StatusCode;
use http::header::AUTHORIZATION;
use serde::{Deserialize, Serialize};
use squall_types::{Code, codes};
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;

use super::MAX_BODY_BYTES;
use crate::editor::{Catalog, PreviewViewer, QueryCheck, QueryEditor, QueryRows};
use crate::extract::Body;
use crate::failure::Failure;
use crate::{App, guard};

/// A request for the editor lacks its token.
const EDITOR_TOKEN: Code = Code::new(7105);
/// The most previews, and the most other calls, that run at once.
const MAX_RUNNING: usize = 4;
/// A new preview waits this long for one that is stopping.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval of `ping` events. Writing one also reveals a dead connection.
const PING: Duration = Duration::from_secs(1);

struct Editor {
    queries: Arc<dyn QueryEditor>,
    /// The expected `Authorization` header.
    authorization: String,
    previews: Arc<Semaphore>,
    calls: Arc<Semaphore>,
}

#[derive(Deserialize)]
struct Query {
    sql: String,
}

pub(crate) fn router(app: Arc<App>, queries: Arc<dyn QueryEditor>, token: &str) -> Router {
    let permits = || Arc::new(Semaphore::new(MAX_RUNNING));
    let authorization = format!("Bearer {token}");
    let editor = Arc::new(Editor { queries, authorization, previews: permits(), calls: permits() });
    Router::new()
        .route("/api/v1/query/catalog", get(catalog))
        .route("/api/v1/query/check", post(check))
        .route("/api/v1/query/preview", post(preview))
        .route_layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
        .route_layer(middleware::from_fn_with_state(editor.clone(), authorize))
        .route_layer(middleware::from_fn_with_state(Arc::new(app.site.clone()), guard::protect))
        .with_state(editor)
}

fn failure(status: StatusCode, code: impl ToString, cause: &str, next_step: &str) -> Failure {
    let (cause, next_step) = (cause.to_owned(), next_step.to_owned());
    let retry = status == StatusCode::TOO_MANY_REQUESTS;
    Failure { status: status.as_u16(), code: code.to_string(), cause, next_step, retry, problems: Vec::new() }
}

/// The token is not accepted from a cookie, which a browser would also send to other local ports.
async fn authorize(State(editor): State<Arc<Editor>>, request: Request, next: Next) -> Response {
    let given = request.headers().get(AUTHORIZATION).map_or(&[][..], |value| value.as_bytes());
    let expected = editor.authorization.as_bytes();
    // The time that this takes does not depend on the place of the first difference.
    let difference = given.iter().zip(expected).fold(0, |difference, (a, b)| difference | (a ^ b));
    if given.len() == expected.len() && std::hint::black_box(difference) == 0 {
        return next.run(request).await;
    }
    let (cause, next_step) = ("the editor's token is missing or wrong", "open the URL that the command printed");
    failure(StatusCode::UNAUTHORIZED, EDITOR_TOKEN, cause, next_step).into_response()
}

/// Runs `work` on a blocking thread once a permit is free. It keeps the permit even if its request is cancelled.
async fn run<T: Send + 'static>(
    permits: Arc<Semaphore>,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<tokio::task::JoinHandle<T>, Failure> {
    let Ok(Ok(permit)) = tokio::time::timeout(QUEUE_TIMEOUT, permits.acquire_owned()).await else {
        let cause = format!("the editor is already running {MAX_RUNNING} queries");
        return Err(failure(StatusCode::TOO_MANY_REQUESTS, codes::TOO_MANY_REQUESTS, &cause, "close some tabs"));
    };
    Ok(tokio::task::spawn_blocking(move || {
        let _permit = permit;
        work()
    }))
}

fn crashed() -> Failure {
    Failure::unavailable("the query failed unexpectedly")
}

async fn catalog(State(editor): State<Arc<Editor>>) -> Result<Json<Catalog>, Failure> {
    let task = run(editor.calls.clone(), move || editor.queries.catalog()).await?;
    task.await.map(Json).map_err(|_| crashed())
}

async fn check(State(editor): State<Arc<Editor>>, Body(query): Body<Query>) -> Result<Json<QueryCheck>, Failure> {
    let task = run(editor.calls.clone(), move || editor.queries.check(&query.sql)).await?;
    task.await.map(Json).map_err(|_| crashed())
}

fn event(name: &str, data: &impl Serialize) -> Event {
    Event::default().event(name).json_data(data).expect("the API's types have only string keys")
}

impl PreviewViewer for mpsc::Sender<Event> {
    fn has_left(&self) -> bool {
        self.is_closed()
    }

    fn show(&self, rows: &QueryRows) {
        if let Ok(permit) = self.try_reserve() {
            permit.send(event("rows", rows));
        }
    }
}

/// Streams snapshots. Dropping the response closes their channel, which stops the query.
async fn preview(State(editor): State<Arc<Editor>>, Body(query): Body<Query>) -> Response {
    let (sender, snapshots) = mpsc::channel::<Event>(1);
    let task = run(editor.previews.clone(), move || editor.queries.preview(&query.sql, &sender)).await;
    let last = async move {
        task?.await.map_err(|_| crashed())?.map_err(|error| {
            let next_step = error.help.as_deref().unwrap_or("correct the query");
            failure(StatusCode::BAD_REQUEST, &error.code, &error.message, next_step)
        })
    };
    let last = stream::once(last).map(|last: Result<QueryRows, Failure>| match last {
        Ok(rows) => event("rows", &rows),
        Err(failure) => event("failure", &failure),
    });
    let ping = Event::default().event("ping").data("{}");
    let events = stream::iter([ping.clone()]).chain(ReceiverStream::new(snapshots)).chain(last);
    Sse::new(events.map(Ok::<_, Infallible>)).keep_alive(KeepAlive::new().interval(PING).event(ping)).into_response()
}
