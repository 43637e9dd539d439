//! Commands that list, inspect and change submitted topologies.

mod left_behind;

use std::collections::HashMap;
use std::process::ExitCode;
use std::time::Duration;

use serde_json::{Value, json};
use squall_api::model;
use squall_proto::v1;
use squall_proto::v1::topologies_client::TopologiesClient;
use squall_types::duration::{self, NotADuration};
use squall_types::topology::{Checkpoints, Topology};

use super::backup::Waiting;
use super::listeners::{self, Listener};
use super::placement::{executor, executors, process, processes, unplaced};
use super::views::{self, Done};
use crate::client::wait::{self, WaitArgs};
use crate::client::{Client, Session, now};
use crate::error::CliError;
use crate::output::{Table, View, ago, bytes, health, topology_state, usage, utc, write_stderr};

/// Arguments that name a topology.
#[derive(clap::Args)]
pub struct NameArgs {
    /// Topology name
    name: String,
}

/// Arguments of `squall activate`.
#[derive(clap::Args)]
pub struct ActivateArgs {
    /// Topology name
    #[arg(required_unless_present = "restored")]
    name: Option<String>,
    /// Activate all topologies that wait after the restore of a full backup, except those that would overwrite totals
    #[arg(long, conflicts_with = "name")]
    restored: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

/// Arguments of `squall deactivate`.
#[derive(clap::Args)]
pub struct ChangeArgs {
    /// Topology name
    name: String,
    #[command(flatten)]
    wait: WaitArgs,
}

/// Arguments of `squall kill`.
#[derive(clap::Args)]
pub struct KillArgs {
    /// Topology name
    name: String,
    /// Maximum time for in-flight rows to finish after the sources stop [default: the topology's message timeout]
    #[arg(short = 'w', long, value_name = "DURATION", value_parser = seconds)]
    after: Option<Duration>,
    #[command(flatten)]
    wait: WaitArgs,
}

/// Parses a duration, or a plain number of seconds as in Storm's `kill -w`.
pub(super) fn seconds(text: &str) -> Result<Duration, NotADuration> {
    text.parse().map(Duration::from_secs).or_else(|_| duration::parse(text))
}

/// Arguments of `squall rebalance`.
#[derive(Default, Clone, clap::Args)]
#[command(group = clap::ArgGroup::new("what").args(["parallelism", "evenly", "max_slots"]).required(true).multiple(true))]
pub struct RebalanceArgs {
    /// Topology name
    pub name: String,
    /// Set a component's number of executors until a new version changes it
    #[arg(short = 'e', long, value_name = "COMPONENT=N", value_parser = count)]
    pub parallelism: Vec<(String, u32)>,
    /// Spread each component's executors evenly, including over workers that rejoined
    #[arg(long)]
    pub evenly: bool,
    /// Set the maximum number of slots
    #[arg(short = 'n', long, value_name = "N")]
    pub max_slots: Option<u32>,
    /// For a Storm jar: pause the spouts for this long first [default: the message timeout]
    #[arg(short = 'w', value_name = "SECONDS", hide = true)]
    pub pause: Option<u32>,
    /// If more tasks are needed, stop the current version before starting the new one
    #[arg(long, requires = "parallelism")]
    pub in_place: bool,
    /// With --in-place: accept the loss of keyed state that has no checkpoints
    #[arg(long, requires = "in_place")]
    pub start_empty: bool,
}

/// Arguments of `squall rollback`.
#[derive(Clone, clap::Args)]
pub struct RollbackArgs {
    /// Topology and version to restore [default: the previous version]
    #[arg(value_name = "NAME[@VERSION]", value_parser = versioned)]
    what: (String, u64),
    /// Stop the current version before starting the earlier one; keyed state without checkpoints then needs --discard-state
    #[arg(long)]
    in_place: bool,
    /// Resume a version that is on standby from its own keyed state, which discards the changes since the switch;
    /// later, roll a pipeline back even if that leaves a target wrong
    #[arg(long)]
    discard_state: bool,
    /// Discard the parallelism and slot limit that rebalances have set
    #[arg(long)]
    reset_parallelism: bool,
}

/// Adds `--wait` to the arguments of a change that can also be planned.
#[derive(clap::Args)]
pub struct WithWait<T: clap::Args> {
    #[command(flatten)]
    what: T,
    #[command(flatten)]
    wait: WaitArgs,
}

/// Parses `NAME` or `NAME@VERSION`. Version 0 means the previous one.
/// Parses `NAME[@VERSION]`. The version is 0 if there is none.
pub fn versioned(text: &str) -> Result<(String, u64), &'static str> {
    let Some((name, version)) = text.split_once('@') else { return Ok((text.to_owned(), 0)) };
    let version = version.parse().ok().filter(|version| *version > 0);
    version.map(|version| (name.to_owned(), version)).ok_or("expected NAME@VERSION, such as word-count@3")
}

