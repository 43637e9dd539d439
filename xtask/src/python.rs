//! Lints and type-checks the Python scripts.

use std::path::Path;

use crate::error::Error;
use crate::shell::Cmd;
use crate::tools;

/// Runs Ruff on the scripts that `ruff.toml` selects, and mypy on those that are not part of a test.
pub fn check() -> Result<(), Error> {
    let python = tools::python_linters()?;
    Cmd::at(&python, &["-m", "ruff", "check", "--no-cache"]).run()?;
    let scripts = Cmd::at(Path::new("git"), &["ls-files", "--", "*.py", ":!*tests/*"]).output()?;
    scripts.lines().try_for_each(|script| {
        Cmd::at(&python, &["-m", "mypy", "--strict", "--ignore-missing-imports", "--cache-dir=/dev/null", script]).run()
    })
}
