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

/// How long processes may take to end by themselves.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(12);

/// A daemon in a process of its own.
struct Daemon {
    ready: Ready,
    child: Child,
    stdin: Option<ChildStdin>,
}

/// Runs so many masters and workers until told to end.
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
        started.push(command.spawn()?);
    }
    // The first that fails ends all: the others may wait for it for ever.
    let waiting = try_join_all(started.iter_mut().map(Started::ready));
    let all = tokio::select! {
        all = waiting => all,
        () = stop.asked() => Ok(Vec::new()),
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

/// A daemon that was started, and whose line hasn't been read yet.
struct Started {
    role: &'static str,
    name: String,
    data_dir: PathBuf,
    child: Child,
    /// Held: it ends when this is closed.
    stdin: Option<ChildStdin>,
}

impl Start {
    fn spawn(self) -> Result<Started, CliError> {
        let Self { role, name, data_dir, arguments } = self;
        let program = std::env::current_exe()
            .map_err(|source| CliError::System { what: "locate the running executable", source })?;
        let is_setting = |name: &str| name.starts_with("SQUALL_") && !name.starts_with(SECRET_PREFIX);
        let settings = std::env::vars().filter(|(name, _)| is_setting(name));
        let mut command = Command::new(program);
        for (name, _) in settings {
            command.env_remove(name);
        }
        command.args(["-o", "json", role, "--until-stdin-ends"]).args(arguments);
        // A group of its own: Ctrl-C is for this process, which ends them in order.
        // And its stdin is this process's to close, however it ends: then so does the daemon.
        command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().map_err(|source| CliError::System { what: "start a process", source })?;
        let stdin = child.stdin.take();
        Ok(Started { role, name, data_dir, child, stdin })
    }
}

impl Started {
    /// Reads the line that it says once it is ready.
    async fn ready(&mut self) -> Result<Ready, CliError> {
        let failed = || CliError::System {
            what: "start a daemon",
            source: std::io::Error::other("the daemon exited before it was ready"),
        };
        let stdout = self.child.stdout.take().ok_or_else(failed)?;
        let mut line = String::new();
        let read = BufReader::new(stdout).read_line(&mut line).await;
        read.map_err(|source| CliError::System { what: "start a daemon", source })?;
        let said: serde_json::Value = serde_json::from_str(&line).map_err(|_| failed())?;
        Ok(Ready {
            role: self.role,
            name: self.name.clone(),
            pid: self.child.id().unwrap_or(0),
            grpc: said["grpc"].as_str().unwrap_or_default().to_owned(),
            http: said["http"].as_str().map(str::to_owned),
            dashboard: said["dashboard"].as_str().map(str::to_owned),
            data_dir: self.data_dir.clone(),
        })
    }
}

/// Says which processes end by themselves, and ends all when told to.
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
            () = stop.asked() => break,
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
    // Workers leave while there are masters to tell.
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
    // What is still there is killed with its handle.
}

async fn tear_down(started: Vec<(&'static str, Child)>) {
    for (_, child) in &started {
        child.id().into_iter().for_each(interrupt);
    }
    for (_, mut child) in started {
        let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, child.wait()).await;
    }
}

/// Ends a daemon. Not by SIGTERM: all end, so nothing is to move from one to another first.
fn interrupt(pid: u32) {
    if let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) {
        // One that is gone needs no telling.
        let _ = rustix::process::kill_process(pid, Signal::INT);
    }
}