fn count(text: &str) -> Result<(String, u32), &'static str> {
    let parts = text.split_once('=').filter(|(component, _)| !component.is_empty());
    let parsed = parts.and_then(|(component, count)| Some((component.to_owned(), count.parse().ok()?)));
    parsed.filter(|&(_, count)| count > 0).ok_or("expected COMPONENT=N with N at least 1, such as split=4")
}

impl RebalanceArgs {
    /// Returns the arguments that spread a topology evenly.
    pub fn evenly(name: &str) -> Self {
        Self { name: name.to_owned(), evenly: true, ..Self::default() }
    }

    /// Sends the request.
    pub async fn send(&self, session: &mut Session) -> Result<v1::RebalanceResponse, CliError> {
        let request = &self.request(Client::mutation()?);
        let call = |link| async move { TopologiesClient::new(link).rebalance(request.clone()).await };
        session.client.change(call).await
    }

    /// Builds the request.
    pub fn request(&self, mutation: Option<v1::Mutation>) -> v1::RebalanceRequest {
        let parallelism: HashMap<_, _> = self.parallelism.iter().cloned().collect();
        v1::RebalanceRequest {
            mutation,
            name: self.name.clone(),
            parallelism,
            evenly: self.evenly,
            max_slots: self.max_slots,
            in_place: self.in_place,
            start_empty: self.start_empty,
        }
    }
}

impl RollbackArgs {
    /// Builds the request.
    pub fn request(&self, mutation: Option<v1::Mutation>) -> v1::RollbackRequest {
        let (name, version) = self.what.clone();
        let Self { in_place, discard_state, reset_parallelism, .. } = *self;
        v1::RollbackRequest { mutation, name, version, in_place, discard_state, reset_parallelism }
    }
}

struct List(v1::ListTopologiesResponse);

impl View for List {
    fn text(&self, wide: bool) -> String {
        let mut heads =
            vec!["NAME", "STATE", "HEALTH", "VERSION", "EXECUTORS", "WORKERS", "AGE", "CPU", "MEMORY", "RELEASE"];
        if wide {
            heads.extend(["COMPONENTS", "TASKS", "REVISION", "SUBMITTED BY", "DISK", "GROUP"]);
        }
        let mut table = Table::new(heads);
        for it in &self.0.topologies {
            let [cpu, memory, disk] = usage(it.usage);
            let mut cells = vec![
                it.name.clone(),
                topology_state(it.state).to_owned(),
                health(it.health).to_owned(),
                it.version.to_string(),
                format!("{}/{}", it.placed, it.executors),
                it.workers.to_string(),
                ago(it.submitted_at_ms, now()),
                cpu,
                memory,
                it.release.clone(),
            ];
            if wide {
                cells.extend([it.components, it.tasks].map(|count| count.to_string()));
                cells.extend([it.revision.to_string(), it.submitted_by.clone(), disk, it.group.clone()]);
            }
            table.row(cells);
        }
        table.text("no topologies; add one with `squall apply FILE` or `squall submit BINARY`")
    }

    fn json(&self) -> Value {
        let topologies: Vec<_> = self.0.topologies.iter().map(summary).collect();
        json!({ "topologies": topologies, "revision": self.0.revision, "stale": self.0.stale })
    }

    fn notice(&self) -> &'static str {
        views::stale(self.0.stale)
    }
}

fn summary(it: &v1::TopologySummary) -> Value {
    json!(model::TopologySummary::from(it))
}

/// Lists all topologies.
pub async fn list(session: &mut Session) -> Result<ExitCode, CliError> {
    let call = |link| async move { TopologiesClient::new(link).list(v1::ListTopologiesRequest {}).await };
    let answer = session.client.call_or_stale(call).await?;
    session.show(&List(answer))
}

/// A topology, and its listeners if they are known.
struct Described(v1::Topology, Option<Vec<Listener>>);

