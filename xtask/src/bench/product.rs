//! Builds the benchmark programs, and runs `squall-bench`.

use std::path::{Path, PathBuf};

use super::spec::{Bench, Outcome};
use crate::error::Error;
use crate::shell::Cmd;
use crate::workspace::Metadata;

/// The paths of the built programs.
pub struct Product {
    program: PathBuf,
    probe: PathBuf,
}

impl Product {
    /// Builds the benchmark programs, and the `squall` binary that some of them start.
    ///
    /// This uses `dist`, the profile of the released tarball.
    pub fn build() -> Result<Self, Error> {
        Cmd::cargo(&["build", "--profile=dist", "--locked", "-p", "squall-benches", "-p", "squall-cli"]).run()?;
        let target = Metadata::read()?.target_directory;
        Ok(Self { program: target.join("dist/squall-bench"), probe: target.join("dist/squall-bench-probe") })
    }

    /// Returns the path of the word count probe.
    pub fn probe(&self) -> &Path {
        &self.probe
    }

    /// Lists the benchmarks.
    pub fn list(&self) -> Result<Vec<Bench>, Error> {
        let cmd = Cmd::at(&self.program, &["list"]);
        let lines = cmd.output()?;
        let lines = lines.lines().filter(|line| !line.trim().is_empty());
        let parse =
            |line| serde_json::from_str(line).map_err(|source| Error::Json { command: cmd.to_string(), source });
        lines.map(parse).collect()
    }

    /// Runs one benchmark. Any error is returned as a failed outcome.
    pub fn run(&self, name: &str, seconds: Option<f64>) -> Outcome {
        let mut cmd = Cmd::at(&self.program, &["run", name]);
        if let Some(seconds) = seconds {
            cmd = cmd.arg("--seconds").arg(seconds.to_string());
        }
        match cmd.output() {
            Ok(text) => {
                serde_json::from_str(&text).unwrap_or_else(|error| Outcome::failed(format!("invalid JSON: {error}")))
            }
            Err(error) => Outcome::failed(error.to_string()),
        }
    }
}
