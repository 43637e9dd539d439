//! Resumes the stored state of the releases from 0.3.0 on with the real binary, on a cluster and against real servers.
//!
//! `crates/pipeline/tests/released/freeze.py` wrote the files, and describes them.

mod brokers;
mod cdc;
mod cluster;
mod deferred;
mod edits;
#[path = "../../../../../crates/pipeline/tests/it/released/files.rs"]
mod files;
#[path = "../../../../../crates/pipeline/tests/it/released/rows.rs"]
mod rows;
mod sinks;

use std::path::{Path, PathBuf};
use std::process::Command;

fn case_of(release: &str, name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates/pipeline/tests/released").join(release).join(name)
}

fn released(name: &str) -> PathBuf {
    case_of("0.3.0", name)
}

/// Copies a case to `folder`, and returns the command that resumes it there from a state directory or a savepoint.
fn resume_command(case: &Path, stored: &str, folder: &Path) -> Command {
    files::copy_case(case, folder);

    let mut command = Command::new(squall_tests::binary::squall());
    command.args(["run", "topology.toml", "--cores", "2", "--state", "state"]);
    command.current_dir(folder);

    let stored = case.join(stored);
    if stored.is_dir() {
        files::copy(&stored, &folder.join("state"));
    } else {
        command.arg("--from").arg(stored);
    }

    command
}
