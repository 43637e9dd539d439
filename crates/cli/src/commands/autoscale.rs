//! `squall autoscale`: shows, changes, pauses or resumes a topology's autoscaling.

use std::process::ExitCode;

use serde_json::{Value, json};
use squall_api::scaling::Scaling;
use squall_control::scaling::Range;
use squall_proto::v1;
use squall_proto::v1::topologies_client::TopologiesClient;

use super::views::Done;
use crate::client::{Client, Session};
use crate::error::CliError;
use crate::output::View;

/// Arguments of `squall autoscale`.
#[derive(clap::Args)]
pub struct AutoscaleArgs {
    /// Topology name. Without other arguments, shows its advice and recent decisions
    name: String,
    /// Let a component's parallelism follow its load within this range
    #[arg(value_name = "COMPONENT=MIN..MAX", value_parser = range)]
    ranges: Vec<(String, Range)>,
    /// Stop scaling a component, and keep its current parallelism
    #[arg(long, value_name = "COMPONENT")]
    remove: Vec<String>,
    /// Make no decisions until --resume
    #[arg(long)]
    pause: bool,
    /// Make decisions again, after --pause or a rebalance
    #[arg(long, conflicts_with = "pause")]
    resume: bool,
}

/// Parses `COMPONENT=MIN..MAX`.
pub fn range(text: &str) -> Result<(String, Range), String> {
    let (component, range) = text.split_once('=').ok_or("expected COMPONENT=MIN..MAX, such as count=1..8")?;
    range.parse::<Range>().map(|range| (component.to_owned(), range)).map_err(|error| error.to_string())
}

impl View for Scaling {
    fn text(&self, _: bool) -> String {
        self.lines().into_iter().map(|line| line + "\n").collect()
    }

    fn json(&self) -> Value {
        json!(self)
    }
}

/// Runs `squall autoscale`.
pub async fn run(args: &AutoscaleArgs, session: &mut Session) -> Result<ExitCode, CliError> {
    let (name, paused) = (&args.name, (args.pause || args.resume).then_some(args.pause));
    if args.ranges.is_empty() && args.remove.is_empty() && paused.is_none() {
        let call = |link| {
            let request = v1::GetTopologyRequest { name: name.clone() };
            async move { TopologiesClient::new(link).get(request).await }
        };
        let scaling = session.client.ask(call).await?.scaling.unwrap_or_else(|| v1::Scaling {
            topology: name.clone(),
            waiting: "the leader runs a release without autoscaling".to_owned(),
            ..v1::Scaling::default()
        });
        return session.show(&Scaling::from(&scaling));
    }
    let ranges = args.ranges.iter().cloned();
    let request = v1::AutoscaleRequest {
        mutation: Client::mutation()?,
        name: name.clone(),
        ranges: ranges.map(|(component, it)| v1::ScalingRange { component, min: it.min(), max: it.max() }).collect(),
        remove: args.remove.clone(),
        paused,
    };
    let call = |link| {
        let request = request.clone();
        async move { TopologiesClient::new(link).autoscale(request).await }
    };
    let answer = session.client.change(call).await?;
    let verb = paused.map_or("changed", |paused| if paused { "paused" } else { "resumed" });
    let mut what = format!("autoscaling of {name} is {verb}");
    if answer.version > 0 {
        what += &format!("; version {} is starting, with tasks for the new maximum", answer.version);
    }
    session.show(&Done::new(what, answer.applied))
}
