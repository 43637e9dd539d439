//! `squall config`: validates and prints daemon configuration.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::ValueEnum;
use serde_json::{Value, json};
use squall_daemon::config::{Configured, Effective, Shown, load, sample};
use squall_master::config::MasterConfig;
use squall_worker::config::WorkerConfig;

use super::daemon::{Certified, DaemonArgs, NodeConfig, data_dir, file_layers, layers, node_config, read};
use crate::client::Output;
use crate::error::CliError;
use crate::output::{Table, View, show};

/// Subcommands of `squall config`.
#[derive(clap::Subcommand)]
pub enum ConfigCommand {
    /// Validate a configuration file and report every error
    Check {
        /// Type of daemon that the file configures
        #[arg(long, value_enum, default_value_t = Role::Master)]
        role: Role,
        /// Configuration file
        file: PathBuf,
    },
    /// Print the default or effective master configuration
    Show {
        /// Print each value and its source after applying the file, environment and flags
        #[arg(long)]
        effective: bool,
        #[command(flatten)]
        daemon: DaemonArgs<MasterConfig>,
    },
    /// Print the default or effective worker configuration
    ShowWorker {
        /// Print each value and its source after applying the file, environment and flags
        #[arg(long)]
        effective: bool,
        #[command(flatten)]
        daemon: DaemonArgs<WorkerConfig>,
    },
}

/// A kind of daemon.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Role {
    /// A master
    Master,
    /// A worker
    Worker,
    /// A master and a worker in one process
    Node,
}

struct EffectiveView(Vec<Shown>);

impl View for EffectiveView {
    fn text(&self, _: bool) -> String {
        let mut table = Table::new(["SETTING", "VALUE", "FROM"]);
        for it in &self.0 {
            let value = it.value.clone().unwrap_or_else(|| "-".to_owned());
            table.row([it.key.to_owned(), value, it.origin.to_string()]);
        }
        table.text("")
    }

    fn json(&self) -> Value {
        let shown = self.0.iter().map(|it| {
            let value = it.value.as_ref();
            let value = value.and_then(|value| format!("v = {value}").parse::<toml::Table>().ok()?.remove("v"));
            let value = value.map(|value| json!(value));
            (it.key.to_owned(), json!({ "value": value, "from": it.origin.to_string() }))
        });
        Value::Object(shown.collect())
    }
}

struct Sample(String);

impl View for Sample {
    fn text(&self, _: bool) -> String {
        self.0.clone()
    }

    fn json(&self) -> Value {
        json!({ "toml": self.0 })
    }
}

struct Valid(PathBuf);

impl View for Valid {
    fn text(&self, _: bool) -> String {
        format!("{} is valid\n", self.0.display())
    }

    fn json(&self) -> Value {
        json!({ "file": self.0, "good": true })
    }
}

/// Runs the subcommand.
pub fn run(command: &ConfigCommand, output: Output) -> Result<ExitCode, CliError> {
    match command {
        ConfigCommand::Check { role: Role::Master, file } => check::<MasterConfig>(file, output)?,
        ConfigCommand::Check { role: Role::Worker, file } => check::<WorkerConfig>(file, output)?,
        ConfigCommand::Check { role: Role::Node, file } => {
            let NodeConfig { master, worker } = node_config(file)?;
            warn(&master.config);
            warn(&worker.config);
            show(&Valid(file.clone()), output)?;
        }
        ConfigCommand::Show { effective, daemon } => print_config(*effective, daemon, output)?,
        ConfigCommand::ShowWorker { effective, daemon } => print_config(*effective, daemon, output)?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints warnings about risky settings and about problems on this machine. They are not errors, because the file may
/// be for another machine.
fn warn<C: Certified>(config: &C) {
    for warning in config.warnings() {
        eprintln!("warning: {warning}");
    }
    for diagnostic in config.certificate().err().iter().flat_map(CliError::diagnostics) {
        let causes: String = diagnostic.causes.iter().map(|cause| format!(": {cause}")).collect();
        eprintln!(
            "warning: a {} cannot start on this machine with this configuration: {}: {}{causes}",
            C::ROLE,
            diagnostic.code,
            diagnostic.what
        );
    }
}

fn check<C: Certified>(file: &Path, output: Output) -> Result<(), CliError> {
    let layers = file_layers(file.to_owned(), read(file)?);
    let effective: Effective<C> = load(&layers, data_dir(C::ROLE))?;
    warn(&effective.config);
    show(&Valid(file.to_owned()), output)
}

fn print_config<C: Configured>(effective: bool, daemon: &DaemonArgs<C>, output: Output) -> Result<(), CliError> {
    if effective {
        let effective: Effective<C> = load(&layers(daemon)?, data_dir(C::ROLE))?;
        show(&EffectiveView(effective.shown().collect()), output)
    } else {
        show(&Sample(sample::<C>()), output)
    }
}
