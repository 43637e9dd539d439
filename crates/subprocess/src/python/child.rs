//! Starts Python processes, and exchanges messages with them.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use squall::{Code, Column, Logger, Str, Value, duration};

use super::interpreter::{self, InterpreterError};
use super::marshal::{self, Writer};
use crate::process::Process;

/// A Python process crashed or hung, and was replaced.
pub(super) const RESTARTED: Code = Code::new(9030);
pub(super) const RESTARTED_ADVICE: &str =
    "see the log for the process's output; raise `timeout` or the slot's memory if needed";

/// The program of every child. It is part of the binary, so the two sides always have the same version.
const HOST: &str = include_str!("../../python/host.py");
/// The modules that [`HOST`] needs, each after those that it imports. Scripts may import `squall`.
const MODULES: [(&str, &str); 7] = [
    ("squall", include_str!("../../python/squall/__init__.py")),
    ("_squall_values", include_str!("../../python/_squall_values.py")),
    ("_squall_sites", include_str!("../../python/_squall_sites.py")),
    ("_squall_errors", include_str!("../../python/_squall_errors.py")),
    ("_squall_async", include_str!("../../python/_squall_async.py")),
    ("_squall_columns", include_str!("../../python/_squall_columns.py")),
    ("_squall_state", include_str!("../../python/_squall_state.py")),
];
/// Loads the modules and the host from environment variables, which keeps the command line short.
///
/// It removes the current folder from the module path, so that a file such as `socket.py` in it cannot break the host.
const BOOTSTRAP: &str = "import os, sys; sys.path[:] = filter(None, sys.path); \
                         code = lambda name: compile(os.environ.pop('SQUALL_PYTHON_' + name), '<squall>', 'exec'); \
                         run = lambda name: exec(code(name), vars(sys.modules.setdefault(name, type(sys)(name)))); \
                         list(map(run, os.environ.pop('SQUALL_PYTHON_MODULES').split())); exec(code('HOST'))";
/// The least time that a script gets to import its packages and load its models.
const START_TIMEOUT: Duration = Duration::from_secs(300);
/// The size limit of a message.
const MAX_MESSAGE_BYTES: usize = 256 << 20;

/// The reason why a child did not do its work.
#[derive(Debug, thiserror::Error)]
pub(super) enum ChildError {
    #[error(transparent)]
    Interpreter(#[from] InterpreterError),
    #[error(
        "cannot run {}: {error}; install Python 3.9 or later, or set SQUALL_PYTHON to an interpreter. A worker passes on \
         only the variables in `slots.environment`, such as PATH",
        python.display()
    )]
    Spawn { python: OsString, error: io::Error },
    /// The child has reported an error that another process would repeat.
    #[error("{0}")]
    Script(String),
    /// The process has crashed or broken the protocol.
    #[error("the Python process {0}")]
    Lost(String),
    /// The process was killed after this timeout.
    #[error("the Python process did not answer within {}", duration::format(*.0))]
    Hung(Duration),
}

impl ChildError {
    /// Returns `true` if the process has crashed or hung, so that another may succeed.
    pub fn is_lost(&self) -> bool {
        matches!(self, Self::Lost(_) | Self::Hung(_))
    }
}

/// The description of a component that its children receive first.
#[derive(Clone, Debug)]
pub(super) struct Spec {
    pub script: PathBuf,
    pub files: Vec<String>,
    pub function: String,
    /// `rows`, `columns` or `source`.
    pub mode: &'static str,
    pub input: Vec<Column>,
    pub output: Vec<Column>,
    /// Whether the function takes the input's values as arguments, and returns the one output value.
    pub is_sql: bool,
    pub is_keyed: bool,
    pub allows_classes: bool,
    pub timeout: Duration,
    pub retry_for: Duration,
    pub concurrency: usize,
    /// The most rows in a request.
    pub batch_size: usize,
}

/// Starts the children of one component.
pub(super) struct Launcher {
    spec: Arc<Spec>,
    script: PathBuf,
    /// The script's contents. They are read once, so that all children run one version even if the file changes.
    source: Vec<u8>,
    python: OsString,
    log: Logger,
}

impl Launcher {
    /// Finds the interpreter, which can include installing packages.
    pub fn new(component: &str, spec: Arc<Spec>, log: Logger) -> Result<Self, ChildError> {
        let script = interpreter::stage(component, &spec.script, &spec.files)?;
        let source =
            std::fs::read(&script).map_err(|error| InterpreterError::Unreadable { path: script.clone(), error })?;
        Ok(Self { python: interpreter::find(&script, &source)?, script, source, spec, log })
    }

