//! Reviews the updates and rollbacks of pipelines. See [`squall_control::edit`].

use serde_json::Value;
use squall_control::Supported;
use squall_control::edit::{self, Choices, PLAN, Plan, Review, UnsafeEdit};
use squall_proto::v1;
use squall_types::cluster::{TopologyName, TopologyVersion};
use squall_types::topology::Topology;
use squall_types::topology::settings::PIPELINE;

use super::pipeline_input::{Input, latest};
use super::read;
use crate::api::fault::{Answer, Fault};
use crate::core::Core;
use crate::pipelines::compiler::own_binary;

/// The state machine refuses a larger description.
const MAX_DESCRIPTION_BYTES: usize = 1 << 20;

/// The result of reviewing a submission.
#[derive(Default)]
pub(super) struct Reviewed {
    /// `None` unless the submission is an update of a pipeline.
    pub review: Option<Review>,
    /// The reason why the update could not be checked.
    unchecked: Option<String>,
}

impl Reviewed {
    /// Returns the effects that a preview lists.
    pub(super) fn notes(&self) -> Vec<String> {
        self.review.iter().flat_map(Review::notes).chain(self.unchecked.clone()).collect()
    }

    /// Returns the effects that a caller is warned of.
    pub(super) fn warnings(&self) -> Vec<String> {
        self.review.iter().filter_map(Review::reset_warning).chain(self.unchecked.clone()).collect()
    }
}

/// Refuses an update that would leave a target wrong, and writes the stored names into its description.
pub(super) async fn review(core: &Core, header: &mut v1::SubmitHeader) -> Answer<Reviewed> {
    let options = header.options.clone().unwrap_or_default();

    // An invalid description is refused later, with a better message.
    let new = (options.update && header.description.len() <= MAX_DESCRIPTION_BYTES).then(|| parse(&header.description));
    let Some((name, new, mut description)) = new.flatten() else { return Ok(Reviewed::default()) };
    let Some(old) = latest(&core.read(), &name).map(|it| it.current().clone()) else { return Ok(Reviewed::default()) };
    let Some(plan) = PLAN.get(&new.config) else {
        return check_without_plan(&old.description, &options.reset).map(|()| Reviewed::default());
    };

    let mut unchecked = None;
    let old_plan = plan_of(core, &old.description).await.unwrap_or_else(|fault| {
        let cause = &fault.failure().cause;
        unchecked = Some(format!("the edit was not checked, because the running version cannot be planned: {cause}"));
        None
    });

    let reviewing = move || {
        let old_plan = old_plan.as_ref().unwrap_or(&plan);
        let choices = Choices {
            reset: &options.reset,
            discards_state: options.in_place && !old_plan.has_checkpoints,
            version: old.version.get(),
        };

        let review = edit::review(old_plan, &plan, choices).map_err(|it| refusal(&it, &it.next_step()))?;
        review.write(&mut description);
        Answer::Ok((review, description.to_string()))
    };
    let (review, description) = alone(core, reviewing).await?;

    if review.plan().has_stored_names() {
        core.read().require_level(Supported::STORED_NAMES)?;
    }
    header.description = description;
    Ok(Reviewed { review: Some(review), unchecked })
}

/// Returns a description's name and topology, and its JSON object.
fn parse(description: &str) -> Option<(TopologyName, Topology, Value)> {
    let topology = read::topology(description).ok()?;
    let object = serde_json::from_str(description).ok().map(Value::Object)?;
    Some((topology.name.parse().ok()?, topology, object))
}

/// Runs a comparison beside the leader's other work, one at a time. A large pipeline would delay heartbeats.
async fn alone<T: Send + 'static>(core: &Core, work: impl FnOnce() -> T + Send + 'static) -> T {
    let _alone = core.dry_run.acquire().await.expect("the semaphore is never closed");
    core.env.run_blocking(work).await
}

/// Refuses a rollback to a stopped version that would leave a target wrong.
pub(super) async fn review_rollback(core: &Core, request: &v1::RollbackRequest) -> Answer<()> {
    let (name, to) = read::earlier(request)?;
    let versions = descriptions(core, &name, to).filter(|_| !request.discard_state);
    let Some((current, earlier)) = versions else { return Ok(()) };

    // A version that cannot be planned must not block the way back.
    let Ok(Some(current)) = plan_of(core, &current).await else { return Ok(()) };
    let Ok(Some(earlier)) = plan_of(core, &earlier).await else { return Ok(()) };
    if request.in_place && !current.has_checkpoints {
        return Ok(());
    }

    alone(core, move || edit::review_rollback(&current, &earlier)).await.map_err(|it| {
        let next_step = "deploy the earlier file as an edit, whose error names the components to reset; or pass \
                         --discard-state to roll back all the same";
        refusal(&it, next_step)
    })
}

/// Returns the descriptions of the current version and of the one to return to, unless an update is in progress.
fn descriptions(core: &Core, name: &TopologyName, to: Option<TopologyVersion>) -> Option<(String, String)> {
    let state = core.read();
    let topology = state.topology(name).filter(|_| state.standby(name).is_none())?;
    let earlier = topology.earlier_version(to).ok()?;

    Some((topology.current().description.to_string(), earlier.description.to_string()))
}

/// Checks an update to a Rust topology, or to a pipeline that an earlier release has compiled.
fn check_without_plan(old: &str, reset: &[String]) -> Answer<()> {
    if !reset.is_empty() {
        return Err(Fault::field("reset", "only the components of a pipeline can be reset"));
    }
    if PLAN.get(&read::topology(old)?.config).is_some_and(|plan| plan.has_stored_names()) {
        let cause = "the pipeline has renamed or reset components, whose state the new program would not find";
        let next_step = "submit the file with Squall 0.4 or later";
        return Err(Fault::new(tonic::Code::FailedPrecondition, UnsafeEdit::CODE, cause, next_step));
    }
    Ok(())
}

/// Returns the plan of a stored version, or `None` if it is not a pipeline.
async fn plan_of(core: &Core, description: &str) -> Answer<Option<Plan>> {
    let config = read::topology(description)?.config;
    if PLAN.is_set(&config) || !PIPELINE.is_set(&config) {
        return Ok(PLAN.get(&config));
    }

    // Releases before 0.4 stored only the file.
    let mut input = Input::of_description(description);
    let workspace = input.stage(core).await?;
    let compiled = workspace.compile(&own_binary()?, &input.request).await?.map_err(|problems| {
        Fault::field("description", problems.first().map_or("", |problem| problem.cause.as_str()))
    })?;

    Ok(PLAN.get(&read::topology(&compiled.description.to_string())?.config))
}

fn refusal(edit: &UnsafeEdit, next_step: &str) -> Fault {
    Fault::new(tonic::Code::FailedPrecondition, UnsafeEdit::CODE, edit, next_step)
}
