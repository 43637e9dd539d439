//! Turns a pipeline into a submission.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use squall_control::Origin;
use squall_control::edit::{ChoiceKind, OpenChoices, Plan};
use squall_pipeline::{Attachment, Guarantee, Links, OtherResults, Pipeline};
use squall_proto::v1;
use squall_proto::v1::cluster_client::ClusterClient;
use squall_proto::v1::topologies_client::TopologiesClient;
use squall_types::codes;

use super::DialectArg;
use crate::client::package::Package;
use crate::client::submission::Submission;
use crate::client::{Session, contracts};
use crate::commands::checkpoints::{EditArgs, taken_over};
use crate::compile;
use crate::error::CliError;

/// A topology that is ready to be submitted or planned.
pub struct Prepared {
    pub submission: Submission,
    /// The options and settings in a pipeline file.
    pub from_file: v1::SubmitHeader,
    /// The guarantee of each sink of a pipeline.
    pub guarantees: BTreeMap<String, Guarantee>,
}

impl From<Submission> for Prepared {
    fn from(submission: Submission) -> Self {
        Self { submission, from_file: v1::SubmitHeader::default(), guarantees: BTreeMap::new() }
    }
}

/// Returns `true` if `path` names a pipeline rather than a binary.
pub fn is_topology_file(path: &Path) -> bool {
    path.extension()
        .is_some_and(|extension| extension.eq_ignore_ascii_case("toml") || extension.eq_ignore_ascii_case("sql"))
}

/// The state from which a submission continues.
pub enum Continues {
    /// That in the pipeline's bucket, if it takes those checkpoints over.
    Bucket,
    /// That of the cluster's version, if there is one.
    Update,
    /// That of a savepoint with this plan.
    Savepoint(Option<Box<Plan>>),
}

/// Returns the cluster's version of the pipeline `name`, if there is one.
async fn running(name: &str, session: &mut Session) -> Result<Option<v1::Topology>, CliError> {
    let call = |link| {
        let request = v1::GetTopologyRequest { name: name.to_owned() };
        async move { TopologiesClient::new(link).get(request).await }
    };

    match session.client.ask(call).await {
        Err(CliError::Refused(failure)) if failure.code == codes::UNKNOWN_TOPOLOGY => Ok(None),
        topology => topology.map(Some),
    }
}

/// Returns the topics to which the earlier version has written Squall's own keys.
async fn own_keys(state: &Continues, pipeline: &Pipeline, session: &mut Session) -> Result<BTreeSet<String>, CliError> {
    Ok(match state {
        Continues::Savepoint(Some(plan)) => plan.targets_with_own_keys(),
        Continues::Update if !pipeline.topics_with_dialect_keys().is_empty() => {
            running(pipeline.name(), session).await?.map_or_default(|old| {
                let sinks = Vec::from_iter(old.guarantees.into_iter().map(|it| it.sink));
                pipeline.topics_with_own_keys_in(&old.description, &sinks)
            })
        }
        _ => BTreeSet::new(),
    })
}

/// Returns the parts of the plan that the state of the pipeline `name` fixes, or `None` without state.
async fn plan_of(state: Continues, name: &str, session: &mut Session) -> Result<Option<Plan>, CliError> {
    let plan = match state {
        Continues::Bucket => return Ok(None),
        Continues::Savepoint(plan) => plan.map(|plan| *plan),
        Continues::Update => match running(name, session).await? {
            None => return Ok(None),
            Some(v1::Topology { sql_revision, implies_results, description, .. }) => {
                // The masters refuse the update if it leaves a choice open that the running version has made.
                let is_complete = squall_pipeline::follows_clock_by_default(&description);
                let open_choices = OpenChoices { is_complete, list: Vec::new() };

                // The answer lacks the plan, so only the masters can tell whether a version may stay without checkpoints.
                let description: serde_json::Value = serde_json::from_str(&description).unwrap_or_default();
                let has_checkpoints = !description["checkpoints"].is_null();
                Some(Plan { has_checkpoints, sql_revision, implies_results, open_choices, ..Plan::default() })
            }
        },
    };
    Ok(Some(plan.unwrap_or_default()))
}

