//! Runs a cluster's daemons on virtual hosts.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::start::{member, ready_line};
use super::{Certs, Member, SlotProcess, Whole, binary, cleared, kill};
use crate::hosts::{Hosts, address};

/// Hosts, and the daemons that run on them.
#[derive(Debug)]
pub(super) struct Hosted {
    program: PathBuf,
    hosts: Hosts,
    daemons: BTreeMap<String, Placed>,
}

/// A daemon on a host.
#[derive(Debug)]
struct Placed {
    host: u8,
    /// The `nsenter` process that is the daemon's parent, or `None` if the daemon is not running.
    entered: Option<Child>,
    arguments: Vec<String>,
}

impl Hosted {
    /// Returns a `squall` command that runs on the switch's network, where all hosts are reachable.
    pub(super) fn squall(&self) -> Command {
        let mut command = cleared(self.hosts.switch().on_network());
        command.arg(&self.program);
        command
    }

    /// Translates a pid on a worker's host to the pid outside.
    pub(super) fn outer(&self, worker: &str, inner: i32) -> i32 {
        self.daemons.get(worker).map_or(0, |it| self.hosts.machine(it.host).outer(inner))
    }

    /// Returns the daemon's pid, or 0 if it is not running.
    pub(super) fn pid(&self, name: &str) -> i32 {
        let entered = self.daemons[name].entered.as_ref().map_or(0, Child::id);
        let children = std::fs::read_to_string(format!("/proc/{entered}/task/{entered}/children")).unwrap_or_default();
        children.trim().parse().unwrap_or(0)
    }

    fn start(&mut self, name: &str, dir: &Path, stdout: Stdio) -> &mut Child {
        let placed = self.daemons.get_mut(name).expect("it is one of the cluster");
        assert!(placed.entered.is_none(), "{name} runs");
        let log = File::options().create(true).append(true).open(dir.join(format!("log-{name}")));
        let mut command = cleared(self.hosts.machine(placed.host).inside());
        command.arg(&self.program).args(&placed.arguments).stdin(Stdio::null()).stdout(stdout);
        command.stderr(log.expect("the folder can be written"));
        placed.entered.insert(command.spawn().expect("`nsenter` was there when hosts were made"))
    }

    /// Forwards SIGCONT to `nsenter`, which stops when its child does but does not resume with it.
    pub(super) fn signal_entered(&self, name: &str, of_daemon: Signal) {
        if let Some(entered) = self.daemons[name].entered.as_ref().filter(|_| of_daemon == Signal::CONT) {
            signal(outer(entered), Signal::CONT);
        }
    }

    /// Kills a daemon, if it runs, and waits until it is gone.
    fn end(&mut self, name: &str) {
        let pid = self.pid(name);
        if let Some(mut entered) = self.daemons.get_mut(name).and_then(|it| it.entered.take()) {
            signal(pid, Signal::KILL);
            // If the daemon was paused, `nsenter` is paused too.
            signal(outer(&entered), Signal::CONT);
            let _ = entered.wait();
        }
    }
}

impl Drop for Hosted {
    fn drop(&mut self) {
        (1..=self.hosts.count()).for_each(|host| self.hosts.power_off(host));
        let names: Vec<_> = self.daemons.keys().cloned().collect();
        names.iter().for_each(|name| self.end(name));
    }
}

impl Whole {
    /// Starts one connected host for each entry of `hosts`, with daemons of the listed roles. `disks` gives the disk
    /// sizes of the named workers, in MiB.
    ///
    /// # Panics
    /// If the daemons do not start, or virtual hosts are unavailable.
    pub fn on_hosts(hosts: &[&[&str]], disks: &[(&str, u32)]) -> Self {
        Self::of_program_on_hosts(
            binary::squall(),
            tempfile::tempdir().expect("there is room for a folder"),
            hosts,
            disks,
        )
    }

    /// Like `on_hosts`, but runs `program` and keeps all files in `dir`.
    ///
    /// # Panics
    /// If the daemons do not start, or virtual hosts are unavailable.
    pub fn of_program_on_hosts(program: PathBuf, dir: TempDir, hosts: &[&[&str]], disks: &[(&str, u32)]) -> Self {
        Self::start_on_hosts(program, dir, hosts, disks, None)
    }

    /// Like `on_hosts`, but with TLS.
    ///
    /// # Panics
    /// If the daemons do not start, or virtual hosts are unavailable.
    pub fn secured_on_hosts(hosts: &[&[&str]], disks: &[(&str, u32)]) -> Self {
        let dir = tempfile::tempdir().expect("there is room for a folder");
        let certs = Certs::init(&dir.path().join("certs"));
        certs.issue("user", "ann", &["--role", "admin"]);

        Self::start_on_hosts(binary::squall(), dir, hosts, disks, Some(&certs))
    }

    fn start_on_hosts(
        program: PathBuf,
        dir: TempDir,
        hosts: &[&[&str]],
        disks: &[(&str, u32)],
        certs: Option<&Certs>,
    ) -> Self {
        let disks: Vec<(PathBuf, u32)> = disks.iter().map(|(name, mib)| (dir.path().join(name), *mib)).collect();
        let count = u8::try_from(hosts.len()).expect("a few");
        let hosted = Hosts::start(count, &disks).unwrap_or_else(|why| panic!("there can be no hosts here. {why}"));
        let mut on = Hosted { program, hosts: hosted, daemons: placed(hosts, dir.path(), certs) };
        let names: Vec<_> = on.daemons.keys().cloned().collect();
        for name in &names {
            on.start(name, dir.path(), Stdio::piped());
        }
        let entered = on.daemons.values_mut().filter_map(|it| it.entered.as_mut());
        let members: Vec<Member> = entered.map(|it| member(&ready_line(it, dir.path()))).collect();
        let shown = certs.map_or_default(|it| it.flags("--", "ann"));
        Self { up: Vec::new(), dir, members, shown, on: Some(on) }
    }

