//! DuckDB's command-line tool, an independent reader and writer of Parquet, CSV and JSON files.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::install::{cache, lock};
use crate::process::run;

const VERSION: &str = "1.5.6";
/// Without the first setting, DuckDB would download the extensions that a query needs.
const SETTINGS: &str = "SET autoinstall_known_extensions = false; SET threads = 1; SET TimeZone = 'UTC';";

/// Runs SQL in `folder`, and returns one line per row with `|` between the values. Installs DuckDB from PyPI if needed.
///
/// # Panics
/// If a statement fails.
#[track_caller]
pub fn duckdb(folder: &Path, sql: &str) -> String {
    let mut command = Command::new(install());
    command.current_dir(folder).args(["-init", "/dev/null", "-list", "-noheader", "-c", SETTINGS, "-c", sql]);
    match run(&mut command, b"") {
        Ok(rows) => rows.trim_end_matches('\n').to_owned(),
        Err(error) => panic!("{sql}\n{error}"),
    }
}

fn install() -> PathBuf {
    let _lock = lock("duckdb");
    let folder = cache().join(format!("duckdb-{VERSION}"));
    let program = folder.join("duckdb_cli/duckdb");
    if !program.is_file() {
        eprintln!("installing DuckDB {VERSION} into {}", folder.display());
        // Pip moves the package into the folder only when it is complete.
        let mut pip = Command::new("python3");
        pip.args(["-m", "pip", "install", "--quiet", "--upgrade", "--no-deps", "--only-binary=:all:", "--target"]);
        let installed = run(pip.arg(&folder).arg(format!("duckdb-cli=={VERSION}")), b"");
        installed.unwrap_or_else(|error| panic!("this test needs `python3` with `pip` to install DuckDB: {error}"));
    }
    program
}
