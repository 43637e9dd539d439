//! Starts the processes of a shell component, and exchanges messages with them.

use std::io::{self, BufReader, PipeReader, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender, TrySendError};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::Value as Json;
use squall::{Logger, SpoutWaker};
use tempfile::TempDir;

use super::commands::CommandQueue;
use super::component::Component;
use super::handshake::{self, Place};
use super::protocol::{self, Message, Outbox};
use crate::folders::{extract, is_archive};
use crate::process::Process;

/// The messages that are read ahead. A child that sends more has to wait.
const READ_AHEAD: usize = 16;
/// The writes that can wait for a child. It exceeds the number of tuples that a spout can have in flight by default.
const WRITE_AHEAD: usize = 1 << 17;
/// A shipped file up to this size is copied, so that a script that resolves its own path finds the others beside it.
const COPIED_BYTES: u64 = 1 << 20;
/// The least time that a child gets to start.
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(120);
/// The most characters of a child's error that are kept.
const MAX_ERROR: usize = 4_000;

/// The reason why a child does no more work.
#[derive(Debug, thiserror::Error)]
pub(super) enum ChildError {
    #[error(
        "cannot run {program}: {error}; install it, or correct `command`. A worker passes on only the variables in \
         `slots.environment`, such as PATH"
    )]
    Spawn { program: String, error: io::Error },
    /// The process has crashed, hung or broken the protocol.
    #[error("the process {0}")]
    Lost(String),
}

/// Starts the children of one task.
pub(super) struct Launcher {
    command: Vec<PathBuf>,
    /// Holds the children's pid files, and the shipped files.
    folder: TempDir,
    /// Whether children run in `folder`.
    has_shipped_files: bool,
    is_pipelined: bool,
    handshake: Json,
    log: Logger,
    waker: Option<SpoutWaker>,
}

impl Launcher {
    /// Prepares the task's folder. `waker` is called for each message.
    pub fn new(component: &Component, place: Place<'_>, log: Logger, waker: Option<SpoutWaker>) -> io::Result<Self> {
        let mut paths = component.command.iter().map(Path::new).chain(component.files.iter().map(PathBuf::as_path));
        let has_shipped_files = paths.any(|path| attachment_name(path).is_some());
        // The worker cleans up a slot's working folder, even if the slot is killed.
        let parent = if has_shipped_files { std::env::current_dir()? } else { std::env::temp_dir() };
        let folder = tempfile::Builder::new().prefix("squall-shell-").tempdir_in(parent)?;
        let command = component.command.iter().map(|argument| unpack(Path::new(argument), folder.path()));
        let command = command.collect::<io::Result<_>>()?;
        for file in &component.files {
            unpack(file, folder.path())?;
        }
        let (mut handshake, pids) = (handshake::message(component, place), folder.path().join(".pids"));
        std::fs::create_dir(&pids)?;
        handshake["pidDir"] = pids.to_string_lossy().into();
        Ok(Self { command, folder, has_shipped_files, is_pipelined: component.is_pipelined, handshake, log, waker })
    }

    /// Starts a child and sends the handshake. It does not wait for the answer.
    pub fn start(&self) -> Result<Child, ChildError> {
        let program = self.command.first().map_or_default(|it| it.display().to_string());
        let mut child = self.spawn(&program).map_err(|error| ChildError::Spawn { program, error })?;
        let mut outbox = Outbox::default();
        outbox.json(&self.handshake);
        child.send(outbox)?;
        Ok(child)
    }

    fn spawn(&self, program: &str) -> io::Result<Child> {
        let ((stdin, mut input), (output, stdout)) = (io::pipe()?, io::pipe()?);
        let mut command = Command::new(program);
        command.args(self.command.iter().skip(1)).stdin(stdin);
        // pystorm has its own buffer for stdout, so a buffered `print` could end in the middle of a line.
        command.env("PYTHONUNBUFFERED", "1");
        if self.has_shipped_files {
            command.current_dir(self.folder.path());
        }
        let process = Process::start(command, Some(stdout), self.log.clone())?;
        // Both threads end when the child is dropped, which closes their channels and their pipes.
        let (writes, queued) = mpsc::sync_channel::<Vec<u8>>(WRITE_AHEAD);
        let write = move || drop(queued.iter().try_for_each(|bytes| input.write_all(&bytes)));
        std::thread::Builder::new().name("squall-shell-in".to_owned()).spawn(write)?;
        let (sender, messages) = mpsc::sync_channel(READ_AHEAD);
        let (log, waker) = (self.log.clone(), self.waker.clone());
        let commands = Arc::new(Mutex::new(CommandQueue::new(writes.clone())));
        let queue = Arc::downgrade(&commands);
        let read = move || forward(output, sender, &queue, &log, waker.as_ref());
        std::thread::Builder::new().name("squall-shell-out".to_owned()).spawn(read)?;
        Ok(Child { writes, commands, is_pipelined: self.is_pipelined, messages, process, last_error: None })
    }
}

fn attachment_name(path: &Path) -> Option<&str> {
    path.file_name()?.to_str().filter(|name| squall::attachment(name).as_deref() == Some(path))
}

