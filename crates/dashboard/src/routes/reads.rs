//! Returns the current state and its history.

use std::sync::Arc;

use axum::Json;
use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use serde::Deserialize;
use squall_api::model::Versions;
use squall_proto::v1;

use crate::auth::Viewer;
use crate::extract::{Name, Params};
use crate::failure::Failure;
use crate::state::Snapshot;
use crate::types::{CheckpointHistory, History, WorkerHistory};

pub(super) async fn cluster(viewer: Viewer) -> Result<Response, Failure> {
    Ok(Json(&viewer.app.sampler.current(&viewer.credentials).await?.cluster).into_response())
}

/// Returns a recent snapshot with current details of the topology. A new or unwatched one needs another sample.
pub(super) async fn snapshot_with(viewer: &Viewer, name: &str) -> Result<Arc<Snapshot>, Failure> {
    let sampler = &viewer.app.sampler;
    let mut snapshot = sampler.current(&viewer.credentials).await?;
    if snapshot.topologies.contains_key(name) {
        sampler.watch(name);
    }

    if !snapshot.refreshed.contains(name) {
        sampler.invalidate();
        snapshot = sampler.current(&viewer.credentials).await?;
    }
    Some(snapshot).filter(|it| it.topologies.contains_key(name)).ok_or_else(|| Failure::unknown_topology(name))
}

pub(super) async fn topology(viewer: Viewer, Name(name): Name) -> Result<Response, Failure> {
    Ok(Json(&snapshot_with(&viewer, &name).await?.topologies[&name]).into_response())
}

#[derive(Deserialize)]
pub(super) struct HistoryParams {
    component: Option<String>,
}

pub(super) async fn history(
    viewer: Viewer,
    Name(name): Name,
    Params(params): Params<HistoryParams>,
) -> Result<Json<History>, Failure> {
    let snapshot = snapshot_with(&viewer, &name).await?;
    let component = params.component.as_deref().filter(|component| !component.is_empty());
    let is_declared =
        |component: &&str| snapshot.topologies[&name].graph.nodes.iter().any(|it| it.component == *component);
    if let Some(unknown) = component.filter(|component| !is_declared(component)) {
        return Err(Failure::invalid(StatusCode::NOT_FOUND, format!("topology {name} has no component {unknown:?}")));
    }
    Ok(Json(viewer.app.sampler.history(&name, component)))
}

pub(super) async fn worker_history(viewer: Viewer, Name(name): Name) -> Result<Json<WorkerHistory>, Failure> {
    let snapshot = viewer.app.sampler.current(&viewer.credentials).await?;
    if !snapshot.cluster.workers.iter().any(|worker| worker.name == name) {
        return Err(Failure::unknown_worker(&name));
    }
    Ok(Json(viewer.app.sampler.worker_history(&name)))
}

pub(super) async fn checkpoints(viewer: Viewer, Name(name): Name) -> Result<Json<CheckpointHistory>, Failure> {
    snapshot_with(&viewer, &name).await?;
    Ok(Json(viewer.app.sampler.checkpoints(&viewer.credentials, &name)))
}

pub(super) async fn versions(viewer: Viewer, Name(name): Name) -> Result<Json<Versions>, Failure> {
    let versions = viewer.channel()?.topologies().versions(v1::VersionsRequest { name, describe: 0 }).await?;
    Ok(Json(versions.get_ref().into()))
}
