//! Defines the command line and dispatches each command to its module.

mod alerts;
mod apply;
mod autoscale;
mod backup;
mod blobs;
mod bucket;
mod certs;
mod checkpoints;
mod config;
mod connectors;
mod daemon;
mod debug;
mod doctor;
mod enroll;
mod events;
mod explain;
mod fleet;
mod jar;
mod listeners;
mod logs;
mod masters;
mod new;
mod nodes;
mod offline;
mod pipeline;
mod placement;
mod processes;
mod rejected;
pub mod results;
mod runtimes;
mod secrets;
mod show;
mod status;
mod submit;
mod tap;
mod tokens;
mod top;
mod topologies;
mod views;
mod why;
mod workers;

use std::process::ExitCode;

use clap::{Args, CommandFactory, Parser, Subcommand};
use squall_master::config::MasterConfig;
use squall_worker::config::WorkerConfig;

use crate::client::{Client, Session, SettingsFlags, on_runtime, settings};
use crate::demo;
use crate::error::CliError;
use crate::output::write_bytes;

/// Squall, a distributed real-time stream processor.
#[derive(Parser)]
#[command(name = "squall", version)]
pub struct Cli {
    #[command(flatten)]
    pub settings: SettingsFlags,
    #[command(subcommand)]
    pub command: Command,
}

/// The top-level commands. Each also needs an entry in `help::GROUPS`.
#[derive(Subcommand)]
pub enum Command {
    /// Run a live demo that finds trending hashtags
    Demo(Box<demo::Args>),
    /// Run a local cluster until SIGTERM or Ctrl-C
    Up(daemon::UpArgs),
    /// Create a cluster with TLS and tokens, and run its first node
    Init(Box<enroll::InitArgs>),
    /// Add this machine to a cluster with a join token, and run its node
    Join(enroll::JoinArgs),
    /// Run a master until SIGTERM or Ctrl-C
    Master(daemon::DaemonArgs<MasterConfig>),
    /// Run a worker; it leaves the cluster on SIGTERM or Ctrl-C
    Worker(daemon::DaemonArgs<WorkerConfig>),
    /// Run a master and a worker in one process until SIGTERM or Ctrl-C
    Node(enroll::NodeArgs),
    /// Run a further server of a cluster's results until SIGTERM or Ctrl-C
    Serve(Box<results::ServeArgs>),
    /// Create a Rust project, or a pipeline for a sample of data
    New(new::NewArgs),
    /// Query files, standard input, a pipeline's streams or a cluster's results with SQL
    Sql(pipeline::SqlArgs),
    /// Run a pipeline in this process
    Run(pipeline::RunArgs),
    /// Check a pipeline, and show its graph, column types and guarantees
    Check(pipeline::CheckArgs),
    /// Run a pipeline's tests in simulated time
    Test(pipeline::PathsArgs),
    /// Run a pipeline's alerts and patterns over recorded data
    Backtest(pipeline::BacktestArgs),
    /// Print the JSON Schema of pipeline files
    Schema,
    /// List the sources, sinks and lookup tables, or the options of one
    Connectors(connectors::ConnectorsArgs),
    /// Show cluster health and current problems
    Status(status::StatusArgs),
    /// Show live rates, latencies and queues
    Top(top::TopArgs),
    /// List topologies
    #[command(alias = "list")]
    Topologies,
    /// Make the cluster match pipeline files or folders
    Apply(apply::ApplyArgs),
    /// Print the text of a deployed pipeline
    Show(show::ShowArgs),
    /// Replace a topology's processes, and keep its state
    Restart(processes::RestartArgs),
    /// Change the level of a topology's logs while it runs
    LogLevel(processes::LogLevelArgs),
    /// Move pipelines to the masters' release, one at a time
    Upgrade(fleet::UpgradeArgs),
    /// Even out the load of the workers, one topology at a time
    Balance(fleet::FleetArgs),
    /// List, set or delete the secrets that pipelines use
    Secrets {
        #[command(subcommand)]
        command: Option<secrets::SecretsCommand>,
    },
    /// List or register the binaries that run pipelines
    Runtimes {
        #[command(subcommand)]
        command: Option<runtimes::RuntimesCommand>,
    },
    /// Submit a Rust program, or a new version of one
    Submit(submit::SubmitArgs),
    /// Run an Apache Storm jar, as `storm jar` does
    Jar(jar::JarArgs),
    /// Preview a submit, kill, rebalance, rollback or drain
    Plan(submit::PlanArgs),
    /// Show a topology's configuration, placement and processes
    Describe(topologies::NameArgs),
    /// Resume a topology's sources, or start a restored topology
    Activate(topologies::ActivateArgs),
    /// Pause a topology's sources and let in-flight rows finish
    Deactivate(topologies::ChangeArgs),
    /// Change parallelism, or spread executors evenly
    Rebalance(topologies::WithWait<topologies::RebalanceArgs>),
    /// Show advice on parallelism, or let it follow the load
    Autoscale(autoscale::AutoscaleArgs),
    /// Drain, stop and remove a topology
    Kill(topologies::KillArgs),
    /// Print a topology's stdout and stderr
    Logs(logs::LogsArgs),
    /// Print a live sample of the rows that a component emits
    Tap(tap::TapArgs),
    /// List the alerts that are firing
    Alerts(alerts::AlertsArgs),
    /// List a topology's versions
    Versions(topologies::NameArgs),
    /// Roll back a topology to an earlier version
    Rollback(topologies::WithWait<topologies::RollbackArgs>),
    /// List the checkpoints that a topology retains
    Checkpoints(checkpoints::ListArgs),
    /// Copy a checkpoint to a file, from which a topology can start
    Savepoint(checkpoints::SavepointArgs),
    /// Show one key's state in the newest checkpoint
    State(checkpoints::StateArgs),
    /// List, print, resend or discard a pipeline's rejected records
    Rejected(rejected::RejectedArgs),
    /// Accept the records that a pipeline has lost, which ends its red status
    AcceptLoss(rejected::AcceptLossArgs),
    /// List, add or remove the cluster's machines
    Nodes {
        #[command(subcommand)]
        command: Option<nodes::NodesCommand>,
    },
    /// List workers
    Workers,
    /// Move all executors off a worker and stop scheduling on it
    Drain(workers::DrainArgs),
    /// Resume scheduling on a drained or quarantined worker
    Undrain(workers::WorkerArgs),
    /// Remove a permanently stopped worker from the cluster
    Forget(workers::WorkerArgs),
    /// List or change the cluster's masters
    Masters {
        #[command(subcommand)]
        command: Option<masters::MastersCommand>,
    },
    /// Print the cluster's event log
    Events(events::EventsArgs),
    /// List, upload or download packages
    Blobs {
        #[command(subcommand)]
        command: Option<blobs::BlobsCommand>,
    },
    /// Create a certificate authority and issue TLS certificates
    #[command(subcommand)]
    Certs(certs::CertsCommand),
    /// List, create or revoke access tokens
    Tokens {
        #[command(subcommand)]
        command: Option<tokens::TokensCommand>,
    },
    /// Validate or print daemon configuration
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Check this machine and its connection to the masters
    Doctor(doctor::DoctorArgs),
    /// Collect diagnostics for a bug report
    #[command(subcommand)]
    Debug(debug::DebugCommand),
    /// Explain an error code and how to fix it
    Explain(explain::ExplainArgs),
    /// Explain where executors are placed, or why they are not
    Why(why::WhyArgs),
    /// Print a shell completion script
    Completions(CompletionsArgs),
}

