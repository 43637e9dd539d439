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

/// Runs the browser tests against the `squall` binary of the test build.
pub fn test(metadata: &Metadata) -> Result<(), Error> {
    let binary = metadata.target_directory.join("debug/squall");
    npm(metadata)?.arg("test").env("SQUALL_BINARY_UNDER_TEST", binary).run()
}

/// Installs the browser and the npm packages that the tests need.
pub fn install(metadata: &Metadata) -> Result<(), Error> {
    tools::chromium()?;
    npm(metadata).map(drop)
}

/// Returns `npm` in the UI's folder, after installing any missing packages.
fn npm(metadata: &Metadata) -> Result<Cmd, Error> {
    let recent = "process.exit(parseInt(process.versions.node) >= 20 ? 0 : 1)";
    if !Cmd::at(Path::new("node"), &["--eval", recent]).succeeds() {
        return Err(Error::NoNode);
    }
    let npm = Cmd::at(Path::new("npm"), &[]).within(metadata.workspace_root.join("crates/dashboard/ui"));
    if !npm.clone().args(["ls", "--include=dev"]).succeeds() {
        npm.clone().args(["ci", "--include=dev"]).run()?;
    }
    Ok(npm)
}
