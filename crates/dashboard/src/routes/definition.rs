//! Returns a topology's definition. It is read with the viewer's credentials, so the master redacts it for their role.

use std::collections::BTreeMap;

use axum::Json;
use http::StatusCode;
use serde::Deserialize;
use squall_daemon::redact::Redaction;
use squall_proto::v1;

use crate::auth::Viewer;
use crate::definition::Definition;
use crate::extract::{Name, Params};
use crate::failure::Failure;

#[derive(Deserialize)]
pub(super) struct DefinitionParams {
    version: Option<u64>,
}

pub(super) async fn show(
    viewer: Viewer,
    Name(name): Name,
    Params(params): Params<DefinitionParams>,
) -> Result<Json<Definition>, Failure> {
    let parse = |description: &str| serde_json::from_str(description).unwrap_or_default();
    if let Some(run) = viewer.app.backend.local_run(&name)? {
        let topology = run.topology();
        let mut description = parse(&topology.description);
        Redaction::LikelySecrets.description(&mut description);
        return Ok(Json(Definition::new(
            topology.summary.unwrap_or_default().version,
            "",
            description,
            BTreeMap::new(),
        )));
    }
    let mut topologies = viewer.channel()?.topologies();
    let Some(describe) = params.version else {
        let it = topologies.get(v1::GetTopologyRequest { name }).await?.into_inner();
        let (version, overrides) = (it.summary.unwrap_or_default().version, it.config.into_iter().collect());
        return Ok(Json(Definition::new(version, &it.package, parse(&it.description), overrides)));
    };
    let versions = topologies.versions(v1::VersionsRequest { name: name.clone(), describe }).await?.into_inner();
    let Some(it) = versions.versions.into_iter().find(|it| it.version == describe) else {
        return Err(Failure::invalid(StatusCode::NOT_FOUND, format!("topology {name} retains no version {describe}")));
    };
    Ok(Json(Definition::new(describe, &it.package, parse(&it.description), it.config.into_iter().collect())))
}
