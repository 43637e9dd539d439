//! A Java process. In a local run, a main class and its topologies share one.

use std::io::{self, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};
use std::sync::Arc;

use parking_lot::Mutex;
use squall_subprocess::Process;

use crate::error::StormError;

/// Java's launcher prints the cause of a failure first, and then two general lines.
const FIRST_LINES: usize = 3;

/// A running JVM. Dropping it ends the process.
pub(crate) struct Java {
    process: Mutex<Process>,
    first_lines: Arc<Mutex<Vec<String>>>,
}

impl Java {
    /// Starts Java with a socket as its standard input. Its output becomes that of this process.
    pub fn spawn(mut java: Command) -> Result<(Arc<Self>, UnixStream), StormError> {
        let (socket, other_end) = UnixStream::pair()?;
        java.stdin(OwnedFd::from(other_end));

        let first_lines = Arc::new(Mutex::new(Vec::new()));
        let lines = Arc::clone(&first_lines);
        let log = move |line: &str| {
            let _ = io::stderr().write_all(format!("{line}\n").as_bytes());
            let mut lines = lines.lock();
            if lines.len() < FIRST_LINES {
                lines.push(line.to_owned());
            }
        };

        let program = java.get_program().to_owned();
        let process = Process::spawn(java, Some(Stdio::inherit()), log)
            .map_err(|error| StormError::NoJdk(format!("cannot run {}: {error}", program.display())))?;
        Ok((Arc::new(Self { process: process.into(), first_lines }), socket))
    }

    /// Ends the process unless it exits soon, and returns its exit status.
    pub fn finish(&self) -> String {
        let mut process = self.process.lock();
        let ending = process.finish();
        process.status().map_or(ending, |status| status.to_string())
    }

    /// Like [`finish`](Self::finish), with the output of a JVM that has not started.
    pub fn explain_start(&self) -> String {
        let status = self.finish();
        let lines = self.first_lines.lock();
        if lines.is_empty() { status } else { format!("{status}; its output began with: {}", lines.join("; ")) }
    }

    /// Ends the process unless it exits soon. Returns its exit status and last output as the error, unless it succeeded.
    pub fn result(&self) -> Result<(), String> {
        let mut process = self.process.lock();
        let ending = process.finish();
        if process.has_succeeded() { Ok(()) } else { Err(ending) }
    }
}