/// Arguments of `squall completions`.
#[derive(Args)]
pub struct CompletionsArgs {
    /// Target shell
    #[arg(value_enum)]
    shell: clap_complete::Shell,
}

/// Runs a command to completion.
pub fn run(command: Command, flags: &SettingsFlags) -> Result<ExitCode, CliError> {
    match command {
        Command::Demo(args) => demo::run(&args, flags),
        Command::Up(args) => daemon::up(&args, settings(flags)?.output),
        Command::Init(args) => enroll::init(&args, settings(flags)?.output),
        Command::Join(args) => enroll::join(&args, settings(flags)?.output),
        Command::Master(args) => daemon::master(&args, settings(flags)?.output),
        Command::Worker(args) => daemon::worker(&args, settings(flags)?.output),
        Command::Node(args) => enroll::node(&args, settings(flags)?.output),
        Command::Serve(args) => results::serve(&args, &settings(flags)?),
        Command::New(args) => new::run(&args, settings(flags)?.output),
        Command::Sql(args) => pipeline::sql(&args, flags),
        Command::Run(args) => pipeline::run(&args, settings(flags)?.output),
        Command::Jar(args) => jar::run(args, settings(flags)?),
        Command::Check(args) => pipeline::check(&args, settings(flags)?.output),
        Command::Test(args) => pipeline::test(&args, settings(flags)?.output),
        Command::Backtest(args) => pipeline::backtest(&args, settings(flags)?.output),
        Command::Schema => pipeline::schema(),
        Command::Connectors(args) => connectors::run(&args, settings(flags)?.output),
        Command::Certs(command) if !matches!(command, certs::CertsCommand::Revoke { .. }) => {
            certs::run(&command, settings(flags)?.output)
        }
        Command::Config(command) => config::run(&command, settings(flags)?.output),
        Command::Doctor(args) => {
            let settings = settings(flags)?;
            on_runtime(doctor::run(&args, &settings))
        }
        Command::Debug(command) => debug::run(&command, &settings(flags)?),
        Command::Explain(args) => explain::run(&args, settings(flags)?.output),
        Command::Masters { command: Some(masters::MastersCommand::Restore(args)) } => {
            offline::restore(&args, settings(flags)?.output)
        }
        Command::Masters { command: Some(masters::MastersCommand::Recover(args)) } => {
            offline::recover(&args, settings(flags)?.output)
        }
        Command::Tokens { command: Some(tokens::TokensCommand::Bootstrap(args)) } => {
            tokens::bootstrap(&args, settings(flags)?.output)
        }
        Command::Completions(args) => {
            let mut script = Vec::new();
            clap_complete::generate(args.shell, &mut Cli::command(), "squall", &mut script);
            write_bytes(&script)?;
            Ok(ExitCode::SUCCESS)
        }
        command => {
            let settings = settings(flags)?;
            let mut session = Session { client: Client::new(&settings)?, settings };
            on_runtime(remote(command, &mut session))
        }
    }
}

