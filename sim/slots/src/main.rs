//! A deterministic simulation of workers and slots. `squall-sim-slots run SEED` runs a topology under faults for half a
//! minute, ends the faults and reports violated invariants. `many` runs many seeds, and `hunt` runs them with injected
//! bugs.
//!
//! The slot runtime and controller, the worker's state machine and the leader's decisions are production code. Time,
//! threads, networks, processes, machines and a lossless log are simulated.

#[cfg(not(tokio_unstable))]
compile_error!("the simulation needs `--cfg tokio_unstable`: add it to RUSTFLAGS, or unset RUSTFLAGS");

mod checkpoints;
#[path = "../../src/cli.rs"]
mod cli;
mod fault;
#[path = "../../src/frozen_clock.rs"]
mod frozen_clock;
mod lines;
mod machine;
mod masters;
mod operator;
mod oracle;
mod plant;
mod process;
mod random;
mod report;
#[path = "../../src/seeds.rs"]
mod seeds;
mod slow;
mod story;
mod topology;
mod world;

use std::io;
use std::process::ExitCode;

use clap::Parser;
use tokio::task::LocalSet;
use tokio::time::Instant;

use cli::{Cli, Command};
use plant::Bug;
use report::Report;
use story::Story;
use world::{Outcome, Scenario, World};

/// Simulates workers and slots.
#[derive(Parser)]
struct Args {
    #[command(flatten)]
    cli: Cli,
    /// With `run`: simulate only the topology with checkpoints.
    #[arg(long, global = true)]
    checkpoints: bool,
    /// With `run`: simulate only this story.
    #[arg(long, global = true, conflicts_with = "checkpoints")]
    story: Option<Story>,
}

fn main() -> io::Result<ExitCode> {
    let Args { cli, checkpoints, story } = Args::parse();
    let only = story.map(Scenario::Story).or(checkpoints.then_some(Scenario::Checkpoints));

    match cli.command {
        Command::Run { seed, trace, plant } => {
            let outcome = only.map_or_else(|| simulate(seed, plant), |scenario| run(seed, plant, scenario));
            if trace {
                print!("{}", outcome.trace);
            }
            Ok(seeds::print(&Report::of(seed, &outcome)))
        }
        Command::Many { from, seeds } => seeds::many(from, seeds),
        Command::Hunt { bug, seeds } => seeds::hunt(bug, seeds),
    }
}

fn simulate(seed: u64, plant: Bug) -> Outcome {
    let mut outcome = run(seed, plant, Scenario::Ledger);
    outcome.violation = outcome.violation.or_else(|| with_simulated_time(seed, slow::run(seed)));

    let story = Story::of(seed);
    for (scenario, name) in
        [(Scenario::Checkpoints, "with checkpoints".to_owned()), (Scenario::Story(story), format!("{story:?}"))]
    {
        if outcome.violation.is_some() || plant != Bug::None {
            break;
        }

        let Outcome { trace, faults, decisions, violation, .. } = run(seed, plant, scenario);
        outcome.trace += &format!("{name}:\n{trace}");
        outcome.faults += faults;
        outcome.decisions.extend(decisions);
        outcome.violation = violation.map(|violation| format!("{name}: {violation}"));
    }
    outcome
}

fn run(seed: u64, plant: Bug, scenario: Scenario) -> Outcome {
    with_simulated_time(seed, async move {
        let began = Instant::now();
        World::new(seed, plant, scenario, began).run(began).await
    })
}

fn with_simulated_time<T>(seed: u64, scenario: impl Future<Output = T>) -> T {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let random = tokio::runtime::RngSeed::from_bytes(&seed.to_le_bytes());
    let runtime = runtime.enable_time().start_paused(true).rng_seed(random).build().expect("a runtime needs nothing");
    LocalSet::new().block_on(&runtime, scenario)
}
