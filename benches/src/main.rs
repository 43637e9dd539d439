//! Squall's benchmarks: `squall-bench list` lists them, and `squall-bench run NAME` runs one once.
//!
//! Both print JSON lines for `cargo xtask bench`, which repeats the runs and compares the results with their baselines.

mod allocations;
mod bare_grpc;
mod catalog;
mod checkpoints;
mod cluster;
mod connectors;
mod harness;
mod masters;
mod pair;
mod plans;
mod remote;
mod s3;
mod state;
mod tally;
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
    /// List the benchmarks and their metrics.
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
