//! Controls and queries a cluster of master and worker processes.

mod certs;
mod on_hosts;
mod processes;
mod start;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use rustix::process::Pid;
pub use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::{binary, until};

pub use certs::Certs;
use on_hosts::Hosted;
use processes::ends;
pub use processes::{Started, kill, signal};

/// The deadline for conditions that a cluster should reach unaided.
pub const SOON: Duration = Duration::from_secs(60);

/// A daemon of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// `master` or `worker`.
    pub role: String,
    /// Its name.
    pub name: String,
    /// The process id.
    pub pid: i32,
    /// The gRPC address.
    pub address: String,
    /// The address of its metrics.
    pub http: String,
    /// The address at which a master serves results over PostgreSQL's protocol.
    pub postgres: String,
    /// The data directory.
    pub data_dir: PathBuf,
}

/// A slot's process, as the masters know it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SlotProcess {
    /// The worker that it is on.
    pub worker: String,
    /// The slot's number on its worker.
    pub number: u64,
    /// The process id.
    pub pid: i32,
    /// The slot's incarnation, which changes with each restart.
    pub incarnation: u64,
    /// The slot's state, such as `running`.
    pub state: String,
}

/// Masters and workers as real processes. Dropping the cluster kills them and all slots.
#[derive(Debug)]
pub struct Whole {
    up: Vec<Child>,
    dir: TempDir,
    members: Vec<Member>,
    /// The credential flags to pass to CLI commands.
    shown: Vec<String>,
    /// The virtual hosts, if the daemons run on them.
    on: Option<Hosted>,
}

impl Whole {
    /// The certificates of a cluster over TLS.
    pub fn certs(&self) -> Certs {
        Certs(self.dir.path().join("certs"))
    }

    /// A folder for whatever the test needs.
    pub fn folder(&self) -> &Path {
        self.dir.path()
    }

    /// All daemons.
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// Returns the daemon with this name.
    ///
    /// # Panics
    /// If there is none.
    pub fn member(&self, name: &str) -> &Member {
        self.members.iter().find(|it| it.name == name).expect("it is one of the cluster")
    }

    /// Kills a daemon (SIGKILL), and leaves its slots running.
    pub fn kill(&self, name: &str) {
        kill(self.pid(name));
    }

    /// Returns a daemon's pid, or 0 if it has no process.
    pub fn pid(&self, name: &str) -> i32 {
        self.on.as_ref().map_or_else(|| self.member(name).pid, |on| on.pid(name))
    }

    /// Pauses a daemon (SIGSTOP).
    ///
    /// # Panics
    /// If the daemon is not running.
    pub fn pause(&self, name: &str) {
        self.signal(name, Signal::STOP);
    }

    /// Returns the pids of a worker's running slots, including any that the masters do not know about.
    ///
    /// # Panics
    /// If the cluster has no such worker.
    pub fn processes_on(&self, worker: &str) -> Vec<i32> {
        holders(self.member(worker)).filter(|pid| Path::new(&format!("/proc/{pid}")).exists()).collect()
    }

    /// Asks a daemon to end (SIGTERM).
    ///
    /// # Panics
    /// If the daemon is not running.
    pub fn terminate(&self, name: &str) {
        self.signal(name, Signal::TERM);
    }

    /// Resumes a paused daemon (SIGCONT).
    ///
    /// # Panics
    /// If the daemon is not running.
    pub fn resume(&self, name: &str) {
        self.signal(name, Signal::CONT);
    }

    fn signal(&self, name: &str, signal: Signal) {
        let pid = Pid::from_raw(self.pid(name)).expect("it runs");
        rustix::process::kill_process(pid, signal).expect("it runs");
        if let Some(on) = &self.on {
            on.signal_entered(name, signal);
        }
    }

    /// Waits until there is a leader, and returns its name.
    ///
    /// # Panics
    /// If no leader is elected in time.
    pub async fn leader(&self) -> String {
        let leads = || async {
            let status = self.json(&["status"])?;
            let leader = status["leader"].as_str().filter(|name| !name.is_empty() && status["stale"] == false);
            leader.map(str::to_owned).ok_or_else(|| status.to_string())
        };
        until("a master that leads", SOON, leads).await
    }

    /// Kills a worker as a power cut would: its daemon, and all that runs in its slots.
    pub fn kill_node(&self, name: &str, slots: &[SlotProcess]) {
        self.kill(name);
        slots.iter().filter(|slot| slot.worker == name).for_each(|slot| kill(slot.pid));
    }

