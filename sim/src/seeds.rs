//! Runs many seeds of either simulation, each in a separate process, so that process-wide random state cannot leak
//! between them.

use std::collections::BTreeMap;
use std::io;
use std::process::{Command, ExitCode};
use std::sync::atomic::{AtomicUsize, Ordering};

use clap::ValueEnum as _;
use parking_lot::Mutex;

use crate::plant::Bug;
use crate::report::{self, Report};

/// A run of at least this many seeds must cover everything that [`report::missing`] lists.
const ENOUGH: usize = 50;

/// Prints the report of one seed as the line of JSON that the parent process reads. Fails if it has a violation.
pub fn print(report: &Report) -> ExitCode {
    println!("{}", serde_json::to_string(report).expect("plain data is written as JSON"));
    exit_code(report.violation.is_none())
}

/// Returns the report of a seed that did not run to its end.
pub fn aborted(seed: u64, cause: &str) -> Report {
    let violation = cause.split_whitespace().collect::<Vec<_>>().join(" ");
    Report { seed, violation: Some(violation), ..Report::default() }
}

/// Runs `count` seeds. Fails if one violates an invariant, or if they cover too little.
pub fn many(from: u64, count: u64) -> io::Result<ExitCode> {
    let seeds: Vec<_> = (from..from + count).collect();
    println!("{count} seeds from {from}");

    let reports = run(&seeds, Bug::None)?;
    println!("{} seeds, {}", reports.len(), report::totals(&reports));

    let problems = problems(&reports);
    problems.iter().for_each(|line| println!("{line}"));
    if let Some(failed) = reports.iter().find(|it| it.violation.is_some()) {
        println!("to see what happens: {} --trace --from {}", report::COMMAND, failed.seed);
    }

    Ok(exit_code(problems.is_empty()))
}

/// Injects each bug, or the given one. Fails unless one of `count` seeds detects it.
pub fn hunt(bug: Option<Bug>, count: u64) -> io::Result<ExitCode> {
    let seeds: Vec<_> = (1..=count).collect();
    let mut all_found = true;

    for bug in bug.map_or(Bug::ALL.to_vec(), |bug| vec![bug]) {
        let reports = run(&seeds, bug)?;
        match reports.iter().find_map(|it| Some((it.seed, it.violation.as_ref()?))) {
            Some((seed, violation)) => println!("{bug:?}: found by seed {seed}: {violation}"),
            None => {
                println!("{bug:?}: not found in {} seeds", reports.len());
                all_found = false;
            }
        }
    }

    Ok(exit_code(all_found))
}

fn exit_code(is_success: bool) -> ExitCode {
    if is_success { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs the seeds, one on each core, and returns their reports in order. With a bug, stops at the first violation.
fn run(seeds: &[u64], bug: Bug) -> io::Result<Vec<Report>> {
    let next = AtomicUsize::new(0);
    let reports = Mutex::new(BTreeMap::new());

    let work = || -> io::Result<()> {
        while let Some(&seed) = seeds.get(next.fetch_add(1, Ordering::Relaxed)) {
            let report = run_process(seed, bug)?;
            match &report.violation {
                Some(violation) if bug == Bug::None => println!("seed {seed}: {violation}"),
                Some(_) => next.store(seeds.len(), Ordering::Relaxed),
                None => {}
            }
            reports.lock().insert(seed, report);
        }
        Ok(())
    };

    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..cores).map(|_| scope.spawn(work)).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("no thread panics"))
    })?;

    Ok(reports.into_inner().into_values().collect())
}

fn run_process(seed: u64, bug: Bug) -> io::Result<Report> {
    let bug = bug.to_possible_value().expect("no bug is hidden");
    let mut command = Command::new(std::env::current_exe()?);
    let output = command.args(["run", &seed.to_string(), "--plant", bug.get_name()]).output()?;

    let stdout = String::from_utf8_lossy(&output.stdout);
    Ok(serde_json::from_str(stdout.lines().last().unwrap_or_default()).unwrap_or_else(|_| {
        let stderr = String::from_utf8_lossy(&output.stderr);
        aborted(seed, &format!("the simulation ended without a report ({}): {stderr}", output.status))
    }))
}

/// Describes the seeds that failed, and everything that a large run did not cover.
fn problems(reports: &[Report]) -> Vec<String> {
    let failed = reports.iter().filter(|it| it.violation.is_some());
    let mut problems: Vec<_> = failed.map(|it| format!("seed {} is violated", it.seed)).collect();

    if reports.len() >= ENOUGH {
        problems.extend(report::missing(reports).iter().map(|name| format!("no seed had {name}")));
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_violation_fails_any_run_and_poor_coverage_only_a_large_one() {
        assert_eq!(problems(&[aborted(7, "two leaders")]), ["seed 7 is violated"]);

        let empty = vec![Report::default(); ENOUGH];
        assert!(problems(&empty)[0].starts_with("no seed had "));
        assert_eq!(problems(&empty[1..]), [""; 0]);
    }
}
