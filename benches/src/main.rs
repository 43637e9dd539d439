//! Squall's benchmarks: `squall-bench list` lists them, and `squall-bench run NAME` runs one once.
//!
//! Both print JSON lines for `cargo xtask bench`, which repeats the runs and compares the results with their targets.

mod allocations;
mod awaiting;
mod bare;
mod bare_grpc;
mod brokers;
mod carriage;
mod catalog;
mod checkpoints;
mod cluster;
mod connectors;
mod derive;
mod frames;
mod harness;
mod idle;
mod kafka_latency;
mod latency;
mod line;
mod masters;
mod memory;
mod null;
mod pace;
mod pair;
mod plans;
mod rare;
mod remote;
mod rows;
mod s3;
mod state;
mod tally;
mod web;
mod words;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use serde_json::json;
use squall_benches::{error, meter};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs Squall's benchmarks.
#[derive(Parser)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run one relay process of the baseline for cluster latency.
    #[command(hide = true)]
    Relay(cluster::relay::Args),
    /// List the benchmarks and their targets.
    List,
    /// Run a benchmark once, and print its results.
    Run {
        /// The benchmark's name, as `list` prints it.
        name: String,
        /// The duration of the measurement, in seconds.
        #[arg(long, value_name = "S")]
        seconds: Option<f64>,
    },
}

fn main() -> ExitCode {
    let benches = catalog::benches();
    match Cli::parse().command {
        Command::Relay(args) => return cluster::relay::run(&args),
        Command::List => benches.iter().for_each(|bench| println!("{}", bench.json())),
        Command::Run { name, seconds } => {
            let Some(bench) = benches.iter().find(|bench| bench.name == name) else {
                eprintln!("there is no bench {name:?}: see `squall-bench list`");
                return ExitCode::FAILURE;
            };
            let outcome = match (bench.run)(seconds.unwrap_or(bench.seconds)) {
                Ok(figures) => json!({ "name": name, "ok": true, "why": null, "metrics": figures }),
                Err(error) => json!({ "name": name, "ok": false, "why": error.chain(), "metrics": {} }),
            };
            println!("{outcome}");
        }
    }
    ExitCode::SUCCESS
}
