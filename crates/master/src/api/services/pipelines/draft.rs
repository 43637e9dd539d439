//! Compiles a request into a submission, and compares it with the version that the cluster has. Stores nothing.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message as _;
use serde_json::{Value, json};
use squall_control::edit::{PLAN, Plan, Review, UnsafeEdit};
use squall_control::registry::Runtime;
use squall_control::{Deployed, Lifecycle, Origin};
use squall_proto::v1;
use squall_proto::v1::pipeline_change::{Action, Edit};
use squall_types::cluster::{Attachments, BlobId, Platform, TopologyName};
use squall_types::codes;
use squall_types::topology::Topology;
use squall_types::topology::settings::ROLLBACK_ON_FAILURES;

use super::runtimes;
use super::savepoint::Savepoint;
use crate::api::convert;
use crate::api::fault::{Answer, Fault};
use crate::api::services::pipeline_input::{self as input, Input};
use crate::api::services::{contracts, edits, overrides, read, rebalance};
use crate::core::Core;
use crate::pipelines::compiler::own_binary;
use crate::pipelines::diff;
use crate::pipelines::protocol::{Compiled, Problem, Request};
use crate::pipelines::source::{self, HIDDEN_ATTACHMENT, Hidden, Source};

/// A change that is ready to be planned or applied.
pub(super) struct Draft {
    pub name: TopologyName,
    pub change: v1::PipelineChange,
    pub header: v1::SubmitHeader,
    pub origin: Origin,
    /// The attachments that may not be stored yet.
    pub contents: BTreeMap<BlobId, Bytes>,
    /// Whether the edit removes `inactive` from the text.
    pub activates: bool,
}

/// The version that a request would replace.
struct Existing {
    topology: Deployed,
    source: Option<Source>,
    /// `None` if the attachment is lost, as after a restore.
    hidden: Option<Hidden>,
}

impl Existing {
    async fn find(core: &Core, name: &TopologyName) -> Answer<Option<Self>> {
        let Some(topology) = input::latest(&core.read(), name).cloned() else { return Ok(None) };
        if convert::release(&topology).is_empty() {
            let cause = format!("topology {name} exists, and is a program rather than a pipeline");
            return Err(Fault::new(tonic::Code::AlreadyExists, codes::NAME_TAKEN, cause, "choose another name"));
        }

        let source = Source::of(&topology.current().description);
        let hidden = input::hidden(core, topology.current()).await.ok();
        Ok(Some(Self { topology, source, hidden }))
    }

    fn group(&self) -> &str {
        self.topology.shape().origin().map_or("", |origin| &origin.group)
    }

    /// Refuses an edit that this version or its readers cannot take. Returns `None` for the file that is already
    /// rebuilding, so that its rebuild goes on.
    async fn review(
        &self,
        core: &Core,
        request: &v1::PipelineRequest,
        (source, hidden): (&Source, &Hidden),
        header: &v1::SubmitHeader,
        compiled: &Compiled,
    ) -> Answer<Option<Review>> {
        let description = compiled.description.to_string();
        self.check_base_folder(source, &read::topology(&description)?)?;

        // No flag that the review can ask for would help against this refusal.
        contracts::check(&core.read(), &description, contracts::Together::of(request))?;

        let has_choice = request.rebuild.is_some() || request.from_now_on || !request.reset.is_empty();
        let is_replaying = core.read().is_replaying(self.topology.name());
        if is_replaying && !has_choice && self.compare(source, hidden, None).0.is_empty() {
            return Ok(None);
        }

        let mut update = v1::SubmitHeader { description, ..header.clone() };
        update.options.get_or_insert_default().update = true;
        Ok(edits::review(core, &mut update).await?.review)
    }

