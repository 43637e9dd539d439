//! Streams state, events, logs, views and taps as server-sent events, and reads single views.

use std::collections::VecDeque;
use std::time::Duration;

use axum::Json;
use axum::response::Response;
use futures_util::{StreamExt as _, TryStreamExt as _};
use http::StatusCode;
use serde::Deserialize;
use serde_json::Value;
use squall_api::model::{Event, Slot};
use squall_proto::live::ALERT_LIST_PREFIX;
use squall_proto::v1;

use super::reads::snapshot_with;
use crate::auth::Viewer;
use crate::extract::{Name, Params};
use crate::failure::Failure;
use crate::sse::respond;
use crate::types::{LogBatch, TapBatch, TapRow, ViewUpdate};

/// The number of past events that a stream starts with.
const PAST_EVENTS: usize = 500;
/// The default and the highest number of past lines per log file.
const LOG_TAIL: u32 = 200;
const MAX_LOG_TAIL: u32 = 5_000;
/// The time that a slot has to send the content of a view.
const VIEW_TIMEOUT: Duration = Duration::from_secs(5);

type Admitted = Result<Viewer, Failure>;

#[derive(Deserialize)]
pub(super) struct StateParams {
    topology: Option<String>,
}

pub(super) async fn state(viewer: Admitted, params: Result<Params<StateParams>, Failure>) -> Response {
    respond(viewer, |viewer, events| async move {
        let topology = params?.0.topology.filter(|name| !name.is_empty());
        let mut snapshot = viewer.app.sampler.current(&viewer.credentials).await?;
        loop {
            events.send("cluster", &snapshot.cluster).await?;
            if let Some(name) = &topology {
                if snapshot.refreshed.contains(name) {
                    viewer.app.sampler.watch(name);
                } else {
                    snapshot = snapshot_with(&viewer, name).await?;
                }
                events.send("topology", &snapshot.topologies[name]).await?;
            }
            snapshot = viewer.app.sampler.next(&viewer.credentials, &snapshot).await?;
        }
    })
}

pub(super) async fn events(viewer: Admitted) -> Response {
    respond(viewer, |viewer, events| async move {
        let mut cluster = viewer.channel()?.cluster();
        let now = cluster.status(v1::StatusRequest {}).await?.into_inner().revision.max(1);
        let past = v1::WatchRequest { from_oldest: true, to_revision: now, ..v1::WatchRequest::default() };
        let (mut past, mut latest) = (cluster.watch(past).await?.into_inner(), VecDeque::new());
        while let Some(event) = past.try_next().await? {
            if latest.len() == PAST_EVENTS {
                latest.pop_front();
            }
            latest.push_back(event);
        }
        events.send("events", &latest.iter().map(Event::from).collect::<Vec<_>>()).await?;
        let new = v1::WatchRequest { from_revision: now + 1, ..v1::WatchRequest::default() };
        let mut batches = cluster.watch(new).await?.into_inner().ready_chunks(PAST_EVENTS);
        while let Some(batch) = batches.next().await {
            let batch: Result<Vec<_>, _> = batch.into_iter().map(|it| it.map(|event| Event::from(&event))).collect();
            events.send("events", &batch?).await?;
        }
        Err(Failure::unavailable("the master closed the event stream"))
    })
}

#[derive(Deserialize)]
pub(super) struct LogParams {
    #[serde(default)]
    grep: String,
    component: Option<String>,
    tail: Option<u32>,
}

pub(super) async fn logs(viewer: Admitted, Name(name): Name, params: Result<Params<LogParams>, Failure>) -> Response {
    respond(viewer, |viewer, events| async move {
        let LogParams { grep, component, tail } = params?.0;
        let request = v1::LogsRequest {
            name: name.clone(),
            follow: true,
            grep,
            components: component.filter(|it| !it.is_empty()).into_iter().collect(),
            tail: Some(tail.unwrap_or(LOG_TAIL).min(MAX_LOG_TAIL)),
            ..v1::LogsRequest::default()
        };
        let mut batches = viewer.channel()?.topologies().logs(request).await?.into_inner();
        while let Some(batch) = batches.try_next().await? {
            let source = if batch.source() == v1::LogSource::Stderr { "stderr" } else { "stdout" };
            let slot = batch.slot.as_ref().map(Slot::from);
            events.send("logs", &LogBatch { slot, source, lines: batch.lines, notice: batch.notice }).await?;
        }
        Err(Failure::unknown_topology(&name))
    })
}

