//! Spawns slot processes that outlive the daemon, detects their exit and kills their process groups.

use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};

use rustix::fs::OFlags;
use rustix::process::{Pid, Signal};
use squall_proto::slot;
use squall_types::cluster::TopologyName;
use tokio::process::{Child, Command};

use crate::user::SlotUser;

/// The folder that a slot creates for the caches of its child processes, if its user has no home.
const HOME: &str = "home";

/// A slot's operating system process.
#[derive(Debug)]
pub(super) enum Process {
    /// Started by this daemon.
    Child { child: Child, pid: u32 },
    /// Started by an earlier daemon.
    Adopted(Adopted),
}

/// The parameters for starting a slot process.
#[derive(Clone)]
pub(super) struct Start {
    pub program: PathBuf,
    pub folder: PathBuf,
    /// The topology to run.
    pub topology: TopologyName,
    /// The file that records which topology last ran in the slot.
    pub owner: PathBuf,
    /// The user to run as. `None` means the daemon's user.
    pub user: Option<SlotUser>,
    /// The complete environment, apart from the variable that names the slot's directory.
    pub environment: Vec<(String, String)>,
}

impl Process {
    /// Starts a process in its own process group and with a clean environment, so that it can outlive the daemon.
    pub(super) fn start(start: &Start) -> io::Result<Self> {
        let Start { program, folder, topology, owner, user, environment } = start;
        let work = folder.join(slot::WORK);
        match std::fs::remove_dir_all(&work) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        std::fs::create_dir_all(&work)?;
        crate::store::make_private(folder)?;
        claim_logs(folder, owner, topology)?;
        // The slot can write to this directory, so do not follow symlinks.
        let flags = OFlags::NOFOLLOW.bits().cast_signed();
        let log = |name: &str| -> io::Result<File> {
            let path = folder.join(name);
            let file = File::options().create(true).append(true).custom_flags(flags).open(&path)?;
            user.map_or(Ok(()), |user| user.chown(&path)).map(|()| file)
        };
        if let Some(user) = user {
            user.chown(&work)?;
            user.chown(folder)?;
        }
        let mut command = Command::new(program);
        command.env_clear().envs(environment.iter().cloned()).env(slot::VARIABLE, folder).current_dir(work);
        command.stdin(Stdio::null()).stdout(log(slot::STDOUT)?).stderr(log(slot::STDERR)?);
        if let Some(user) = user {
            // Setting the user also drops the daemon's supplementary groups.
            command.uid(user.uid).gid(user.gid);
        }
        let child = command.process_group(0).kill_on_drop(false).spawn();
        let child = child.map_err(|error| match error.kind() {
            // The kernel reports a missing loader as a missing program.
            io::ErrorKind::NotFound if program.exists() => io::Error::other(
                "the program's interpreter or dynamic loader is missing; was it built for another C library?",
            ),
            _ => error,
        })?;
        let pid = child.id().ok_or_else(|| io::Error::other("the process has already exited"))?;
        Ok(Self::Child { child, pid })
    }

    pub(super) fn pid(&self) -> u32 {
        match self {
            Self::Child { pid, .. } => *pid,
            Self::Adopted(adopted) => adopted.pid,
        }
    }

    /// Waits for the process to exit and describes its exit status. Cancel safe.
    pub(super) async fn ended(&mut self) -> String {
        match self {
            Self::Child { child, .. } => match child.wait().await {
                Ok(status) => describe_exit(status),
                Err(error) => format!("cannot wait for the process: {error}"),
            },
            Self::Adopted(adopted) => {
                adopted.ended().await;
                "exit status unknown, because an earlier daemon started the process".to_owned()
            }
        }
    }

    /// Kills the process group.
    pub(super) fn kill(&self) {
        kill_group(self.pid());
    }
}

/// Records the topology that owns the slot's logs, and deletes the logs, state files and caches of any other topology.
fn claim_logs(folder: &Path, owner: &Path, topology: &TopologyName) -> io::Result<()> {
    if std::fs::read_to_string(owner).is_ok_and(|name| name == topology.as_str()) {
        return Ok(());
    }
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name();
        if slot::LOGS.iter().any(|log| name.to_string_lossy().starts_with(log)) {
            std::fs::remove_file(entry.path())?;
        }
    }
    for path in [slot::STATE, HOME].map(|name| folder.join(name)) {
        match std::fs::remove_dir_all(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotADirectory => std::fs::remove_file(&path)?,
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    std::fs::write(owner, topology.as_str())
}

/// Kills a process group. Ignores errors, because the group may already have exited.
pub(super) fn kill_group(pid: u32) {
    if let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) {
        let _ = rustix::process::kill_process_group(pid, Signal::KILL);
    }
}

