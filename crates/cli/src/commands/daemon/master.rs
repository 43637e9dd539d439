//! `squall master`: runs a master in this process.

use std::process::ExitCode;

use squall_daemon::certs::CertificateIssue;
use squall_master::config::MasterConfig;
use squall_master::{Env, Node, Secured};

use super::args::DaemonArgs;
use super::hangup::reload_on_hangup;
use super::lifecycle;
use super::ready::Ready;
use super::setup::{Certified, certificate, load, log, on_threads};
use crate::client::Output;
use crate::error::CliError;
use crate::shutdown::Stop;

/// Runs a master until a shutdown is requested.
pub fn master(args: &DaemonArgs<MasterConfig>, output: Output) -> Result<ExitCode, CliError> {
    let config = load(args)?;
    log(&config.log);
    on_threads(serve(config, args.until_stdin_ends, args.announcement(output)))
}

async fn serve(config: MasterConfig, until_stdin_ends: bool, output: Output) -> Result<ExitCode, CliError> {
    // Installed first, so that an early signal also causes a clean shutdown.
    let mut stop = Stop::new(until_stdin_ends)?;
    let secured = Secured::of(&config, &Env::machine())?;
    let _reloads = reload_on_hangup([secured.certificate()])?;
    let Some((node, ready)) = start(config, secured, &mut stop).await? else { return Ok(ExitCode::SUCCESS) };
    ready.announce(output)?;
    lifecycle::run(node, &mut stop).await
}

impl Certified for MasterConfig {
    fn certificate(&self) -> Result<Vec<CertificateIssue>, CliError> {
        certificate(&self.tls, "master", self.advertise.as_ref(), self.listen)
    }
}

/// Starts a master, and waits until it serves requests. Returns `None` if a shutdown is requested first.
pub(super) async fn start(
    config: MasterConfig,
    secured: Secured,
    stop: &mut Stop,
) -> Result<Option<(Node, Ready)>, CliError> {
    let data_dir = config.data_dir.clone();
    let env = super::env::of_master(super::s3::client());
    lifecycle::ready(Node::start(config, secured, env).await?, data_dir, stop).await
}
