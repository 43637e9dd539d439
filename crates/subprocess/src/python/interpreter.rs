//! Finds a script's files and the interpreter that runs it.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use squall_types::strip_bom;

use crate::folders::{ShippedFile, extract, is_archive};

/// The environment variable that names an existing interpreter.
const PYTHON: &str = "SQUALL_PYTHON";
/// The folders in which to find uv and Python in a slot that does not inherit `PATH`.
const DEFAULT_PATH: &str = "/usr/local/bin:/usr/bin:/bin";
/// The most characters of uv's output that an error quotes.
const QUOTED: usize = 700;

/// The reason why a script has no interpreter.
#[derive(Debug, thiserror::Error)]
pub(super) enum InterpreterError {
    #[error("cannot read {}: {error}", path.display())]
    Unreadable { path: PathBuf, error: io::Error },
    #[error(
        "the script lists its dependencies, but `uv` cannot be run to install them ({0}); install uv, or set {PYTHON} \
         to an interpreter that has them. A worker passes on only the variables in `slots.environment`, such as PATH"
    )]
    NoUv(io::Error),
    #[error("uv cannot install the script's dependencies; correct them, or set {PYTHON} to an interpreter: {0}")]
    Uv(String),
}

/// Returns the files and folders that belong to a script: itself, its lock file if it has one, and `files`.
pub fn shipped_files(script: &Path, files: &[String]) -> Vec<ShippedFile> {
    let lock = Some(lock_file(script)).filter(|lock| lock.is_file());
    let own = [script.to_owned()].into_iter().chain(lock).map(ShippedFile::new);
    own.chain(files.iter().map(|entry| ShippedFile::beside(script, entry))).collect()
}

/// Returns the paths of a script's [`shipped_files`].
pub fn script_files(script: &Path, files: &[String]) -> Vec<PathBuf> {
    shipped_files(script, files).iter().map(|file| file.path().to_owned()).collect()
}

fn lock_file(script: &Path) -> PathBuf {
    script.with_added_extension("lock")
}

/// Returns the absolute path from which to run a script.
///
/// A slot's attachments are links into a cache, so a script that resolves its own path would not find its files. It
/// runs from a copy in the slot's working folder instead, with its folders and links to the other files beside it.
pub(super) fn stage(component: &str, script: &Path, files: &[String]) -> Result<PathBuf, InterpreterError> {
    let name = script.file_name().unwrap_or_default();
    let copy = || {
        if name.to_str().and_then(squall::attachment).as_deref() != Some(script) {
            return std::path::absolute(script);
        }
        let copy = std::path::absolute(format!("python-{component}"))?.join(name);
        let folder = copy.parent().unwrap_or(&copy);
        if folder.exists() {
            std::fs::remove_dir_all(folder)?;
        }
        std::fs::create_dir(folder)?;
        std::fs::copy(script, &copy)?;
        for file in script_files(script, files).iter().skip(1) {
            if is_archive(file) {
                extract(file, folder)?;
            } else {
                std::os::unix::fs::symlink(file, folder.join(file.file_name().unwrap_or_default()))?;
            }
        }
        Ok(copy)
    };
    copy().map_err(|error| InterpreterError::Unreadable { path: script.to_owned(), error })
}

/// Returns the interpreter for a script, after installing the dependencies that the script lists.
pub(super) fn find(script: &Path, source: &[u8]) -> Result<OsString, InterpreterError> {
    if let Some(python) = std::env::var_os(PYTHON).filter(|python| !python.is_empty()) {
        return Ok(python);
    }
    if !has_metadata(&String::from_utf8_lossy(source)) {
        return Ok("python3".into());
    }
    let sync: &[&str] = if lock_file(script).is_file() { &["sync", "--frozen"] } else { &["sync"] };
    uv(sync, script)?;
    Ok(uv(&["python", "find"], script)?.into())
}

/// Returns `true` if a script has a block of inline metadata, as in PEP 723.
fn has_metadata(script: &str) -> bool {
    strip_bom(script).lines().any(|line| line.trim_end() == "# /// script")
}

fn uv(args: &[&str], script: &Path) -> Result<String, InterpreterError> {
    let mut command = Command::new("uv");
    command.args(args).args(["--color=never", "--script"]).arg(script).stdin(Stdio::null());
    if std::env::var_os("PATH").is_none() {
        command.env("PATH", DEFAULT_PATH);
    }
    crate::home::provide(&mut command);

    let output = command.output().map_err(InterpreterError::NoUv)?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim_end().to_owned());
    }
    let message = String::from_utf8_lossy(&output.stderr).split_whitespace().collect::<Vec<_>>().join(" ");
    Err(InterpreterError::Uv(message[message.floor_char_boundary(message.len().saturating_sub(QUOTED))..].to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_is_found_in_files_saved_on_windows_and_not_in_code() {
        assert!(has_metadata("\u{feff}# /// script\r\n# dependencies = []\r\n# ///\r\n"));
        assert!(!has_metadata("print('# /// script')\n"));
    }
}