    /// Starts a child, and waits until it has loaded the script.
    pub fn start(&self) -> Result<Child, ChildError> {
        let cannot_run = |error| ChildError::Spawn { python: self.python.clone(), error };
        let (socket, theirs) = UnixStream::pair().map_err(cannot_run)?;
        let mut command = Command::new(&self.python);
        command.args(["-u", "-c", BOOTSTRAP]).arg(&self.script).arg(&self.spec.function);
        command.env("SQUALL_PYTHON_HOST", HOST).env("SQUALL_PYTHON_MODULES", MODULES.map(|(name, _)| name).join(" "));
        command.envs(MODULES.map(|(name, source)| (format!("SQUALL_PYTHON_{name}"), source)));
        command.env("PYTHONUTF8", "1").stdin(OwnedFd::from(theirs));
        // Squall runs a process for each core, and sets must have the same order in each.
        for (name, default) in [("OMP_NUM_THREADS", "1"), ("PYTHONHASHSEED", "0")] {
            command.env(name, std::env::var_os(name).unwrap_or_else(|| default.into()));
        }
        let process = Process::start(command, None, self.log.clone()).map_err(cannot_run)?;
        let mut child = Child { socket, process, buffer: Vec::new(), calls_at_once: 1 };
        child.set_timeout(Some(self.spec.timeout.max(START_TIMEOUT)));
        let reply = child.call(&greeting(&self.spec, &self.script, &self.source))?;
        if reply.first() == Some(&Value::Bool(true)) {
            child.calls_at_once = self.spec.concurrency;
        }
        child.set_timeout(Some(self.spec.timeout));
        Ok(child)
    }
}

fn greeting(spec: &Spec, script: &Path, source: &[u8]) -> Vec<u8> {
    let columns = |columns: &[Column]| {
        let pair = |it: &Column| {
            // Python exchanges nested values as JSON.
            let data_type = if it.data_type.shape().is_some() { it.data_type.base() } else { it.data_type };
            Value::List([it.name.as_str().into(), data_type.to_string().as_str().into()].into())
        };
        Value::List(columns.iter().map(pair).collect())
    };
    let entries = [
        ("script", Value::Bytes(script.as_os_str().as_encoded_bytes().into())),
        ("source", Value::Bytes(source.into())),
        ("function", spec.function.as_str().into()),
        ("mode", spec.mode.into()),
        ("input", columns(&spec.input)),
        ("output", columns(&spec.output)),
        ("sql", Value::Bool(spec.is_sql)),
        ("keyed", Value::Bool(spec.is_keyed)),
        ("classes", Value::Bool(spec.allows_classes)),
        ("timeout", Value::Float(spec.timeout.as_secs_f64())),
        ("concurrency", Value::Int(i64::try_from(spec.concurrency).unwrap_or(1))),
    ];
    let mut writer = Writer::default();
    writer.value(&Value::Map(Arc::new(BTreeMap::from(entries.map(|(key, value)| (Str::from(key), value))))));
    writer.bytes
}

/// A Python process that has loaded its script.
pub(super) struct Child {
    /// This is closed before the process is dropped, which lets an idle child exit by itself.
    socket: UnixStream,
    process: Process,
    buffer: Vec<u8>,
    /// The number of rows for which the process can call the function at once.
    pub calls_at_once: usize,
}

impl Child {
    /// Limits the time that sending or receiving may take without progress.
    pub fn set_timeout(&self, timeout: Option<Duration>) {
        // These fail only for a zero timeout, which the options refuse.
        let _ = self.socket.set_read_timeout(timeout).and(self.socket.set_write_timeout(timeout));
    }

    /// Returns a function that makes a blocked [`receive`](Self::receive) fail.
    pub fn interrupter(&self) -> io::Result<impl Fn() + Send + use<>> {
        let socket = self.socket.try_clone()?;
        Ok(move || drop(socket.shutdown(Shutdown::Both)))
    }

    /// Sends a message and returns the items of the reply.
    pub fn call(&mut self, message: &[u8]) -> Result<Arc<[Value]>, ChildError> {
        self.send(message)?;
        self.receive()
    }

    pub fn send(&mut self, message: &[u8]) -> Result<(), ChildError> {
        let length = u32::try_from(message.len()).map_err(io::Error::other);
        let sent = length.and_then(|it| self.socket.write_all(&it.to_le_bytes()));
        sent.and_then(|()| self.socket.write_all(message)).map_err(|error| self.lost(&error))
    }

    /// Returns the items of the next message. A message that is only a text reports an error.
    pub fn receive(&mut self) -> Result<Arc<[Value]>, ChildError> {
        self.read_message().map_err(|error| self.lost(&error))?;
        match marshal::read(&self.buffer) {
            Some(Value::List(items)) => Ok(items),
            Some(Value::Str(error)) => Err(ChildError::Script(error.into())),
            _ => Err(malformed()),
        }
    }

    fn read_message(&mut self) -> io::Result<()> {
        let mut length = [0; 4];
        self.socket.read_exact(&mut length)?;
        let length = u32::from_le_bytes(length) as usize;
        if length > MAX_MESSAGE_BYTES {
            return Err(ErrorKind::FileTooLarge.into());
        }
        self.buffer.resize(length, 0);
        self.socket.read_exact(&mut self.buffer)
    }

    fn lost(&mut self, error: &io::Error) -> ChildError {
        let cause = match (error.kind(), self.socket.read_timeout()) {
            (ErrorKind::WouldBlock | ErrorKind::TimedOut, Ok(Some(timeout))) => ChildError::Hung(timeout),
            (ErrorKind::FileTooLarge, _) => {
                ChildError::Lost(format!("returned more than {} MiB at once", MAX_MESSAGE_BYTES >> 20))
            }
            _ => return ChildError::Lost(format!("ended with {}", self.process.finish())),
        };
        self.process.kill();
        cause
    }
}

/// Returns the error for a message that breaks the protocol, as when the script writes to the host's socket.
pub(super) fn malformed() -> ChildError {
    ChildError::Lost("sent a malformed message".to_owned())
}