impl View for Described {
    fn text(&self, wide: bool) -> String {
        let it = &self.0;
        let summary = it.summary.clone().unwrap_or_default();
        let mut text = format!(
            "{}: {}, {}, version {}, assignment {}\n",
            summary.name,
            topology_state(summary.state),
            health(summary.health),
            summary.version,
            it.assignment_version
        );
        for (label, value) in [("release", &summary.release), ("group", &summary.group), ("log level", &it.log_level)] {
            if !value.is_empty() {
                text += &format!("{label:11}{}\n", value.replace(char::is_control, " "));
            }
        }
        if it.stops_at_ms > 0 {
            text += &format!("stops      at {}\n", utc(it.stops_at_ms));
        }
        if it.moving {
            text += "moving     executors are migrating\n";
        }
        if let Some(beside) = &it.beside {
            text += &format!("upgrade    {}", wait::stage(beside, summary.version));
            let ends = beside.ends_at_ms;
            text += &if ends > 0 { format!(", until {}\n", utc(ends)) } else { "\n".to_owned() };
        }
        text += &it.unapplied.iter().map(|slot| format!("pending    {slot}\n")).collect::<String>();
        text += &format!("submitted  {} by {}\n", utc(summary.submitted_at_ms), nobody(&summary.submitted_by));
        text += &format!("package    {}\n", if wide { it.package.clone() } else { bytes(&it.package) });
        let mut config: Vec<_> = it.config.iter().map(|(key, value)| format!("config     {key} = {value}\n")).collect();
        config.sort();
        text += &config.concat();
        let mut counts: Vec<_> = it.parallelism.iter().map(|(id, n)| format!("parallel   {id} = {n}\n")).collect();
        counts.sort();
        text += &counts.concat();
        text += &it.options.as_ref().map_or_else(String::new, placement);
        for sink in &it.guarantees {
            text += &format!("sink       {}: {}: {}\n", sink.sink, sink.level, sink.reasons.join("; "));
        }
        let beside = it.beside.as_ref().filter(|beside| !beside.slots.is_empty());
        let beside = beside.map(|it| format!("standby version {}:\n{}", it.version, processes(&it.slots)));
        text + &views::concerns(&it.concerns)
            + &executors(&it.executors, it.moving || summary.state() == v1::TopologyState::Restored)
            + &processes(&it.slots)
            + &beside.unwrap_or_default()
            + &listeners::text(self.1.as_deref().unwrap_or_default())
    }

    fn json(&self) -> Value {
        let it = &self.0;
        let description: Value =
            serde_json::from_str(&it.description).unwrap_or_else(|_| it.description.clone().into());
        let options = it.options.clone().unwrap_or_default();
        let sorted = |map: &HashMap<String, u32>| map.iter().map(|(key, value)| (key.clone(), json!(value))).collect();
        let config: serde_json::Map<_, _> = it.config.iter().map(|(key, value)| (key.clone(), json!(value))).collect();
        json!({
            "summary": summary(&it.summary.clone().unwrap_or_default()),
            "description": description, "package": it.package, "config": config,
            "parallelism": Value::Object(sorted(&it.parallelism)),
            "assignment_version": it.assignment_version, "moving": it.moving, "unapplied": it.unapplied,
            "log_level": it.log_level,
            "stops_at": if it.stops_at_ms > 0 { json!(utc(it.stops_at_ms)) } else { Value::Null },
            "options": {
                "inactive": options.inactive, "max_slots": options.max_slots, "anti_affinity": options.anti_affinity,
                "hard_memory": options.hard_memory, "hard_cpu": options.hard_cpu,
            },
            "slots": it.slots.iter().map(process).collect::<Vec<_>>(),
            "executors": it.executors.iter().map(executor).collect::<Vec<_>>(),
            "concerns": it.concerns.iter().map(views::concern).collect::<Vec<_>>(), "stale": it.stale,
            "upgrade": it.beside.as_ref().map(model::Upgrade::from), "listeners": self.1,
            "guarantees": it.guarantees.iter().map(model::Guarantee::from).collect::<Vec<_>>(),
        })
    }

    fn notice(&self) -> &'static str {
        views::stale(self.0.stale)
    }
}

/// Renders a topology's placement constraints as one line, which is empty if there are none.
fn placement(options: &v1::SubmitOptions) -> String {
    let mut asked = Vec::new();
    asked.extend((options.max_slots > 0).then(|| format!("at most {} slots", options.max_slots)));
    asked.extend(options.hard_memory.then(|| "hard memory constraint".to_owned()));
    asked.extend(options.hard_cpu.then(|| "hard CPU constraint".to_owned()));
    asked.extend(options.anti_affinity.iter().map(|other| format!("anti-affinity with {other}")));
    if asked.is_empty() { String::new() } else { format!("placement  {}\n", asked.join(", ")) }
}

fn nobody(name: &str) -> &str {
    if name.is_empty() { "an anonymous user" } else { name }
}

