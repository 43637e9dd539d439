//! `squall submit` and `squall plan`: submit a topology, or preview a change.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use serde_json::{Map, Value, json};
use squall_api::model;
use squall_control::scaling::{Policy, Range};
use squall_pipeline::Guarantee;
use squall_proto::v1;
use squall_proto::v1::topologies_client::TopologiesClient;
use squall_types::duration;

use super::checkpoints::{EditArgs, EmptyStartArgs, FromArgs};
use super::pipeline::{self, Prepared, pair};
use super::placement::{executor, named, unplaced};
use super::topologies::{RebalanceArgs, RollbackArgs, Submitted};
use super::views;
use crate::client::package::{Package, describe};
use crate::client::submission::{Attach, Submission};
use crate::client::wait::{self, WaitArgs};
use crate::client::{Client, Session};
use crate::error::{CliError, PipelineError};
use crate::output::{Table, View, slot};

/// The topology and options shared by `submit` and `plan submit`.
#[derive(clap::Args)]
#[command(group = clap::ArgGroup::new("continues").args(["update", "from"]))]
pub struct TopologyArgs {
    /// Pipeline file ending in .toml or .sql, or a binary that calls `squall::main`
    #[arg(required_unless_present = "description")]
    program: Option<PathBuf>,
    /// Read the topology description from this JSON file; without a binary, the topology is placed but cannot run
    #[arg(long, value_name = "FILE", conflicts_with = "args")]
    description: Option<PathBuf>,
    /// Override a parameter of a pipeline
    #[arg(long = "param", value_name = "NAME=VALUE", value_parser = pair)]
    params: Vec<(String, String)>,
    #[command(flatten)]
    dialect: pipeline::DialectArg,
    /// The squall binary that runs a pipeline on the workers [default: this binary]
    #[arg(long, value_name = "BINARY")]
    runtime: Option<PathBuf>,
    /// Ship a file with the topology, under its own name or NAME; may be repeated
    #[arg(long, value_name = "[NAME=]FILE", value_parser = Attach::parse)]
    attach: Vec<Attach>,
    /// Override a topology setting
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = pair)]
    set: Vec<(String, String)>,
    #[command(flatten)]
    from: FromArgs,
    #[command(flatten)]
    empty_start: EmptyStartArgs,
    /// Start with the sources paused
    #[arg(long)]
    inactive: bool,
    /// Upgrade the existing topology of the same name
    #[arg(long, conflicts_with = "from")]
    update: bool,
    #[command(flatten)]
    edit: EditArgs,
    /// With --update: stop the old version before starting the new one; keyed state without checkpoints then needs --start-empty
    #[arg(long, requires = "update")]
    in_place: bool,
    /// With --update: keep the old version on standby this long, in case the new one fails [default: 60s]
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, requires = "update", conflicts_with = "in_place")]
    keep_old: Option<Duration>,
    /// With --update: keep the new version even if more of its rows fail than the old version's
    #[arg(long, requires = "update")]
    ignore_failures: bool,
    /// With --update: discard the parallelism and slot limit that rebalances have set
    #[arg(long, requires = "update")]
    reset_parallelism: bool,
    /// Let a component's parallelism follow its load within this range; may be repeated
    #[arg(long, value_name = "COMPONENT=MIN..MAX", value_parser = super::autoscale::range)]
    autoscale: Vec<(String, Range)>,
    /// Measure the load over this time for advice and autoscaling [default: 20s]
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    autoscale_window: Option<Duration>,
    /// Remove executors only after the load has been low for this long [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    autoscale_shrink_after: Option<Duration>,
    /// Maximum number of slots [default: one per executor]
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true)]
    max_slots: u32,
    /// Never share a worker with this topology
    #[arg(long, value_name = "TOPOLOGY")]
    anti_affinity: Vec<String>,
    /// Treat requested memory as a hard placement constraint
    #[arg(long)]
    hard_memory: bool,
    /// Treat requested CPU as a hard placement constraint
    #[arg(long)]
    hard_cpu: bool,
    /// Arguments to pass to the binary with --describe, such as --parallelism split=4
    #[arg(last = true, value_name = "ARGS")]
    args: Vec<String>,
}

/// Arguments of `squall submit`.
#[derive(clap::Args)]
pub struct SubmitArgs {
    #[command(flatten)]
    what: TopologyArgs,
    #[command(flatten)]
    wait: WaitArgs,
}

/// Arguments of `squall plan`.
#[derive(clap::Args)]
pub struct PlanArgs {
    #[command(subcommand)]
    what: PlanCommand,
}

#[derive(clap::Subcommand)]
enum PlanCommand {
    /// Preview submitting a topology
    Submit(Box<TopologyArgs>),
    /// Preview killing a topology
    Kill {
        /// Topology name
        name: String,
    },
    /// Preview rebalancing a topology
    Rebalance(RebalanceArgs),
    /// Preview rolling back a topology
    Rollback(RollbackArgs),
    /// Preview draining a worker
    Drain {
        /// Worker name
        worker: String,
    },
}

