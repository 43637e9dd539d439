//! Writes the debug bundle as a gzip-compressed tar archive.

use std::io::{self, Write};

use flate2::Compression;
use flate2::write::GzEncoder;

/// Takes files one by one.
pub struct Archive<W: Write> {
    out: GzEncoder<W>,
    /// Each file's time, in seconds since 1970.
    at: u64,
    /// The folder that all lie in.
    folder: String,
}

/// Tar goes by blocks of this size.
const BLOCK: usize = 512;

impl<W: Write> Archive<W> {
    /// An empty one, whose files lie in this folder.
    pub fn new(out: W, folder: String, at: u64) -> Self {
        Self { out: GzEncoder::new(out, Compression::default()), at, folder }
    }

    /// Adds a file. A name that is too long for the format is cut at its beginning.
    pub fn add(&mut self, name: &str, content: &[u8]) -> io::Result<()> {
        self.out.write_all(&header(&format!("{}/{name}", self.folder), content.len(), self.at))?;
        self.out.write_all(content)?;
        self.out.write_all(&vec![0; content.len().next_multiple_of(BLOCK) - content.len()])
    }

    /// Ends it.
    pub fn end(mut self) -> io::Result<W> {
        self.out.write_all(&[0; 2 * BLOCK])?;
        self.out.finish()
    }
}

/// A file's header, in the format `ustar`: readable for its owner alone.
fn header(name: &str, size: usize, at: u64) -> [u8; BLOCK] {
    const LONGEST: usize = 99;
    let mut header = [0; BLOCK];
    let mut put = |from: usize, text: &str| {
        header[from..from + text.len()].copy_from_slice(text.as_bytes());
    };
    let cut = name.ceil_char_boundary(name.len().saturating_sub(LONGEST));
    put(0, &name[cut..]);
    put(100, "0000600");
    put(108, "0000000");
    put(116, "0000000");
    put(124, &format!("{size:011o}"));
    put(136, &format!("{at:011o}"));
    // The checksum is over the header with blanks in its place.
    put(148, "        ");
    put(156, "0");
    put(257, "ustar");
    put(263, "00");
    let sum: u32 = header.iter().map(|byte| u32::from(*byte)).sum();
    header[148..156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
    header
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn tar_reads_what_is_written() {
        let long = format!("logs/{}/stderr.log", "x".repeat(120));
        let mut archive = Archive::new(Vec::new(), "bundle".to_owned(), 1_700_000_000);
        for (name, content) in [("a.json", "{}"), ("empty", ""), (long.as_str(), &*"y".repeat(BLOCK))] {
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
