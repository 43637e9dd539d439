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
mod many;
mod master;
mod net;
mod network;
mod plant;
mod report;
mod run;
mod scenario;
mod trace;
mod workers;

use std::process::ExitCode;

use clap::Parser as _;

use cli::{Cli, Command};
use plant::Bug;
use report::Report;

/// A faster allocator, because the system allocator would take a tenth of a seed's time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    match Cli::parse().command {
        Command::Run { seed, trace, plant } => one(seed, trace, plant),
        Command::Many { from, seeds } => many(from, seeds),
        Command::Hunt { bug, seeds } => hunt(bug, seeds),
    }
}

fn one(seed: u64, trace: bool, plant: Bug) -> ExitCode {
    // Report the first panic and exit. Unwinding would cause further panics in destructors, and abort without a
    // message.
    std::panic::set_hook(Box::new(move |panic| {
        println!("{}", Report::of_panic(seed, &panic.to_string()).line());
        #[expect(clippy::exit, reason = "unwinding would panic again in other tasks and hide the report")]
        std::process::exit(1);
    }));
    let outcome = run::simulate(seed, plant);
    let report = Report::of(seed, &outcome);
    if trace {
        print!("{}", outcome.trace);
    }
    println!("{}", report.line());
    if report.violation.is_none() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn many(from: u64, seeds: u64) -> ExitCode {
    let all: Vec<_> = (from..from + seeds).collect();
    println!("seeds {from} to {}", from + seeds - 1);
    let reports = match many::run(&all, Bug::None, false) {
        Ok(reports) => reports,
        Err(error) => {
            eprintln!("this program can't start itself: {error}");
            return ExitCode::FAILURE;
        }
    };
    let wrong = many::judge(&reports);
    let (commands, faults) = reports.iter().fold((0, 0), |sum, it| (sum.0 + it.commands, sum.1 + it.faults));
    println!("{} seeds, {commands} changes, {faults} faults", reports.len());
    for line in &wrong {
        println!("{line}");
    }
    if let Some(broken) = reports.iter().find(|it| it.violation.is_some()) {
        println!("to see what happens: cargo xtask sim --trace --from {}", broken.seed);
    }
    if wrong.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn hunt(bug: Option<Bug>, seeds: u64) -> ExitCode {
    let bugs = bug.map_or(Bug::ALL.to_vec(), |bug| vec![bug]);
    let all: Vec<_> = (0..seeds).collect();
    let mut missed = false;
    for bug in bugs {
        let reports = many::run(&all, bug, true).unwrap_or_default();
        match reports.iter().find_map(|it| Some((it.seed, it.violation.as_ref()?))) {
            Some((seed, violation)) => {
                println!("{bug:?}: found by seed {seed}, after {} seeds: {violation}", reports.len());
            }
            None => {
                println!("{bug:?}: not found in {} seeds", reports.len());
                missed = true;
            }
        }
    }
    if missed { ExitCode::FAILURE } else { ExitCode::SUCCESS }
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
