//! Runs many seeds, each in a separate process.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use clap::ValueEnum as _;
use serde::{Deserialize, Serialize};

use crate::fault::{CrashPoint, Kind};
use crate::plant::Bug;
use crate::story::Decision;
use crate::world::Outcome;

/// In a run of at least this many seeds, every kind of fault and of decision must occur.
const ENOUGH: usize = 50;

/// The result of one seed, which its process prints as a line of JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub seed: u64,
    /// The kinds of fault that occurred.
    pub kinds: Vec<String>,
    /// The crash during a migration or upgrade, if one occurred.
    pub crash_point: Option<String>,
    /// The kinds of decision that the leader made from metrics.
    pub decisions: BTreeSet<String>,
    /// The number of faults.
    pub faults: usize,
    /// The numbers of emitted, acked and failed roots.
    pub roots: (u64, u64, u64),
    pub violation: Option<String>,
}

impl Report {
    pub fn of(seed: u64, outcome: &Outcome) -> Self {
        let kinds = outcome.kinds.iter().map(|kind| format!("{kind:?}")).collect();
        let crash_point = outcome.crash_point.map(|it| it.to_string());
        let Outcome { faults, roots, violation, .. } = outcome;
        let decisions = Decision::names(&outcome.decisions);
        Self { seed, kinds, crash_point, decisions, faults: *faults, roots: *roots, violation: violation.clone() }
    }

    /// Encodes the report as one line.
    pub fn line(&self) -> String {
        serde_json::to_string(self).expect("plain data is written as JSON")
    }

    fn parse(seed: u64, text: &str, errors: &str) -> Self {
        let words: Vec<&str> = errors.split_whitespace().collect();
        let nothing = || Self {
            seed,
            kinds: Vec::new(),
            crash_point: None,
            decisions: BTreeSet::new(),
            faults: 0,
            roots: (0, 0, 0),
            violation: Some(format!("it ended without a word: {}", words.join(" "))),
        };
        serde_json::from_str(text.lines().last().unwrap_or_default()).unwrap_or_else(|_| nothing())
    }
}

/// Runs the seeds with an injected bug, one per core. If `first` is set, stops at the first violation.
fn run(seeds: &[u64], plant: Bug, first: bool) -> io::Result<Vec<Report>> {
    let program = std::env::current_exe()?;
    let next = AtomicUsize::new(0);
    let reports = Mutex::new(BTreeMap::new());
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let bug = plant.to_possible_value().expect("none is hidden").get_name().to_owned();
    let work = || -> io::Result<()> {
        while let Some(seed) = seeds.get(next.fetch_add(1, Ordering::Relaxed)) {
            let mut command = Command::new(&program);
            let output = command.args(["run", &seed.to_string(), "--plant", &bug]).stdin(Stdio::null()).output()?;
            let (text, errors) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
            let report = Report::parse(*seed, &text, &errors);
            if first && report.violation.is_some() {
                next.fetch_add(seeds.len(), Ordering::Relaxed);
            }
            reports.lock().expect("no thread panics").insert(*seed, report);
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..cores).map(|_| scope.spawn(work)).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("no thread panics"))
    })?;
    Ok(reports.into_inner().expect("no thread panics").into_values().collect())
}

/// Runs many seeds, and returns `true` if all pass.
pub fn many(from: u64, seeds: u64) -> bool {
    let all: Vec<_> = (from..from + seeds).collect();
    let reports = match run(&all, Bug::None, false) {
        Ok(reports) => reports,
        Err(error) => {
            eprintln!("this program can't start itself: {error}");
            return false;
        }
    };
    let wrong = judge(&reports);
    let (faults, roots) = reports.iter().fold((0, 0), |sum, it| (sum.0 + it.faults, sum.1 + it.roots.0));
    println!("{} seeds of workers and slots, {roots} roots, {faults} faults", reports.len());
    wrong.iter().for_each(|line| println!("{line}"));
    wrong.is_empty()
}

/// Injects each bug, or the given one, and returns `true` if all are detected.
pub fn hunt(bug: Option<Bug>, seeds: u64) -> bool {
    let all: Vec<_> = (1..).take(usize::try_from(seeds).unwrap_or(usize::MAX)).collect();
    let mut found = true;
    for bug in bug.map_or(Bug::ALL.to_vec(), |bug| vec![bug]) {
        let reports = run(&all, bug, true).unwrap_or_default();
        match reports.iter().find_map(|it| Some((it.seed, it.violation.as_ref()?))) {
            Some((seed, violation)) => println!("{bug:?}: found by seed {seed}: {violation}"),
            None => {
                println!("{bug:?}: not found in {} seeds", reports.len());
                found = false;
            }
        }
    }
    found
}

/// Describes the violations, and the kinds of fault and of decision that never occurred.
fn judge(reports: &[Report]) -> Vec<String> {
    let broken = reports.iter().filter_map(|it| Some(format!("seed {}: {}", it.seed, it.violation.as_ref()?)));
    let mut wrong: Vec<_> = broken.collect();
    let seen = |kind: &Kind| reports.iter().any(|it| it.kinds.contains(&format!("{kind:?}")));
    if reports.len() >= ENOUGH {
        wrong.extend(Kind::ALL.iter().filter(|kind| !seen(kind)).map(|kind| format!("no seed had the fault {kind:?}")));
        let strikes: BTreeSet<String> = reports.iter().map(|it| CrashPoint::of(it.seed).to_string()).collect();
        let was_hit = |strike: &String| reports.iter().any(|it| it.crash_point.as_ref() == Some(strike));
        wrong.extend(strikes.iter().filter(|it| !was_hit(it)).map(|it| format!("no seed had {it}")));

        let was_made = |decision: &String| reports.iter().any(|it| it.decisions.contains(decision));
        let missing = Decision::names(&Decision::ALL).into_iter().filter(|it| !was_made(it));
        wrong.extend(missing.map(|it| format!("no seed had the decision {it}")));
    }
    wrong
}
