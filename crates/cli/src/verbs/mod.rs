//! Defines the command line and dispatches each command to its module.

mod answer;
mod blobs;
mod certs;
mod config;
mod daemon;
mod debug;
mod doctor;
mod events;
mod explain;
mod follow;
mod logs;
mod masters;
mod new;
mod offline;
pub(crate) mod package;
mod placed;
mod status;
mod submit;
mod tokens;
pub(crate) mod top;
mod topologies;
pub(crate) mod upload;
pub(crate) mod wait;
mod why;
mod workers;

use std::future::Future;
use std::process::ExitCode;

use clap::{Args, CommandFactory, Subcommand};
use squall_master::config::MasterConfig;
use squall_worker::config::WorkerConfig;

use crate::client::{Client, Settings, SettingsFlags};
use crate::error::CliError;
use crate::output::{View, show, write_bytes};
use crate::{Cli, demo};

pub(crate) use daemon::Stop;

/// The top-level commands. Each also needs an entry in `help::GROUPS`.
#[derive(Subcommand)]
pub enum Verb {
    /// Run a live demo that finds trending hashtags
    Demo(Box<demo::Args>),
    /// Run a local cluster until SIGTERM or Ctrl-C
    Up(daemon::UpArgs),
    /// Run a master until SIGTERM or Ctrl-C
    Master(daemon::DaemonArgs<MasterConfig>),
    /// Run a worker; it leaves the cluster on SIGTERM or Ctrl-C
    Worker(daemon::DaemonArgs<WorkerConfig>),
    /// Run a master and a worker in one process until SIGTERM or Ctrl-C
    Node(daemon::NodeArgs),
    /// Create a topology project
    New(new::NewArgs),
    /// Show cluster health and current problems
    Status(status::StatusArgs),
    /// Show live rates, latencies and queues
    Top(top::TopArgs),
    /// List topologies
    #[command(alias = "list")]
    Topologies,
    /// Submit a topology, or a new version of one
    Submit(submit::SubmitArgs),
    /// Preview a submit, kill, rebalance, rollback or drain
    Plan(submit::PlanArgs),
    /// Show a topology's configuration, placement and processes
    Describe(topologies::NameArgs),
    /// Resume a topology's spouts
    Activate(topologies::ChangeArgs),
    /// Pause a topology's spouts and let in-flight tuples finish
    Deactivate(topologies::ChangeArgs),
    /// Change parallelism, or spread executors evenly
    Rebalance(topologies::Waited<topologies::RebalanceArgs>),
    /// Drain, stop and remove a topology
    Kill(topologies::KillArgs),
    /// Print a topology's stdout and stderr
    Logs(logs::LogsArgs),
    /// List a topology's versions
    Versions(topologies::NameArgs),
    /// Roll back a topology to an earlier version
    Rollback(topologies::Waited<topologies::RollbackArgs>),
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
        verb: Option<masters::MastersVerb>,
    },
    /// Print the cluster's event log
    Events(events::EventsArgs),
    /// List, upload or download packages
    Blobs {
        #[command(subcommand)]
        verb: Option<blobs::BlobsVerb>,
    },
    /// Create a certificate authority and issue TLS certificates
    #[command(subcommand)]
    Certs(certs::CertsVerb),
    /// List, create or revoke access tokens
    Tokens {
        #[command(subcommand)]
        verb: Option<tokens::TokensVerb>,
    },
    /// Validate or print daemon configuration
    #[command(subcommand)]
    Config(config::ConfigVerb),
    /// Check this machine and its connection to the masters
    Doctor(doctor::DoctorArgs),
    /// Collect diagnostics for a bug report
    #[command(subcommand)]
    Debug(debug::DebugVerb),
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

/// The context of a command that contacts a cluster.
pub struct Session {
    /// The client settings.
    pub settings: Settings,
    /// The cluster client.
    pub client: Client,
}

impl Session {
    /// Prints a result in the requested format.
    pub fn show(&self, view: &impl View) -> Result<ExitCode, CliError> {
        show(view, self.settings.output)?;
        Ok(ExitCode::SUCCESS)
    }
}

/// Loads the client settings from the flags, environment and settings file.
pub fn settings(flags: &SettingsFlags) -> Result<Settings, CliError> {
    let read = |path: &std::path::PathBuf| match std::fs::read_to_string(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        text => text.map(Some),
    };
    Ok(Settings::load(flags, |name| std::env::var(name).ok(), read)?)
}

