//! `squall restart` and `squall log-level`: control the processes of a topology.

use std::process::ExitCode;
use std::time::Duration;

use squall_proto::v1;
use squall_proto::v1::topologies_client::TopologiesClient;

use super::views::{self, Done};
use crate::client::wait::{self, WaitArgs};
use crate::client::{Client, Session, pipelines};
use crate::error::CliError;

/// Arguments of `squall restart`.
#[derive(clap::Args)]
pub struct RestartArgs {
    /// Topology name
    name: String,
    #[command(flatten)]
    wait: WaitArgs,
}

/// Arguments of `squall log-level`.
#[derive(clap::Args)]
pub struct LogLevelArgs {
    /// Topology name
    name: String,
    /// The least severe messages to log
    #[arg(value_parser = ["error", "warn", "info", "debug", "trace", "default"])]
    level: String,
}

/// Replaces a topology's processes.
pub async fn restart(args: &RestartArgs, session: &mut Session) -> Result<ExitCode, CliError> {
    let answer = pipelines::patiently(args.wait.patience(Duration::ZERO), async || {
        let request = &v1::RestartRequest { mutation: Client::mutation()?, name: args.name.clone() };
        session.client.change(|link| async move { TopologiesClient::new(link).restart(request.clone()).await }).await
    })
    .await?;
    views::warn(&answer.warnings);

    wait::working(session, &args.wait, &args.name, answer.version).await?;
    let state = if args.wait.wait { "has restarted" } else { "is restarting" };
    session.show(&Done::new(format!("{} {state}", args.name), answer.applied))
}

/// Sets the level of a topology's logs.
pub async fn log_level(args: &LogLevelArgs, session: &mut Session) -> Result<ExitCode, CliError> {
    let level = if args.level == "default" { String::new() } else { args.level.clone() };
    let request = &v1::SetLogLevelRequest { mutation: Client::mutation()?, name: args.name.clone(), level };

    let call = |link| async move { TopologiesClient::new(link).set_log_level(request.clone()).await };
    let applied = session.client.change(call).await?;
    session.show(&Done::new(format!("{} logs at the {} level", args.name, args.level), Some(applied)))
}