    /// Refuses an edit that would move relative paths, because a source would take its files for new ones.
    fn check_base_folder(&self, source: &Source, new: &Topology) -> Answer<()> {
        let name = self.topology.name();
        let folder = &source.base_folder;
        let before = match &self.source {
            Some(it) => Some(it.base_folder.clone()),
            None => source::earlier_folder(self.topology.shape().checked().topology(), new, folder),
        };
        let Some(before) = before.filter(|before| !before.is_empty() && !folder.is_empty() && before != folder) else {
            return Ok(());
        };

        let cause = format!("the relative paths of {name} would move to {folder}, so it could read rows twice");
        let next_step = format!("pass --base-folder {before}, or write absolute paths");
        Err(Fault::new(tonic::Code::FailedPrecondition, UnsafeEdit::CODE, cause, next_step))
    }

    /// Adapts a file's options to an update, and refuses an edit that would process rows wrongly. Returns `true` if the
    /// edit resumes the pipeline.
    fn adapt(&self, options: &mut v1::SubmitOptions, source: &Source, edit: Edit) -> Answer<bool> {
        let Some(old) = &self.source else { return Ok(false) };
        let name = self.topology.name();
        let refuse =
            |cause, next_step| Err(Fault::new(tonic::Code::FailedPrecondition, UnsafeEdit::CODE, cause, next_step));

        // Both versions of an update are active or neither is, so the old query would get some of the backlog.
        let activates = old.is_inactive && !source.is_inactive && self.topology.lifecycle() == Lifecycle::Inactive;
        if activates && edit != Edit::SameResults {
            return refuse(
                format!("one edit cannot both change the results of {name} and resume it"),
                "apply the edit with `inactive = true`, and then remove that key".to_owned(),
            );
        }

        // A key that was there before must not undo `squall activate`, or let a comment erase the state.
        options.inactive &= !old.is_inactive;
        options.in_place &= edit != Edit::SameResults || self.topology.has_checkpoints();
        Ok(activates)
    }

    /// Describes the differences of the text, the parameters and the files.
    fn compare(&self, source: &Source, hidden: &Hidden, review: Option<&Review>) -> (String, Edit) {
        let Some(old) = &self.source else {
            return (
                "~ the current version came from `submit`, so its text is not stored\n".to_owned(),
                if review.is_some_and(|it| it.rebuilds) { Edit::Rebuild } else { Edit::FromNowOn },
            );
        };

        let mut diff = diff::sources(old, source);
        let has_same_secrets = self.hidden.as_ref().is_some_and(|old| old.values == hidden.values);
        if !has_same_secrets {
            diff += "~ a hidden value has changed\n";
        }

        let reset = review.map_or_default(|it| it.reset.join(", "));
        if !reset.is_empty() {
            diff += &format!("~ reset: {reset}\n");
        }

        if review.is_some_and(|it| it.rebuilds) {
            return (diff + "~ rebuild\n", Edit::Rebuild);
        }
        if review.is_some_and(|it| !it.from_now_on.is_empty()) && diff.is_empty() {
            return ("~ from now on\n".to_owned(), Edit::FromNowOn);
        }

        // A review sees through renames and connections, but not through secrets.
        let is_harmless = |it: &Review| it.has_same_options || it.is_unchanged && !it.renamed.is_empty();
        let is_reviewed_as_same = has_same_secrets && review.is_some_and(is_harmless);
        let has_same_logic = (old.logic == source.logic || is_reviewed_as_same) && reset.is_empty();
        let is_same = has_same_logic && old.files == source.files && old.base_folder == source.base_folder;
        (diff, if is_same { Edit::SameResults } else { Edit::FromNowOn })
    }
}

impl Draft {
    pub(super) async fn of(core: &Core, request: &v1::PipelineRequest) -> Answer<Self> {
        if !request.group.is_empty() && TopologyName::new(&request.group).is_err() {
            return Err(Fault::field("group", "use up to 128 ASCII letters, digits, '_', '-' and '.'"));
        }

        let mut input = Input::read(core, request).await?;
        input.request.results = contracts::catalog(&core.read(), &request.planned_results);

        match &request.based_on {
            Some(base) if input.request.text.is_empty() && request.upgrade => {
                Self::without_text(core, &read::parsed("based_on.name", &base.name)?, request.delete_stale).await
            }
            _ => Box::pin(Self::from_text(core, request, input)).await,
        }
    }