/// Runs `squall describe`.
pub async fn describe(args: &NameArgs, session: &mut Session) -> Result<ExitCode, CliError> {
    let call = |link| {
        let request = v1::GetTopologyRequest { name: args.name.clone() };
        async move { TopologiesClient::new(link).get(request).await }
    };
    let answer = session.client.call_or_stale(call).await?;
    let listeners = listeners::fetch(session, &args.name, &answer).await;
    session.show(&Described(answer, listeners))
}

/// Resumes a topology's spouts, or starts restored topologies.
pub async fn activate(args: &ActivateArgs, session: &mut Session) -> Result<ExitCode, CliError> {
    let waiting = if args.restored { Waiting::fetch(session).await? } else { Waiting::default() };
    let names: Vec<_> = args.name.iter().chain(&waiting.ready).cloned().collect();

    let mut applied = None;
    for name in &names {
        let request = &v1::ActivateRequest { mutation: Client::mutation()?, name: name.clone() };
        let call = |link| async move { TopologiesClient::new(link).activate(request.clone()).await };
        applied = Some(session.client.change(call).await?);
    }
    for name in &names {
        wait::placed(session, &args.wait, name, Some(v1::TopologyState::Active)).await?;
        wait::working(session, &args.wait, name, 0).await?;
    }

    match &args.name {
        Some(name) => session.show(&Done::new(format!("{name} is active"), applied)),
        None => session.show(&waiting.into_view(applied)),
    }
}

/// Pauses a topology's spouts.
pub async fn deactivate(args: &ChangeArgs, session: &mut Session) -> Result<ExitCode, CliError> {
    let request = v1::DeactivateRequest { mutation: Client::mutation()?, name: args.name.clone() };
    let call = |link| {
        let request = request.clone();
        async move { TopologiesClient::new(link).deactivate(request).await }
    };
    let applied = session.client.change(call).await?;
    wait::placed(session, &args.wait, &args.name, Some(v1::TopologyState::Inactive)).await?;
    session.show(&Done::new(format!("{} is inactive", args.name), Some(applied)))
}

struct Rebalanced {
    name: String,
    /// Whether the command waited for the change.
    waited: bool,
    answer: v1::RebalanceResponse,
}

impl Rebalanced {
    fn done(&self) -> Done {
        let (name, v1::RebalanceResponse { applied, version, beside, .. }) = (&self.name, &self.answer);
        let mut what = format!("{name} is rebalanced");
        if *version > 0 {
            what += &format!(" as version {version}, which has more tasks");
        }
        if *beside && !self.waited {
            what += &standby_label(name);
        }
        if self.answer.autoscaling_paused {
            what += &format!("; autoscaling is paused until `squall autoscale {name} --resume`");
        }
        Done::new(what, *applied)
    }
}

impl View for Rebalanced {
    fn text(&self, wide: bool) -> String {
        self.done().text(wide) + &unplaced(&self.answer.unplaced)
    }

    fn json(&self) -> Value {
        let mut done = self.done().json();
        done["unplaced"] = self.answer.unplaced.iter().map(executor).collect();
        done["version"] = self.answer.version.into();
        done["beside"] = self.answer.beside.into();
        done
    }
}

fn standby_label(name: &str) -> String {
    format!("; it is starting alongside the current version; run `squall describe {name}` to see progress")
}

/// Runs `squall rebalance`.
pub async fn rebalance(args: &WithWait<RebalanceArgs>, session: &mut Session) -> Result<ExitCode, CliError> {
    let name = &args.what.name;
    let answer = super::jar::rebalance::send(&args.what, &args.wait, session).await?;
    wait::settled(session, &args.wait, name, answer.version).await?;
    wait::working(session, &args.wait, name, answer.version).await?;
    session.show(&Rebalanced { name: name.clone(), waited: args.wait.wait, answer })
}

