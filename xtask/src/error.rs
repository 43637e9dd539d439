//! The errors of development tasks.

use std::io;
use std::path::PathBuf;

/// The reason why a task failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file could not be read, written or listed.
    #[error("cannot use {}", path.display())]
    File {
        /// The file or folder.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// A program could not be started or waited for.
    #[error("cannot run `{command}`")]
    Start {
        /// The command as it would be typed.
        command: String,
        /// The underlying error.
        source: io::Error,
    },
    /// A program ended with a failure.
    #[error("`{command}` failed ({status})")]
    Failed {
        /// The command as it would be typed.
        command: String,
        /// The exit status.
        status: std::process::ExitStatus,
    },
    /// A program did not exit within its time limit.
    #[error("`{command}` had not ended after {seconds} s and was stopped")]
    Endless {
        /// The command as it would be typed.
        command: String,
        /// The time limit.
        seconds: u64,
    },
    /// A program's output is not the expected JSON.
    #[error("`{command}` printed unexpected JSON")]
    Json {
        /// The command as it would be typed.
        command: String,
        /// The parse error.
        source: serde_json::Error,
    },
    /// A check found this many problems, which they have already printed.
    #[error("{0} findings")]
    Findings(usize),
    /// Steps of `verify` failed; the summary names them.
    #[error("failed: {0}")]
    Steps(String),
    /// A test in a `soak` module is not marked as ignored.
    #[error("`cargo test` would start the soak test {0}; mark it with #[ignore = \"soak\"]")]
    UnmarkedSoak(String),
    /// The workspace has no crate of this name.
    #[error("unknown crate `{name}`; choose one of: {known}")]
    NoCrate {
        /// The name that was given.
        name: String,
        /// The valid names.
        known: String,
    },
    /// A system package is missing and could not be installed.
    #[error("this task needs the package {package}; install it and run the task again")]
    MissingPackage {
        /// The Debian package name.
        package: &'static str,
        /// The failed installation.
        source: Box<Error>,
    },
    /// The commit to upgrade from is missing, or has no feature level.
    #[error("cannot read the feature level of commit {0}; in a shallow clone, run `git fetch --unshallow`")]
    NoCommit(String),
    /// `systemd-analyze`, which checks the unit files, is not installed.
    #[error("systemd-analyze is needed to check the units; install systemd, or pass --skip deploy")]
    NoSystemd,
    /// The dashboard's checks and browser tests cannot run.
    #[error("the dashboard's checks and tests need Node.js 26 or later, with npm; install it and run them again")]
    NoNode,
}

/// Prints an error and each of its causes once.
pub fn print_chain(error: &Error) {
    let mut line = format!("error: {error}");
    let mut below = std::error::Error::source(error);
    while let Some(source) = below {
        line.push_str(&format!(": {source}"));
        below = source.source();
    }
    eprintln!("{line}");
}
