//! Starts, monitors and stops the processes of a multi-process `squall up`.

use std::path::PathBuf;
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use futures_util::future::try_join_all;
use rustix::process::{Pid, Signal};
use squall_daemon::config::SECRET_PREFIX;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, ChildStdin, Command};
use tokio::task::JoinSet;

use super::plan::{Shared, Start, plan};
use super::ready::{self, Ready};
use crate::client::Output;
use crate::error::CliError;
use crate::shutdown::Stop;

/// The time allowed for a graceful shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(12);

/// A daemon in a process of its own.
struct Daemon {
    ready: Ready,
    child: Child,
    stdin: Option<ChildStdin>,
}

/// Runs the masters and workers until a shutdown is requested.
pub(super) async fn run(
    count: (u16, u16),
    data_dir: PathBuf,
    shared: &Shared,
    until_stdin_ends: bool,
    output: Output,
) -> Result<ExitCode, CliError> {
    let mut stop = Stop::new(until_stdin_ends)?;
    let (plan, _held) = plan(count, &data_dir, shared).map_err(|source| CliError::File {
        what: "use",
        path: data_dir.clone(),
        source,
    })?;
    let mut started = Vec::new();
    for command in plan {
        started.push(command.spawn(output)?);
    }
    // The first failure stops all processes, because the others might wait for it forever.
    let waiting = try_join_all(started.iter_mut().map(Started::ready));
    let all = tokio::select! {
        all = waiting => all,
        () = stop.requested() => Ok(Vec::new()),
    };
    let all = match all {
        Ok(all) if !all.is_empty() => all,
        failed => {
            tear_down(started.into_iter().map(|it| (it.role, it.child)).collect()).await;
            return failed.map(|_| ExitCode::SUCCESS);
        }
    };
    ready::announce(&all, &data_dir, output)?;
    let daemon = |(Started { child, stdin, .. }, ready)| Daemon { ready, child, stdin };
    let daemons = started.into_iter().zip(all).map(daemon).collect();
    watch(daemons, stop).await;
    Ok(ExitCode::SUCCESS)
}

/// A daemon that has started, but has not announced its readiness yet.
struct Started {
    role: &'static str,
    name: String,
    data_dir: PathBuf,
    child: Child,
    /// The daemon's standard input. It is kept open, because the daemon exits when it closes.
    stdin: Option<ChildStdin>,
}

impl Start {
    fn spawn(self, output: Output) -> Result<Started, CliError> {
        let Self { role, name, data_dir, arguments } = self;
        let program = std::env::current_exe()
            .map_err(|source| CliError::System { what: "locate the running executable", source })?;
        let is_setting = |name: &str| name.starts_with("SQUALL_") && !name.starts_with(SECRET_PREFIX);
        let settings = std::env::vars().filter(|(name, _)| is_setting(name));
        let mut command = Command::new(program);
        for (name, _) in settings {
            command.env_remove(name);
        }
        if output == Output::Json {
            command.args(["-o", "json"]);
        }
        command.args([role, "--until-stdin-ends"]).args(arguments);
        // A separate process group keeps Ctrl-C from the daemon, so that this process can stop the daemons in order.
        // The stdin pipe closes however this process ends, which stops the daemon too.
        command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().map_err(|source| CliError::System { what: "start a process", source })?;
        let stdin = child.stdin.take();
        Ok(Started { role, name, data_dir, child, stdin })
    }
}

impl Started {
    /// Reads the daemon's readiness announcement.
    async fn ready(&mut self) -> Result<Ready, CliError> {
        let failed = || CliError::System {
            what: "start a daemon",
            source: std::io::Error::other("the daemon exited before it was ready"),
        };
        let stdout = self.child.stdout.take().ok_or_else(failed)?;
        let mut line = String::new();
        let read = BufReader::new(stdout).read_line(&mut line).await;
        read.map_err(|source| CliError::System { what: "start a daemon", source })?;
        let parsed: serde_json::Value = serde_json::from_str(&line).map_err(|_| failed())?;
        Ok(Ready {
            role: self.role,
            name: self.name.clone(),
            pid: self.child.id().unwrap_or(0),
            grpc: parsed["grpc"].as_str().unwrap_or_default().to_owned(),
            http: parsed["http"].as_str().map(str::to_owned),
            dashboard: parsed["dashboard"].as_str().map(str::to_owned),
            postgres: parsed["postgres"].as_str().and_then(|address| address.parse().ok()),
            data_dir: self.data_dir.clone(),
        })
    }
}

/// Reports processes that exit, and stops all of them on a shutdown request.
async fn watch(daemons: Vec<Daemon>, mut stop: Stop) {
    let mut stopped = Vec::new();
    let mut ends = JoinSet::new();
    for Daemon { ready, mut child, stdin } in daemons {
        stopped.push((ready.role, ready.pid));
        ends.spawn(async move {
            let status = child.wait().await;
            drop(stdin);
            (ready, status)
        });
    }
    loop {
        tokio::select! {
            () = stop.requested() => break,
            Some(Ok((ready, status))) = ends.join_next() => {
                let how = status.map_or_else(|error| error.to_string(), |status| status.to_string());
                eprintln!("{} {} (process {}) exited: {how}", ready.role, ready.name, ready.pid);
                stopped.retain(|(_, pid)| *pid != ready.pid);
                if stopped.is_empty() {
                    return;
                }
            }
        }
    }
    // Workers stop first, while they can still notify the masters.
    for role in ["worker", "master"] {
        let those: Vec<_> = stopped.iter().filter(|(of, _)| *of == role).map(|(_, pid)| *pid).collect();
        those.iter().for_each(|pid| interrupt(*pid));
        let all_ended = async {
            let mut left = those.len();
            while left > 0 {
                match ends.join_next().await {
                    Some(Ok((ready, _))) if ready.role == role => left -= 1,
                    Some(_) => {}
                    None => return,
                }
            }
        };
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, all_ended).await.is_err() {
            eprintln!("warning: killing a {role} that did not stop in time");
        }
    }
    // Dropping a handle kills any process that remains.
}

async fn tear_down(started: Vec<(&'static str, Child)>) {
    for (_, child) in &started {
        child.id().into_iter().for_each(interrupt);
    }
    for (_, mut child) in started {
        let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, child.wait()).await;
    }
}

/// Stops a daemon with SIGINT. SIGTERM would first migrate its work, which is pointless when all daemons stop.
fn interrupt(pid: u32) {
    if let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) {
        // The process may have exited already.
        let _ = rustix::process::kill_process(pid, Signal::INT);
    }
}