    /// Restarts a daemon with the same address and data, outside `squall up`. The caller owns the process.
    ///
    /// # Panics
    /// If it can't be started.
    pub fn start_again(&self, name: &str) -> Child {
        self.restart_command(name).spawn().expect("squall can be started")
    }

    /// Waits until a daemon has exited, and returns the command that restarts it.
    ///
    /// # Panics
    /// If the cluster has no such daemon.
    pub fn restart_command(&self, name: &str) -> Command {
        let Member { role, address, data_dir, pid, .. } = self.member(name);
        // The old process holds the port and the data directory until it exits.
        ends(*pid);
        let masters: Vec<_> =
            self.members.iter().filter(|it| it.role == "master").map(|it| it.address.clone()).collect();
        let mut command = Command::new(binary::squall());
        command.args([role, "--name", name, "--listen", address, "--http-listen", "", "--masters", &masters.join(",")]);
        if !self.shown.is_empty() {
            command.args(self.certs().flags("--tls-", name));
        }
        let log = std::fs::File::options().append(true).open(self.dir.path().join("log")).expect("it was made first");
        command.arg("--data-dir").arg(data_dir).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        command
    }

    /// Restarts several daemons. Dropping the result kills them.
    ///
    /// # Panics
    /// If they can't be started.
    pub fn start_all_again(&self, names: &[String]) -> Started {
        Started(names.iter().map(|name| self.start_again(name)).collect())
    }

    /// Runs a CLI command against the cluster, and returns its output.
    ///
    /// # Panics
    /// If it can't be run.
    pub fn squall(&self, line: &[&str]) -> Output {
        self.verb(line).output().expect("squall can be run")
    }

    /// Runs a CLI command against the cluster, and returns its standard output, also if it fails.
    pub fn text(&self, line: &[&str]) -> String {
        String::from_utf8_lossy(&self.squall(line).stdout).into_owned()
    }

    /// Returns a CLI command for the cluster, with JSON output.
    pub fn verb(&self, line: &[&str]) -> Command {
        let masters: Vec<_> =
            self.members.iter().filter(|it| it.role == "master").map(|it| it.address.clone()).collect();
        let mut command = self.on.as_ref().map_or_else(squall, Hosted::squall);
        command.args(["-o", "json", "--connect", &masters.join(",")]).args(&self.shown).args(line);
        command.stdin(Stdio::null());
        command
    }

    /// Stores a secret that a pipeline may read.
    ///
    /// # Panics
    /// If the masters refuse it.
    pub fn set_secret(&self, name: &str, pipeline: &str, value: &str) {
        let path = self.dir.path().join(format!("secret-{name}"));
        std::fs::write(&path, value).expect("the folder can be written");

        let mut command = self.verb(&["secrets", "set", name, "--for", pipeline]);
        let output = command.stdin(std::fs::File::open(path).expect("it was written")).output();
        let output = output.expect("squall can be run");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }

    /// Starts a CLI command in the background, with its output in the file `said`. Dropping the result kills it.
    ///
    /// # Panics
    /// If it can't be run.
    pub fn start_verb(&self, line: &[&str], said: &Path) -> Started {
        let said = std::fs::File::create(said).expect("a file can be made");
        Started(vec![self.verb(line).stdout(said).spawn().expect("squall can be run")])
    }

