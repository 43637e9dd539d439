//! Replaces a file atomically.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

/// Creates or replaces a file that only its owner can read. The change is durable once the folder is synced.
///
/// Use this for a file in a folder that nothing cleans up. Unlike one from `tempfile`, its temporary file has a fixed
/// name, so that crashes cannot leave more than one behind. Calls for one path must not overlap.
///
/// # Errors
/// Fails on an I/O error, and then leaves the old file as it was.
pub fn replace_file(path: &Path, content: &[u8]) -> io::Result<()> {
    let draft = path.with_extension("new");
    let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&draft)?;
    file.write_all(content)?;
    file.sync_all()?;
    std::fs::rename(draft, path)
}
