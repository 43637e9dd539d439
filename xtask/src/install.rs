//! Checks that each way to install Squall gives a binary that works outside the checkout.

use std::path::Path;

use tempfile::TempDir;

use crate::error::Error;
use crate::shell::Cmd;
use crate::workspace::{Metadata, SHARED_FEATURES};
use crate::{dist, tools};

/// Checks the tarball of `cargo xtask dist`.
pub fn from_tarball() -> Result<(), Error> {
    let folder = temp_folder()?;
    let unpack = Cmd::at(Path::new("tar"), &["--strip-components=1", "-xzf"]).arg(dist::build()?.tarball);
    unpack.within(folder.path().into()).run()?;
    check(folder.path())
}

/// Checks the wheel of `cargo xtask dist` in a new virtual environment.
pub fn from_wheel() -> Result<(), Error> {
    let (folder, wheel) = (temp_folder()?, dist::build()?.wheel);
    tools::python()?;
    Cmd::at(Path::new("python3"), &["-m", "venv"]).arg(folder.path()).run()?;
    let python = Cmd::at(&folder.path().join("bin/python"), &[]);
    python.clone().args(["-m", "pip", "install", "--no-index"]).arg(wheel).run()?;
    python.args(["-c", "from squall import Timers"]).run()?;
    check(&folder.path().join("bin"))
}

/// Checks `cargo install --path`.
pub fn from_path() -> Result<(), Error> {
    cargo_install(&["--path", "crates/cli"])
}

/// Checks `cargo install --git` with the last commit.
pub fn from_git() -> Result<(), Error> {
    cargo_install(&["--git", &format!("file://{}", Metadata::read()?.workspace_root.display()), "squall-cli"])
}

/// Checks that every publishable crate builds from its `.crate` package.
pub fn package() -> Result<(), Error> {
    // Tools with `publish = false` run only in the checkout, and include files from outside their folders.
    let packages = Metadata::read()?.packages;
    let unpublished = packages.iter().filter(|it| it.publish.as_ref().is_some_and(Vec::is_empty));
    let excludes = unpublished.map(|it| format!("--exclude={}", it.name));

    // Cargo caches packaged dependencies by target folder and version, so a reused folder would verify stale code.
    let target = temp_folder()?;
    let package = Cmd::cargo(&["package", "--workspace", "--locked", "--allow-dirty"]).args(excludes);

    // A package does not inherit the workspace's profiles, and nothing uses the results of these builds.
    let package = package.env("CARGO_PROFILE_DEV_DEBUG", "false").env("CARGO_INCREMENTAL", "0");
    package.arg("--target-dir").arg(target.path()).run()
}

fn cargo_install(source: &[&str]) -> Result<(), Error> {
    let (metadata, root) = (Metadata::read()?, temp_folder()?);
    let install = Cmd::cargo(&["install", "--locked", "--root"]).vendored_openssl().arg(root.path()).args(source);
    install.arg("--target-dir").arg(metadata.target_directory).within(metadata.workspace_root).run()?;
    check(&root.path().join("bin"))
}

/// Runs the demo with the `squall` in `folder`, then builds and submits a project that it creates.
fn check(folder: &Path) -> Result<(), Error> {
    let binary = folder.join("squall");
    Cmd::at(&binary, &["demo", "--for", "3s"]).within(folder.into()).run()?;
    let tests = tools::soak_nextest()?.args(["--package=squall-cli", SHARED_FEATURES, "--test=it"]);
    tests.env("SQUALL_BINARY_UNDER_TEST", binary).run()
}

fn temp_folder() -> Result<TempDir, Error> {
    tempfile::tempdir().map_err(|source| Error::File { path: std::env::temp_dir(), source })
}