pub(super) async fn views(viewer: Admitted, Name(name): Name) -> Response {
    respond(viewer, |viewer, events| async move {
        let mut updates = viewer.app.backend.views(&viewer.credentials, name.clone()).await?;
        while let Some(update) = updates.try_next().await? {
            if !update.view.starts_with(ALERT_LIST_PREFIX) {
                events.send("view", &view_update(update)).await?;
            }
        }
        Err(viewer.app.backend.ended(&name))
    })
}

/// Returns the first update of one view, which holds its complete content.
pub(super) async fn view(
    viewer: Viewer,
    Name((name, view)): Name<(String, String)>,
) -> Result<Json<ViewUpdate>, Failure> {
    let snapshot = snapshot_with(&viewer, &name).await?;
    let declared: Vec<_> = snapshot.topologies[&name].views.iter().map(|it| it.name.as_str()).collect();
    if !declared.contains(&view.as_str()) {
        let cause = format!("topology {name} has no view {view:?}; its views are {declared:?}");
        return Err(Failure::invalid(StatusCode::NOT_FOUND, cause));
    }

    let mut updates = viewer.app.backend.views(&viewer.credentials, name.clone()).await?;
    let first = async {
        while let Some(update) = updates.try_next().await? {
            if update.view == view {
                return Ok(Json(view_update(update)));
            }
        }
        Err(viewer.app.backend.ended(&name))
    };
    let result = tokio::time::timeout(VIEW_TIMEOUT, first).await;
    result.map_err(|_| Failure::unavailable("the view's task is not running, or cannot be reached"))?
}

fn view_update(update: v1::ViewUpdate) -> ViewUpdate {
    let v1::ViewUpdate { view, columns, rows, received, updated_ms, partial } = update;
    let rows = rows.iter().map(|row| values(row)).collect();
    let updated_ms = Some(updated_ms).filter(|at| *at > 0);
    ViewUpdate { view, columns, rows, received, updated_ms, partial }
}

#[derive(Deserialize)]
pub(super) struct TapParams {
    component: String,
    #[serde(default)]
    stream: String,
    #[serde(default)]
    rate: u32,
}

pub(super) async fn tap(viewer: Admitted, Name(name): Name, params: Result<Params<TapParams>, Failure>) -> Response {
    respond(viewer, |viewer, events| async move {
        let TapParams { component, stream, rate } = params?.0;
        let request = v1::TapRequest { topology: name.clone(), component, stream, rate };
        let mut batches = viewer.app.backend.tap(&viewer.credentials, request).await?;
        while let Some(v1::TapBatch { slot, fields, rows, skipped, notice }) = batches.try_next().await? {
            let rows = rows.iter().map(|row| TapRow { at_ms: row.at_ms, task: row.task, values: values(&row.values) });
            let batch = TapBatch { slot: slot.as_ref().map(Slot::from), fields, rows: rows.collect(), skipped, notice };
            events.send("tap", &batch).await?;
        }
        Err(viewer.app.backend.ended(&name))
    })
}

/// Parses a row from a slot. Slots run user code, so a row that is not a JSON array is shown as text.
fn values(row: &str) -> Vec<Value> {
    let mut values: Vec<Value> = serde_json::from_str(row).unwrap_or_else(|_| vec![row.into()]);
    values.iter_mut().for_each(quote_large_integers);
    values
}

/// Turns integers that JavaScript would round, such as many IDs, into strings.
fn quote_large_integers(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(quote_large_integers),
        Value::Object(entries) => entries.values_mut().for_each(quote_large_integers),
        _ if value.as_i64().is_some_and(|number| number.unsigned_abs() >= 1 << 53) => *value = value.to_string().into(),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn rows_keep_every_digit_in_a_browser() {
        let row = values(r#"[9007199254740991, {"id": [-9007199254740993]}, 1e300]"#);
        assert_eq!(row, [json!(9_007_199_254_740_991_i64), json!({ "id": ["-9007199254740993"] }), json!(1e300)]);
        assert_eq!(values("{"), [json!("{")]);
    }
}