/// Runs a command to completion.
pub fn run(verb: Verb, flags: &SettingsFlags) -> Result<ExitCode, CliError> {
    match verb {
        Verb::Demo(args) => demo::run(&args, flags),
        Verb::Up(args) => daemon::up(&args, settings(flags)?.output),
        Verb::Master(args) => daemon::master(&args, settings(flags)?.output),
        Verb::Worker(args) => daemon::worker(&args, settings(flags)?.output),
        Verb::Node(args) => daemon::node(&args, settings(flags)?.output),
        Verb::New(args) => new::run(&args, settings(flags)?.output),
        Verb::Certs(verb) => certs::run(&verb, settings(flags)?.output),
        Verb::Config(verb) => config::run(&verb, settings(flags)?.output),
        Verb::Doctor(args) => {
            let settings = settings(flags)?;
            on_runtime(doctor::run(&args, &settings))
        }
        Verb::Debug(verb) => debug::run(&verb, &settings(flags)?),
        Verb::Explain(args) => explain::run(&args, settings(flags)?.output),
        Verb::Masters { verb: Some(masters::MastersVerb::Restore(args)) } => {
            offline::restore(&args, settings(flags)?.output)
        }
        Verb::Masters { verb: Some(masters::MastersVerb::Recover(args)) } => {
            offline::recover(&args, settings(flags)?.output)
        }
        Verb::Tokens { verb: Some(tokens::TokensVerb::Bootstrap(args)) } => {
            tokens::bootstrap(&args, settings(flags)?.output)
        }
        Verb::Completions(args) => {
            let mut script = Vec::new();
            clap_complete::generate(args.shell, &mut Cli::command(), "squall", &mut script);
            write_bytes(&script)?;
            Ok(ExitCode::SUCCESS)
        }
        verb => {
            let settings = settings(flags)?;
            let mut session = Session { client: Client::new(&settings)?, settings };
            on_runtime(remote(verb, &mut session))
        }
    }
}

/// Runs an async command on a single-threaded runtime.
pub(crate) fn on_runtime(work: impl Future<Output = Result<ExitCode, CliError>>) -> Result<ExitCode, CliError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|source| CliError::System { what: "start the async runtime", source })?;
    runtime.block_on(work)
}

async fn remote(verb: Verb, session: &mut Session) -> Result<ExitCode, CliError> {
    match verb {
        Verb::Status(args) => status::run(&args, session).await,
        Verb::Top(args) => top::run(&args, session).await,
        Verb::Topologies => topologies::list(session).await,
        Verb::Submit(args) => submit::submit(&args, session).await,
        Verb::Plan(args) => submit::plan(&args, session).await,
        Verb::Describe(args) => topologies::describe(&args, session).await,
        Verb::Activate(args) => topologies::activate(&args, session).await,
        Verb::Deactivate(args) => topologies::deactivate(&args, session).await,
        Verb::Rebalance(args) => topologies::rebalance(&args, session).await,
        Verb::Kill(args) => topologies::kill(&args, session).await,
        Verb::Logs(args) => logs::run(&args, session).await,
        Verb::Versions(args) => topologies::versions(&args, session).await,
        Verb::Rollback(args) => topologies::rollback(&args, session).await,
        Verb::Workers => workers::list(session).await,
        Verb::Drain(args) => workers::drain(&args, session).await,
        Verb::Undrain(args) => workers::undrain(&args, session).await,
        Verb::Forget(args) => workers::forget(&args, session).await,
        Verb::Masters { verb } => masters::run(&verb.unwrap_or_default(), session).await,
        Verb::Events(args) => events::run(&args, session).await,
        Verb::Blobs { verb } => blobs::run(&verb.unwrap_or_default(), session).await,
        Verb::Tokens { verb } => tokens::run(&verb.unwrap_or_default(), session).await,
        Verb::Why(args) => why::run(&args, session).await,
        Verb::Demo(_)
        | Verb::Up(_)
        | Verb::Master(_)
        | Verb::Worker(_)
        | Verb::Node(_)
        | Verb::New(_)
        | Verb::Doctor(_)
        | Verb::Debug(_)
        | Verb::Certs(_)
        | Verb::Config(_)
        | Verb::Explain(_)
        | Verb::Completions(_) => unreachable!("offline commands are dispatched earlier"),
    }
}
