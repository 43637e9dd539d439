//! A deterministic simulation of a cluster of masters. `squall-sim run SEED` simulates one minute of faults and the
//! recovery, and reports violated invariants. `squall-sim many` runs many seeds.

#[cfg(not(tokio_unstable))]
compile_error!("the simulation needs `--cfg tokio_unstable`: add it to RUSTFLAGS, or unset RUSTFLAGS");

mod blob_disk;
mod cli;
mod clients;
mod disk;
mod environment;
mod frozen_clock;
mod invariants;
mod master;
mod net;
mod network;
mod plant;
mod report;
mod run;
mod scenario;
mod seeds;
mod trace;
mod workers;

use std::io;
use std::process::ExitCode;

use clap::Parser as _;

use cli::{Cli, Command};
use plant::Bug;
use report::Report;

/// A faster allocator, because the system allocator would take a tenth of a seed's time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> io::Result<ExitCode> {
    match Cli::parse().command {
        Command::Run { seed, trace, plant } => Ok(one(seed, trace, plant)),
        Command::Many { from, seeds } => seeds::many(from, seeds),
        Command::Hunt { bug, seeds } => seeds::hunt(bug, seeds),
    }
}

fn one(seed: u64, trace: bool, plant: Bug) -> ExitCode {
    // Report the first panic and exit. Unwinding would cause further panics in destructors, and abort without a
    // message.
    std::panic::set_hook(Box::new(move |panic| {
        _ = seeds::print(&seeds::aborted(seed, &panic.to_string()));
        #[expect(clippy::exit, reason = "unwinding would panic again in other tasks and hide the report")]
        std::process::exit(1);
    }));

    let outcome = run::simulate(seed, plant);
    if trace {
        print!("{}", outcome.trace);
    }
    seeds::print(&Report::of(seed, &outcome))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    /// The bugs that were found, one per line: `FILE  TEST  description`.
    const FOUND: &str = include_str!("../found.txt");

    #[test]
    fn each_bug_that_was_found_still_has_its_regression_test() {
        let lines = FOUND.lines().filter(|line| !line.starts_with('#'));
        let mut found = 0;
        for line in lines {
            let mut words = line.split_whitespace();
            let (file, test) = words.next().zip(words.next()).expect("a line has a file and a test");
            let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file);
            let text = std::fs::read_to_string(&file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
            assert!(text.contains(&format!("fn {test}(")), "{} has no test {test} any more", file.display());
            found += 1;
        }
        assert!(found > 0);
    }
}
