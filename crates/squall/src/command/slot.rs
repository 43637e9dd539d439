//! Runs a topology binary as a slot process managed by a worker.

use std::cell::RefCell;
use std::path::Path;
use std::process::ExitCode;

use squall_component::builder::TopologyBuilderExt as _;
use squall_component::environment::slot_folder;
use squall_host::{Build, Ended, Misfit};
use squall_types::topology::Config;
use tracing::{Level, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::reload;

use super::diagnostics::{report, write_stderr};
use crate::TopologyBuilder;

/// Serves as a worker's slot, and builds the topology's code from the submitted description.
///
/// Use this instead of [`main`](crate::main) in a binary that runs many topologies. `build` receives the topology-wide
/// configuration of the description, and must declare the same components and streams in the same order. Parallelism
/// and other settings come from the description. An error from `build` appears in the cluster's status.
///
/// Returns exit code 2 if the process was not started by a worker, which sets `SQUALL_SLOT`.
pub fn slot_main(build: impl Fn(&Config) -> Result<TopologyBuilder, String>) -> ExitCode {
    let Some(folder) = slot_folder() else {
        write_stderr("error: this program runs only as a slot; submit it with `squall submit`\n");
        return ExitCode::from(2);
    };
    serve(&folder, &|described| build(&described.config).map_err(Misfit)?.described(described))
}

/// Runs `topology` as a slot until the worker stops it.
pub fn run(topology: TopologyBuilder, folder: &Path) -> ExitCode {
    // A process starts its topology only once.
    let topology = RefCell::new(Some(topology));
    serve(folder, &move |described| {
        let code = topology
            .borrow_mut()
            .take()
            .ok_or_else(|| Misfit("the topology was already started in this process".to_owned()))?;
        code.described(described)
    })
}

fn serve(folder: &Path, build: &Build<'_>) -> ExitCode {
    let (subscriber, set_level) = reloadable_subscriber();
    // Keep any subscriber that the program has already installed.
    let _ = tracing::subscriber::set_global_default(subscriber);

    match squall_host::run(folder, build, &set_level) {
        Ok(Ended::Whole) => ExitCode::SUCCESS,
        Ok(Ended::Hung) => super::leave(),
        Err(error) => {
            write_stderr(&report(error.code(), &error, error.next_step()));
            ExitCode::FAILURE
        }
    }
}

/// Returns the subscriber for a slot's logs, and a function that changes its level.
fn reloadable_subscriber() -> (impl Subscriber + Send + Sync, impl Fn(Option<Level>)) {
    let (filter, handle) = reload::Layer::new(targets(None));
    // Reloading fails only if the subscriber was not installed.
    (super::subscriber(Level::TRACE.into()).with(filter), move |level| drop(handle.reload(targets(level))))
}

/// Returns the filter for a level. Other crates log at `info` at most, because their debug logs can contain secrets.
fn targets(level: Option<Level>) -> Targets {
    let level = level.unwrap_or(Level::INFO);
    Targets::new().with_default(level.min(Level::INFO)).with_target("squall", level)
}

#[cfg(test)]
mod tests {
    use tracing::enabled;

    use super::*;

    #[test]
    fn the_level_changes_at_run_time_and_never_enables_debug_logs_of_other_crates() {
        let (subscriber, set_level) = reloadable_subscriber();
        let _guard = tracing::subscriber::set_default(subscriber);
        for (level, own_debug, other_info) in [
            (None, false, true),
            (Some(Level::TRACE), true, true),
            (Some(Level::WARN), false, false),
            (None, false, true),
        ] {
            set_level(level);
            assert_eq!(enabled!(target: "squall_component::sink", Level::DEBUG), own_debug);
            assert_eq!(enabled!(target: "squall_runtime::lane", Level::DEBUG), own_debug);
            assert_eq!(enabled!(target: "squall_host::grpc", Level::DEBUG), own_debug);
            assert_eq!(enabled!(target: "h2", Level::INFO), other_info);
            assert!(!enabled!(target: "h2", Level::DEBUG));
        }
    }
}
