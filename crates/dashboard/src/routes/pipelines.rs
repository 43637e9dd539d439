//! Checks, plans, applies and returns pipelines as text.

use std::time::Duration;

use axum::Json;
use serde::Deserialize;
use squall_api::model::all;
use squall_proto::v1;
use squall_proto::v1::pipeline_change::{Action, Edit};
use tonic::{Code, Request, Status};

use super::actions::effects;
use crate::auth::Operator;
use crate::backend::Channel;
use crate::extract::{Body, Name, Params};
use crate::failure::Failure;
use crate::pipeline::{Pipeline, PipelineChange, PipelineCheck, PipelineRequest};

/// The size limit of a body: twice the default of `limits.message`, which leaves room for JSON's escapes.
pub(super) const MAX_BODY_BYTES: usize = 16 << 20;
/// The deadline of a call that compiles a pipeline. The first `Apply` also replicates the leader's binary.
const DEADLINE: Duration = Duration::from_secs(120);

/// A pipeline with its files, which may take 30 s to arrive.
type Upload = Body<PipelineRequest, 30>;

pub(super) async fn check(Operator(viewer): Operator, Body(body): Upload) -> Result<Json<PipelineCheck>, Failure> {
    let checked = viewer.channel()?.pipelines().check(with_deadline(body.into())).await?.into_inner();
    Ok(Json(PipelineCheck { name: checked.name, problems: all(&checked.problems) }))
}

pub(super) async fn plan(Operator(viewer): Operator, Body(body): Upload) -> Result<Json<PipelineChange>, Failure> {
    let channel = viewer.channel()?;
    let request = v1::PipelineRequest::from(body);

    match channel.pipelines().plan(with_deadline(request.clone())).await {
        Ok(planned) => Ok(Json(change(planned.into_inner(), &request))),
        Err(status) => Err(with_problems(status, &channel, request).await),
    }
}

pub(super) async fn apply(Operator(viewer): Operator, Body(body): Upload) -> Result<Json<PipelineChange>, Failure> {
    let channel = viewer.channel()?;
    let request = v1::PipelineRequest::from(body);

    match channel.pipelines().apply(with_deadline(request.clone())).await {
        Ok(applied) => {
            viewer.app.sampler.invalidate();
            Ok(Json(change(applied.into_inner(), &request)))
        }
        Err(status) => Err(with_problems(status, &channel, request).await),
    }
}

#[derive(Deserialize)]
pub(super) struct ShowParams {
    #[serde(default)]
    version: u64,
}

pub(super) async fn show(
    Operator(viewer): Operator,
    Name(name): Name,
    Params(params): Params<ShowParams>,
) -> Result<Json<Pipeline>, Failure> {
    let request = v1::GetPipelineRequest { name, version: params.version };
    Ok(Json(viewer.channel()?.pipelines().get(request).await?.into_inner().into()))
}

fn with_deadline(message: v1::PipelineRequest) -> Request<v1::PipelineRequest> {
    let mut request = Request::new(message);
    request.set_timeout(DEADLINE);
    request
}

/// Adds the errors in the text to a refusal. The status has them only as prose, so this calls `Check`.
async fn with_problems(status: Status, channel: &Channel, request: v1::PipelineRequest) -> Failure {
    if status.code() == Code::InvalidArgument
        && let Ok(checked) = channel.pipelines().check(with_deadline(request)).await
    {
        return Failure { problems: all(&checked.get_ref().problems), ..status.into() };
    }
    status.into()
}

fn change(it: v1::PipelineChange, request: &v1::PipelineRequest) -> PipelineChange {
    let action = match it.action() {
        Action::Create => "create",
        Action::Update => "update",
        Action::None => "none",
        Action::Unspecified => "unknown",
    };
    let edit = match it.edit() {
        Edit::SameResults => Some("same-results"),
        Edit::FromNowOn if !request.reset.is_empty() => Some("reset"),
        Edit::FromNowOn => Some("from-now-on"),
        Edit::Rebuild => Some("rebuild"),
        Edit::Unspecified => None,
    };

    let plan = it.plan.unwrap_or_default();
    PipelineChange {
        name: it.name,
        action,
        edit,
        diff: it.diff,
        version: it.version,
        revision: it.revision,
        release: it.release,
        warnings: it.warnings,
        targets: it.targets,
        effects: effects(&plan),
        unplaced: all(&plan.unplaced),
        concerns: all(&plan.concerns),
    }
}
