//! Runs named steps and reports the result and duration of each.

use std::time::{Duration, Instant};

use crate::error::{Error, print_chain};

/// The steps that have run so far. A failed step does not stop later ones.
#[derive(Default)]
pub struct Steps(Vec<(&'static str, Outcome)>);

enum Outcome {
    Passed(Duration),
    Failed(Duration),
    Skipped(&'static str),
}

impl Steps {
    /// Runs one step. Returns whether it passed.
    pub fn run(&mut self, name: &'static str, step: impl FnOnce() -> Result<(), Error>) -> bool {
        println!("\n==> {name}");
        let start = Instant::now();
        let passed = step().inspect_err(print_chain).is_ok();
        self.0.push((name, if passed { Outcome::Passed(start.elapsed()) } else { Outcome::Failed(start.elapsed()) }));
        passed
    }

    /// Records a step that cannot run on this machine.
    pub fn skip(&mut self, name: &'static str, reason: &'static str) {
        self.0.push((name, Outcome::Skipped(reason)));
    }

    /// Prints the summary. Fails if any step failed.
    pub fn finish(self) -> Result<(), Error> {
        print!("\n{}", self.summary());
        let failed = self.0.iter().filter(|(_, outcome)| matches!(outcome, Outcome::Failed(_)));
        let failed: Vec<_> = failed.map(|(name, _)| *name).collect();
        if failed.is_empty() { Ok(()) } else { Err(Error::Steps(failed.join(", "))) }
    }

    fn summary(&self) -> String {
        let line = |(name, outcome): &(&str, Outcome)| match outcome {
            Outcome::Passed(took) => format!("{name:<14} ok      {:6.1} s\n", took.as_secs_f64()),
            Outcome::Failed(took) => format!("{name:<14} FAILED  {:6.1} s\n", took.as_secs_f64()),
            Outcome::Skipped(reason) => format!("{name:<14} SKIPPED  {reason}\n"),
        };
        self.0.iter().map(line).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_tells_passed_failed_and_skipped_steps_apart() {
        let mut steps = Steps::default();
        assert!(!steps.run("format", || Err(Error::Findings(1))));
        assert!(steps.run("docs", || Ok(())));
        steps.skip("chaos", "needs root");
        let summary = steps.summary();
        let results: Vec<_> = summary.lines().filter_map(|line| line.split_whitespace().nth(1)).collect();
        assert_eq!(results, ["FAILED", "ok", "SKIPPED"]);
        assert!(matches!(steps.finish(), Err(Error::Steps(failed)) if failed == "format"));
    }
}