    async fn from_text(core: &Core, request: &v1::PipelineRequest, mut input: Input) -> Answer<Self> {
        let savepoint = Savepoint::take(&mut input)?;
        let workspace = input.stage(core).await?;
        let mut compiled = workspace.compile(&own_binary()?, &input.request).await?.map_err(invalid)?;
        let topology = read::topology(&compiled.description.to_string())?;
        let name = read::parsed("name", &topology.name)?;

        let own = runtimes::own().await?;
        let existing = Existing::find(core, &name).await?;
        let (runtime, compiler) = match &existing {
            Some(it) if !request.upgrade => runtimes::pinned(&core.read(), &own, &it.topology)?,
            _ => (runtimes::newest(&core.read(), &own, &tags(&topology))?, own.package),
        };

        // A repeated request finds the pipeline that it has created.
        let savepoint = savepoint.filter(|_| existing.is_none());

        if existing.is_none() && savepoint.is_none() {
            require_choices(plan_of(&topology))?;
        }

        let of_existing = existing.as_ref().map(|it| plan_of(it.topology.shape().checked().topology()));
        input.request.predates_default =
            topology.checkpoints.is_some() && of_existing.as_ref().is_some_and(Plan::predates_default);
        let of_state = of_existing.or(savepoint.as_ref().map(Savepoint::plan));
        let rebuilds = request.rebuild.is_some();
        let differs_by_state = follow_state(&mut input.request, of_state.as_ref(), &plan_of(&topology), rebuilds);
        input.request.reset.clone_from(&request.reset);

        // Only the first compilation gives the name, and so the inputs that an existing pipeline fixes.
        if let Some(existing) = &existing {
            let salt = existing.hidden.as_ref().filter(|it| !it.values.is_empty()).map(|it| it.salt);
            input.request.salt = salt.unwrap_or(input.request.salt);
            input.request.may_compact = existing.source.as_ref().is_some_and(|it| it.may_compact);

            if compiler != own.package {
                input::copy_blob(core, compiler, &workspace.program(), 0o700)
                    .await
                    .map_err(|fault| runtimes::lost(&name, &fault))?;
                compiled = workspace.compile(&workspace.program(), &input.request).await?.map_err(invalid)?;
            } else if salt.is_some() || !input.request.may_compact || differs_by_state || input.request.predates_default
            {
                compiled = workspace.compile(&own_binary()?, &input.request).await?.map_err(invalid)?;
            }
        } else if differs_by_state {
            compiled = workspace.compile(&own_binary()?, &input.request).await?.map_err(invalid)?;
        }
        drop(workspace);

        let mut header = v1::SubmitHeader::decode(&compiled.header[..]).map_err(|error| Fault::field("text", error))?;
        if let Some(hidden) = existing.as_ref().and_then(|it| it.hidden.as_ref()) {
            hidden.find_in_comments(&input.request.text, &mut compiled.hidden_ranges);
        }
        let (mut source, hidden) = Source::split(&input.request, &compiled);
        source.files = input.files.iter().map(|(name, id)| (name.clone(), id.to_string())).collect();
        source.is_edit = request.based_on.is_some() && !request.text.is_empty();
        source.is_inactive = header.options.as_ref().is_some_and(|it| it.inactive);

        let options = header.options.get_or_insert_default();
        options.reset.clone_from(&request.reset);
        options.rebuild = request.rebuild;
        options.delete_stale = request.delete_stale;
        options.from_now_on = request.from_now_on;
        options.start_empty = request.start_empty;

        let review = match &existing {
            Some(existing) => existing.review(core, request, (&source, &hidden), &header, &compiled).await?,
            None => None,
        };

        let origin = origin(request, &compiled, &runtime, existing.as_ref());
        let (diff, edit) = match &existing {
            Some(existing) => existing.compare(&source, &hidden, review.as_ref()),
            None => (diff::sources(&Source::default(), &source), Edit::Unspecified),
        };

        attachments(&mut input, &compiled, &hidden)?.add_to(&mut compiled.description);
        compiled.description[source::KEY] = json!(source);
        if request.ignore_failures {
            compiled.description["config"][ROLLBACK_ON_FAILURES.key()] = false.into();
        }

        let options = header.options.get_or_insert_default();
        let activates = existing.as_ref().map(|it| it.adapt(options, &source, edit)).transpose()?.unwrap_or(false);
        let targets = Vec::from_iter(source.targets);
        let mut change = v1::PipelineChange { diff, edit: edit.into(), targets, ..Default::default() };
        if let Some(savepoint) = savepoint {
            savepoint.resume(core, &mut compiled.description, options, &mut change).await?;
        }

        let draft = Self { name, change, header, origin, contents: input.contents, activates };
        Ok(draft.complete(compiled.description, &runtime, existing.as_ref()))
    }

