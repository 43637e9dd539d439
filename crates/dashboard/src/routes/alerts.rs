//! Lists the alerts that are firing.

use axum::Json;
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use serde::Deserialize;
use squall_api::alerts::{Alerts, TaskLists, WAIT};
use squall_proto::v1;
use tokio::time::{Instant, timeout_at};

use super::reads::snapshot_with;
use crate::auth::Viewer;
use crate::backend::Backend;
use crate::extract::Params;
use crate::failure::Failure;

/// The number of topologies that one request reads at a time.
const CONCURRENCY: usize = 8;

#[derive(Deserialize)]
pub(super) struct AlertParams {
    topology: Option<String>,
}

pub(super) async fn list(viewer: Viewer, Params(params): Params<AlertParams>) -> Result<Json<Alerts>, Failure> {
    let names: Vec<String> = if let Some(name) = params.topology.filter(|name| !name.is_empty()) {
        snapshot_with(&viewer, &name).await?;
        vec![name]
    } else {
        viewer.app.sampler.current(&viewer.credentials).await?.alerting.clone()
    };
    let mut alerts = Alerts::default();
    for chunk in names.chunks(CONCURRENCY) {
        let mut reads = Vec::new();
        for name in chunk {
            reads.push(read(&viewer, name));
        }
        for lists in join_all(reads).await {
            if let Some(lists) = lists? {
                alerts.add(lists);
            }
        }
    }
    Ok(Json(alerts))
}

/// Reads a topology's lists with the viewer's credentials. Returns `None` if the topology has just been removed.
async fn read(viewer: &Viewer, name: &str) -> Result<Option<TaskLists>, Failure> {
    let topology = if let Backend::Local(run) = &viewer.app.backend {
        run.topology()
    } else {
        let mut topologies = viewer.channel()?.topologies();
        match topologies.get(v1::GetTopologyRequest { name: name.to_owned() }).await {
            Err(status) if status.code() == tonic::Code::NotFound => return Ok(None),
            found => found?.into_inner(),
        }
    };
    let mut lists = TaskLists::new(&topology);
    if !lists.is_complete() {
        let mut updates = viewer.app.backend.views(&viewer.credentials, name.to_owned()).await?;
        let deadline = Instant::now() + WAIT;
        // A broken stream leaves the lists incomplete, which the response reports.
        while !lists.is_complete()
            && let Ok(Some(Ok(update))) = timeout_at(deadline, updates.next()).await
        {
            lists.offer(update);
        }
    }
    Ok(Some(lists))
}
