//! `squall up`: runs a local cluster in one process or several.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Arg, ArgMatches, Command, FromArgMatches};
use squall_daemon::config::{self, Configured as _, HostPort};
use squall_master::config::MasterConfig;
use squall_worker::Secured;
use squall_worker::config::{Secrets, WorkerConfig};

use super::args::DaemonArgs;
use super::plan::Shared;
use super::setup::{layers, log, on_threads};
use super::{master, processes, ready, side_by_side, worker};
use crate::client::{Output, now};
use crate::error::CliError;
use crate::shutdown::Stop;

/// Arguments of `squall up`. The settings apply to the masters.
#[derive(Clone, Debug, Default)]
pub struct UpArgs {
    daemon: DaemonArgs<MasterConfig>,
    masters: Option<u16>,
    workers: Option<u16>,
}

/// Master settings that `squall up` sets itself.
const NOT_FOR_UP: [&str; 1] = ["masters"];

impl clap::Args for UpArgs {
    fn augment_args(command: Command) -> Command {
        let number = |name: &'static str, help: &'static str| {
            Arg::new(name).long(name).value_name("N").value_parser(clap::value_parser!(u16).range(1..=64)).help(help)
        };
        let command = command
            .arg(number("masters", "Start this many master processes, on ports from 7400 unless --listen is set"))
            .arg(number("workers", "Start this many worker processes"));
        DaemonArgs::<MasterConfig>::augment(command, &NOT_FOR_UP)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for UpArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let number = |name| matches.get_one::<u16>(name).copied();
        let daemon = DaemonArgs::read(matches, &NOT_FOR_UP);
        Ok(Self { daemon, masters: number("masters"), workers: number("workers") })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// Runs a cluster until a shutdown is requested. By default, it is one master and one worker in this process.
pub fn up(args: &UpArgs, output: Output) -> Result<ExitCode, CliError> {
    let mut layers = layers(&args.daemon)?;
    // Ignore masters named in the environment, which this cluster must not join.
    layers.environment.retain(|(name, _)| *name != config::variable("masters"));
    let mut effective = config::load::<MasterConfig>(&layers, super::setup::data_dir("up"))?;
    log(&effective.config.log);
    let listen = effective.config.listen;
    let _lock = effective.is_default("data_dir").then(|| {
        let (data_dir, lock) = side_by_side::data_dir(&effective.config.data_dir, listen);
        effective.config.data_dir = data_dir;
        lock
    });
    if effective.is_default("http.listen") {
        effective.config.http.listen = effective.config.http.listen.map(|it| side_by_side::http_address(it, listen));
    }
    if effective.is_default("results.listen") {
        effective.config.results.listen = Some(side_by_side::results_address(listen));
    }
    if args.masters.is_some() || args.workers.is_some() {
        let count = (args.masters.unwrap_or(1), args.workers.unwrap_or(1));
        let (shared, stop) = (Shared::of(&effective)?, args.daemon.until_stdin_ends);
        return on_threads(processes::run(count, effective.config.data_dir, &shared, stop, output));
    }
    let mut config = effective.config;
    let data_dir = std::mem::take(&mut config.data_dir);
    for warning in config.warnings() {
        eprintln!("warning: {warning}");
    }
    config.data_dir = data_dir.join("master");
    on_threads(serve(config, data_dir, args.daemon.until_stdin_ends, output))
}

async fn serve(
    config: MasterConfig,
    data_dir: PathBuf,
    until_stdin_ends: bool,
    output: Output,
) -> Result<ExitCode, CliError> {
    let mut stop = Stop::new(until_stdin_ends)?;
    let (tls, listen, advertise) = (config.tls_files(), config.listen, config.advertise.clone());
    let secured = squall_master::Secured::of(&config, &squall_master::Env::machine())?;
    let started = master::start(config, secured, &mut stop).await?;
    let Some((master, ready)) = started else { return Ok(ExitCode::SUCCESS) };
    let ready = ready.reached_at(advertise.as_ref());
    let mut config = worker_config(&data_dir, master.address().into());
    if listen.ip().is_loopback() {
        config.secrets = Secrets::unrestricted();
    }
    let secured = match &tls {
        None => Secured::plain(),
        Some(files) => {
            // Certificates cover the master's advertised host, so the worker and its slots use that host too.
            if let Some(advertise) = advertise {
                config.masters = vec![advertise.clone()];
                config.advertise = Some(advertise.with_port(0));
            }
            config.listen.set_ip(listen.ip());
            Secured::of_master(files, now())?
        }
    };
    let Some((worker, joined)) = worker::start(config, secured, &mut stop).await? else {
        master.shutdown().await?;
        return Ok(ExitCode::SUCCESS);
    };
    ready::announce(&[ready, joined], &data_dir, output)?;
    let failed = tokio::select! {
        () = master.over() => true,
        () = worker.over() => true,
        () = stop.requested() => false,
    };

    match worker.leave().await {
        // Stopping a local cluster ends its topologies' runs, as stopping `squall run` does, so it is not a failure.
        Err(error @ squall_worker::WorkerError::NotMigrated(_)) => eprintln!("warning[{}]: {error}", error.code()),
        left => left?,
    }
    master.shutdown().await?;
    Ok(if failed { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

fn worker_config(data_dir: &Path, master: HostPort) -> WorkerConfig {
    let mut config = WorkerConfig::new(data_dir.join("worker"));
    // A fixed name keeps the worker's identity when its port changes.
    config.name = "worker-1".parse().ok();
    config.listen.set_port(0);
    config.http.listen = None;
    config.masters = vec![master];
    config
}
