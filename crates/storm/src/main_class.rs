//! Runs a jar's main class, and answers its calls of Nimbus. `Submit.java` is the other end.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use squall_subprocess::Process;

use crate::error::StormError;
use crate::jar::Jar;
use crate::job::Job;
use crate::jvm;

/// A call of Nimbus. The main class waits for [`MainClass::answer`].
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Starts a topology.
    Submit(Box<Job>),
    /// Stops a topology.
    Kill {
        /// The topology's name.
        name: String,
        /// The time that tuples in flight get to finish.
        wait_seconds: Option<u32>,
    },
    /// Asks for the topologies.
    List,
    /// Reports the use of a feature that cannot work. It gets no answer.
    Refuse {
        /// The feature's name.
        feature: String,
        /// The alternative.
        next_step: String,
    },
}

/// A topology, as Nimbus lists it.
#[derive(Serialize)]
pub struct Summary {
    /// The name.
    pub name: String,
    /// The state in capitals, such as `ACTIVE`.
    pub status: String,
    /// The number of tasks.
    pub tasks: u32,
    /// The number of executors.
    pub executors: u32,
    /// The number of workers.
    pub workers: u32,
    /// The time since the submission.
    pub uptime_seconds: u64,
}

/// The state of a main class.
pub enum Progress {
    /// It runs its own code.
    Running,
    /// It waits for an answer.
    Asking(Request),
    /// It has exited successfully.
    Ended,
}

/// A JVM that runs a main class. Dropping it ends the JVM.
pub struct MainClass {
    socket: BufReader<UnixStream>,
    line: Vec<u8>,
    process: Process,
}

impl MainClass {
    /// A suitable pause between calls of [`poll`](Self::poll).
    pub const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(20);

    /// Starts `class` with `arguments`. Each of `settings` is a `KEY=VALUE` of Storm's `-c`.
    ///
    /// # Errors
    /// Fails if Java cannot be started.
    pub fn start(jar: &Jar, class: &str, arguments: &[String], settings: &[String]) -> Result<Self, StormError> {
        let options: Vec<_> = settings.iter().map(|it| utf8_percent_encode(it, NON_ALPHANUMERIC).to_string()).collect();

        let mut java = jar.folder.java(std::slice::from_ref(&jar.settings))?;
        java.args(["-XX:TieredStopAtLevel=1", &format!("-Dstorm.options={}", options.join(","))]);
        java.arg(format!("-Dstorm.jar={}", jar.folder.jar()?.display()));
        java.args(std::env::var("STORM_JAR_JVM_OPTS").unwrap_or_default().split_whitespace());
        java.arg("squall.storm.Submit").arg(&jar.folder.0).arg(class).args(arguments);

        let (process, socket) = jvm::spawn(java)?;
        socket.set_nonblocking(true)?;
        Ok(Self { socket: BufReader::new(socket), line: Vec::new(), process })
    }

    /// Returns the state without waiting for a request.
    ///
    /// # Errors
    /// Fails if the main class has failed.
    pub fn poll(&mut self) -> Result<Progress, StormError> {
        match self.socket.read_until(b'\n', &mut self.line) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(Progress::Running),
            Ok(_) if self.line.ends_with(b"\n") => serde_json::from_slice(&std::mem::take(&mut self.line))
                .map(Progress::Asking)
                .map_err(|error| StormError::Main(format!("its topology has an invalid setting: {error}"))),
            Ok(_) | Err(_) => {
                let ending = self.process.finish();
                if self.process.has_succeeded() { Ok(Progress::Ended) } else { Err(StormError::Main(ending)) }
            }
        }
    }

    /// Lets the main class continue. Only [`Request::List`] needs the `topologies`.
    ///
    /// # Errors
    /// Fails if the JVM has ended.
    pub fn answer(&mut self, topologies: &[Summary]) -> Result<(), StormError> {
        let line = format!("{}\n", serde_json::json!({ "topologies": topologies }));
        let socket = self.socket.get_mut();

        socket.set_nonblocking(false)?;
        socket.write_all(line.as_bytes()).map_err(|_| StormError::Main(self.process.finish()))?;
        Ok(socket.set_nonblocking(true)?)
    }
}
