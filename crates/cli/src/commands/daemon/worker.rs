//! `squall worker`: runs a worker in this process.

use std::process::ExitCode;

use squall_daemon::certs::CertificateIssue;
use squall_worker::config::WorkerConfig;
use squall_worker::{Node, Secured};

use super::args::DaemonArgs;
use super::hangup::reload_on_hangup;
use super::lifecycle;
use super::ready::Ready;
use super::setup::{Certified, certificate, load, log, on_threads};
use crate::client::{Output, now};
use crate::error::CliError;
use crate::shutdown::Stop;

/// Runs a worker until a shutdown is requested.
pub fn worker(args: &DaemonArgs<WorkerConfig>, output: Output) -> Result<ExitCode, CliError> {
    let config = load(args)?;
    log(&config.log);
    let _renewal = super::renewal::keep_renewed(None, &config)?;
    on_threads(serve(config, args.until_stdin_ends, args.announcement(output)))
}

async fn serve(config: WorkerConfig, until_stdin_ends: bool, output: Output) -> Result<ExitCode, CliError> {
    let mut stop = Stop::new(until_stdin_ends)?;
    let secured = Secured::of(&config, now())?;
    let _reloads = reload_on_hangup([secured.certificate()])?;
    let Some((node, ready)) = start(config, secured, &mut stop).await? else { return Ok(ExitCode::SUCCESS) };
    ready.announce(output)?;
    lifecycle::run(node, &mut stop).await
}

impl Certified for WorkerConfig {
    fn certificate(&self) -> Result<Vec<CertificateIssue>, CliError> {
        certificate(&self.tls, "worker", self.advertise.as_ref(), self.listen)
    }
}

/// Starts a worker, and waits until it reaches a master. Returns `None` if a shutdown is requested first.
pub(super) async fn start(
    config: WorkerConfig,
    secured: Secured,
    stop: &mut Stop,
) -> Result<Option<(Node, Ready)>, CliError> {
    let data_dir = config.data_dir.clone();
    lifecycle::ready(Node::start(config, secured, super::s3::client()).await?, data_dir, stop).await
}
