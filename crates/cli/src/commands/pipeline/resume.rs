//! Reviews the edits since the run that wrote a state directory or a savepoint.

use std::path::Path;
use std::sync::Arc;

use squall::TopologyBuilder;
use squall::store::{DirectoryStore, Store, StoreError};
use squall_control::edit::{Overwrite, PLAN, Plan, Review};
use squall_pipeline::Pipeline;

use crate::commands::checkpoints::{Earlier, EditArgs, FromArgs, latest_manifest, plan_in, review};
use crate::error::CliError;

/// The cell in which a run without checkpoints records its plan.
const PLAN_KEY: &str = "plan";

/// Returns the pipeline in the form that fits its state.
pub(super) fn fit_state(
    mut pipeline: Pipeline,
    folder: Option<&Path>,
    from: &FromArgs,
    args: &EditArgs,
) -> Result<Pipeline, CliError> {
    let follows_state = pipeline.follows_state() && args.rebuild().is_none();
    if !follows_state && pipeline.topics_with_dialect_keys().is_empty() {
        return Ok(pipeline);
    }

    let runtime = runtime()?;
    let store = folder.map(DirectoryStore::open).transpose()?.map(|store| Arc::new(store) as Arc<dyn Store>);
    let plan = match store.and_then(|store| runtime.block_on(latest_manifest(&store))) {
        Some(manifest) => plan_in(&manifest),
        None if from.path().is_some() => from.plan(),
        None => return Ok(pipeline),
    };

    // A rebuild replaces the state, but not the messages in a topic.
    let plan = plan.unwrap_or_default();
    pipeline = pipeline.keeping_keys(&plan.targets_with_own_keys())?;
    if !follows_state {
        return Ok(pipeline);
    }

    if plan.open_choices.allows(squall_control::edit::ChoiceKind::Delivery) {
        pipeline = pipeline.keeping_at_least_once()?;
    }
    if plan.open_choices.allows(squall_control::edit::ChoiceKind::Clock) {
        pipeline = pipeline.keeping_arrival_filters(&args.reset)?;
    }
    Ok(pipeline.following(plan.sql_revision, plan.implies_results, &args.reset)?)
}

fn runtime() -> Result<tokio::runtime::Runtime, CliError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|source| CliError::System { what: "start the runtime", source })
}

/// Refuses a run that keeps no state, if a server remembers what it has counted. Its totals would lack the rows of
/// earlier runs, and a later run would lack its rows.
pub(super) fn check_without_state(pipeline: &Pipeline) -> Result<(), CliError> {
    let Some(Overwrite { source, sink }) = Overwrite::without_state(&pipeline.plan()?) else { return Ok(()) };

    Err(CliError::Unusable {
        code: Overwrite::CODE,
        what: format!(
            "this run keeps no state, but `{source}` continues from a position that its server keeps, so `{sink}` would \
             replace the totals of one run with those of the next"
        ),
        next: "to keep the totals, pass --state DIR; to count from zero, pass --start-empty".to_owned(),
    })
}

/// Refuses an edit that would leave a target wrong, and gives `topology` its stored names.
///
/// Returns `None` if the run does not resume, or cannot use the directory. The run reports that itself.
pub(super) fn continue_from(
    folder: Option<&Path>,
    from: &FromArgs,
    args: &EditArgs,
    topology: &mut TopologyBuilder,
) -> Result<Option<Review>, CliError> {
    let Some(plan) = PLAN.get(&topology.topology().config) else { return Ok(None) };

    let runtime = runtime()?;
    let store = folder.map(DirectoryStore::open).transpose()?;
    if store.as_ref().is_some_and(|store| runtime.block_on(store.bind(&topology.topology().name)).is_err()) {
        return Ok(None);
    }

    let store = store.map(|store| Arc::new(store) as Arc<dyn Store>);
    let old = match &store {
        Some(store) => runtime.block_on(earlier_plan(store, &plan, from)),
        None => Earlier::Savepoint(from.plan()),
    };

    let review = review(&old, &plan, args)?;
    apply_review(&review, topology);

    if let Some(store) = store.filter(|_| !plan.has_checkpoints) {
        runtime.block_on(record(&*store, review.plan()))?;
    }
    Ok(Some(review))
}

/// Gives a topology the settings with which it continues from its earlier state.
pub(super) fn apply_review(review: &Review, topology: &mut TopologyBuilder) {
    let settings = review.settings(topology.topology().components.iter().map(|component| component.id.as_str()));
    for it in settings {
        topology.set_config(it.component.as_deref(), it.key, it.value).expect("the review names existing components");
    }
}

/// Returns the state from which `new` would resume.
async fn earlier_plan(store: &Arc<dyn Store>, new: &Plan, from: &FromArgs) -> Earlier {
    let cell = store.get(PLAN_KEY).await.ok().flatten();
    let with_positions = cell.and_then(|cell| serde_json::from_slice(&cell.value).ok());

    match latest_manifest(store).await {
        _ if !new.has_checkpoints && with_positions.is_some() => Earlier::State(with_positions),
        Some(manifest) => Earlier::State(plan_in(&manifest)),
        // A savepoint is imported only into a directory without a checkpoint.
        None if from.path().is_some() => Earlier::Savepoint(from.plan()),
        None => with_positions.map_or(Earlier::Nothing, |plan| Earlier::State(Some(plan))),
    }
}

async fn record(store: &dyn Store, plan: &Plan) -> Result<(), StoreError> {
    let value = serde_json::to_vec(plan).map_err(StoreError::permanent)?;
    let cell = store.get(PLAN_KEY).await?;

    // The directory is locked, so the swap cannot conflict.
    store.swap(PLAN_KEY, cell.map(|cell| cell.version), value.into()).await.map(drop)
}
