//! Finds Storm's library, and compiles Squall's Java classes against it.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::error::StormError;
use crate::folder::{Folder, HOST, JARS, STORM, entries, jdk};

macro_rules! sources {
    ($($class:ident),*) => {
        &[$((concat!(stringify!($class), ".java"), include_str!(concat!("../java/", stringify!($class), ".java")))),*]
    };
}

const SOURCES: &[(&str, &str)] = sources![
    BoltTask,
    Codec,
    Constant,
    Copier,
    Emitter,
    Ending,
    Errors,
    FieldCopy,
    Graph,
    Handoff,
    Host,
    JavaCopy,
    Job,
    KafkaLag,
    Link,
    LocalSocket,
    Metrics,
    Outbox,
    Samples,
    Shape,
    SpoutTask,
    Submit,
    Task,
    Uncopyable,
    Unsupported,
    Worker
];

/// A topology's jar with everything that a JVM needs to run it, in a temporary folder.
pub struct Jar {
    pub(crate) folder: Folder,
    /// The folder of `storm.yaml`.
    pub(crate) settings: PathBuf,
    /// A warning for each file of that folder which the workers do not get.
    pub warnings: Vec<String>,
    _temporary: TempDir,
}

impl Jar {
    /// Prepares `jar` and its `libraries`, with the Storm that `STORM_HOME` or the `storm` command names.
    ///
    /// # Errors
    /// Fails if a file is not a jar, or the JDK or Storm is missing.
    pub fn open(jar: &Path, libraries: &[PathBuf]) -> Result<Self, StormError> {
        let jars = [&[jar.to_owned()], libraries].concat();
        for path in &jars {
            check_jar(path).map_err(|source| StormError::NotAJar { path: path.clone(), source })?;
        }
        let home = storm_home().ok_or_else(|| StormError::NoStorm("STORM_HOME is not set".to_owned()))?;

        // Serialized components can contain passwords.
        let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
        let temporary = tempfile::Builder::new().prefix("squall-jar-").permissions(private).tempdir()?;
        let folder = Folder(temporary.path().to_owned());
        folder.link(STORM, &storm_jars(&home)?)?;
        folder.link(JARS, &jars)?;
        compile(&folder.0)?;

        let settings = std::env::var_os("STORM_CONF_DIR").map_or_else(|| home.join("conf"), PathBuf::from);
        let warnings = folder.link_conf(&settings)?;
        Ok(Self { folder, settings, warnings, _temporary: temporary })
    }
}

/// Checks that a file ends like a ZIP archive. Java silently skips other files on its class path.
fn check_jar(path: &Path) -> io::Result<()> {
    /// The size of the last record, with the longest comment.
    const TAIL: u64 = 22 + 65_535;

    let metadata = path.metadata()?;
    if !metadata.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }

    let mut file = File::open(path)?;
    let mut tail = Vec::new();
    file.seek(SeekFrom::Start(metadata.len().saturating_sub(TAIL)))?;
    file.take(TAIL).read_to_end(&mut tail)?;

    let is_zip = tail.windows(4).any(|bytes| bytes == b"PK\x05\x06");
    if is_zip { Ok(()) } else { Err(io::Error::other("it is not a complete ZIP archive")) }
}

fn storm_home() -> Option<PathBuf> {
    if let Some(home) = std::env::var_os("STORM_HOME").filter(|home| !home.is_empty()) {
        return Some(home.into());
    }

    let path = std::env::var_os("PATH")?;
    let command = std::env::split_paths(&path).find_map(|folder| folder.join("storm").canonicalize().ok())?;
    command.ancestors().nth(2).map(Path::to_owned)
}

/// Returns the jars that Storm gives its workers.
fn storm_jars(home: &Path) -> Result<Vec<PathBuf>, StormError> {
    let is_named = |jar: &Path, name| jar.file_name().is_some_and(|it| it.to_string_lossy().starts_with(name));
    let jars_in = |name| {
        let mut paths = entries(&home.join(name)).unwrap_or_default();
        // With the server's classes, `LocalCluster` would start Storm itself.
        paths.retain(|path| path.extension().is_some_and(|it| it == "jar") && !is_named(path, "storm-server-"));
        paths
    };

    let mut folders = ["lib-worker", "lib"].into_iter().map(jars_in);
    let Some(jars) = folders.find(|jars| jars.iter().any(|jar| is_named(jar, "storm-client-"))) else {
        return Err(StormError::NoStorm(format!("{} has no storm-client jar in lib-worker or lib", home.display())));
    };
    Ok([jars, jars_in("extlib")].concat())
}

fn compile(folder: &Path) -> Result<(), StormError> {
    let mut javac = jdk("javac");
    javac.args(["-J-XX:TieredStopAtLevel=1", "-J-XX:+UseSerialGC", "-proc:none", "-nowarn", "--release", "17"]);
    javac.arg("-d").arg(folder.join(HOST)).arg("-cp").arg(folder.join(STORM).join("*"));
    for (name, text) in SOURCES {
        fs::write(folder.join(name), text)?;
        javac.arg(folder.join(name));
    }

    let output = javac.output();
    let output =
        output.map_err(|error| StormError::NoJdk(format!("cannot run {}: {error}", javac.get_program().display())))?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(match errors.lines().find_map(|line| line.split_once(".java:")?.1.split_once(' ')) {
            Some((_, error)) => StormError::NoStorm(format!("this one is too old or incomplete (javac {error})")),
            None => StormError::NoJdk(errors.trim().replace('\n', "; ")),
        });
    }

    Ok(fs::write(folder.join(HOST).join("squall/storm/log4j2.xml"), include_str!("../java/log4j2.xml"))?)
}
