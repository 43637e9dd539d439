//! Runs a submitted topology in this process, or ships it to a cluster's slots.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;
use squall::{Config, TopologyBuilder};
use squall_types::topology::settings::STORM_JAR;

use crate::error::StormError;
use crate::folder::{Folder, PARTS};
use crate::graph::Graph;
use crate::jar::Jar;
use crate::jvm::Jvm;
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

    /// Starts a JVM, and returns the topology that uses it. `on_crash` is called if the JVM ends first.
    ///
    /// # Errors
    /// Fails if Java cannot be started.
    pub fn start(
        &self,
        jar: &Jar,
        on_crash: impl FnOnce(StormError) + Send + 'static,
    ) -> Result<TopologyBuilder, StormError> {
        start(&self.graph, &jar.folder, &self.file, FIRST_PORT, on_crash)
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
    // Storm's usual JVM options write their logs here.
    fs::create_dir_all("artifacts")?;

    let graph = serde_json::from_slice(&fs::read(attachment(GRAPH)?)?).map_err(io::Error::from)?;
    let slot = folder.0.parent().and_then(|slot| slot.file_name()?.to_str()?.parse().ok());
    start(&graph, &folder, &folder.0.join(JOB), FIRST_PORT + slot.unwrap_or(0), |error| exit(&error))
}

#[expect(clippy::exit, reason = "every task of the slot has lost its component")]
fn exit(error: &StormError) -> ! {
    let _ = writeln!(io::stderr(), "error[{}]: {error}", error.code());
    std::process::exit(1)
}

fn start(
    graph: &Graph,
    folder: &Folder,
    job: &Path,
    port: u32,
    on_crash: impl FnOnce(StormError) + Send + 'static,
) -> Result<TopologyBuilder, StormError> {
    let settings = &graph.jvm;
    let port = port.to_string();
    let heap = settings.heap_mib.to_string();
    let variables = [("%HEAP-MEM%", &heap), ("%ID%", &port), ("%WORKER-PORT%", &port), ("%WORKER-ID%", &port)];
    let expand = |option: &String| variables.iter().fold(option.clone(), |it, (name, value)| it.replace(name, value));

    let mut java = folder.java(&settings.class_path)?;
    java.args([&format!("-Xmx{heap}m"), "-XX:+IgnoreUnrecognizedVMOptions"]).args(settings.options.iter().map(expand));
    java.arg("squall.storm.Host").arg(job).arg(folder.jar()?).arg(&port);

    // A slot starts with an empty environment, in which Java would write all text as ASCII.
    let defaults = [("LANG", "C.UTF-8"), ("PATH", "/usr/local/bin:/usr/bin:/bin")];
    java.envs(defaults.into_iter().filter(|(name, _)| std::env::var_os(name).is_none())).envs(&settings.environment);

    let timeout = Duration::from_secs(settings.timeout_seconds.max(MIN_TIMEOUT_SECONDS).into());
    Ok(topology::build(graph, Some(&Jvm::start(java, timeout, on_crash)?)))
}
