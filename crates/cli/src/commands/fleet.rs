//! `squall upgrade` and `squall balance`: change the topologies of a cluster one at a time.

use std::process::ExitCode;
use std::time::Duration;

use serde_json::{Value, json};
use squall_proto::v1;
use squall_proto::v1::pipeline_change::Action;
use squall_proto::v1::topologies_client::TopologiesClient;
use squall_types::duration;

use super::topologies::RebalanceArgs;
use super::views;
use crate::client::wait::{self, WaitArgs};
use crate::client::{Session, pipelines};
use crate::error::CliError;
use crate::output::View;

/// Arguments of `squall upgrade` and `squall balance`.
#[derive(clap::Args)]
pub struct FleetArgs {
    /// Names to change [default: all that are running]
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Time to wait for each one
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, default_value = "5m")]
    wait_timeout: Duration,
}

impl FleetArgs {
    async fn select(
        &self,
        session: &mut Session,
        keep: fn(&v1::TopologySummary) -> bool,
    ) -> Result<Vec<String>, CliError> {
        if !self.names.is_empty() {
            return Ok(self.names.clone());
        }

        // A new version of a finished topology would read its input again.
        let mut topologies = session.topologies().await?;
        topologies
            .retain(|it| matches!(it.state(), v1::TopologyState::Active | v1::TopologyState::Inactive) && keep(it));
        Ok(topologies.into_iter().map(|it| it.name).collect())
    }
}

struct Changed {
    verb: &'static str,
    names: Vec<String>,
    total: usize,
}

impl View for Changed {
    fn text(&self, _: bool) -> String {
        format!("{} {}, {} unchanged\n", self.names.len(), self.verb, self.total - self.names.len())
    }

    fn json(&self) -> Value {
        json!({ self.verb: self.names, "unchanged": self.total - self.names.len() })
    }
}

/// Moves pipelines to the leader's release, and stops at the first one that fails.
pub async fn upgrade(args: &FleetArgs, session: &mut Session) -> Result<ExitCode, CliError> {
    let names = args.select(session, |topology| !topology.release.is_empty()).await?;
    let mut changed = Changed { verb: "upgraded", names: Vec::new(), total: names.len() };

    for name in names {
        let based_on = Some(v1::GetPipelineRequest { name: name.clone(), version: 0 });
        let request = v1::PipelineRequest { based_on, upgrade: true, ..Default::default() };
        let change = pipelines::apply(session, &request, args.wait_timeout).await;
        let change = change.inspect_err(|_| eprintln!("cannot upgrade {name}"))?;
        if change.action() == Action::None {
            continue;
        }

        eprintln!("upgrading {name} to release {}", change.release);
        views::warn(&change.warnings);
        wait::working(session, &WaitArgs::of(args.wait_timeout), &name, change.version).await?;
        changed.names.push(name);
    }
    session.show(&changed)
}

/// Spreads each topology evenly if that would move anything.
pub async fn balance(args: &FleetArgs, session: &mut Session) -> Result<ExitCode, CliError> {
    let names = args.select(session, |_| true).await?;
    let mut changed = Changed { verb: "moved", names: Vec::new(), total: names.len() };

    for name in names {
        if pipelines::patiently(args.wait_timeout, async || spread(session, &name, args.wait_timeout).await).await? {
            eprintln!("moving {name}");
            wait::settled(session, &WaitArgs::of(args.wait_timeout), &name, 0).await?;
            wait::working(session, &WaitArgs::of(args.wait_timeout), &name, 0).await?;
            changed.names.push(name);
        }
    }
    session.show(&changed)
}

/// Starts an even spread. Returns `false` if the topology is already in the best place.
async fn spread(session: &mut Session, name: &str, timeout: Duration) -> Result<bool, CliError> {
    let args = RebalanceArgs::evenly(name);

    let preview = &v1::PlanRequest { what: Some(v1::plan_request::What::Rebalance(args.request(None))) };
    let plan =
        session.client.ask(|link| async move { TopologiesClient::new(link).plan(preview.clone()).await }).await?;
    let worker = |slot: &Option<v1::Slot>| slot.as_ref().map(|slot| slot.worker.clone());
    if !plan.moves.iter().any(|it| it.topology == name && worker(&it.from) != worker(&it.to)) {
        return Ok(false);
    }

    super::jar::rebalance::send(&args, &WaitArgs::of(timeout), session).await?;
    Ok(true)
}
