//! Workers and slots in a deterministic simulation: `squall-sim-slots run SEED` simulates what happens to a topology for half a minute, heals
//! it, and says what did not hold; `many` does it for many seeds, `hunt` with bugs planted.
//!
//! What runs is shipped: the slot's runtime with everything in it but threads and sockets, what a slot's process does with it, the worker daemon's
//! core, and what leaders decide on the replicated state. Simulated are time, networks, processes, machines, and a log that loses nothing.

#[cfg(not(tokio_unstable))]
compile_error!("the simulation needs `--cfg tokio_unstable`: add it to RUSTFLAGS, or unset RUSTFLAGS");

#[path = "../../src/cli.rs"]
mod cli;
mod dice;
mod fault;
mod lines;
mod machine;
mod many;
mod operator;
mod oracle;
mod plant;
mod process;
mod slow;
#[path = "../../src/stillness.rs"]
mod stillness;
mod topology;
mod world;

use std::process::ExitCode;

use clap::Parser as _;
use tokio::task::LocalSet;
use tokio::time::Instant;

use cli::{Cli, Command};
use many::Report;
use plant::Plant;
use world::{Outcome, World};

fn main() -> ExitCode {
    let holds = match Cli::parse().command {
        Command::Run { seed, trace, plant } => one(seed, trace, plant),
        Command::Many { from, seeds } => many::many(from, seeds),
        Command::Hunt { bug, seeds } => many::hunt(bug, seeds),
    };
    if holds { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn one(seed: u64, trace: bool, plant: Plant) -> bool {
    let outcome = simulate(seed, plant);
    if trace {
        print!("{}", outcome.trace);
    }
    let report = Report::of(seed, &outcome);
    println!("{}", report.line());
    report.violation.is_none()
}

fn simulate(seed: u64, plant: Plant) -> Outcome {
    let mut outcome = with_simulated_time(seed, async move {
        let began = Instant::now();
        World::new(seed, plant, began).run(began).await
    });
    outcome.violation = outcome.violation.or_else(|| with_simulated_time(seed, slow::run(seed)));
    outcome
}

fn with_simulated_time<T>(seed: u64, scenario: impl Future<Output = T>) -> T {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let dice = tokio::runtime::RngSeed::from_bytes(&seed.to_le_bytes());
    let runtime = runtime.enable_time().start_paused(true).rng_seed(dice).build().expect("a runtime needs nothing");
    LocalSet::new().block_on(&runtime, scenario)
}
