//! Runs named steps and reports the result and duration of each.

use std::io::{Read as _, Seek as _};
use std::time::{Duration, Instant};

use crate::error::{Error, print_chain};
use crate::shell::Cmd;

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
        let result = step();
        self.record(name, result, start.elapsed())
    }

    /// Calls `foreground`, and meanwhile runs the `background` steps one after another. Their output is printed
    /// when both have finished.
    pub fn run_beside(&mut self, background: Vec<(&'static str, Cmd)>, foreground: impl FnOnce(&mut Self)) {
        let run = |(name, command): (&'static str, Cmd)| {
            let (start, mut output) = (Instant::now(), Vec::new());
            (name, capture(&command, &mut output), output, start.elapsed())
        };
        let finished: Vec<_> = std::thread::scope(|scope| {
            let thread = scope.spawn(|| background.into_iter().map(run).collect());
            foreground(self);
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        });
        for (name, result, output, took) in finished {
            print!("\n==> {name}\n{}", String::from_utf8_lossy(&output));
            self.record(name, result, took);
        }
    }

    fn record(&mut self, name: &'static str, result: Result<(), Error>, took: Duration) -> bool {
        let passed = result.inspect_err(print_chain).is_ok();
        self.0.push((name, if passed { Outcome::Passed(took) } else { Outcome::Failed(took) }));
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
            Outcome::Passed(took) => format!("{name:<18} ok      {:6.1} s\n", took.as_secs_f64()),
            Outcome::Failed(took) => format!("{name:<18} FAILED  {:6.1} s\n", took.as_secs_f64()),
            Outcome::Skipped(reason) => format!("{name:<18} SKIPPED  {reason}\n"),
        };
        self.0.iter().map(line).collect()
    }
}

/// Runs a command and appends its stdout and stderr to `output`.
fn capture(command: &Cmd, output: &mut Vec<u8>) -> Result<(), Error> {
    let unusable = |source| Error::File { path: std::env::temp_dir(), source };
    let mut log = tempfile::tempfile().map_err(unusable)?;
    let result = command.run_into(&log);
    log.rewind().and_then(|()| log.read_to_end(output)).map_err(unusable)?;
    result
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn background_steps_overlap_the_foreground_and_their_failures_count() {
        let folder = tempfile::tempdir().unwrap();
        let shell = |script| Cmd::at(Path::new("sh"), &["-c", script]).within(folder.path().into());
        // Each side of a named pipe blocks until the other side is open.
        shell("mkfifo pipe").run().unwrap();
        let mut steps = Steps::default();
        steps.run_beside(vec![("lint", shell("exit 1")), ("docs", shell("echo > pipe"))], |steps| {
            steps.run("tests", || shell("cat pipe").run());
        });
        assert_eq!(steps.summary().lines().count(), 3);
        assert!(matches!(steps.finish(), Err(Error::Steps(failed)) if failed == "lint"));
    }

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
