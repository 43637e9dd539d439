//! Lints and type-checks the Python scripts.

use std::path::Path;

use crate::error::Error;
use crate::shell::Cmd;
use crate::tools;

/// Runs Ruff on the scripts that `ruff.toml` selects, and mypy on those that are not part of a test.
///
/// One mypy process checks all files, so it loads the standard library once and resolves imports between them. It needs
/// unique module names: if two scripts have the same file name, give one of their folders an `__init__.py`.
pub fn check() -> Result<(), Error> {
    let python = tools::python_linters()?;
    Cmd::at(&python, &["-m", "ruff", "check", "--no-cache"]).run()?;
    let list = ["ls-files", "--cached", "--others", "--exclude-standard", "--", "*.py", ":!*tests/*"];
    let scripts = Cmd::at(Path::new("git"), &list).output()?;
    let mypy = Cmd::at(&python, &["-m", "mypy", "--strict", "--ignore-missing-imports", "--cache-dir=/dev/null"]);
    // Git lists a deleted file until the deletion is staged.
    mypy.args(scripts.lines().filter(|script| Path::new(script).exists())).run()
}