/// Reads and checks a pipeline. The cluster supplies the results that it names.
async fn load(
    path: &Path,
    params: &[(String, String)],
    dialect: &DialectArg,
    session: &mut Session,
) -> Result<Pipeline, CliError> {
    let contents = dialect.read(path)?;
    let file = path.to_string_lossy();

    let names_results = Links::of(&file, &contents, params).is_some_and(|links| !links.named.is_empty());
    let results = if names_results { contracts::results(session).await? } else { OtherResults::default() };
    Ok(Pipeline::parse_among(&file, &contents, params, &results)?)
}

/// Checks a file against the cluster's workers. The package is `runtime`, or else this binary.
pub async fn prepare(
    file: &Path,
    params: &[(String, String)],
    dialect: &DialectArg,
    runtime: Option<&Path>,
    state: Continues,
    edit: &EditArgs,
    session: &mut Session,
) -> Result<Prepared, CliError> {
    let system = |what| move |source| CliError::System { what, source };
    let may_take_over = matches!(state, Continues::Bucket);
    let reset = &edit.reset;
    let rebuilds = edit.rebuild().is_some();

    // A rebuild replaces the state, but not the messages in a topic.
    let mut pipeline = load(file, params, dialect, session).await?;
    let topics = own_keys(&state, &pipeline, session).await?;
    pipeline = pipeline.keeping_keys(&topics)?;

    let may_keep_default = matches!(state, Continues::Update) && pipeline.needs_rights_for_default();
    if !rebuilds
        && (pipeline.follows_state() || may_keep_default)
        && let Some(plan) = plan_of(state, pipeline.name(), session).await?
    {
        if plan.open_choices.allows(ChoiceKind::Delivery) {
            pipeline = pipeline.keeping_at_least_once()?;
        }
        if plan.open_choices.allows(ChoiceKind::Clock) {
            pipeline = pipeline.keeping_arrival_filters(reset)?;
        }
        pipeline = pipeline.following(plan.sql_revision, plan.implies_results, reset)?;
        if !plan.has_checkpoints {
            pipeline.keep_old_default();
        }
    }

    let call = |link| async move { ClusterClient::new(link).workers(v1::WorkersRequest {}).await };
    let worker = |it: &v1::Worker| compile::worker(&it.address, it.capacity.unwrap_or_default().cpu_percent, &it.tags);
    let workers: Vec<_> = session.client.call_or_stale(call).await?.workers.iter().map(worker).collect();
    let folder = std::env::current_dir().map_err(system("find the current folder"))?;
    let salt = getrandom::u64().map_err(std::io::Error::from).map_err(system("get random numbers"))?;
    let mut deployment = pipeline.deploy(&workers, &folder, salt)?;

    // Only the description names the bucket.
    if may_take_over
        && (pipeline.follows_state() || !pipeline.topics_with_dialect_keys().is_empty())
        && let Ok(topology) = serde_json::from_value(deployment.description.clone())
        && let Some(plan) = taken_over(&topology).await
    {
        pipeline = pipeline.keeping_keys(&plan.targets_with_own_keys())?;
        if !rebuilds {
            pipeline = pipeline.continuing(plan.sql_revision, reset)?;
        }
        deployment = pipeline.deploy(&workers, &folder, salt)?;
    }

    let origin = Origin {
        release: env!("CARGO_PKG_VERSION").to_owned(),
        secrets: deployment.secrets.iter().filter_map(|name| name.parse().ok()).collect(),
        ..Origin::default()
    };
    origin.add_to(&mut deployment.description);

    let package = match runtime {
        Some(runtime) => Package::of(runtime)?,
        None => Package::of(&std::env::current_exe().map_err(system("find this binary"))?)?,
    };
    let mut submission = Submission::new(deployment.description.to_string(), Some(package));
    for (name, attachment) in &deployment.attachments {
        match attachment {
            Attachment::File(path) => submission.attach(name, path)?,
            Attachment::Secret(contents) | Attachment::Generated(contents) => {
                submission.attach_contents(name, contents)?;
            }
        }
    }
    let guarantees =
        pipeline.outline().components.into_iter().filter_map(|it| Some((it.name, it.guarantee?))).collect();
    Ok(Prepared { submission, from_file: compile::header(&deployment), guarantees })
}
