//! `squall demo`: runs the trending-hashtags topology of the `squall-demo` crate.
//!
//! The topology runs on a temporary cluster, on an existing cluster or in this process.

mod args;
mod cluster;
mod display;
mod local;

use std::process::ExitCode;

pub use args::Args;
use squall_demo::{is_piped, live_options};

use crate::client::{self, SettingsFlags};
use crate::error::{CliError, DemoError};

/// Runs the demo. It uses a cluster unless `--local` is given, or the input is a pipe and no cluster was requested.
pub fn run(args: &Args, flags: &SettingsFlags) -> Result<ExitCode, CliError> {
    // Check the connection first, because the source would retry forever and show an empty ranking meanwhile.
    if let Some(url) = args.live_url().filter(|_| !args.describe) {
        _ = client::on_runtime(async {
            live_options(url).probe().await.map_err(|cause| DemoError::Live(std::io::Error::other(cause)))?;
            Ok(ExitCode::SUCCESS)
        })?;
    }
    if args.local {
        return Ok(local::run(args)?);
    }
    if args.describe {
        return cluster::describe(args);
    }
    let called = client::settings(flags)?;
    let wants_cluster = called.named || args.masters.is_some() || args.workers.is_some();
    if !wants_cluster && args.path().is_some_and(|path| is_piped(path)) {
        crate::output::write_stderr("the input is a pipe, so the demo runs in this process without a cluster\n");
        return Ok(local::run(args)?);
    }
    cluster::run(args, called)
}

/// Returns `true` if a worker started this process as a slot.
pub fn is_slot() -> bool {
    std::env::var_os(squall_proto::slot::VARIABLE).is_some()
}