    /// Returns the cluster's virtual hosts.
    ///
    /// # Panics
    /// If the cluster does not run on virtual hosts.
    pub fn hosts(&self) -> &Hosts {
        &self.on.as_ref().expect("it runs on hosts").hosts
    }

    /// Returns the host that runs a daemon.
    ///
    /// # Panics
    /// If the cluster does not run on virtual hosts.
    pub fn host_of(&self, name: &str) -> u8 {
        self.hosted(name).host
    }

    fn hosted(&self, name: &str) -> &Placed {
        &self.on.as_ref().expect("it runs on hosts").daemons[name]
    }

    /// Returns a daemon's data directory as a path that the test can open, even if it is on a separate disk.
    pub fn disk_of(&self, name: &str) -> PathBuf {
        self.hosts().switch().path(&self.member(name).data_dir)
    }

    /// Cuts a host's power.
    ///
    /// # Panics
    /// If the cluster does not run on virtual hosts.
    pub fn power_off(&mut self, host: u8) {
        let on = self.on.as_mut().expect("it runs on hosts");
        on.hosts.power_off(host);
        for name in on.names_on(host) {
            on.end(&name);
        }
    }

    /// Gives a host power again, and starts its daemons.
    ///
    /// # Panics
    /// If the cluster does not run on virtual hosts.
    pub fn power_on(&mut self, host: u8) {
        let on = self.on.as_mut().expect("it runs on hosts");
        on.hosts.power_on(host);
        for name in on.names_on(host) {
            on.start(&name, self.dir.path(), Stdio::null());
        }
    }

    /// Sends SIGSTOP or SIGCONT to every process of a host. Its kernel keeps their connections open.
    ///
    /// # Panics
    /// If the cluster does not run on virtual hosts.
    pub fn signal_host(&self, host: u8, which: Signal) {
        let on = self.on.as_ref().expect("it runs on hosts");
        on.hosts.machine(host).processes().into_iter().for_each(|pid| signal(pid, which));
        on.names_on(host).iter().for_each(|name| on.signal_entered(name, which));
    }

    /// Kills a daemon (SIGKILL) and waits for it to exit. Its slots keep running.
    ///
    /// # Panics
    /// If it has no host of its own.
    pub fn kill_and_wait(&mut self, name: &str) {
        self.on.as_mut().expect("it runs on hosts").end(name);
    }

    /// Restarts a daemon on its host, killing it first if it is running.
    ///
    /// # Panics
    /// If the cluster does not run on virtual hosts, or the daemon can't be started.
    pub fn revive(&mut self, name: &str) {
        let on = self.on.as_mut().expect("it runs on hosts");
        on.end(name);
        on.start(name, self.dir.path(), Stdio::null());
    }

    /// Returns `true` if a daemon is running.
    pub fn runs(&self, name: &str) -> bool {
        self.pid(name) > 0
    }

    /// Pauses a slot's process (SIGSTOP).
    pub fn stop_slot(&self, slot: &SlotProcess) {
        signal(slot.pid, Signal::STOP);
    }

    /// Kills a slot's process.
    pub fn kill_slot(&self, slot: &SlotProcess) {
        kill(slot.pid);
    }
}

impl Hosted {
    fn names_on(&self, host: u8) -> Vec<String> {
        self.daemons.iter().filter(|(_, it)| it.host == host).map(|(name, _)| name.clone()).collect()
    }
}

fn outer(child: &Child) -> i32 {
    i32::try_from(child.id()).expect("pids are small")
}

/// Signals a process, if it still exists.
fn signal(pid: i32, signal: Signal) {
    if let Some(pid) = Pid::from_raw(pid) {
        let _ = kill_process(pid, signal);
    }
}

/// Assigns each daemon its name, host and arguments. With `certs`, also issues its certificate.
fn placed(hosts: &[&[&str]], dir: &Path, certs: Option<&Certs>) -> BTreeMap<String, Placed> {
    let roles = (1u8..).zip(hosts).flat_map(|(host, roles)| roles.iter().map(move |role| (host, *role)));
    let (mut counts, mut who) = (BTreeMap::<&str, u32>::new(), Vec::new());
    for (host, role) in roles {
        let count = counts.entry(role).or_default();
        *count += 1;
        who.push((format!("{role}-{count}"), role, host));
    }
    let at = |role: &str, host| format!("{}:{}", address(host), if role == "master" { 7_400 } else { 7_500 });
    let masters: Vec<_> = who.iter().filter(|it| it.1 == "master").map(|it| at(it.1, it.2)).collect();
    let masters = masters.join(",");
    let arguments = |name: &str, role: &str, host| {
        let data_dir = dir.join(name).display().to_string();
        let listen = at(role, host);
        let settings = [("--name", name), ("--listen", &listen), ("--masters", &masters), ("--data-dir", &data_dir)];
        let settings = settings.into_iter().chain([("--http-listen", "")]);
        let security = match certs {
            Some(certs) => {
                certs.issue(role, name, &["--host", &address(host)]);
                certs.flags("--tls-", name)
            }
            None => vec!["--insecure".to_owned(), "true".to_owned()],
        };

        let head = ["-o", "json", role].map(str::to_owned);
        let settings = settings.flat_map(|(flag, value)| [flag.to_owned(), value.to_owned()]);
        head.into_iter().chain(settings).chain(security).collect()
    };
    who.iter()
        .map(|(name, role, host)| {
            (name.clone(), Placed { host: *host, entered: None, arguments: arguments(name, role, *host) })
        })
        .collect()
}
