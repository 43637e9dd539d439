//! Checks and tests the dashboard's web UI with the npm scripts in `crates/dashboard/ui`.

use std::path::Path;

use crate::error::Error;
use crate::shell::Cmd;
use crate::tools;
use crate::workspace::Metadata;

/// Checks formatting, lints and types.
pub fn check() -> Result<(), Error> {
    npm(&Metadata::read()?)?.args(["run", "check"]).run()
}

/// Fixes formatting and simple lints.
pub fn fix() -> Result<(), Error> {
    npm(&Metadata::read()?)?.args(["run", "fix"]).run()
}

/// Installs the browser and the npm packages. Returns a command that runs the browser tests against the `squall` binary
/// of the test build.
pub fn prepare_tests(metadata: &Metadata) -> Result<Cmd, Error> {
    tools::chromium()?;
    let binary = metadata.target_directory.join("debug/squall");
    Ok(npm(metadata)?.arg("test").env("SQUALL_BINARY_UNDER_TEST", binary))
}

/// Returns `npm` in the UI's folder, after installing any missing packages.
fn npm(metadata: &Metadata) -> Result<Cmd, Error> {
    let recent = "process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)";
    if !Cmd::at(Path::new("node"), &["--eval", recent]).succeeds() {
        return Err(Error::NoNode);
    }
    let npm = Cmd::at(Path::new("npm"), &[]).within(metadata.workspace_root.join("crates/dashboard/ui"));
    if !npm.clone().args(["ls", "--include=dev"]).succeeds() {
        npm.clone().args(["ci", "--include=dev"]).run()?;
    }
    Ok(npm)
}
