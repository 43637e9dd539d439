//! A virtual host, with its own process and network namespaces.

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

/// The script of the host's init process. It reports readiness, reaps orphans, and exits when its parent does.
const INIT: &str = "ip link set lo up && echo up && cat; exit";

/// A set of process, mount and network namespaces. Its processes are killed when it is dropped or its owner exits.
#[derive(Debug)]
pub struct Machine {
    /// The `unshare` process. Its stdin stays open until this process exits.
    shell: Child,
    init: i32,
    on: bool,
}

impl Machine {
    /// Starts an empty machine with no network link.
    ///
    /// # Errors
    /// If virtual hosts are unavailable, with the reason.
    pub fn start() -> Result<Self, String> {
        Self::of(Command::new("unshare"))
    }

    /// Starts another machine with this one's mounts.
    ///
    /// # Errors
    /// If virtual hosts are unavailable, with the reason.
    pub fn beside(&self) -> Result<Self, String> {
        let mut command = Command::new("nsenter");
        command.arg("--target").arg(self.init.to_string()).args(["--mount", "--", "unshare"]);
        Self::of(command)
    }

    fn of(mut command: Command) -> Result<Self, String> {
        command.args(["--net", "--pid", "--mount", "--fork", "--kill-child", "--mount-proc", "sh", "-c", INIT]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut shell = command.spawn().map_err(|error| format!("`unshare` can't be run: {error}"))?;
        let mut line = String::new();
        let said = BufReader::new(shell.stdout.take().expect("it is piped")).read_line(&mut line);
        if said.is_err() || line.trim() != "up" {
            let _ = shell.kill();
            let why = shell.wait_with_output().map(|it| String::from_utf8_lossy(&it.stderr).into_owned());
            let needs = "hosts of their own take root, and the programs `unshare`, `nsenter`, `ip` and `tc`";
            return Err(format!("{needs}: {}", why.unwrap_or_default().trim()));
        }
        let children = std::fs::read_to_string(format!("/proc/{0}/task/{0}/children", shell.id())).unwrap_or_default();
        let init = children.trim().parse().map_err(|_| format!("`unshare` has no single child: {children:?}"))?;
        Ok(Self { shell, init, on: true })
    }

    /// Returns `true` if the machine has power.
    pub const fn is_on(&self) -> bool {
        self.on
    }

    /// Returns the pid of the init process, as seen from outside the machine.
    pub const fn init(&self) -> i32 {
        self.init
    }

    /// Returns a command prefix that enters only the machine's network namespace.
    pub fn on_network(&self) -> Command {
        let mut command = Command::new("nsenter");
        command.arg("--target").arg(self.init.to_string()).args(["--net", "--"]);
        command
    }

    /// Returns a command prefix that enters all of the machine's namespaces.
    pub fn inside(&self) -> Command {
        let mut command = Command::new("nsenter");
        command.arg("--target").arg(self.init.to_string()).args(["--net", "--pid", "--mount", "--"]);
        command
    }

    /// Translates a path in the machine's mount namespace to one that works from outside.
    pub fn path(&self, path: &Path) -> PathBuf {
        Path::new("/proc").join(self.init.to_string()).join("root").join(path.strip_prefix("/").unwrap_or(path))
    }

    /// Translates a pid inside the machine to the pid outside. Returns 0 if there is no such process.
    pub fn outer(&self, inner: i32) -> i32 {
        self.processes().into_iter().find(|pid| inner_of(*pid) == Some(inner)).unwrap_or(0)
    }

    /// Returns the pids of the machine's processes apart from init, as seen from outside.
    pub fn processes(&self) -> Vec<i32> {
        let namespace = |pid: &str| std::fs::read_link(Path::new("/proc").join(pid).join("ns/pid")).ok();
        let own = namespace(&self.init.to_string());
        let all = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        let names = all.filter_map(|it| it.file_name().into_string().ok());
        let of_here = names.filter(|it| it.starts_with(|c: char| c.is_ascii_digit()) && namespace(it) == own);
        of_here.filter_map(|it| it.parse().ok()).filter(|pid| *pid != self.init).collect()
    }

    /// Kills all of the machine's processes at once, like a power cut, and waits for the machine to exit.
    pub fn cut_power(&mut self) {
        if let Some(init) = Pid::from_raw(self.init).filter(|_| self.on) {
            // The process may have exited already.
            let _ = kill_process(init, Signal::KILL);
        }
        let _ = self.shell.wait();
        self.on = false;
    }
}

/// Returns a process's pid in its innermost namespace.
fn inner_of(pid: i32) -> Option<i32> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("NSpid:"))?;
    line.split_whitespace().next_back()?.parse().ok()
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.cut_power();
    }
}
