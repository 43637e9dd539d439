//! A Prometheus server, and its checking tool `promtool`.

use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::Signal;
use tempfile::TempDir;

use crate::port::Port;
use crate::process::{Process, run};
use crate::unpack;

/// A running Prometheus server.
#[derive(Debug)]
pub struct Prometheus {
    _process: Process,
    port: Port,
    _dir: TempDir,
}

impl Prometheus {
    /// Starts a server with this configuration file.
    ///
    /// # Panics
    /// If Prometheus cannot be installed or does not start.
    pub fn start(config: &Path) -> Self {
        let (dir, port) = (tempfile::tempdir().expect("create a data directory"), Port::reserve());
        let mut command = Command::new(program("prometheus"));
        command.arg("--config.file").arg(config).arg("--storage.tsdb.path").arg(dir.path().join("data"));
        command.args(["--web.listen-address", &port.address()]);
        let mut process = Process::start(&mut command, &dir.path().join("log"), Signal::KILL);
        process.wait_until_ready("Prometheus", || query(&port, "1").map(drop));
        Self { _process: process, port, _dir: dir }
    }

    /// Evaluates an instant query, and returns a line for each series.
    ///
    /// # Errors
    /// If the query is invalid.
    pub fn query(&self, expression: &str) -> Result<String, String> {
        query(&self.port, expression)
    }
}

fn query(port: &Port, expression: &str) -> Result<String, String> {
    promtool(&["query", "instant", &format!("http://{}", port.address()), expression], "")
}

/// Runs `promtool` with this input, and returns its output.
///
/// # Errors
/// If `promtool` fails, with all its output.
pub fn promtool(args: &[&str], input: &str) -> Result<String, String> {
    run(Command::new(program("promtool")).args(args), input.as_bytes())
}

fn program(name: &str) -> PathBuf {
    // Before Debian 13, `promtool` is part of the `prometheus` package.
    unpack::program(name, &["prometheus", "promtool"])
}
