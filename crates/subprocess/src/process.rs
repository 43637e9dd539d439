//! A child process whose output goes to the log, and which ends when it is dropped.

use std::io::{self, BufRead as _, BufReader, PipeReader, PipeWriter, Read as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};
use squall::Logger;

/// Longer lines of output are split.
const MAX_LINE_BYTES: u64 = 16 << 10;
/// The time that a process gets to exit by itself, and its last output to reach the log.
const GRACE: Duration = Duration::from_secs(1);

/// Kills its process group once its input closes, which happens when Squall dies.
const GUARD: &str = "read line; kill -9 0";

/// A running child and the thread that logs its output.
pub struct Process {
    child: Child,
    /// A shell that runs [`GUARD`] in the child's group. A child that hangs would not notice that Squall has died.
    guard: Option<Child>,
    /// Receives the last line of output once the output has ended.
    last_line: Receiver<String>,
    /// Set once the child is reaped. Its ID may then belong to another process.
    ending: Option<String>,
    status: Option<ExitStatus>,
}

impl Process {
    /// Like [`spawn`](Self::spawn), with a task's log.
    pub(crate) fn start(command: Command, stdout: Option<PipeWriter>, log: Logger) -> io::Result<Self> {
        Self::spawn(command, stdout.map(Stdio::from), move |line| log.info(line))
    }

    /// Starts `command`. Each line of its stderr goes to `log`, and so does its stdout unless `stdout` is given.
    ///
    /// The child leads a process group, so a terminal's Ctrl-C does not reach it while the topology drains, and its own
    /// children end with it.
    ///
    /// # Errors
    /// Fails if the program cannot be started.
    pub fn spawn(mut command: Command, stdout: Option<Stdio>, log: impl Fn(&str) + Send + 'static) -> io::Result<Self> {
        crate::home::provide(&mut command);
        let (output, writer) = io::pipe()?;
        command.stdout(stdout.map_or_else(|| writer.try_clone().map(Stdio::from), Ok)?).stderr(writer).process_group(0);
        let child = command.spawn()?;
        // The command holds the child's ends of the pipes, which would keep them open.
        drop(command);
        let mut guard = Command::new("/bin/sh");
        guard.args(["-c", GUARD]).process_group(Pid::from_child(&child).as_raw_nonzero().get());
        // Without a shell, the child still ends when it next reads its input.
        let guard = guard.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().ok();
        let (send_line, last_line) = mpsc::sync_channel(1);
        let process = Self { child, guard, last_line, ending: None, status: None };
        let forward = move || drop(send_line.send(log_lines(output, &log)));
        std::thread::Builder::new().name("squall-child".to_owned()).spawn(forward)?;
        Ok(process)
    }

    /// Waits briefly for the child to exit, and then kills its group. Returns its exit status and last line of output.
    pub fn finish(&mut self) -> String {
        if let Some(ending) = &self.ending {
            return ending.clone();
        }
        let (pid, deadline) = (Pid::from_child(&self.child), Instant::now() + GRACE);
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        while matches!(waitid(WaitId::Pid(pid), options), Ok(None)) && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(2));
        }
        self.kill();
        if let Some(guard) = &mut self.guard {
            let _ = guard.wait();
        }
        let status = self.child.wait();
        self.status = status.as_ref().ok().copied();
        let mut ending = status.map_or_else(|error| error.to_string(), |status| status.to_string());
        if let Some(line) = self.last_line.recv_timeout(GRACE).ok().filter(|line| !line.is_empty()) {
            ending += &format!("; its last output was: {line}");
        }
        self.ending.insert(ending).clone()
    }

    /// Returns the exit status that [`finish`](Self::finish) has found.
    pub fn status(&self) -> Option<ExitStatus> {
        self.status
    }

    /// Returns `true` if [`finish`](Self::finish) has found that the child exited with the code 0.
    pub fn has_succeeded(&self) -> bool {
        self.status.is_some_and(|status| status.success())
    }

    /// Kills the child's process group at once.
    pub fn kill(&self) {
        if self.ending.is_none() {
            let _ = kill_process_group(Pid::from_child(&self.child), Signal::KILL);
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.finish();
    }
}

/// Logs each line until the pipe is closed. Returns the last one.
fn log_lines(output: PipeReader, log: &impl Fn(&str)) -> String {
    let (mut output, mut bytes, mut last) = (BufReader::new(output), Vec::new(), String::new());
    while (&mut output).take(MAX_LINE_BYTES).read_until(b'\n', &mut bytes).is_ok_and(|read| read > 0) {
        let line = String::from_utf8_lossy(&bytes).trim_end().replace(char::is_control, " ");
        if !line.is_empty() {
            log(&line);
            last = line;
        }
        bytes.clear();
    }
    last
}
