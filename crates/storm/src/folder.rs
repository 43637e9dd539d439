//! The folder from which a JVM runs. A submission fills it with links, and a slot unpacks its attachments into it.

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
/// Each subfolder is one attachment, so that topologies share those that are equal.
pub(crate) const PARTS: [&str; 3] = [HOST, STORM, JARS];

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

    /// Returns the topology's own jar.
    pub fn jar(&self) -> io::Result<PathBuf> {
        entries(&self.0.join(JARS))?.into_iter().next().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Returns a `java` command. As in Storm, its libraries precede the topology's jar, which precedes `class_path`.
    pub fn java(&self, class_path: &[PathBuf]) -> io::Result<Command> {
        let mut paths = OsString::from(self.0.join(HOST));
        for path in [entries(&self.0.join(STORM))?, entries(&self.0.join(JARS))?].iter().flatten().chain(class_path) {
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
