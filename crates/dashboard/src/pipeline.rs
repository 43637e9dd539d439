//! The JSON types of the pipeline routes.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall_api::model::{Concern, Executor};
use squall_proto::v1;

/// A pipeline to check, plan or apply.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct PipelineRequest {
    /// A pipeline, in TOML or SQL. At most 256 KiB.
    text: String,
    /// Values that override those in `[params]`.
    params: BTreeMap<String, String>,
    /// The contents of the text files that the pipeline names, by relative path.
    files: BTreeMap<String, String>,
    /// Like `files`, for contents that were stored with the gRPC call `Blobs.Put`. The values are blob IDs.
    blobs: BTreeMap<String, String>,
    /// An absolute path on the workers, against which relative paths of sources and sinks are resolved.
    base_folder: String,
    /// A label for `squall apply --prune`. If empty, the pipeline keeps its label.
    group: String,
    /// Moves an existing pipeline to the leader's release.
    upgrade: bool,
    /// Components of an existing pipeline that start empty, along with everything downstream of them.
    reset: Vec<String>,
    /// Computes the results of an existing pipeline again from its history.
    rebuild: bool,
    /// With `rebuild`: replays Kafka topics from this Unix time, instead of from where the pipeline started.
    since_ms: Option<u64>,
    /// Sinks that get a complete result delete the other keys of their targets.
    delete_stale: bool,
    /// Keeps the results so far, and applies the edit only to later rows.
    from_now_on: bool,
    /// Accepts a start with empty state, even if that overwrites totals or loses keyed state.
    start_empty: bool,
    /// The version that was edited. It supplies masked secrets, and the parts that this request leaves out.
    based_on: Option<PipelineVersion>,
    /// The `revision` of a plan. The request is refused if the pipeline has changed since.
    expected_revision: Option<u64>,
}

/// Identifies a version of a pipeline.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct PipelineVersion {
    name: String,
    /// Defaults to the current version.
    #[serde(default)]
    version: u64,
}

impl From<PipelineRequest> for v1::PipelineRequest {
    fn from(it: PipelineRequest) -> Self {
        Self {
            text: it.text,
            params: it.params.into_iter().collect(),
            files: it.files.into_iter().map(|(name, text)| (name, text.into())).collect(),
            blobs: it.blobs.into_iter().collect(),
            base_folder: it.base_folder,
            group: it.group,
            upgrade: it.upgrade,
            planned_slots: 0,
            planned_results: Vec::new(),
            changed_next: Vec::new(),
            reset: it.reset,
            rebuild: it.rebuild.then_some(v1::Rebuild { since_ms: it.since_ms }),
            delete_stale: it.delete_stale,
            from_now_on: it.from_now_on,
            start_empty: it.start_empty,
            ignore_failures: false,
            based_on: it.based_on.map(|base| v1::GetPipelineRequest { name: base.name, version: base.version }),
            // Applying a pipeline is idempotent, so a retry needs no request ID.
            mutation: Some(v1::Mutation { request_id: String::new(), expected_revision: it.expected_revision }),
        }
    }
}

/// The result of checking a pipeline.
#[derive(Serialize, JsonSchema)]
pub(crate) struct PipelineCheck {
    /// Empty if there are problems.
    pub name: String,
    pub problems: Vec<PipelineProblem>,
}

/// An error in a pipeline's text.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub(crate) struct PipelineProblem {
    code: String,
    cause: String,
    /// May be empty.
    next_step: String,
    /// Starts at 1. Null if the problem has no place in the text.
    line: Option<u32>,
    /// Starts at 1, and counts characters.
    column: Option<u32>,
}

impl From<&v1::PipelineProblem> for PipelineProblem {
    fn from(it: &v1::PipelineProblem) -> Self {
        Self {
            code: it.code.clone(),
            cause: it.cause.clone(),
            next_step: it.next_step.clone(),
            line: Some(it.line).filter(|line| *line > 0),
            column: Some(it.column).filter(|column| *column > 0),
        }
    }
}

/// The effect of applying a pipeline.
#[derive(Serialize, JsonSchema)]
pub(crate) struct PipelineChange {
    pub name: String,
    /// `create`, `update`, `none` or `unknown`.
    pub action: &'static str,
    /// The class of an update: `same-results`, `from-now-on`, `reset` or `rebuild`.
    pub edit: Option<&'static str>,
    /// A unified diff of the text, with literal secrets masked. Other changes follow, in lines that start with `~`.
    pub diff: String,
    /// The version after applying. In a plan, the current version.
    pub version: u64,
    /// The pipeline's revision before the change, or 0 if it is new.
    pub revision: u64,
    /// The release that runs the pipeline after the change.
    pub release: String,
    pub warnings: Vec<String>,
    /// The tables, topics and paths that the pipeline writes.
    pub targets: Vec<String>,
    /// Effects on running topologies and keyed state. Only a plan has these, `unplaced` and `concerns`.
    pub effects: Vec<String>,
    pub unplaced: Vec<Executor>,
    pub concerns: Vec<Concern>,
}

/// A stored version of a pipeline.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Pipeline {
    name: String,
    version: u64,
    /// The revision of the topology's last change.
    revision: u64,
    /// Here and in `params`, each literal secret is replaced by a mask such as `<hidden 1>`.
    text: String,
    params: BTreeMap<String, String>,
    /// The pipeline's files, each with its blob ID.
    blobs: BTreeMap<String, String>,
    base_folder: String,
    group: String,
    release: String,
    targets: Vec<String>,
}

impl From<v1::Pipeline> for Pipeline {
    fn from(it: v1::Pipeline) -> Self {
        Self {
            name: it.name,
            version: it.version,
            revision: it.revision,
            text: it.text,
            params: it.params.into_iter().collect(),
            blobs: it.blobs.into_iter().collect(),
            base_folder: it.base_folder,
            group: it.group,
            release: it.release,
            targets: it.targets,
        }
    }
}