async fn remote(command: Command, session: &mut Session) -> Result<ExitCode, CliError> {
    match command {
        Command::Status(args) => status::run(&args, session).await,
        Command::Top(args) => top::run(&args, session).await,
        Command::Topologies => topologies::list(session).await,
        Command::Apply(args) => apply::run(&args, session).await,
        Command::Show(args) => show::run(&args, session).await,
        Command::Nodes { command } => nodes::run(&command.unwrap_or_default(), session).await,
        Command::Restart(args) => processes::restart(&args, session).await,
        Command::LogLevel(args) => processes::log_level(&args, session).await,
        Command::Upgrade(args) => fleet::upgrade(&args, session).await,
        Command::Balance(args) => fleet::balance(&args, session).await,
        Command::Secrets { command } => secrets::run(&command.unwrap_or_default(), session).await,
        Command::Runtimes { command } => runtimes::run(&command.unwrap_or_default(), session).await,
        Command::Certs(certs::CertsCommand::Revoke { name }) => enroll::revoke(&name, session).await,
        Command::Submit(args) => submit::submit(&args, session).await,
        Command::Plan(args) => submit::plan(&args, session).await,
        Command::Describe(args) => topologies::describe(&args, session).await,
        Command::Activate(args) => topologies::activate(&args, session).await,
        Command::Deactivate(args) => topologies::deactivate(&args, session).await,
        Command::Rebalance(args) => topologies::rebalance(&args, session).await,
        Command::Autoscale(args) => autoscale::run(&args, session).await,
        Command::Kill(args) => topologies::kill(&args, session).await,
        Command::Logs(args) => logs::run(&args, session).await,
        Command::Tap(args) => tap::run(&args, session).await,
        Command::Alerts(args) => alerts::run(&args, session).await,
        Command::Versions(args) => topologies::versions(&args, session).await,
        Command::Rollback(args) => topologies::rollback(&args, session).await,
        Command::Checkpoints(args) => checkpoints::list(&args, session).await,
        Command::State(args) => checkpoints::state(&args, session).await,
        Command::Savepoint(args) => checkpoints::savepoint(&args, session).await,
        Command::Rejected(args) => rejected::run(&args, session).await,
        Command::AcceptLoss(args) => rejected::accept_loss(&args, session).await,
        Command::Workers => workers::list(session).await,
        Command::Drain(args) => workers::drain(&args, session).await,
        Command::Undrain(args) => workers::undrain(&args, session).await,
        Command::Forget(args) => workers::forget(&args, session).await,
        Command::Masters { command } => masters::run(&command.unwrap_or_default(), session).await,
        Command::Events(args) => events::run(&args, session).await,
        Command::Blobs { command } => blobs::run(&command.unwrap_or_default(), session).await,
        Command::Tokens { command } => tokens::run(&command.unwrap_or_default(), session).await,
        Command::Why(args) => why::run(&args, session).await,
        Command::Demo(_)
        | Command::Up(_)
        | Command::Init(_)
        | Command::Join(_)
        | Command::Master(_)
        | Command::Worker(_)
        | Command::Node(_)
        | Command::Serve(_)
        | Command::New(_)
        | Command::Sql(_)
        | Command::Run(_)
        | Command::Jar(_)
        | Command::Check(_)
        | Command::Test(_)
        | Command::Backtest(_)
        | Command::Schema
        | Command::Connectors(_)
        | Command::Doctor(_)
        | Command::Debug(_)
        | Command::Certs(_)
        | Command::Config(_)
        | Command::Explain(_)
        | Command::Completions(_) => unreachable!("offline commands are dispatched earlier"),
    }
}
