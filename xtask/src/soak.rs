//! `cargo xtask soak`: the second test tier, with the runs that take too long for every change.

use crate::error::Error;
use crate::steps::Steps;
use crate::{chaos, install, sim, tools, upgrade};

/// One part of the soak.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Step {
    /// Five minutes of faults on a real cluster, from a fresh seed.
    Chaos,
    /// Fresh seeds of both simulations.
    Seeds,
    /// Injected bugs, which the simulations must detect.
    Bugs,
    /// Every way to install Squall, and `cargo package`.
    Install,
    /// A rolling upgrade from the last release.
    Upgrade,
}

/// Runs the given steps, or all if none is given.
pub fn run(only: &[Step]) -> Result<(), Error> {
    let wanted = |step| only.is_empty() || only.contains(&step);
    let mut steps = Steps::default();
    if wanted(Step::Chaos) {
        if tools::can_create_hosts()? {
            steps.run("chaos", || chaos::run(&chaos::Options::SOAK));
        } else {
            steps.skip("chaos", tools::NEEDS_ROOT);
        }
    }
    if wanted(Step::Seeds) {
        steps.run("fresh seeds", sim::run_fresh_seeds);
    }
    if wanted(Step::Bugs) {
        steps.run("injected bugs", || {
            sim::select(tools::nextest()?).args(["--profile=soak", "--cargo-profile=sim"]).run()
        });
    }
    if wanted(Step::Install) {
        steps.run("tarball", install::from_tarball);
        steps.run("install --path", install::from_path);
        steps.run("install --git", install::from_git);
        steps.run("package", install::package);
    }
    if wanted(Step::Upgrade) {
        steps.run("upgrade", || upgrade::run(upgrade::RELEASED));
    }
    steps.finish()
}
