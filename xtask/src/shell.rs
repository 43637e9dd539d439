//! Runs other programs.

use std::ffi::OsString;
use std::fmt;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use crate::error::Error;

const NO_VENDOR: &str = "OPENSSL_NO_VENDOR";

/// A program with its arguments and extra environment variables. It is displayed as a shell command line.
#[derive(Clone)]
pub struct Cmd {
    program: OsString,
    shown: String,
    args: Vec<OsString>,
    env: Vec<(&'static str, OsString)>,
    folder: Option<PathBuf>,
}

impl Cmd {
    /// Creates a command for the same cargo that runs this program.
    pub fn cargo(args: &[&str]) -> Self {
        let program = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
        Self {
            program,
            shown: "cargo".to_owned(),
            args: args.iter().map(OsString::from).collect(),
            env: Vec::new(),
            folder: None,
        }
        .system_openssl()
    }

    /// Links the system's OpenSSL if its headers are installed, which saves minutes of compiling.
    pub fn system_openssl(self) -> Self {
        let installed = Self::at(Path::new("pkg-config"), &["--exists", "openssl"]).succeeds();
        if installed { self.env(NO_VENDOR, "1") } else { self }
    }

    /// Compiles OpenSSL into the binary, as a plain `cargo build` does.
    pub fn vendored_openssl(mut self) -> Self {
        // Cargo rebuilds OpenSSL if the variable differs from that of a plain build, even if both mean the same.
        self.env.retain(|(name, _)| *name != NO_VENDOR);
        if std::env::var_os(NO_VENDOR).is_some() { self.env(NO_VENDOR, "0") } else { self }
    }

    /// Runs the command at a lower priority. At the lowest, even the single-threaded checks would outlast the tests.
    pub fn niced(self) -> Self {
        let args = ["-n".into(), "7".into(), self.program].into_iter().chain(self.args).collect();
        Self { program: "nice".into(), shown: "nice".to_owned(), args, ..self }
    }

    /// Creates a command for the program at `path`.
    pub fn at(path: &Path, args: &[&str]) -> Self {
        let shown = path.display().to_string();
        Self {
            program: path.into(),
            shown,
            args: args.iter().map(OsString::from).collect(),
            env: Vec::new(),
            folder: None,
        }
    }

    /// Adds an argument.
    pub fn arg(mut self, arg: impl Into<OsString>) -> Self {
        self.args.push(arg.into());
        self
    }

    /// Adds several arguments.
    pub fn args(self, args: impl IntoIterator<Item = impl Into<OsString>>) -> Self {
        args.into_iter().fold(self, Self::arg)
    }

    /// Sets an environment variable.
    pub fn env(mut self, name: &'static str, value: impl Into<OsString>) -> Self {
        self.env.push((name, value.into()));
        self
    }

    /// Sets the working directory.
    pub fn within(mut self, folder: PathBuf) -> Self {
        self.folder = Some(folder);
        self
    }

    /// Runs the command with this process's stdout and stderr.
    pub fn run(&self) -> Result<(), Error> {
        let status = self.std().status().map_err(|source| self.unstartable(source))?;
        self.judge(status)
    }

    /// Runs the command and returns its stdout.
    pub fn output(&self) -> Result<String, Error> {
        let output = self.std().stderr(Stdio::inherit()).output().map_err(|source| self.unstartable(source))?;
        self.judge(output.status)?;
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Runs the command with its stdout and stderr redirected to `log`.
    pub fn run_into(&self, log: &File) -> Result<(), Error> {
        let run = || self.std().stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log.try_clone()?).status();
        self.judge(run().map_err(|source| self.unstartable(source))?)
    }

    /// Runs the command silently and returns whether it succeeded.
    pub fn succeeds(&self) -> bool {
        self.std().output().is_ok_and(|output| output.status.success())
    }

    /// Runs the command, and kills it if it has not exited within `limit`.
    pub fn run_within(&self, limit: Duration) -> Result<(), Error> {
        let mut child = self.std().spawn().map_err(|source| self.unstartable(source))?;
        match wait(&mut child, limit).map_err(|source| self.unstartable(source))? {
            Some(status) => self.judge(status),
            None => Err(Error::Endless { command: self.to_string(), seconds: limit.as_secs() }),
        }
    }

    fn std(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.args(&self.args).envs(self.env.iter().map(|(name, value)| (name, value)));
        // Remove the variables that cargo sets for this program. `ring` and all its dependants are rebuilt when they
        // change, which would happen on each switch between `cargo xtask` and plain `cargo`.
        let own =
            |name: &OsString| ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|of| name.to_string_lossy().starts_with(of));
        std::env::vars_os().map(|(name, _)| name).filter(own).for_each(|name| _ = command.env_remove(name));
        if let Some(folder) = &self.folder {
            command.current_dir(folder);
        }
        command
    }

    fn judge(&self, status: ExitStatus) -> Result<(), Error> {
        if status.success() { Ok(()) } else { Err(Error::Failed { command: self.to_string(), status }) }
    }

    fn unstartable(&self, source: std::io::Error) -> Error {
        Error::Start { command: self.to_string(), source }
    }
}

impl fmt::Display for Cmd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(folder) = &self.folder {
            write!(f, "cd {} && ", folder.display())?;
        }
        for (name, value) in &self.env {
            write!(f, "{name}='{}' ", value.display())?;
        }
        f.write_str(&self.shown)?;
        self.args.iter().try_for_each(|arg| write!(f, " {}", arg.display()))
    }
}

/// Returns the child's exit status, or `None` if it had to be killed.
fn wait(child: &mut Child, limit: Duration) -> std::io::Result<Option<ExitStatus>> {
    let start = Instant::now();
    while start.elapsed() < limit {
        if let Some(status) = child.try_wait()? {
            return Ok(Some(status));
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    child.kill()?;
    child.wait()?;
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_displays_as_it_would_be_typed() {
        let cmd = Cmd::at(Path::new("cargo"), &["doc", "--no-deps"]).env("RUSTDOCFLAGS", "-D warnings");
        assert_eq!(cmd.to_string(), "RUSTDOCFLAGS='-D warnings' cargo doc --no-deps");
    }

    #[test]
    fn a_program_that_does_not_end_is_stopped_and_named() {
        let endless = Cmd::at(Path::new("sleep"), &["1000"]);
        let error = endless.run_within(Duration::from_millis(50)).unwrap_err();
        assert!(matches!(error, Error::Endless { ref command, .. } if command == "sleep 1000"), "{error}");
    }

    #[test]
    fn a_program_that_fails_is_an_error_however_it_is_run() {
        let fails = Cmd::at(Path::new("false"), &[]);
        assert!(matches!(fails.run(), Err(Error::Failed { .. })));
        assert!(matches!(fails.output(), Err(Error::Failed { .. })));
        assert!(!fails.succeeds());
        assert!(matches!(fails.run_within(Duration::from_secs(60)), Err(Error::Failed { .. })));
    }
}
