//! Plans each file as if those before it had been applied.

use std::collections::BTreeSet;
use std::time::Duration;

use squall_proto::v1;
use squall_proto::v1::pipeline_change::Action;

use super::Failures;
use super::files::File;
use crate::client::{Session, pipelines};
use crate::error::CliError;

/// Returns the change of each file that the masters accept, and completes the files' requests.
pub(super) async fn all(
    session: &mut Session,
    files: &mut [File],
    pruned: &[String],
    patience: Duration,
    failures: &mut Failures,
) -> Result<Vec<v1::PipelineChange>, CliError> {
    let names = Vec::from_iter(files.iter().map(|file| file.name.clone()));
    let mut changes = Vec::<v1::PipelineChange>::new();
    let mut refused = Vec::<String>::new();

    for (index, file) in files.iter_mut().enumerate() {
        // The results that it would read are unknown.
        if refused.iter().any(|name| file.reads(name)) {
            refused.push(file.name.clone());
            continue;
        }
        file.upload(session).await?;

        let inputs = changes.iter().filter(|change| file.reads(&change.name));
        let inputs = inputs.map(|it| v1::PipelineResults {
            pipeline: it.name.clone(),
            results: it.results.clone(),
            readers: Vec::new(),
        });
        file.request.planned_results = inputs.collect();
        file.request.planned_slots = new_slots(&changes);
        file.request.changed_next = [&names[index + 1..], pruned].concat();

        let planned = if names.len() > 1 {
            one_of_several(session, &mut file.request, patience).await
        } else {
            pipelines::plan(session, &file.request, patience).await
        };
        file.request.planned_slots = 0;

        match failures.check(&file.path.to_string_lossy(), planned)? {
            Some(change) => changes.push(change),
            None => refused.push(file.name.clone()),
        }
    }
    Ok(changes)
}

/// Plans a request, and removes the flags that do not apply to it.
async fn one_of_several(
    session: &mut Session,
    request: &mut v1::PipelineRequest,
    patience: Duration,
) -> Result<v1::PipelineChange, CliError> {
    if request.rebuild.is_some() || request.delete_stale {
        let plain = v1::PipelineRequest { rebuild: None, delete_stale: false, ..request.clone() };
        if let Ok(change) = pipelines::plan(session, &plain, patience).await
            && change.action() == Action::None
        {
            *request = plain;
            return Ok(change);
        }
    }

    let refusal = match pipelines::plan(session, request, patience).await {
        Err(refusal @ CliError::Refused(_)) if request.delete_stale => refusal,
        planned => return planned,
    };

    // The masters refuse the flag for a pipeline in which no sink could delete.
    request.delete_stale = false;
    let mut change = pipelines::plan(session, request, patience).await.map_err(|_| refusal)?;
    change.warnings.push(format!("--delete-stale does not apply to {}", change.name));
    Ok(change)
}

/// Counts the slots that the planned new pipelines will take.
fn new_slots(changes: &[v1::PipelineChange]) -> u32 {
    let mut slots = BTreeSet::new();
    for change in changes.iter().filter(|change| change.action() == Action::Create) {
        let moves = change.plan.iter().flat_map(|plan| &plan.moves).filter(|it| it.topology == change.name);
        slots.extend(moves.map(|it| (&change.name, it.to.as_ref().map(|slot| &slot.worker))));
    }
    u32::try_from(slots.len()).unwrap_or(u32::MAX)
}
