//! Runs a topology binary as a slot process managed by a worker.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use squall_runtime::host::{self, Ended, HostError, Misfit};
use tracing_subscriber::filter::LevelFilter;

use super::diagnostics::{report, write_stderr};
use crate::TopologyBuilder;

/// Returns the slot's directory if a worker started this process.
pub fn folder() -> Option<PathBuf> {
    std::env::var_os("SQUALL_SLOT").map(PathBuf::from)
}

/// Runs the slot until the worker stops it.
pub fn run(topology: TopologyBuilder, folder: &Path) -> ExitCode {
    super::log(LevelFilter::INFO);
    match serve(topology, folder) {
        Ok(Ended::Whole) => ExitCode::SUCCESS,
        Ok(Ended::Hung) => super::leave(),
        Err(error) => {
            write_stderr(&report(error.code(), &error, error.next_step()));
            ExitCode::FAILURE
        }
    }
}

fn serve(topology: TopologyBuilder, folder: &Path) -> Result<Ended, HostError> {
    // A process starts its topology only once.
    let topology = RefCell::new(Some(topology));
    host::run(folder, &move |described| {
        let code = topology
            .borrow_mut()
            .take()
            .ok_or_else(|| Misfit("the topology was already started in this process".to_owned()))?;
        code.described(described)
    })
}
