//! A virtual host, with its own process and network namespaces.

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

/// What the first process on it does: it says that it is there, collects the orphans that end, and ends itself with whoever started it.
const INIT: &str = "ip link set lo up && echo up && cat; exit";

/// Namespaces of processes, mounts and network. All that runs in it is gone, at once, when it is dropped or its owner ends.
#[derive(Debug)]
pub struct Machine {
    /// `unshare`; its stdin is held, and closes with this process.
    shell: Child,
    init: i32,
    on: bool,
}

impl Machine {
    /// An empty one, without a cable.
    ///
    /// # Errors
    /// Why there can be none here.
    pub fn start() -> Result<Self, String> {
        Self::of(Command::new("unshare"))
    }

    /// Another, with this one's mounts.
    ///
    /// # Errors
    /// Why there can be none here.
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

    /// Whether anything can run on it.
    pub const fn is_on(&self) -> bool {
        self.on
    }

    /// Its first process, as this machine knows it.
    pub const fn init(&self) -> i32 {
        self.init
    }

    /// The beginning of a command on its network alone.
    pub fn on_network(&self) -> Command {
        let mut command = Command::new("nsenter");
        command.arg("--target").arg(self.init.to_string()).args(["--net", "--"]);
        command
    }

    /// The beginning of a command that runs on it.
    pub fn inside(&self) -> Command {
        let mut command = Command::new("nsenter");
        command.arg("--target").arg(self.init.to_string()).args(["--net", "--pid", "--mount", "--"]);
        command
    }

    /// Where this machine finds what that one has at a path, with what is mounted there.
    pub fn path(&self, path: &Path) -> PathBuf {
        Path::new("/proc").join(self.init.to_string()).join("root").join(path.strip_prefix("/").unwrap_or(path))
    }

    /// A process by its number there, as this machine knows it; 0 if there is none.
    pub fn outer(&self, inner: i32) -> i32 {
        let namespace = |pid: &str| std::fs::read_link(Path::new("/proc").join(pid).join("ns/pid")).ok();
        let own = namespace(&self.init.to_string());
        let all = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        let names = all.filter_map(|it| it.file_name().into_string().ok());
        let of_here = names.filter(|it| it.starts_with(|c: char| c.is_ascii_digit()) && namespace(it) == own);
        of_here.filter(|it| inner_of(it) == Some(inner)).find_map(|it| it.parse().ok()).unwrap_or(0)
    }

    /// Ends all that runs on it in one moment, as a power cut does, and waits until it is gone.
    pub fn cut_power(&mut self) {
        if let Some(init) = Pid::from_raw(self.init).filter(|_| self.on) {
            // It may have gone before.
            let _ = kill_process(init, Signal::KILL);
        }
        let _ = self.shell.wait();
        self.on = false;
    }
}

/// The number of a process where it was started.
fn inner_of(pid: &str) -> Option<i32> {
    let status = std::fs::read_to_string(Path::new("/proc").join(pid).join("status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("NSpid:"))?;
    line.split_whitespace().next_back()?.parse().ok()
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.cut_power();
    }
}
