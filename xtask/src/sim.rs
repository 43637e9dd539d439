//! `cargo xtask sim`: runs the deterministic simulations.

use std::time::{SystemTime, UNIX_EPOCH};

use crate::error::Error;
use crate::shell::Cmd;
use crate::workspace::{Metadata, SHARED_FEATURES};

/// The simulation of masters, and that of workers and slots.
const PACKAGES: [&str; 2] = ["squall-sim", "squall-sim-slots"];

const DEFAULT_SEEDS: u64 = 100;

/// Selects the simulation and its seeds.
#[derive(clap::Args, Default)]
pub struct Options {
    /// Number of seeds to run.
    #[arg(long, default_value_t = DEFAULT_SEEDS)]
    seeds: u64,
    /// First seed [default: a fresh one].
    #[arg(long, value_name = "SEED")]
    from: Option<u64>,
    /// Run only the first seed, and print every event.
    #[arg(long)]
    trace: bool,
    /// Inject each known bug in turn, and fail if one is not detected.
    #[arg(long, conflicts_with_all = ["seeds", "from", "trace"])]
    hunt: bool,
    /// Simulate workers and slots instead of masters.
    #[arg(long)]
    slots: bool,
    /// Use an optimised build, which is worth its build time from about a hundred seeds.
    #[arg(long)]
    release: bool,
}

/// Makes a cargo command build both simulations.
pub fn select(cargo: Cmd) -> Cmd {
    cargo.args(PACKAGES.map(|name| format!("--package={name}"))).arg(SHARED_FEATURES)
}

/// Builds and runs a simulation.
pub fn run(options: &Options) -> Result<(), Error> {
    let (profile, folder) = if options.release { ("sim", "sim") } else { ("dev", "debug") };
    select(Cmd::cargo(&["build", "--locked", "--bins", "--profile", profile])).run()?;
    let program = Metadata::read()?.target_directory.join(folder).join(PACKAGES[usize::from(options.slots)]);
    let (from, seeds) = (options.from.unwrap_or_else(fresh_seed).to_string(), options.seeds.to_string());
    let args: &[&str] = match (options.trace, options.hunt) {
        (true, _) => &["run", &from, "--trace"],
        (false, true) => &["hunt"],
        (false, false) => &["many", "--from", &from, "--seeds", &seeds],
    };
    Cmd::at(&program, args).run()
}

/// Runs fresh seeds of both simulations on the optimised build.
pub fn run_fresh_seeds() -> Result<(), Error> {
    let simulate = |slots| run(&Options { seeds: DEFAULT_SEEDS, slots, release: true, ..Options::default() });
    simulate(false).and(simulate(true))
}

/// Derives a seed from the time, leaving room for a thousand seeds per second.
fn fresh_seed() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() * 1_000
}
