//! `squall demo`: runs the trending-hashtags topology of the `squall-demo` crate.
//!
//! The topology runs on a temporary cluster, on an existing cluster or in this process.

mod args;
mod cluster;
mod display;
mod error;
mod local;

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

pub use args::Args;
pub use error::DemoError;

use crate::client::SettingsFlags;
use crate::error::CliError;
use crate::verbs;

/// How often the display is refreshed.
const REFRESH: Duration = Duration::from_secs(1);
/// Time allowed for the input to stop and in-flight posts to finish after `--for` expires.
const GRACE: Duration = Duration::from_secs(2);

/// Runs the demo to its end: on a cluster, unless that isn't wanted, or can't read the posts and wasn't asked for.
pub fn run(args: &Args, flags: &SettingsFlags) -> Result<ExitCode, CliError> {
    if args.local {
        return Ok(local::run(args)?);
    }
    if args.describe {
        return cluster::describe(args);
    }
    let called = verbs::settings(flags)?;
    let is_asked_for = called.named || args.masters.is_some() || args.workers.is_some();
    if !is_asked_for && args.path().is_some_and(|path| is_piped(path)) {
        crate::output::say("the input is a pipe, so the demo runs in this process without a cluster\n");
        return Ok(local::run(args)?);
    }
    cluster::run(args, called)
}

/// Returns `true` if other processes cannot open the input by its path.
fn is_piped(path: &Path) -> bool {
    path == Path::new("-") || std::fs::metadata(path).is_ok_and(|it| !it.is_file() && !it.is_dir())
}

/// Whether a worker's daemon has started this process, to run the demo's topology.
pub fn is_slot() -> bool {
    std::env::var_os(squall_proto::slot::VARIABLE).is_some()
}
