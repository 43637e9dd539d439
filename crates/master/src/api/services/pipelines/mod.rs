//! The `Pipelines` gRPC service: checks, plans, applies and returns pipelines as text.

mod draft;
mod reverts;
mod runtimes;
mod savepoint;
pub(super) mod sharing;

use std::sync::Arc;

use squall_control::{Command, Deployed, Origin, Refusal, Subject};
use squall_proto::v1::pipeline_change::Action;
use squall_proto::v1::{self, pipelines_server::Pipelines};
use squall_types::Code;
use squall_types::cluster::{Revision, UserName};
use tonic::{Request, Response, Status};

use self::draft::Draft;
use super::contracts::{self, Together};
use super::pipeline_input::{self as input, Input};
use super::topologies::TopologiesService;
use super::{dry_run, edits, empty_start, read, upgrade};
use crate::api::convert;
use crate::api::fault::{Answer, Fault};
use crate::core::{Core, ProposalMeta};
use crate::pipelines::compiler::own_binary;
use crate::pipelines::room;
use crate::pipelines::source::Source;
use crate::stores::packages;

const NO_TEXT: Code = Code::new(5043);
const SECRET_NOT_SET: Code = Code::new(6211);

/// The `Pipelines` service.
#[derive(Clone)]
pub(crate) struct PipelinesService(pub Arc<Core>);

impl PipelinesService {
    /// Compiles a request, and refuses a change that the cluster cannot take.
    async fn draft(&self, request: &v1::PipelineRequest, caller: Option<&UserName>) -> Answer<Draft> {
        self.0.barrier().await?;
        let mut draft = Box::pin(Draft::of(&self.0, request)).await?;
        let view = self.0.leading()?.view().await?;

        // A caller that names a version knows what it changes.
        if draft.change.action() == Action::Update && request.based_on.is_none() {
            let versions = reverts::versions(&self.0.read(), &draft.name);
            draft.change.warnings.extend(reverts::warnings(&draft.name, &versions, &draft.header.description, caller));
        }

        let state = self.0.read();
        let name = &draft.name;
        draft.change.revision = state.topology(name).map_or(0, |it| it.revision().get());

        for secret in draft.origin.secrets.iter().filter(|secret| state.secrets_of(name).all(|(it, _)| it != *secret)) {
            let cause = format!("secret {secret} is not set for {name}");
            let next_step = if state.secrets().contains_key(secret) {
                format!("run `squall secrets grant {secret} --for {name}`")
            } else {
                format!("run `squall secrets set {secret} --for {name}`")
            };

            // A new pipeline can wait for its secret, but an update would stop one that works.
            if draft.change.action() == Action::Update {
                return Err(Fault::new(tonic::Code::FailedPrecondition, SECRET_NOT_SET, cause, next_step));
            }
            draft.change.warnings.push(format!("{cause}; {next_step}"));
        }

        if draft.change.action() == Action::Create {
            upgrade::check_tags(&state, &draft.header.description)?;

            let max_slots = draft.header.options.as_ref().map(|it| it.max_slots).filter(|slots| *slots > 0);
            let slot_limit = draft.origin.is_compact.then_some(1).or(max_slots);
            draft.change.warnings.extend(room::admit(&state, &view, slot_limit, request.planned_slots)?);
        }

        let shared = sharing::check(&state, &draft)?;
        draft.change.warnings.extend(shared);

        let description = &draft.header.description;
        draft.change.warnings.extend(contracts::check(&state, description, Together::of(request))?);

        let results = squall_types::contract::declared_by(&read::topology(description)?);
        draft.change.results = squall_proto::contract::to_declared(results);
        Ok(draft)
    }

    /// Stores the package and the attachments. For an unchanged pipeline, this replaces those that a restore has lost.
    async fn store(&self, draft: &Draft) -> Answer<()> {
        let _alone = self.0.compiler.storing.lock().await;
        runtimes::store_own(&self.0).await?;

        for (id, contents) in &draft.contents {
            packages::store(&self.0, *id, contents.len() as u64, &contents[..]).await?;
        }
        Ok(())
    }

    /// Deploys a draft. With `is_conditional`, it may replace only the version that it was compared with.
    async fn submit(&self, meta: ProposalMeta, draft: Draft, is_conditional: bool) -> Answer<v1::PipelineChange> {
        let Draft { name, mut change, mut header, activates, .. } = draft;

        let revision = || self.0.read().topology(&name).map_or(Revision::ZERO, Deployed::revision);
        let conflict = |expected| Refusal::RevisionMismatch {
            subject: Subject::Topology(name.clone()),
            expected,
            actual: revision(),
        };
        if let Some(expected) = meta.expected.filter(|expected| *expected != revision()) {
            return Err(conflict(expected).into());
        }

        empty_start::check_new(&self.0, &header).await?;

        let finish = upgrade::make_way(&self.0, &name).await?;
        if finish.is_some() || activates {
            // These steps cannot be undone, so a change that would be refused must not get that far.
            dry_run::plan_after(&self.0, finish.clone(), v1::plan_request::What::Submit(header.clone())).await?;
        }

        let latest_version = || input::latest(&self.0.read(), &name).map_or(0, |it| it.current().version.get());
        // Dropping the version that the draft was compared with leaves the running one.
        let is_dropped = self.0.read().is_replaying(&name) && latest_version() == change.version;
        if let Some(finish) = finish {
            upgrade::end_standby(&self.0, &name, finish).await?;
        }
        if activates {
            // This comes first, because a retry after the update would find nothing to do.
            self.0.decide(self.0.renewed(meta.clone()), Command::Activate(name.clone())).await?;
        }

        // Those steps change the revision. Another caller's edit also changes the version.
        let meta = ProposalMeta { expected: is_conditional.then(revision), ..meta };
        if is_conditional && !is_dropped && latest_version() != change.version {
            return Err(conflict(Revision::new(change.revision)).into());
        }

        // The draft's review is outdated if another edit has been applied since.
        change.warnings.extend(edits::review(&self.0, &mut header).await?.warnings());

        let options = upgrade::UpgradeOptions::of(header.options.as_ref());
        let (mut submit, _) = read::submit(header)?;
        change.warnings.extend(upgrade::prepare(&self.0.read(), &mut submit, options)?);

        let topologies = TopologiesService(self.0.clone());
        let (outcome, warnings) = topologies.submit_as(meta, submit, options).await?;

        let submitted = topologies.submitted(&outcome, &name, warnings).await.into_inner();
        let unplaced = submitted.unplaced.iter().find_map(|executor| executor.reason.as_ref());
        change.warnings.extend(unplaced.map(|it| format!("{name} is not placed yet: {}; {}", it.cause, it.next_step)));
        change.warnings.extend(submitted.warnings);
        Ok(v1::PipelineChange { version: submitted.version, applied: submitted.applied, ..change })
    }
}

