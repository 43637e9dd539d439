//! The folder from which a JVM runs. A submission fills it with links, and a slot unpacks its attachments into it.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The subfolder with Squall's compiled classes.
pub(crate) const HOST: &str = "host";
/// The subfolder with Storm's jars.
pub(crate) const STORM: &str = "storm";
/// The subfolder with the topology's jar, followed by its libraries.
pub(crate) const JARS: &str = "jars";
/// The subfolder with the files of Storm's `conf` folder.
pub(crate) const CONF: &str = "conf";
/// Each subfolder is one attachment, so that topologies share those that are equal.
pub(crate) const PARTS: [&str; 4] = [HOST, STORM, JARS, CONF];
/// `STORM_CONF_DIR` can name a folder with much more than settings.
const MAX_CONF_BYTES: u64 = 64 << 20;
const MAX_CONF_ENTRIES: usize = 10_000;

/// The folder's absolute path.
pub(crate) struct Folder(pub PathBuf);

/// Returns a command for a program of the JDK, from `JAVA_HOME` or else the `PATH`.
pub(crate) fn jdk(program: &str) -> Command {
    match std::env::var_os("JAVA_HOME").filter(|home| !home.is_empty()) {
        Some(home) => Command::new(Path::new(&home).join("bin").join(program)),
        None => Command::new(program),
    }
}

/// Returns the entries of a folder, sorted by name.
pub(crate) fn entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}

impl Folder {
    /// Creates a subfolder with links to `jars`. Their names keep the order.
    pub fn link(&self, part: &str, jars: &[PathBuf]) -> io::Result<()> {
        let folder = self.0.join(part);
        fs::create_dir(&folder)?;

        for (index, jar) in jars.iter().enumerate() {
            // A colon would split the class path.
            let name = jar.file_name().unwrap_or_default().to_string_lossy().replace(':', "_");
            std::os::unix::fs::symlink(jar.canonicalize()?, folder.join(format!("{index:04}-{name}")))?;
        }
        Ok(())
    }

    /// Creates a subfolder with links to the files in `conf`, if that exists. Returns a warning for each that it omits.
    pub fn link_conf(&self, conf: &Path) -> io::Result<Vec<String>> {
        fs::create_dir(self.0.join(CONF))?;
        let mut unvisited = VecDeque::from(entries(conf).unwrap_or_default());
        let mut warnings = Vec::new();
        let mut bytes = 0;

        for _ in 0..MAX_CONF_ENTRIES {
            let Some(path) = unvisited.pop_front() else { return Ok(warnings) };
            let link = self.0.join(CONF).join(path.strip_prefix(conf).map_err(io::Error::other)?);
            if let Ok(children) = entries(&path) {
                fs::create_dir(link)?;
                unvisited.extend(children);
                continue;
            }

            // Opening a pipe would block.
            if !path.is_file() || File::open(&path).is_err() {
                warnings.push(format!("{} is not on the workers' class path: it cannot be read", path.display()));
                continue;
            }

            let size = path.metadata()?.len();
            if bytes + size > MAX_CONF_BYTES {
                warnings.push(format!("{} is not on the workers' class path: the limit is 64 MiB", path.display()));
                continue;
            }
            bytes += size;
            std::os::unix::fs::symlink(path.canonicalize()?, link)?;
        }

        let folder = conf.display();
        warnings.push(format!("only {MAX_CONF_ENTRIES} entries of {folder} are on the workers' class path"));
        Ok(warnings)
    }

    /// Returns the topology's own jar.
    pub fn jar(&self) -> io::Result<PathBuf> {
        entries(&self.0.join(JARS))?.into_iter().next().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Returns a `java` command. As in Storm, the class path has its libraries, `before`, the topology's jars and `after`.
    pub fn java(&self, before: &[PathBuf], after: &[PathBuf]) -> io::Result<Command> {
        let storm = entries(&self.0.join(STORM))?;
        let jars = entries(&self.0.join(JARS))?;

        let mut paths = OsString::from(self.0.join(HOST));
        for path in [&storm, before, &jars, after].into_iter().flatten() {
            paths.push(":");
            paths.push(path);
        }

        let mut java = jdk("java");
        java.arg("-cp").arg(paths);
        java.arg("-Dlog4j.configurationFile=squall/storm/log4j2.xml");
        Ok(java)
    }

    /// Archives a subfolder unless that is done, and returns the archive.
    pub fn pack(&self, part: &str) -> io::Result<PathBuf> {
        let path = self.0.join(part).with_extension("tar");
        if path.exists() {
            return Ok(path);
        }

        let mut archive = tar::Builder::new(BufWriter::new(File::create(&path)?));
        archive.mode(tar::HeaderMode::Deterministic);
        let mut unvisited = vec![self.0.join(part)];
        while let Some(entry) = unvisited.pop() {
            if entry.is_dir() {
                unvisited.extend(entries(&entry)?);
            } else {
                archive.append_path_with_name(&entry, entry.strip_prefix(&self.0).map_err(io::Error::other)?)?;
            }
        }

        archive.into_inner()?.flush()?;
        Ok(path)
    }

    pub fn unpack(&self, archive: &Path) -> io::Result<()> {
        tar::Archive::new(File::open(archive)?).unpack(&self.0)
    }
}
