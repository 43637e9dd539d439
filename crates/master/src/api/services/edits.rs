//! Reviews the updates and rollbacks of pipelines. See [`squall_control::edit`].

use serde_json::Value;
use squall_control::edit::Role;
use squall_control::edit::{self, Choices, Obstacle, PLAN, Plan, Review, UnsafeEdit};
use squall_control::{Deployed, State, Supported};
use squall_proto::v1;
use squall_types::Timestamp;
use squall_types::cluster::{TopologyName, TopologyVersion};
use squall_types::topology::Topology;
use squall_types::topology::rebuild::Mode;
use squall_types::topology::settings::PIPELINE;

use super::pipeline_input::{Input, latest};
use super::read;
use super::upgrade::{self, UpgradeOptions};
use crate::api::fault::{Answer, Fault};
use crate::core::Core;
use crate::health::progress::is_rebuilding;
use crate::pipelines::compiler::own_binary;
use crate::soft_state::View;

/// The state machine refuses a larger description.
const MAX_DESCRIPTION_BYTES: usize = 1 << 20;

/// The result of reviewing a submission.
#[derive(Default)]
pub(super) struct Reviewed {
    /// `None` unless the submission is an update of a pipeline.
    pub review: Option<Review>,
}

impl Reviewed {
    /// Returns the effects that a preview lists.
    pub(super) fn notes(&self) -> Vec<String> {
        self.review.iter().flat_map(Review::notes).collect()
    }

    /// Returns the effects that a caller is warned of.
    pub(super) fn warnings(&self) -> Vec<String> {
        self.review.iter().flat_map(Review::warnings).collect()
    }
}

/// Refuses an update that would leave a target wrong, and writes the stored names into its description.
pub(super) async fn review(core: &Core, header: &mut v1::SubmitHeader) -> Answer<Reviewed> {
    let options = header.options.clone().unwrap_or_default();

    // An invalid description is refused later, with a better message.
    let is_reviewed = (options.update || options.delete_stale) && header.description.len() <= MAX_DESCRIPTION_BYTES;
    let new = is_reviewed.then(|| parse(&header.description));
    let Some((name, new, mut description)) = new.flatten() else { return Ok(Reviewed::default()) };

    let old = replaced(&core.read(), &name).map(|it| it.current().clone());
    let starts_beside = starts_beside(&core.read(), &name, &options);
    let Some(plan) = PLAN.get(&new.config) else {
        return check_without_plan(old.as_ref().map(|it| &*it.description), &options).map(|()| Reviewed::default());
    };

    let mut planning_error = None;
    let old_plan = match &old {
        Some(old) => plan_of(core, &old.description).await.unwrap_or_else(|fault| {
            planning_error = Some(fault.failure().cause.clone());
            None
        }),
        None if options.delete_stale => Some(Plan::default()),
        None => return Ok(Reviewed::default()),
    };

    // A new pipeline reads its whole input in any case.
    let rebuild = options.rebuild.filter(|_| old.is_some());
    if rebuild.is_some() && old_plan.is_none() {
        return Err(refusal(&Obstacle::NoPlan.into(), "update the pipeline once without --rebuild"));
    }

    if let Some((old, error)) = old.as_ref().zip(planning_error)
        && !is_safe_without_review(&read::topology(&old.description)?, &new, &plan, &options)
    {
        return Err(unreviewed(&plan, &error));
    }

    let reviewing = move || {
        let old_plan = old_plan.as_ref().unwrap_or(&plan);
        let choices = Choices {
            rebuild: rebuild.is_some(),
            since: since(rebuild),
            discards_state: options.in_place && !old_plan.has_checkpoints,
            version: old.map_or(0, |old| old.version.get()),
            starts_beside,
            ..choices(&options)
        };

        let review = edit::review(old_plan, &plan, choices).map_err(|it| refusal(&it, &it.next_step()))?;
        review.write(&mut description);
        Answer::Ok((review, description.to_string()))
    };
    let (review, description) = alone(core, reviewing).await?;

    header.description = description;
    Ok(Reviewed { review: Some(review) })
}

