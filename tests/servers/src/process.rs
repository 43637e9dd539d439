//! Runs, signals and stops the processes of a server.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::wait_for;

/// Waits for the end of its input, which comes when the test process dies, and then stops the server.
const WATCHDOG: &str = r#"read -r _; kill -s CONT "$1" $(cat "/proc/$1/task/$1/children"); kill "-$2" "$1""#;

/// A running server. Dropping it stops the server and waits for it to exit.
#[derive(Debug)]
pub(crate) struct Process {
    server: Child,
    /// Stops the server if the test is killed, in which case no destructor runs.
    watchdog: Child,
    stop: Signal,
    log: PathBuf,
}

impl Process {
    /// Starts a server that appends its output to `log`. The signal `stop` must end it and all its children.
    pub(crate) fn start(command: &mut Command, log: &Path, stop: Signal) -> Self {
        let file = File::options().create(true).append(true).open(log).expect("open the server's log");
        command.process_group(0).stdin(Stdio::null()).stdout(file.try_clone().expect("share the log")).stderr(file);
        let server = command.spawn().unwrap_or_else(|error| panic!("cannot start {command:?}: {error}"));
        let watchdog = Command::new("sh")
            .args(["-c", WATCHDOG, "watchdog", &server.id().to_string(), &stop.as_raw().to_string()])
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("start the watchdog");
        Self { server, watchdog, stop, log: log.to_owned() }
    }

    /// Waits until `request` succeeds. Panics with the server's log if the server exits first.
    pub(crate) fn wait_until_ready(&mut self, name: &str, mut request: impl FnMut() -> Result<(), String>) {
        wait_for(&format!("{name} to answer"), || {
            let log = || fs::read_to_string(&self.log).unwrap_or_default();
            if let Some(status) = self.server.try_wait().expect("check the server's status") {
                panic!("{name} exited during startup with {status}:\n{}", log());
            }
            request().map_err(|error| format!("{error}\n{}", log()))
        });
    }

    /// Sends a signal to the server and then to its children, which PostgreSQL puts in their own process groups.
    pub(crate) fn signal_all(&self, signal: Signal) {
        let server = Pid::from_child(&self.server);
        // A process may exit at any time, so a failure to signal it is not an error.
        let _ = kill_process(server, signal);
        for child in children(server) {
            let _ = kill_process(child, signal);
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.watchdog.kill();
        let _ = self.watchdog.wait();
        if matches!(self.server.try_wait(), Ok(None)) {
            // The stop signal comes first, so that a frozen server does no more work when it resumes.
            self.signal_all(self.stop);
            self.signal_all(Signal::CONT);
            let _ = self.server.wait();
        }
    }
}

fn children(parent: Pid) -> Vec<Pid> {
    let child = |entry: fs::DirEntry| {
        let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        let stat = fs::read_to_string(entry.path().join("stat")).ok()?;
        // The command name, in parentheses, is followed by the state and the parent's id.
        let parent_id: i32 = stat.rsplit_once(')')?.1.split_whitespace().nth(1)?.parse().ok()?;
        (parent_id == parent.as_raw_nonzero().get()).then_some(pid)
    };
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(child).collect()
}

/// Runs a command to its end and returns its standard output, or a message with all its output if it fails.
pub(crate) fn run(command: &mut Command, input: &[u8]) -> Result<String, String> {
    let program = command.get_program().display().to_string();
    let failed = |error: std::io::Error| format!("cannot run {program}: {error}");
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().map_err(failed)?;
    let mut stdin = child.stdin.take().expect("the input is piped");
    let output = std::thread::scope(|scope| {
        // If the program exits before it reads everything, its status reports the failure.
        scope.spawn(move || stdin.write_all(input));
        child.wait_with_output()
    })
    .map_err(failed)?;
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        return Ok(stdout);
    }
    Err(format!("{program} failed with {}:\n{}{stdout}", output.status, String::from_utf8_lossy(&output.stderr)))
}
