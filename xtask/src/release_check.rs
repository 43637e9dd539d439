//! `cargo xtask release-check`: the checks that take hours, and that only a release needs.

use crate::error::Error;
use crate::steps::Steps;
use crate::{deploy, install, soak, tools};

/// One part of the check.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Step {
    /// Every way to install Squall, and `cargo package`.
    Install,
    /// The images, and the Compose file and the Helm chart in a virtual machine.
    Containers,
    /// A million files in a followed folder.
    Files,
}

/// Runs the given steps, or all if none is given.
pub fn run(only: &[Step]) -> Result<(), Error> {
    let wanted = |step| only.is_empty() || only.contains(&step);
    let mut steps = Steps::default();

    if wanted(Step::Install) {
        steps.run("tarball", install::from_tarball);
        steps.run("wheel", install::from_wheel);
        steps.run("install --path", install::from_path);
        steps.run("install --git", install::from_git);
        steps.run("package", install::package);
    }
    if wanted(Step::Containers) {
        if tools::can_create_hosts()? {
            steps.run("containers", deploy::containers);
        } else {
            steps.skip("containers", tools::NEEDS_ROOT);
        }
    }
    if wanted(Step::Files) {
        steps.run("files", || soak::soak_tests("squall-connectors", "file::many::soak::"));
    }

    steps.finish()
}