/// Returns the settings of a topology's checkpoints, or `None` if it takes none or does not exist.
async fn checkpoints_of(session: &mut Session, name: &str) -> Result<Option<Checkpoints>, CliError> {
    let call = |link| {
        let request = v1::GetTopologyRequest { name: name.to_owned() };
        async move { TopologiesClient::new(link).get(request).await }
    };
    match session.client.ask(call).await {
        Ok(it) => Ok(serde_json::from_str::<Topology>(&it.description).ok().and_then(|it| it.checkpoints)),
        // Ignore a refusal here, because the kill itself reports it.
        Err(CliError::Refused(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Runs `squall kill`.
pub async fn kill(args: &KillArgs, session: &mut Session) -> Result<ExitCode, CliError> {
    let wait_ms = args.after.map(|after| u64::try_from(after.as_millis()).unwrap_or(u64::MAX));
    let request = v1::KillRequest { mutation: Client::mutation()?, name: args.name.clone(), wait_ms };
    let call = |link| {
        let request = request.clone();
        async move { TopologiesClient::new(link).kill(request).await }
    };
    let checkpoints = match checkpoints_of(session, &args.name).await {
        // Only a forced kill depends on the answer, for its warning. Otherwise the kill reports its own error.
        Err(_) if wait_ms != Some(0) => None,
        found => found?,
    };
    let discards_output = wait_ms == Some(0) && checkpoints.is_some();
    let left_behind = left_behind::warnings(session, &args.name).await;
    let applied = session.client.change(call).await?;
    views::warn(&left_behind);
    if discards_output {
        let name = &args.name;
        views::warn(&[format!(
            "{name} was killed without a last checkpoint; output that its sinks had not committed is lost"
        )]);
    }
    wait::gone(session, &args.wait, &args.name).await?;
    let what = if args.wait.wait {
        "gone"
    } else if discards_output {
        "killed"
    } else {
        "killed; it stops when in-flight rows finish or the wait time expires, and any last checkpoint is committed"
    };
    let code = session.show(&Done::new(format!("{} is {what}", args.name), Some(applied)))?;

    if let Some(checkpoints) = &checkpoints {
        write_stderr(&super::checkpoints::advice_on_kill(session, &args.name, checkpoints).await);
    }
    Ok(code)
}

struct Versions(v1::VersionsResponse);

impl View for Versions {
    fn text(&self, _: bool) -> String {
        let mut table = Table::new(["VERSION", "CURRENT", "PACKAGE", "SUBMITTED", "BY", "REVISION", "RELEASE"]);
        for it in &self.0.versions {
            let current = if it.current { "yes" } else { "no" };
            table.row([
                it.version.to_string(),
                current.to_owned(),
                bytes(&it.package),
                utc(it.submitted_at_ms),
                it.submitted_by.clone(),
                it.revision.to_string(),
                it.release.clone(),
            ]);
        }
        table.text("no versions")
    }

    fn json(&self) -> Value {
        json!(model::Versions::from(&self.0))
    }

    fn notice(&self) -> &'static str {
        views::stale(self.0.stale)
    }
}

/// Lists a topology's versions.
pub async fn versions(args: &NameArgs, session: &mut Session) -> Result<ExitCode, CliError> {
    let call = |link| {
        let request = v1::VersionsRequest { name: args.name.clone(), describe: 0 };
        async move { TopologiesClient::new(link).versions(request).await }
    };
    let answer = session.client.call_or_stale(call).await?;
    session.show(&Versions(answer))
}

/// The result of a submission or a rollback.
pub struct Submitted {
    /// The action, as one word.
    pub how: &'static str,
    /// Whether the command waited for the change.
    pub waited: bool,
    /// Whether the topology has a program.
    pub has_program: bool,
    /// The masters' response.
    pub answer: v1::SubmitResponse,
}

impl View for Submitted {
    fn text(&self, wide: bool) -> String {
        let v1::SubmitResponse { name, version, beside, .. } = &self.answer;
        let mut what = format!("{name} is {} as version {version}", self.how);
        if *beside && !self.waited {
            what += &standby_label(name);
        }
        if !self.has_program {
            what += "; it has no binary, so it is placed but does not run";
        }
        Done::new(what, self.answer.applied).text(wide) + &unplaced(&self.answer.unplaced)
    }

    fn json(&self) -> Value {
        let applied = self.answer.applied.unwrap_or_default();
        json!({
            "name": self.answer.name, "version": self.answer.version, "revision": applied.revision, "repeated": applied.repeated,
            "beside": self.answer.beside, "warnings": self.answer.warnings,
            "unplaced": self.answer.unplaced.iter().map(executor).collect::<Vec<_>>(),
        })
    }
}

/// Runs `squall rollback`.
pub async fn rollback(args: &WithWait<RollbackArgs>, session: &mut Session) -> Result<ExitCode, CliError> {
    let request = args.what.request(Client::mutation()?);
    let name = request.name.as_str();
    let call = |link| {
        let request = request.clone();
        async move { TopologiesClient::new(link).rollback(request).await }
    };
    let answer = session.client.change(call).await?;
    views::warn(&answer.warnings);
    if answer.beside {
        wait::upgraded(session, &args.wait, name, answer.version).await?;
    } else {
        wait::for_rollback(session, &args.wait, name).await?;
    }
    wait::working(session, &args.wait, name, 0).await?;
    session.show(&Submitted { how: "rolled back", waited: args.wait.wait, has_program: true, answer })
}
