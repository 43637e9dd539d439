//! The result of one seed, which its process prints as a line of JSON.

use serde::{Deserialize, Serialize};

use crate::run::{Outcome, STEPS};
use crate::scenario::Kind;

/// The command that runs this simulation.
pub const COMMAND: &str = "cargo xtask sim";

/// A seed's result.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub seed: u64,
    /// The kinds of fault, and the migration and upgrade steps, that occurred.
    pub kinds: Vec<String>,
    /// The number of faults.
    pub faults: usize,
    /// The number of acknowledged changes.
    pub commands: usize,
    pub violation: Option<String>,
}

impl Report {
    pub fn of(seed: u64, outcome: &Outcome) -> Self {
        let kinds = outcome.kinds.iter().copied().map(Kind::name).chain(outcome.steps.iter().copied());
        let kinds = kinds.map(str::to_owned).collect();
        let Outcome { faults, commands, violation, .. } = outcome;
        Self { seed, kinds, faults: *faults, commands: *commands, violation: violation.clone() }
    }
}

/// Describes the amount of work in a run.
pub fn totals(reports: &[Report]) -> String {
    let changes: usize = reports.iter().map(|it| it.commands).sum();
    let faults: usize = reports.iter().map(|it| it.faults).sum();
    format!("{changes} changes, {faults} faults")
}

/// Returns the kinds of fault and the steps that no seed had. In 50 seeds, the chance of missing one at random is less
/// than one in a million.
pub fn missing(reports: &[Report]) -> Vec<String> {
    let wanted = Kind::all().map(Kind::name).chain(STEPS).map(str::to_owned);
    wanted.filter(|kind| !reports.iter().any(|it| it.kinds.contains(kind))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_of_fault_is_missing_unless_some_seed_had_it() {
        let all = missing(&[]);
        let report = |kinds: &[String]| Report { kinds: kinds.to_vec(), ..Report::default() };

        assert_eq!(missing(&[report(&all[1..])]), ["partition"]);
        assert_eq!(missing(&[report(&all[1..]), report(&all[..1])]), [""; 0]);
    }
}