    /// Runs a CLI command, and parses its output as JSON.
    ///
    /// # Errors
    /// If the command fails or prints no JSON, with its output.
    pub fn json(&self, line: &[&str]) -> Result<Value, String> {
        let output = self.squall(line);
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into_owned());
        }
        serde_json::from_slice(&output.stdout).map_err(|error| error.to_string())
    }

    /// Counts the times that a topology's slots have lost a peer or data sent to one, since they started. Every slot
    /// must be reporting.
    ///
    /// # Errors
    /// If the count is not available, with the reason.
    pub fn streams_lost(&self, topology: &str) -> Result<u64, String> {
        let said = self.json(&["top", topology, "--once"])?;
        let of = &said["topologies"][0];
        if of["processes"].as_u64() != Some(self.slots(topology)?.len() as u64) {
            return Err(format!("not all are heard: {said}"));
        }
        of["slots_lost"].as_u64().ok_or_else(|| said.to_string())
    }

    /// Returns the latest event of the migration in progress, if there is one.
    pub fn moving(&self) -> Option<String> {
        moving(&self.text(&["events"])).map(str::to_owned)
    }

    /// Returns the processes of a topology, as the masters know them.
    ///
    /// # Errors
    /// If the masters do not answer.
    pub fn slots(&self, topology: &str) -> Result<BTreeSet<SlotProcess>, String> {
        let described = self.json(&["describe", topology])?;
        Ok(described["slots"].as_array().into_iter().flatten().map(|it| self.slot(it)).collect())
    }

    fn slot(&self, said: &Value) -> SlotProcess {
        let slot = slot(said);
        match &self.on {
            Some(on) => SlotProcess { pid: on.outer(&slot.worker, slot.pid), ..slot },
            None => slot,
        }
    }

    /// Waits until all slots of a topology run, and returns them.
    ///
    /// # Panics
    /// If they do not run in time.
    pub async fn running(&self, topology: &str) -> BTreeSet<SlotProcess> {
        self.slots_that("all slots run", topology, |slots| slots.iter().all(|slot| slot.state == "running")).await
    }

    /// Waits until the slots of a topology satisfy `wanted`, and returns them.
    ///
    /// # Panics
    /// If that does not happen in time.
    pub async fn slots_that(
        &self,
        what: &str,
        topology: &str,
        wanted: impl Fn(&BTreeSet<SlotProcess>) -> bool,
    ) -> BTreeSet<SlotProcess> {
        until(what, SOON, || async {
            let slots = self.slots(topology)?;
            if !slots.is_empty() && wanted(&slots) { Ok(slots) } else { Err(format!("{slots:?}")) }
        })
        .await
    }
}

impl Drop for Whole {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("---- the cluster has said\n{}", shown(self.dir.path()));
        }
        if self.on.take().is_some() {
            // Dropping the hosts killed all their processes.
            return;
        }
        // Slots have their own process groups and outlive their daemons, so kill them separately.
        for up in &mut self.up {
            let _ = rustix::process::kill_process(Pid::from_child(up), Signal::KILL);
            let _ = up.wait();
        }
        self.members.iter().for_each(|member| kill(member.pid));
        self.members.iter().flat_map(holders).for_each(kill);
    }
}

/// Returns the pids in the lock files of a worker's slots.
fn holders(worker: &Member) -> impl Iterator<Item = i32> + use<> {
    let slots = std::fs::read_dir(worker.data_dir.join("slots")).into_iter().flatten().flatten();
    let holders = slots.filter_map(|slot| std::fs::read_to_string(slot.path().join("lock")).ok());
    holders.filter_map(|pid| pid.trim().parse().ok())
}

/// Returns a `squall` command without this process's `SQUALL_` variables.
fn squall() -> Command {
    cleared(Command::new(binary::squall()))
}

fn cleared(mut command: Command) -> Command {
    for (variable, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("SQUALL_")) {
        command.env_remove(variable);
    }
    command
}

fn slot(said: &Value) -> SlotProcess {
    SlotProcess {
        worker: said["slot"]["worker"].as_str().unwrap_or_default().to_owned(),
        number: said["slot"]["number"].as_u64().unwrap_or_default(),
        pid: pid(&said["pid"]),
        incarnation: said["incarnation"].as_u64().unwrap_or_default(),
        state: said["state"].as_str().unwrap_or_default().to_owned(),
    }
}

fn pid(said: &Value) -> i32 {
    said.as_i64().and_then(|pid| i32::try_from(pid).ok()).unwrap_or_default()
}

/// Returns the last migration event in `events`, unless that migration has ended.
fn moving(events: &str) -> Option<&str> {
    let last = events.lines().rfind(|line| line.contains("move-"))?;
    let over = ["move-finished", "move-undone"].iter().any(|kind| last.contains(kind));
    (!over).then_some(last)
}

fn shown(dir: &Path) -> String {
    let files = std::fs::read_dir(dir).into_iter().flatten().flatten().map(|it| it.path());
    let logs = files.filter(|it| it.file_name().is_some_and(|name| name.to_string_lossy().starts_with("log")));
    logs.map(|log| format!("{}\n{}\n", log.display(), crate::daemon::tail(&log, 80))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_is_over_once_it_is_finished_or_undone() {
        assert_eq!(moving("1 worker-dead w-1"), None);
        assert_eq!(moving("1 move-prepared 3\n2 worker-dead w-1"), Some("1 move-prepared 3"));
        assert_eq!(moving("1 move-prepared 3\n2 move-switched 3\n3 move-finished 3"), None);
        assert_eq!(moving("1 move-prepared 3\n2 move-undone 3"), None);
    }
}