    /// Moves a pipeline that `submit` has compiled to the leader's release.
    async fn without_text(core: &Core, name: &TopologyName, delete_stale: bool) -> Answer<Self> {
        let existing = Existing::find(core, name).await?.ok_or_else(|| core.read().unknown_topology(name))?;
        let old = &existing.topology;
        let own = runtimes::own().await?;
        let runtime = runtimes::newest(&core.read(), &own, &tags(old.shape().checked().topology()))?;

        // The update carries the values of rebalances over, so it starts from the submitted ones.
        let mut submitted = rebalance::version(old, old.current().description.to_string(), None)?;
        submitted.options = old.current().options.clone();
        overrides::restore(&mut submitted)?;

        let mut input = Input::of_description(&submitted.description);
        let workspace = input.stage(core).await?;
        let mut description = workspace.compile(&own_binary()?, &input.request).await?.map_err(invalid)?.description;
        old.shape().attachments().add_to(&mut description);

        let header = v1::SubmitHeader {
            options: Some(v1::SubmitOptions {
                delete_stale,
                ..convert::options(&submitted.options, Lifecycle::Active)
            }),
            config: submitted.config.into_iter().collect(),
            ..Default::default()
        };
        let origin =
            Origin { release: runtime.release.to_string(), ..old.shape().origin().cloned().unwrap_or_default() };
        let change = v1::PipelineChange { edit: Edit::SameResults.into(), ..Default::default() };
        let draft = Self { name: name.clone(), change, header, origin, contents: BTreeMap::new(), activates: false };
        Ok(draft.complete(description, &runtime, Some(&existing)))
    }

    /// Adds the runtime to the submission, and decides on the action.
    fn complete(mut self, mut description: Value, runtime: &Runtime, existing: Option<&Existing>) -> Self {
        self.origin.add_to(&mut description);
        runtime.platform.as_str().parse::<Platform>().iter().for_each(|it| it.add_to(&mut description));
        self.header.description = description.to_string();
        self.header.package = runtime.package.to_string();
        self.header.options.get_or_insert_default().update = existing.is_some();

        let change = &mut self.change;
        change.name = self.name.to_string();
        change.release = runtime.release.to_string();
        change.set_action(Action::Create);
        let Some(existing) = existing else { return self };

        let old = &existing.topology;
        change.version = old.current().version.get();
        change.diff += &diff::value("group", existing.group(), &self.origin.group);
        if let Some(package) = old.current().package.filter(|package| *package != runtime.package) {
            let before = format!("{} ({})", convert::release(old), package.short());
            change.diff +=
                &diff::value("release", &before, &format!("{} ({})", runtime.release, runtime.package.short()));
        }

        // The same text reads other columns once a result that it names has changed.
        if change.diff.is_empty() {
            change.diff = contracts::diff(old, &self.header.description);
        }

        // An update of a killed pipeline is refused, which tells the caller to wait for its removal.
        if change.diff.is_empty() && !matches!(old.lifecycle(), Lifecycle::Killed { .. }) {
            change.set_action(Action::None);
            change.set_edit(Edit::Unspecified);
        } else {
            change.set_action(Action::Update);
        }
        self
    }
}

