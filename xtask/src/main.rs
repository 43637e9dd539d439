//! Squall's development tasks, as `cargo xtask …`.

mod bench;
mod book;
mod chaos;
mod deploy;
mod dist;
mod error;
mod fix;
mod install;
mod profile;
mod python;
mod release;
mod release_check;
mod shell;
mod sim;
mod soak;
mod source;
mod steps;
mod structure;
mod suite;
mod testing;
mod tools;
mod ui;
mod upgrade;
mod verify;
mod workspace;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// Squall's development tasks.
#[derive(Parser)]
#[command(bin_name = "cargo xtask")]
struct Cli {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Run all checks without changing any file.
    Verify {
        /// Run this step alone; may be given several times.
        #[arg(long, value_name = "STEP")]
        only: Vec<verify::Step>,
        /// Leave this step out; may be given several times.
        #[arg(long, value_name = "STEP")]
        skip: Vec<verify::Step>,
    },
    /// Run the quick tests of the workspace, or all tests of one crate.
    Test(testing::Options),
    /// Run the long tests: faults on real clusters, fresh seeds, injected bugs and a rolling upgrade.
    Soak {
        /// Run only these steps.
        #[arg(value_name = "STEP")]
        only: Vec<soak::Step>,
    },
    /// Run the checks that only a release needs, which take hours.
    ReleaseCheck {
        /// Run only these steps.
        #[arg(value_name = "STEP")]
        only: Vec<release_check::Step>,
    },
    /// Build a release tarball and a wheel.
    Dist {
        /// Package this `squall` binary instead of building one.
        #[arg(long, value_name = "PATH")]
        binary: Option<PathBuf>,
    },
    /// Run a deterministic simulation.
    Sim(sim::Options),
    /// Inject faults into a real cluster in network namespaces. Needs root.
    Chaos(chaos::Options),
    /// Test a rolling upgrade from the latest release.
    Upgrade {
        /// The commit to upgrade from, which must not be older than that release.
        #[arg(long, value_name = "COMMIT", default_value = release::LATEST)]
        from: String,
    },
    /// Build the manual as a site in `target/book/html`, and check its links.
    Book(book::Options),
    /// Fix Cargo.lock, lints and formatting.
    Fix,
    /// Run the benchmarks.
    Bench(bench::Options),
    /// Profile a run of a pipeline file.
    Profile(profile::Options),
}

fn main() -> ExitCode {
    let result = match Cli::parse().task {
        Task::Verify { only, skip } => verify::run(&only, &skip),
        Task::Test(options) => testing::run(&options),
        Task::Soak { only } => soak::run(&only),
        Task::ReleaseCheck { only } => release_check::run(&only),
        Task::Dist { binary } => {
            let packages = binary.map_or_else(dist::build, |binary| dist::package(&binary));
            packages.map(|it| println!("{}\n{}", it.tarball.display(), it.wheel.display()))
        }
        Task::Sim(options) => sim::run(&options),
        Task::Chaos(options) => chaos::run(&options),
        Task::Upgrade { from } => upgrade::run(&from),
        Task::Book(options) => book::run(&options),
        Task::Fix => fix::run(),
        Task::Bench(options) => bench::run(&options),
        Task::Profile(options) => profile::run(&options),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            error::print_chain(&error);
            ExitCode::FAILURE
        }
    }
}