fn describe_exit(status: ExitStatus) -> String {
    use std::os::unix::process::ExitStatusExt as _;
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit code {code}"),
        (None, Some(signal)) => format!("killed by signal {signal}"),
        (None, None) => status.to_string(),
    }
}

/// A process that is not a child of this daemon.
#[derive(Debug)]
pub(super) struct Adopted {
    pid: u32,
    #[cfg(target_os = "linux")]
    handle: Option<tokio::io::unix::AsyncFd<std::os::fd::OwnedFd>>,
}

impl Adopted {
    /// Adopts a process. The caller must have just obtained `pid`, so that it has not been reused.
    pub(super) fn new(pid: u32) -> Self {
        Self {
            pid,
            #[cfg(target_os = "linux")]
            handle: handle(pid),
        }
    }

    #[cfg(target_os = "linux")]
    async fn ended(&self) {
        match &self.handle {
            // A pidfd becomes readable when the process exits.
            Some(handle) => drop(handle.readable().await),
            None => self.polled().await,
        }
    }

    #[cfg(not(target_os = "linux"))]
    async fn ended(&self) {
        self.polled().await;
    }

    /// Polls for the exit, on systems without pidfds.
    async fn polled(&self) {
        const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(100);
        while is_alive(self.pid) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

#[cfg(target_os = "linux")]
#[expect(deprecated, reason = "sound for an owned descriptor, and its replacement is `unsafe`")]
fn handle(pid: u32) -> Option<tokio::io::unix::AsyncFd<std::os::fd::OwnedFd>> {
    use rustix::process::{PidfdFlags, pidfd_open};
    let pid = Pid::from_raw(i32::try_from(pid).ok()?)?;
    let handle = pidfd_open(pid, PidfdFlags::empty()).ok()?;
    tokio::io::unix::AsyncFd::with_interest(handle, tokio::io::Interest::READABLE).ok()
}

fn is_alive(pid: u32) -> bool {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
    pid.is_some_and(|pid| rustix::process::test_kill_process(pid).is_ok())
}

/// Returns `true` if a process holds the directory's lock, which proves that it is alive even if it does not respond.
pub(super) fn is_locked(folder: &Path) -> bool {
    use rustix::fs::FlockOperation;
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
    let lock = File::options().write(true).custom_flags(flags).open(folder.join(slot::LOCK));
    let Ok(file) = lock else { return false };
    // Closing the file releases the lock again.
    rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive).is_err()
}

/// Returns the pid that the lock's holder wrote to the lock file.
pub(super) fn lock_holder(folder: &Path, user: Option<SlotUser>) -> Option<u32> {
    use std::io::Read as _;
    let mut text = String::new();
    crate::logs::open(&folder.join(slot::LOCK)).ok()?.take(32).read_to_string(&mut text).ok()?;
    // Check the owner, so that an unprivileged slot cannot make the daemon kill an arbitrary process.
    text.trim().parse().ok().filter(|pid| user.is_none_or(|user| user.owns_process(*pid)))
}

/// Returns the last lines of stderr after offset `from`.
pub(super) fn last_lines(folder: &Path, from: u64) -> String {
    use std::io::{Read as _, Seek as _, SeekFrom};
    const BYTES: u64 = 4 << 10;
    const LINES: usize = 10;
    let read = || -> io::Result<String> {
        let mut file = crate::logs::open(&folder.join(slot::STDERR))?;
        let length = file.metadata()?.len();
        // The log may have been rotated since.
        let from = if from > length { 0 } else { from };
        file.seek(SeekFrom::Start(from.max(length.saturating_sub(BYTES))))?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    };
    let text = read().unwrap_or_default();
    let lines: Vec<_> = text.lines().collect();
    lines[lines.len().saturating_sub(LINES)..].join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn script(dir: &Path, text: &str) -> Start {
        use std::os::unix::fs::PermissionsExt as _;
        let program = dir.join("program");
        std::fs::write(&program, format!("#!/bin/sh\n{text}\n")).unwrap();
        std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
        Start {
            program,
            folder: dir.to_owned(),
            topology: "t".parse().unwrap(),
            owner: dir.join("owner"),
            user: None,
            environment: vec![("KEPT".to_owned(), "1".to_owned())],
        }
    }

    #[tokio::test]
    async fn a_process_starts_in_a_clean_environment_and_reports_its_exit() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("work/left")).unwrap();
        let start = script(dir.path(), "pwd; ls; echo $HOME-$KEPT-$SQUALL_SLOT; echo bad >&2; exit 3");
        let mut process = Process::start(&start).unwrap();
        assert_eq!(process.ended().await, "exit code 3");
        let output = std::fs::read_to_string(dir.path().join(slot::STDOUT)).unwrap();
        let folder = dir.path().display();
        assert_eq!(output, format!("{folder}/work\n-1-{folder}\n"));
        assert_eq!(last_lines(dir.path(), 0), "bad");
        assert_eq!(last_lines(dir.path(), 4), "");
    }

    #[tokio::test]
    async fn logs_of_short_lived_processes_are_rotated() {
        let dir = tempfile::tempdir().unwrap();
        let start = script(dir.path(), "echo 0123456789; echo 0123456789 >&2");
        for _ in 0..20 {
            crate::logs::rotate_if_large(dir.path(), (30, 2));
            Process::start(&start).unwrap().ended().await;
        }
        let logs = std::fs::read_dir(dir.path()).unwrap().map(|it| it.unwrap());
        let logs = logs.filter(|it| it.file_name().to_string_lossy().contains(".log"));
        let mut lengths: Vec<_> = logs.map(|it| it.metadata().unwrap().len()).collect();
        lengths.sort_unstable();
        assert_eq!(lengths, [22, 22, 33, 33, 33, 33]);
    }

    #[test]
    fn logs_are_deleted_only_when_the_topology_changes() {
        let dir = tempfile::tempdir().unwrap();
        let topology = |name: &str| name.parse().unwrap();
        let write = |name: &str| std::fs::write(dir.path().join(name), "x").unwrap();
        for name in ["stdout.log", "stdout.log.1", "stderr.log.1.times", "lock"] {
            write(name);
        }
        claim_logs(dir.path(), &dir.path().join("owner"), &topology("a")).unwrap();
        let names = || {
            let mut names: Vec<_> = std::fs::read_dir(dir.path()).unwrap().map(|it| it.unwrap().file_name()).collect();
            names.sort();
            names
        };
        assert_eq!(names(), ["lock", "owner"]);
        write("stdout.log");
        std::fs::create_dir(dir.path().join(HOME)).unwrap();
        claim_logs(dir.path(), &dir.path().join("owner"), &topology("a")).unwrap();
        assert_eq!(names(), ["home", "lock", "owner", "stdout.log"]);
        claim_logs(dir.path(), &dir.path().join("owner"), &topology("b")).unwrap();
        assert_eq!(names(), ["lock", "owner"]);
    }

    #[tokio::test]
    async fn a_process_leads_its_own_group_and_is_killed_with_it() {
        let dir = tempfile::tempdir().unwrap();
        let mut process = Process::start(&script(dir.path(), "sleep 1000 & echo $!; wait")).unwrap();
        let out = dir.path().join(slot::STDOUT);
        let grandchild: u32 = loop {
            match std::fs::read_to_string(&out).unwrap_or_default().trim().parse() {
                Ok(pid) => break pid,
                Err(_) => tokio::task::yield_now().await,
            }
        };
        let group = |pid: u32| rustix::process::getpgid(Pid::from_raw(i32::try_from(pid).unwrap())).unwrap();
        assert_eq!(group(process.pid()).as_raw_nonzero().get().unsigned_abs(), process.pid());
        assert_eq!((group(grandchild), group(std::process::id()) == group(grandchild)), (group(process.pid()), false));
        let adopted = Adopted::new(grandchild);
        process.kill();
        assert_eq!(process.ended().await, "killed by signal 9");
        adopted.ended().await;
    }
}
