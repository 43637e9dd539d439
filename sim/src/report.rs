//! The result of one seed, which its process prints as a line of JSON.

use serde::{Deserialize, Serialize};

use crate::run::Outcome;
use crate::scenario::Kind;

/// A seed's result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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

    /// Returns the report of a seed that panicked.
    pub fn of_panic(seed: u64, panic: &str) -> Self {
        let violation = Some(panic.split_whitespace().collect::<Vec<_>>().join(" "));
        Self { seed, kinds: Vec::new(), faults: 0, commands: 0, violation }
    }

    /// Encodes the report as one line.
    pub fn line(&self) -> String {
        serde_json::to_string(self).expect("plain data is written as JSON")
    }

    /// Parses the report in a process's output.
    pub fn parse(seed: u64, text: &str) -> Self {
        let last = text.lines().last().unwrap_or_default();
        let nothing = || Self::of_panic(seed, "the simulation ended without a word; see stderr");
        serde_json::from_str(last).unwrap_or_else(|_| nothing())
    }
}
