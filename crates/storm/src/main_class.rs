//! Runs a jar's main class, and answers its calls of Nimbus. `Submit.java` is the other end.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};

use crate::error::StormError;
use crate::jar::Jar;
use crate::java::Java;
use crate::job::Job;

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

/// The end of a main class whose JVM may keep running.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Notice {
    End,
    Fail(String),
    LackClass(String),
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
    /// It has ended successfully. The tasks in its JVM can still ask.
    Ended,
}

/// A JVM that runs a main class. Dropping it ends the JVM.
pub struct MainClass {
    socket: BufReader<UnixStream>,
    line: Vec<u8>,
    java: Arc<Java>,
}

impl MainClass {
    /// A suitable pause between calls of [`poll`](Self::poll).
    pub const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(20);

    /// Starts `class` with `arguments`. Each of `settings` is a `KEY=VALUE` of Storm's `-c`. If `is_local`, the JVM
    /// offers to run the topologies too.
    ///
    /// # Errors
    /// Fails if Java cannot be started.
    pub fn start(
        jar: &Jar,
        class: &str,
        arguments: &[String],
        settings: &[String],
        is_local: bool,
    ) -> Result<Self, StormError> {
        let options: Vec<_> = settings.iter().map(|it| utf8_percent_encode(it, NON_ALPHANUMERIC).to_string()).collect();

        let mut java = jar.folder.java(&[], std::slice::from_ref(&jar.settings))?;
        if is_local {
            java.args(["-Dsquall.local=true", "-XX:MaxRAMPercentage=50"]);
        } else {
            java.arg("-XX:TieredStopAtLevel=1");
        }
        java.arg(format!("-Dstorm.options={}", options.join(",")));
        java.arg(format!("-Dstorm.jar={}", jar.folder.jar()?.display()));
        java.args(std::env::var("STORM_JAR_JVM_OPTS").unwrap_or_default().split_whitespace());
        java.arg("squall.storm.Submit").arg(&jar.folder.0).arg(class).args(arguments);

        let (java, socket) = Java::spawn(java)?;
        socket.set_nonblocking(true)?;
        Ok(Self { socket: BufReader::new(socket), line: Vec::new(), java })
    }

    pub(crate) fn java(&self) -> Arc<Java> {
        Arc::clone(&self.java)
    }

    /// Returns the state without waiting for a request.
    ///
    /// # Errors
    /// Fails if the main class has failed.
    pub fn poll(&mut self) -> Result<Progress, StormError> {
        match self.socket.read_until(b'\n', &mut self.line) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(Progress::Running),
            Ok(_) if self.line.ends_with(b"\n") => self.parse_line(),
            // The topologies in the JVM report its end first, because they know the cause.
            Ok(_) | Err(_) if Arc::strong_count(&self.java) > 1 => Ok(Progress::Running),
            Ok(_) | Err(_) => self.java.result().map(|()| Progress::Ended).map_err(StormError::Main),
        }
    }

    fn parse_line(&mut self) -> Result<Progress, StormError> {
        let line = std::mem::take(&mut self.line);
        match serde_json::from_slice(&line) {
            Ok(Notice::End) => self.answer(&[]).map(|()| Progress::Ended),
            Ok(Notice::Fail(cause)) => Err(StormError::Main(cause)),
            Ok(Notice::LackClass(cause)) => Err(StormError::MainLacksClass(cause)),
            Err(_) => serde_json::from_slice(&line)
                .map(Progress::Asking)
                .map_err(|error| StormError::Main(format!("its topology has an invalid setting: {error}"))),
        }
    }

    /// Lets the main class continue. Only [`Request::List`] needs the `topologies`.
    ///
    /// # Errors
    /// Fails if the socket cannot be used.
    pub fn answer(&mut self, topologies: &[Summary]) -> Result<(), StormError> {
        let line = format!("{}\n", serde_json::json!({ "topologies": topologies }));
        let socket = self.socket.get_mut();

        socket.set_nonblocking(false)?;
        // If the JVM has ended, the next poll reports that.
        let _ = socket.write_all(line.as_bytes());
        Ok(socket.set_nonblocking(true)?)
    }
}