impl TopologyArgs {
    async fn prepare(&self, session: &mut Session) -> Result<Prepared, CliError> {
        let wrong = |message| Err(PipelineError::WrongOption(message).into());
        let mut prepared = match self.program.as_deref().filter(|path| pipeline::is_topology_file(path)) {
            Some(_) if self.description.is_some() || !self.args.is_empty() => {
                return wrong("--description and arguments after -- do not apply to a pipeline");
            }
            Some(file) => {
                pipeline::prepare(
                    file,
                    &self.params,
                    &self.dialect,
                    self.runtime.as_deref(),
                    self.continues(),
                    &self.edit,
                    session,
                )
                .await?
            }
            None if self.runtime.is_some() || !self.params.is_empty() => {
                return wrong("--param and --runtime apply only to a pipeline");
            }
            None if self.dialect.is_set() => return wrong("--dialect applies only to a pipeline"),
            None if self.edit.first().is_some() => {
                return wrong("--reset, --rebuild and --delete-stale apply only to a pipeline");
            }
            None => Prepared::from(self.binary()?),
        };
        for Attach { name, path } in &self.attach {
            prepared.submission.attach(name, path)?;
        }
        if self.ignore_failures {
            prepared.submission.set(squall_types::topology::settings::ROLLBACK_ON_FAILURES.key(), false.into());
        }
        for (key, value) in
            [(Policy::WINDOW, self.autoscale_window), (Policy::SHRINK_AFTER, self.autoscale_shrink_after)]
        {
            value.into_iter().for_each(|value| prepared.submission.set(key, duration::format(value).into()));
        }

        // The masters review an update.
        let review = if self.update { None } else { self.from.review(&mut prepared.submission, &self.edit).await? };
        self.from.add_to(&mut prepared.submission, review.as_ref())?;
        Ok(prepared)
    }

    fn continues(&self) -> pipeline::Continues {
        match self.from.path() {
            Some(_) => pipeline::Continues::Savepoint(self.from.plan().map(Box::new)),
            None if self.update => pipeline::Continues::Update,
            None => pipeline::Continues::Bucket,
        }
    }

    fn binary(&self) -> Result<Submission, CliError> {
        let (description, package) = match (&self.program, &self.description) {
            (Some(program), Some(file)) => (read(file)?, Some(Package::of(program)?)),
            (Some(program), None) => {
                let (description, package) = std::thread::scope(|scope| {
                    let described = scope.spawn(|| describe(program, &self.args));
                    let package = Package::of(program);
                    (described.join().expect("describing doesn't panic"), package)
                });
                (description?, Some(package?))
            }
            (None, Some(file)) => (read(file)?, None),
            (None, None) => unreachable!("clap wants one of them"),
        };
        Ok(Submission::new(description, package))
    }

    fn header(&self, prepared: &Prepared) -> v1::SubmitHeader {
        // Flags add to the options in a pipeline file, or override them.
        let file = prepared.from_file.options.clone().unwrap_or_default();
        let options = v1::SubmitOptions {
            inactive: self.inactive || file.inactive,
            update: self.update,
            max_slots: if self.max_slots > 0 { self.max_slots } else { file.max_slots },
            anti_affinity: [file.anti_affinity, self.anti_affinity.clone()].concat(),
            hard_memory: self.hard_memory || file.hard_memory,
            hard_cpu: self.hard_cpu || file.hard_cpu,
            in_place: self.in_place || file.in_place,
            reset_parallelism: self.reset_parallelism,
            reset: if self.update { self.edit.reset.clone() } else { Vec::new() },
            rebuild: self.edit.rebuild().filter(|_| self.update),
            delete_stale: self.update && self.edit.delete_stale,
            from_now_on: self.edit.from_now_on,
            start_empty: self.empty_start.start_empty,
            keep_old_ms: self
                .keep_old
                .map(|keep| u64::try_from(keep.as_millis()).unwrap_or(u64::MAX))
                .or(file.keep_old_ms),
        };
        let ranges = self.autoscale.iter().map(|(id, range)| (format!("{id}.{}", Policy::RANGE), range.to_string()));
        v1::SubmitHeader {
            config: prepared.from_file.config.clone().into_iter().chain(self.set.clone()).chain(ranges).collect(),
            options: Some(options),
            ..prepared.submission.header()
        }
    }
}

/// Reads a description file, and rejects an invalid one before any upload.
fn read(path: &PathBuf) -> Result<String, CliError> {
    let text =
        std::fs::read_to_string(path).map_err(|source| CliError::File { what: "read", path: path.clone(), source })?;
    match serde_json::from_str::<Map<String, Value>>(&text) {
        Ok(_) => Ok(text),
        Err(error) => {
            let why = format!(
                "invalid input at line {}, column {}: expected the JSON object printed by --describe",
                error.line(),
                error.column()
            );
            Err(CliError::NotDescribed { program: path.clone(), why, source: Some(error.into()) })
        }
    }
}