/// Returns the version whose state an edit continues from. One that is still rebuilding is dropped instead.
fn replaced<'a>(state: &'a State, name: &TopologyName) -> Option<&'a Deployed> {
    if state.is_replaying(name) { state.topology(name) } else { latest(state, name) }
}

fn starts_beside(state: &State, name: &TopologyName, options: &v1::SubmitOptions) -> bool {
    state.level() >= Supported::SHADOWS && upgrade::is_blue_green(state, name, true, UpgradeOptions::of(Some(options)))
}

/// Describes how much a rebuild would read, as far as the running version knows.
pub(super) fn history_notes(review: &Review, name: &str, view: &View) -> Vec<String> {
    let Some(report) = view.checkpoints.iter().find(|it| it.topology == name && review.rebuilds) else {
        return Vec::new();
    };

    let mut notes = Vec::new();
    for node in review.plan().nodes.iter().filter(|node| node.role == Role::Source) {
        let before = review.renamed.iter().find(|(_, new)| *new == node.name).map_or(&node.name, |(old, _)| old);
        let unit = if node.mode == Some(Mode::Stored) { "stored rows" } else { "records" };

        if let Some(count) = report.stats.history.get(before).filter(|_| node.mode.is_some()) {
            let bound = if review.plan().rebuild.since.is_some() { "at most" } else { "about" };
            notes.push(format!("the rebuild reads {bound} {count} {unit} of `{}`", node.name));
        }
    }
    notes
}

/// Returns `true` if an update keeps the file, or keeps none of the state. `plan` is that of `new`.
fn is_safe_without_review(old: &Topology, new: &Topology, plan: &Plan, options: &v1::SubmitOptions) -> bool {
    let file = |topology: &Topology| PIPELINE.get(&topology.config).map(|pipeline| pipeline.file);
    let resets_all = sources(plan).all(|source| options.reset.iter().any(|name| name == source));
    let discards_state = old.checkpoints.is_none() && options.in_place && options.start_empty;

    file(old) == file(new) || resets_all || discards_state
}

/// Returns the nodes without inputs. A reset of them covers the whole pipeline.
fn sources(plan: &Plan) -> impl Iterator<Item = &str> {
    plan.nodes.iter().filter(|node| node.inputs.is_empty()).map(|node| node.name.as_str())
}

fn unreviewed(plan: &Plan, error: &str) -> Fault {
    let cause = format!("the edit cannot be checked, because the running version cannot be planned: {error}");
    let flags = Vec::from_iter(sources(plan).map(|source| format!("--reset {source}"))).join(" ");
    let next_step = format!("update the pipeline with its unchanged file first, or start it empty with {flags}");

    Fault::new(tonic::Code::FailedPrecondition, UnsafeEdit::CODE, cause, next_step)
}

/// Reviews a new pipeline that continues from a savepoint, and writes the stored names into its description.
///
/// `old` is the savepoint's plan. Releases before 0.4 recorded none, so their state is assumed to be the pipeline's own.
pub(super) async fn review_savepoint(
    core: &Core,
    old: Option<Plan>,
    description: &mut Value,
    options: v1::SubmitOptions,
) -> Answer<Review> {
    let new = PLAN.get(&read::topology(&description.to_string())?.config).filter(|plan| plan.has_checkpoints);
    let new = new.ok_or_else(|| Fault::field("text", "only a pipeline with checkpoints can continue from one"))?;
    if options.rebuild.is_some() && old.is_none() {
        return Err(refusal(&Obstacle::NoPlan.into(), "resume the pipeline without --rebuild first"));
    }

    let reviewing = move || {
        let choices = Choices { from_savepoint: true, ..choices(&options) };
        let review = match &old {
            Some(old) => edit::review(old, &new, choices),
            None => edit::review_unplanned(&new, choices),
        };
        review.map_err(|it| refusal(&it, &it.next_step()))
    };
    let review = alone(core, reviewing).await?;

    review.write(description);
    Ok(review)
}

