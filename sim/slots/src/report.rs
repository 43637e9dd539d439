//! The result of one seed, which its process prints as a line of JSON.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::fault::{CrashPoint, Kind};
use crate::story::Decision;
use crate::world::Outcome;

/// The command that runs this simulation.
pub const COMMAND: &str = "cargo xtask sim --slots";

/// A seed's result.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
}

/// Describes the amount of work in a run.
pub fn totals(reports: &[Report]) -> String {
    let roots: u64 = reports.iter().map(|it| it.roots.0).sum();
    let faults: usize = reports.iter().map(|it| it.faults).sum();
    format!("{roots} roots, {faults} faults")
}

/// Returns the kinds of fault, the planned crash points and the kinds of decision that no seed had.
pub fn missing(reports: &[Report]) -> Vec<String> {
    let mut kinds = Vec::from_iter(Kind::ALL.iter().map(|kind| format!("{kind:?}")));
    let mut crash_points = BTreeSet::from_iter(reports.iter().map(|it| CrashPoint::of(it.seed).to_string()));
    let mut decisions = Decision::names(&Decision::ALL);

    for report in reports {
        kinds.retain(|kind| !report.kinds.contains(kind));
        crash_points.retain(|point| report.crash_point.as_ref() != Some(point));
        decisions.retain(|decision| !report.decisions.contains(decision));
    }

    let kinds = kinds.iter().map(|kind| format!("the fault {kind}"));
    let decisions = decisions.iter().map(|decision| format!("the decision {decision}"));
    kinds.chain(crash_points).chain(decisions).collect()
}