/// Puts an attachment into `folder` under its name, and returns its path there. Other paths are returned unchanged.
///
/// An attachment that holds a folder is extracted instead.
fn unpack(path: &Path, folder: &Path) -> io::Result<PathBuf> {
    let Some(name) = attachment_name(path) else { return Ok(path.to_owned()) };
    if is_archive(path) {
        extract(path, folder)?;
        return Ok(path.to_owned());
    }

    let copy = folder.join(name);
    if copy.exists() {
        return Ok(copy);
    }
    if path.metadata()?.len() > COPIED_BYTES {
        std::os::unix::fs::symlink(path, &copy)?;
    } else {
        std::fs::copy(path, &copy)?;
        std::fs::set_permissions(&copy, std::fs::Permissions::from_mode(0o700))?;
    }
    Ok(copy)
}

/// Passes on a child's messages until its output ends, and writes its log messages to `log`.
fn forward(
    output: PipeReader,
    messages: SyncSender<io::Result<Message>>,
    commands: &Weak<Mutex<CommandQueue>>,
    log: &Logger,
    waker: Option<&SpoutWaker>,
) {
    let mut output = BufReader::new(output);
    let mut follows_error = false;
    while let Some(message) = protocol::read(&mut output).transpose() {
        match &message {
            Ok(Message::Log(level, text)) => write_log(log, *level, text),
            Ok(Message::Error(text)) => {
                write_log(log, 4, text);
                follows_error = true;
            }
            Ok(Message::Sync) => {
                // The session must learn that the child has survived its error.
                let may_absorb = !std::mem::take(&mut follows_error);
                if commands.upgrade().is_some_and(|commands| commands.lock().answered(may_absorb)) {
                    continue;
                }
            }
            _ => {}
        }
        if message.is_err() | messages.send(message).is_err() {
            break;
        }
        waker.iter().for_each(|waker| waker.wake());
    }
    drop(messages);
    waker.iter().for_each(|waker| waker.wake());
}

fn write_log(log: &Logger, level: i64, text: &str) {
    let write = match level {
        0 => Logger::trace,
        1 => Logger::debug,
        3 => Logger::warn,
        4 => Logger::error,
        _ => Logger::info,
    };
    text.lines().for_each(|line| write(log, &line.replace(char::is_control, " ")));
}

/// A running child.
pub(super) struct Child {
    /// This and `commands` are dropped before the process, which lets the child exit by itself at the end of its input.
    writes: SyncSender<Vec<u8>>,
    commands: Arc<Mutex<CommandQueue>>,
    is_pipelined: bool,
    messages: Receiver<io::Result<Message>>,
    process: Process,
    /// The last error that the child has reported, until the caller takes it.
    pub last_error: Option<String>,
}

impl Child {
    /// Queues messages without blocking.
    pub fn send(&mut self, outbox: Outbox) -> Result<(), ChildError> {
        match self.writes.try_send(outbox.0) {
            Err(TrySendError::Full(_)) => Err(self.kill("does not read its input".to_owned())),
            // If the child has ended, `receive` returns its last messages, and then the cause.
            Ok(()) | Err(TrySendError::Disconnected(_)) => Ok(()),
        }
    }

    /// Queues commands for a spout without blocking.
    pub fn command(&mut self, commands: Vec<Vec<u8>>) -> Result<(), ChildError> {
        if self.is_pipelined {
            // One write takes them all, because a checkpoint can ack more tuples than the queue of writes holds.
            return self.send(Outbox(commands.concat()));
        }
        let mut queue = self.commands.lock();
        commands.into_iter().for_each(|command| queue.push(command));
        Ok(())
    }

    /// Returns the number of commands that were answered since the last call, but whose `sync` is not passed on.
    pub fn take_absorbed(&self) -> usize {
        self.commands.lock().take_absorbed()
    }

    /// Returns the next message, or `None` if none arrives within `wait`.
    pub fn receive(&mut self, wait: Duration) -> Result<Option<Message>, ChildError> {
        match self.messages.recv_timeout(wait) {
            Ok(Ok(message)) => {
                if let Message::Error(text) = &message {
                    // A traceback ends with the exception.
                    let start = text.floor_char_boundary(text.len().saturating_sub(MAX_ERROR));
                    self.last_error = Some(text[start..].trim().to_owned());
                }
                Ok(Some(message))
            }
            Ok(Err(error)) => Err(self.kill(error.to_string())),
            Err(RecvTimeoutError::Timeout) => Ok(None),
            Err(RecvTimeoutError::Disconnected) => {
                let error = self.last_error.as_ref().and_then(|error| error.lines().last());
                let error = error.map_or_default(|line| format!("; its last error was: {line}"));
                Err(ChildError::Lost(format!("ended with {}{error}", self.process.finish())))
            }
        }
    }

    /// Kills the child because it has been silent for `timeout`.
    pub fn time_out(&mut self, timeout: Duration) -> ChildError {
        self.kill(format!("did not answer within {}", squall::duration::format(timeout)))
    }

    pub fn kill(&mut self, cause: String) -> ChildError {
        self.process.kill();
        ChildError::Lost(cause)
    }

    /// Returns `true` if the child has ended with the exit code 0.
    pub fn has_succeeded(&self) -> bool {
        self.process.has_succeeded()
    }
}