fn choices(options: &v1::SubmitOptions) -> Choices<'_> {
    Choices {
        reset: &options.reset,
        rebuild: options.rebuild.is_some(),
        since: since(options.rebuild),
        delete_stale: options.delete_stale,
        from_now_on: options.from_now_on,
        ..Choices::default()
    }
}

fn since(rebuild: Option<v1::Rebuild>) -> Option<Timestamp> {
    Some(Timestamp::from_millis(i64::try_from(rebuild?.since_ms?).unwrap_or(i64::MAX)))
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
    let Some((current, earlier, version)) = versions else { return Ok(()) };

    // A version that cannot be planned must not block the way back.
    let Ok(Some(current)) = plan_of(core, &current).await else { return Ok(()) };
    let Ok(Some(earlier)) = plan_of(core, &earlier).await else { return Ok(()) };
    if request.in_place && !current.has_checkpoints {
        return Ok(());
    }

    // The reports can lag. If the rebuild has finished after all, the slots undo the rollback.
    if current.rebuild.after.is_some() && current.rebuild.replaces == version && !request.in_place {
        let view = core.leading()?.view().await?;
        if core.read().topology(&name).is_some_and(|topology| is_rebuilding(topology, &view)) {
            return Ok(());
        }
    }

    alone(core, move || edit::review_rollback(&current, &earlier)).await.map_err(|it| {
        let apply_earlier = UnsafeEdit::Rebuilt.next_step();
        if it == UnsafeEdit::Rebuilt {
            return refusal(&it, &apply_earlier);
        }

        let force = "pass --discard-state to roll back all the same, and accept wrong results";
        refusal(&it, &format!("{apply_earlier}; or {force}"))
    })
}

/// Returns the descriptions of the current version and of the one to return to, and the latter's number, unless an update
/// is in progress.
fn descriptions(core: &Core, name: &TopologyName, to: Option<TopologyVersion>) -> Option<(String, String, u64)> {
    let state = core.read();
    let topology = state.topology(name).filter(|_| state.standby(name).is_none())?;
    let earlier = topology.earlier_version(to).ok()?;

    Some((topology.current().description.to_string(), earlier.description.to_string(), earlier.version.get()))
}

/// Checks an update to a Rust topology, or to a pipeline that an earlier release has compiled.
fn check_without_plan(old: Option<&str>, options: &v1::SubmitOptions) -> Answer<()> {
    if options.rebuild.is_some() || options.delete_stale {
        return Err(Fault::field(
            "rebuild",
            "only a pipeline on release 0.4 or later can be rebuilt or delete stale keys",
        ));
    }

    let Some(old) = old else { return Ok(()) };
    if !options.reset.is_empty() {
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

#[cfg(test)]
mod tests {
    use serde_json::json;
    use squall_types::topology::settings::PipelineFile;

    use super::*;

    fn version(file: &str) -> Topology {
        let mut topology = Topology::new("p");
        PIPELINE.write(&mut topology.config, PipelineFile { file: file.to_owned(), ..PipelineFile::default() });
        topology
    }

    #[test]
    fn an_edit_without_a_review_must_keep_the_file_or_drop_all_state() {
        let nodes = json!([{ "name": "a" }, { "name": "b" }, { "name": "q", "inputs": ["a", "b"] }]);
        let plan: Plan = serde_json::from_value(json!({ "nodes": nodes })).unwrap();
        let is_safe = |file, options| is_safe_without_review(&version("old"), &version(file), &plan, &options);
        let reset =
            |names: [&str; 2]| v1::SubmitOptions { reset: names.map(str::to_owned).into(), ..Default::default() };
        let in_place = |start_empty| v1::SubmitOptions { in_place: true, start_empty, ..Default::default() };

        assert!(is_safe("old", v1::SubmitOptions::default()));
        assert!(!is_safe("new", v1::SubmitOptions::default()));
        assert!(is_safe("new", reset(["a", "b"])) && !is_safe("new", reset(["a", "q"])));
        assert!(is_safe("new", in_place(true)) && !is_safe("new", in_place(false)));
        assert!(unreviewed(&plan, "no such type").failure().next_step.ends_with("--reset a --reset b"));
    }
}