/// Submits a pipeline or a program.
pub async fn submit(args: &SubmitArgs, session: &mut Session) -> Result<ExitCode, CliError> {
    let prepared = args.what.prepare(session).await?;
    prepared.submission.upload(session).await?;

    let header = args.what.header(&prepared);
    let answer = send(header.clone(), session).await?;
    conclude(header, answer, &args.wait, session).await
}

/// Submits a topology whose files are uploaded.
pub async fn send(mut header: v1::SubmitHeader, session: &mut Session) -> Result<v1::SubmitResponse, CliError> {
    // The request id is created after the upload, which may take longer than the two minutes for which an id is valid.
    header.mutation = Client::mutation()?;
    let call = |link| {
        let first = v1::SubmitRequest { part: Some(v1::submit_request::Part::Header(header.clone())) };
        async move { TopologiesClient::new(link).submit(tokio_stream::once(first)).await }
    };
    let answer = session.client.change(call).await?;
    views::warn(&answer.warnings);
    Ok(answer)
}

/// Waits for a submission if `wait` asks for that, and prints its result.
pub async fn conclude(
    header: v1::SubmitHeader,
    answer: v1::SubmitResponse,
    wait: &WaitArgs,
    session: &mut Session,
) -> Result<ExitCode, CliError> {
    let options = header.options.unwrap_or_default();
    let state = match (options.inactive, options.update) {
        (true, _) => Some(v1::TopologyState::Inactive),
        (false, false) => Some(v1::TopologyState::Active),
        // A new version stays active or inactive, like the one that it replaces.
        (false, true) => None,
    };
    if answer.beside {
        wait::upgraded(session, wait, &answer.name, answer.version).await?;
    } else {
        wait::placed(session, wait, &answer.name, state).await?;
    }
    wait::working(session, wait, &answer.name, 0).await?;
    session.show(&Submitted { how: "submitted", waited: wait.wait, has_program: !header.package.is_empty(), answer })
}

/// A plan and, for a pipeline, the guarantee of each sink.
struct Planned(v1::PlanResponse, BTreeMap<String, Guarantee>);

impl View for Planned {
    fn text(&self, _: bool) -> String {
        let mut table = Table::new(["TOPOLOGY", "EXECUTOR", "FROM", "TO", "REASON"]);
        for it in &self.0.moves {
            table.row([
                it.topology.clone(),
                named(&it.component, it.first_task, it.last_task),
                slot(it.from.as_ref()),
                slot(it.to.as_ref()),
                it.reason.clone(),
            ]);
        }
        table.text("nothing would move")
            + &states(&self.0.states)
            + &self.0.costs.iter().map(|cost| format!("cost   {cost}\n")).collect::<String>()
            + &self.1.iter().map(|(sink, guarantee)| format!("sink   {sink}: {guarantee}\n")).collect::<String>()
            + &unplaced(&self.0.unplaced)
            + &views::concerns(&self.0.concerns)
    }

    fn json(&self) -> Value {
        let mut plan = json!({
            "revision": self.0.revision,
            "moves": self.0.moves.iter().map(model::Move::from).collect::<Vec<_>>(),
            "states": self.0.states.iter().map(state).collect::<Vec<_>>(), "costs": self.0.costs,
            "unplaced": self.0.unplaced.iter().map(executor).collect::<Vec<_>>(),
            "concerns": self.0.concerns.iter().map(views::concern).collect::<Vec<_>>(),
        });
        if !self.1.is_empty() {
            plan["guarantees"] = json!(self.1);
        }
        plan
    }
}

fn state(it: &v1::StateMove) -> Value {
    json!({ "topology": it.topology, "component": it.component, "groups": it.groups, "of": it.of, "text": it.text })
}

/// Renders the keyed state that would move, with one line per component.
fn states(states: &[v1::StateMove]) -> String {
    let line = |it: &v1::StateMove| {
        let becomes = if it.text.is_empty() { "would migrate".to_owned() } else { it.text.clone() };
        format!("state  {}/{}: {} of {} key groups: {becomes}\n", it.topology, it.component, it.groups, it.of)
    };
    states.iter().map(line).collect()
}

/// Prints the preview of a change.
pub async fn plan(args: &PlanArgs, session: &mut Session) -> Result<ExitCode, CliError> {
    use v1::plan_request::What;
    let mut guarantees = BTreeMap::new();
    let what = match &args.what {
        PlanCommand::Submit(what) => {
            let prepared = what.prepare(session).await?;
            guarantees.clone_from(&prepared.guarantees);
            What::Submit(what.header(&prepared))
        }
        PlanCommand::Kill { name } => What::Kill(name.clone()),
        PlanCommand::Rebalance(args) => What::Rebalance(args.request(None)),
        PlanCommand::Rollback(args) => What::Rollback(args.request(None)),
        PlanCommand::Drain { worker } => What::Drain(worker.clone()),
    };
    let call = |link| {
        let request = v1::PlanRequest { what: Some(what.clone()) };
        async move { TopologiesClient::new(link).plan(request).await }
    };
    let answer = session.client.ask(call).await?;
    session.show(&Planned(answer, guarantees))
}
