//! Runs a submitted topology in this process, or ships it to a cluster's slots.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use squall::{Config, TopologyBuilder};
use squall_types::topology::settings::STORM_JAR;

use crate::error::StormError;
use crate::folder::{CONF, Folder, PARTS};
use crate::graph::Graph;
use crate::jar::Jar;
use crate::java::Java;
use crate::jvm::Jvm;
use crate::main_class::MainClass;
use crate::topology;

/// The attachment with the serialized components and their configuration.
const JOB: &str = "job.bin";
/// The attachment with the graph. It is not a setting, because the JVM's options can contain passwords.
const GRAPH: &str = "graph.json";
/// The port of Storm's first worker. Nothing listens on it, but topologies derive their own ports from it.
const FIRST_PORT: u32 = 6_700;
/// The JVM sends a heartbeat each second.
const MIN_TIMEOUT_SECONDS: u32 = 3;

/// A topology that a main class has submitted.
#[derive(Deserialize)]
pub struct Job {
    graph: Graph,
    file: PathBuf,
    /// The place at which the main class's JVM offers to run the topology.
    socket: Option<PathBuf>,
    /// Whether the spouts start paused.
    pub inactive: bool,
    /// The settings that have no effect.
    pub warnings: Vec<String>,
}

impl Job {
    /// Returns `topology.workers`.
    pub const fn workers(&self) -> u32 {
        self.graph.workers
    }

    /// Returns the topology for a description. It cannot run.
    pub fn outline(&self) -> TopologyBuilder {
        topology::build(&self.graph, None)
    }

    /// Returns the attachments that [`rebuild`] needs, by name. They exist until `jar` is dropped.
    ///
    /// # Errors
    /// Fails if they cannot be written.
    pub fn attachments(&self, jar: &Jar) -> Result<Vec<(String, PathBuf)>, StormError> {
        let graph = self.file.with_extension("json");
        fs::write(&graph, serde_json::json!(self.graph).to_string())?;

        let mut files = vec![(JOB.to_owned(), self.file.clone()), (GRAPH.to_owned(), graph)];
        for part in PARTS {
            files.push((format!("{part}.tar"), jar.folder.pack(part)?));
        }
        Ok(files)
    }

    /// Returns the topology for a local run. It uses the JVM of `main` if that has offered it, and otherwise starts one.
    /// `on_crash` is called if the JVM ends first.
    ///
    /// # Errors
    /// Fails if Java cannot be started.
    pub fn start(
        &self,
        jar: &Jar,
        main: Option<&MainClass>,
        on_crash: impl FnOnce(StormError) + Send + 'static,
    ) -> Result<TopologyBuilder, StormError> {
        let (java, socket) = match main.zip(self.socket.as_ref()) {
            Some((main, path)) => (main.java(), UnixStream::connect(path)?),
            None => spawn(&self.graph, &jar.folder, &self.file, FIRST_PORT)?,
        };
        connect(&self.graph, java, socket, on_crash)
    }
}

/// Starts the JVM of a slot, and returns its topology. Returns `None` if the slot does not run a Storm jar.
///
/// The process exits if the JVM does. Its tuples then fail to their spouts, and its worker starts it again.
pub fn rebuild(config: &Config) -> Option<Result<TopologyBuilder, String>> {
    STORM_JAR.is_set(config).then(|| start_in_slot().map_err(|error| format!("{}: {error}", error.code())))
}

fn start_in_slot() -> Result<TopologyBuilder, StormError> {
    let attachment =
        |name: &str| squall::attachment(name).ok_or_else(|| io::Error::other(format!("{name} is missing")));

    // The worker empties this folder before each start.
    let folder = Folder(std::env::current_dir()?);
    for part in PARTS {
        folder.unpack(&attachment(&format!("{part}.tar"))?)?;
    }
    fs::copy(attachment(JOB)?, JOB)?;

    let graph = serde_json::from_slice(&fs::read(attachment(GRAPH)?)?).map_err(io::Error::from)?;
    let slot = folder.0.parent().and_then(|slot| slot.file_name()?.to_str()?.parse().ok());
    let (java, socket) = spawn(&graph, &folder, &folder.0.join(JOB), FIRST_PORT + slot.unwrap_or(0))?;
    connect(&graph, java, socket, |error| exit(&error))
}

#[expect(clippy::exit, reason = "every task of the slot has lost its component")]
fn exit(error: &StormError) -> ! {
    let _ = writeln!(io::stderr(), "error[{}]: {error}", error.code());
    std::process::exit(1)
}

/// Starts a JVM for one topology.
fn spawn(graph: &Graph, folder: &Folder, job: &Path, port: u32) -> Result<(Arc<Java>, UnixStream), StormError> {
    let settings = &graph.jvm;
    let port = port.to_string();
    let heap = settings.heap_mib.to_string();
    let variables = [("%HEAP-MEM%", &heap), ("%ID%", &port), ("%WORKER-PORT%", &port), ("%WORKER-ID%", &port)];
    let expand = |option: &String| variables.iter().fold(option.clone(), |it, (name, value)| it.replace(name, value));

    // Storm's usual JVM options write their logs here.
    let artifacts = folder.0.join("artifacts");
    fs::create_dir_all(&artifacts)?;

    let mut java = folder.java(&[folder.0.join(CONF)], &settings.class_path)?;
    java.args([format!("-Dworker.port={port}"), format!("-Dworker.id={port}"), "-Dlogfile.name=worker.log".to_owned()]);
    for (name, path) in [("storm.home", &folder.0), ("storm.log.dir", &artifacts), ("workers.artifacts", &artifacts)] {
        java.arg(format!("-D{name}={}", path.display()));
    }
    java.args(settings.properties.iter().map(|(name, value)| format!("-D{name}={value}")));
    java.args([&format!("-Xmx{heap}m"), "-XX:+IgnoreUnrecognizedVMOptions"]).args(settings.options.iter().map(expand));
    java.arg("squall.storm.Host").arg(job).arg(folder.jar()?).arg(&port);

    // A slot starts with an empty environment, in which Java would write all text as ASCII.
    let defaults = [("LANG", "C.UTF-8"), ("PATH", "/usr/local/bin:/usr/bin:/bin")];
    java.envs(defaults.into_iter().filter(|(name, _)| std::env::var_os(name).is_none())).envs(&settings.environment);
    Java::spawn(java)
}

fn connect(
    graph: &Graph,
    java: Arc<Java>,
    socket: UnixStream,
    on_crash: impl FnOnce(StormError) + Send + 'static,
) -> Result<TopologyBuilder, StormError> {
    let timeout = Duration::from_secs(graph.jvm.timeout_seconds.max(MIN_TIMEOUT_SECONDS).into());
    Ok(topology::build(graph, Some(&Jvm::connect(java, socket, timeout, on_crash)?)))
}