fn origin(
    request: &v1::PipelineRequest,
    compiled: &Compiled,
    runtime: &Runtime,
    existing: Option<&Existing>,
) -> Origin {
    let old_group = existing.map_or("", Existing::group);
    Origin {
        release: runtime.release.to_string(),
        group: if request.group.is_empty() { old_group } else { &request.group }.to_owned(),
        has_text: true,
        is_compact: compiled.is_compact,
        secrets: compiled.secrets.iter().filter_map(|name| name.parse().ok()).collect(),
    }
}

fn tags(topology: &Topology) -> std::collections::BTreeSet<String> {
    topology.components.iter().flat_map(|component| component.tags.iter().cloned()).collect()
}

/// Lists a version's attachments, and adds the generated ones to `input`.
fn attachments(input: &mut Input, compiled: &Compiled, hidden: &Hidden) -> Answer<Attachments> {
    let mut listed = Vec::new();
    for (name, file) in &compiled.attached {
        let id = input.files.get(file).ok_or_else(|| Fault::field("files", format!("{file:?} is missing")))?;
        listed.push((name.clone(), *id));
    }
    for (name, contents) in &compiled.generated {
        listed.push((name.clone(), input.add(contents.clone().into())));
    }
    if !hidden.values.is_empty() {
        listed.push((HIDDEN_ATTACHMENT.to_owned(), input.add(json!(hidden).to_string().into())));
    }

    // A later edit needs every submitted file, and the masters keep only those that are attached.
    for (number, id) in input.files.values().enumerate() {
        if listed.iter().all(|(_, attached)| attached != id) {
            listed.push((format!("pipeline-file-{number}"), *id));
        }
    }

    let mut attachments = Attachments::default();
    for (name, id) in listed {
        attachments.insert(&name, id).map_err(|error| Fault::field("files", error))?;
    }
    Ok(attachments)
}

/// Returns the error for a text with problems.
fn invalid(problems: Vec<Problem>) -> Fault {
    let describe = |it: &Problem| match it.line {
        0 => it.cause.clone(),
        line => format!("line {line}, column {}: {}", it.column, it.cause),
    };
    let cause = problems.iter().map(describe).collect::<Vec<_>>().join("; ");

    let advice: Vec<_> = problems.iter().map(|it| it.next_step.as_str()).filter(|it| !it.is_empty()).collect();
    let next_step = if advice.is_empty() { "fix the text".to_owned() } else { advice.join("; ") };

    let code = problems.first().and_then(|it| it.code.parse().ok()).unwrap_or(codes::BAD_REQUEST);
    Fault::new(tonic::Code::InvalidArgument, code, cause, next_step)
}

fn plan_of(topology: &Topology) -> Plan {
    PLAN.get(&topology.config).unwrap_or_default()
}

/// Refuses a new pipeline whose file leaves a choice open.
fn require_choices(mut plan: Plan) -> Answer<()> {
    let Some(choice) = plan.open_choices.list.pop() else { return Ok(()) };
    let code = squall_control::edit::OpenChoice::CODE;
    Err(Fault::new(tonic::Code::InvalidArgument, code, choice.cause, choice.next_step))
}

/// Makes a request fit the state whose plan is `old`. Returns `true` if it then gives another plan than `new`.
fn follow_state(request: &mut Request, old: Option<&Plan>, new: &Plan, rebuilds: bool) -> bool {
    // A rebuild replaces the state, but not the messages in a topic.
    request.own_keys = &old.map_or_default(Plan::targets_with_own_keys) & &new.dialect_keys;

    let old = old.filter(|_| !rebuilds);
    request.sql_revision = old.map(|old| old.sql_revision).filter(|revision| *revision != new.sql_revision);
    request.omits_results = old.is_some_and(|old| !old.implies_results) && new.nodes.iter().any(|it| it.is_result);
    request.keeps_arrival_filters =
        old.is_some_and(|old| old.open_choices.allows(squall_control::edit::ChoiceKind::Clock));
    request.keeps_at_least_once =
        old.is_some_and(|old| old.open_choices.allows(squall_control::edit::ChoiceKind::Delivery));

    request.sql_revision.is_some()
        || request.omits_results
        || request.keeps_arrival_filters
        || request.keeps_at_least_once
        || !request.own_keys.is_empty()
}
