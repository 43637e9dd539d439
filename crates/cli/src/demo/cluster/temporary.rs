//! Starts and stops a temporary local cluster for the demo.

use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, ChildStdin, Command};

use super::folder::{self, Folder};
use crate::client::Settings;
use crate::demo::args::Args;
use crate::error::CliError;
use crate::shutdown::Stop;

/// Time allowed for a graceful shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(15);

/// A `squall up` child process that exits when this process does.
pub(super) struct TemporaryCluster {
    child: Child,
    /// The child's standard input. The cluster exits when it is closed.
    _stdin: ChildStdin,
    /// The masters' addresses.
    connect: String,
    /// Removed on drop.
    _dir: Folder,
}

impl TemporaryCluster {
    /// Starts the cluster, and waits until it is ready. Returns `None` if a stop is requested first.
    pub(super) async fn start(args: &Args, stop: &mut Stop) -> Result<Option<Self>, CliError> {
        let temporary = std::env::temp_dir();
        folder::clear(&temporary);
        let (dir, stderr) = Folder::make(&temporary)?;
        let log = dir.log();
        let failed = |source| CliError::System { what: "start a process", source };
        let program = std::env::current_exe().map_err(failed)?;
        let mut command = Command::new(program);
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("SQUALL_")) {
            command.env_remove(name);
        }
        command.args(["-o", "json", "up", "--until-stdin-ends"]);
        // The cluster uses the default settings, except for those that could conflict with another cluster.
        command.args(["--listen", "127.0.0.1:0"]);
        match (args.masters, args.workers) {
            (None, None) => drop(command.args(["--http-listen", "127.0.0.1:0"])),
            (masters, workers) => {
                let (masters, workers) = (masters.unwrap_or(1), workers.unwrap_or(1));
                command.args(["--masters", &masters.to_string(), "--workers", &workers.to_string()]);
            }
        }
        command.arg("--data-dir").arg(dir.data());
        // A separate process group keeps Ctrl-C from the cluster, so that this process can stop it gracefully.
        command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(stderr);
        let mut child = command.spawn().map_err(failed)?;
        let (stdin, stdout) = (child.stdin.take(), child.stdout.take());
        let (Some(stdin), Some(stdout)) = (stdin, stdout) else { unreachable!("both were asked for") };
        let mut line = String::new();
        let mut reader = BufReader::new(stdout);
        tokio::select! {
            read = reader.read_line(&mut line) => drop(read.map_err(failed)?),
            () = stop.requested() => return Ok(None),
        }
        let output: Value = serde_json::from_str(&line).unwrap_or_default();
        let Some(connect) = output["connect"].as_str().map(str::to_owned) else {
            let output = std::fs::read_to_string(&log).unwrap_or_default();
            let last = output.lines().last().unwrap_or("its log is empty").to_owned();
            return Err(CliError::System { what: "start the demo cluster", source: std::io::Error::other(last) });
        };
        crate::output::write_stderr(&format!(
            "started a demo cluster with {}; inspect it with `squall --connect {connect} status`\n",
            processes(&output)
        ));
        if let Some(url) = output["dashboard"].as_str() {
            crate::output::write_stderr(&format!("dashboard: {url}#/topologies/{}/views\n", squall_demo::NAME));
        }
        Ok(Some(Self { child, _stdin: stdin, connect, _dir: dir }))
    }

    /// Returns the client settings for this cluster.
    pub(super) fn settings(&self, called: Settings) -> Settings {
        let connect = self.connect.split(',').filter_map(|address| address.parse().ok()).collect();
        Settings { connect, token: None, ca: None, pair: None, ..called }
    }

    /// Stops the cluster.
    pub(super) async fn end(mut self) {
        if let Some(pid) = self.child.id().and_then(|pid| Pid::from_raw(i32::try_from(pid).ok()?)) {
            // The process may have exited already.
            let _ = rustix::process::kill_process(pid, Signal::TERM);
        }
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, self.child.wait()).await.is_err() {
            let _ = self.child.kill().await;
        }
    }
}

fn processes(output: &Value) -> String {
    let of = |role: &str| output["processes"].as_array().into_iter().flatten().filter(|it| it["role"] == role).count();
    format!("{} master(s) and {} worker(s)", of("master"), of("worker"))
}
