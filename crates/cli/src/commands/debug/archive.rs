//! Writes the debug bundle as a gzip-compressed tar archive.

use std::io::{self, Write};
use std::path::PathBuf;

use flate2::Compression;
use flate2::write::GzEncoder;

/// An archive whose files share one directory and modification time.
pub struct Archive<W: Write> {
    builder: tar::Builder<GzEncoder<W>>,
    folder: String,
    mtime: u64,
}

impl<W: Write> Archive<W> {
    /// Creates an empty archive. `mtime` is in seconds since the Unix epoch.
    pub fn new(out: W, folder: String, mtime: u64) -> Self {
        Self { builder: tar::Builder::new(GzEncoder::new(out, Compression::default())), folder, mtime }
    }

    /// Adds a file that only its owner can read. Keeps only the end of a name that is too long to extract.
    pub fn add(&mut self, name: &str, content: &[u8]) -> io::Result<()> {
        const NAME_MAX: usize = 255;
        let mut path = PathBuf::from(&self.folder);
        path.extend(name.split('/').map(|part| &part[part.ceil_char_boundary(part.len().saturating_sub(NAME_MAX))..]));
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::Regular);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(self.mtime);
        header.set_size(content.len() as u64);
        self.builder.append_data(&mut header, path, content)
    }

    /// Finishes the archive and returns the writer.
    pub fn end(self) -> io::Result<W> {
        self.builder.into_inner()?.finish()
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn tar_reads_what_is_written() {
        let long = format!("logs/{}/stderr.log", "x".repeat(120));
        let mut archive = Archive::new(Vec::new(), "bundle".to_owned(), 1_700_000_000);
        for (name, content) in [("a.json", "{}"), ("empty", ""), (long.as_str(), &*"y".repeat(512))] {
            archive.add(name, content.as_bytes()).unwrap();
        }
        let bytes = archive.end().unwrap();
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("b.tar.gz");
        std::fs::write(&path, bytes).unwrap();
        let listed = Command::new("tar").arg("tzf").arg(&path).stderr(Stdio::inherit()).output().unwrap();
        let listed = String::from_utf8(listed.stdout).unwrap();
        let names: Vec<_> = listed.lines().collect();
        assert_eq!(names[..2], ["bundle/a.json", "bundle/empty"]);
        assert!(names[2].ends_with("x/stderr.log") && names.len() == 3, "{names:?}");
        let read = Command::new("tar").args(["xzOf"]).arg(&path).arg("bundle/a.json").output().unwrap();
        assert_eq!(read.stdout, b"{}");
    }
}