#[tonic::async_trait]
impl Pipelines for PipelinesService {
    async fn check(
        &self,
        request: Request<v1::PipelineRequest>,
    ) -> Result<Response<v1::CheckPipelineResponse>, Status> {
        self.0.barrier().await?;
        let mut input = Input::read(&self.0, request.get_ref()).await?;
        input.request.results = contracts::catalog(&self.0.read(), &request.get_ref().planned_results);
        let workspace = input.stage(&self.0).await?;

        let mut response = v1::CheckPipelineResponse::default();
        match workspace.compile(&own_binary()?, &input.request).await? {
            Ok(compiled) => response.name = compiled.description["name"].as_str().unwrap_or_default().to_owned(),
            Err(problems) => response.problems.extend(problems.into_iter().map(|it| v1::PipelineProblem {
                code: it.code,
                cause: it.cause,
                next_step: it.next_step,
                line: it.line,
                column: it.column,
            })),
        }
        Ok(Response::new(response))
    }

    async fn plan(&self, request: Request<v1::PipelineRequest>) -> Result<Response<v1::PipelineChange>, Status> {
        let caller = read::context(&request)?.actor;
        let Draft { name, mut change, header, .. } = self.draft(request.get_ref(), caller.as_ref()).await?;
        if change.action() != Action::None {
            let finish = upgrade::make_way(&self.0, &name).await?;
            change.revision = self.0.read().topology(&name).map_or(0, |it| it.revision().get());
            change.plan = Some(dry_run::plan_after(&self.0, finish, v1::plan_request::What::Submit(header)).await?);
        }
        Ok(Response::new(change))
    }

    async fn apply(&self, mut request: Request<v1::PipelineRequest>) -> Result<Response<v1::PipelineChange>, Status> {
        // Only a preview may assume results that the cluster lacks.
        request.get_mut().planned_results.clear();

        let meta = read::meta(request.get_ref().mutation.clone(), read::context(&request)?)?;
        let draft = self.draft(request.get_ref(), meta.actor.as_ref()).await?;
        self.store(&draft).await?;

        if draft.change.action() == Action::None {
            return Ok(Response::new(draft.change));
        }

        let is_conditional = meta.expected.is_some() || request.get_ref().text.is_empty();
        Ok(Response::new(self.submit(meta, draft, is_conditional).await?))
    }

    async fn get(&self, request: Request<v1::GetPipelineRequest>) -> Result<Response<v1::Pipeline>, Status> {
        let request = request.into_inner();
        let name = read::parsed("name", &request.name)?;
        self.0.barrier().await?;

        let state = self.0.read();
        let version = input::version(&state, &request)?;
        let origin = Origin::of(&version.description).unwrap_or_default();
        let source = Source::of(&version.description).ok_or_else(|| {
            let cause = format!("version {} of {name} came from `submit`, so its text is not stored", version.version);
            Fault::new(tonic::Code::NotFound, NO_TEXT, cause, "deploy its file with `squall apply FILE`")
        })?;

        Ok(Response::new(v1::Pipeline {
            name: request.name,
            version: version.version.get(),
            revision: state.topology(&name).map_or(0, |it| it.revision().get()),
            text: source.text,
            params: source.params.into_iter().collect(),
            blobs: source.files.into_iter().collect(),
            base_folder: source.base_folder,
            group: origin.group,
            release: origin.release,
            targets: Vec::from_iter(source.targets),
        }))
    }

    async fn contracts(&self, _: Request<v1::ContractsRequest>) -> Result<Response<v1::ContractsResponse>, Status> {
        self.0.barrier().await?;
        Ok(Response::new(v1::ContractsResponse { pipelines: contracts::list(&self.0.read()) }))
    }

    async fn register_runtime(
        &self,
        request: Request<v1::RegisterRuntimeRequest>,
    ) -> Result<Response<v1::Applied>, Status> {
        let meta = read::meta(request.get_ref().mutation.clone(), read::context(&request)?)?;
        let package = read::parsed("package", &request.get_ref().package)?;
        self.0.barrier().await?;

        Ok(Response::new(convert::applied(&runtimes::register(&self.0, meta, package).await?)))
    }

    async fn runtimes(&self, _: Request<v1::RuntimesRequest>) -> Result<Response<v1::RuntimesResponse>, Status> {
        self.0.barrier().await?;

        let state = self.0.read();
        let runtimes = state.runtimes().iter().map(|it| v1::Runtime {
            package: it.package.to_string(),
            release: it.release.to_string(),
            platform: it.platform.to_string(),
        });
        Ok(Response::new(v1::RuntimesResponse { runtimes: runtimes.collect() }))
    }
}
