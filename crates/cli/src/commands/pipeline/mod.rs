//! Commands for pipelines: `sql`, `run`, `check`, `test`, `backtest` and `schema`, and the part of `submit` that
//! handles pipeline files.

mod backtest;
mod check;
mod deploy;
mod editor;
mod folder;
mod log_fields;
mod lookup;
mod progress;
mod resume;
mod run;
mod sql;
mod summary;
mod test;
mod ui;
mod watch;

use std::io::Read as _;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use squall::Options;
use squall_pipeline::{DIALECTS, MAX_FILE_BYTES, Pipeline, script_in_dialect};

pub use backtest::{BacktestArgs, backtest};
pub use check::{CheckArgs, PathsArgs, check};
pub use deploy::{Continues, Prepared, is_topology_file, prepare};
pub use folder::{Folder, Loaded, refusal, unreadable};
pub use lookup::Found;
pub(super) use progress::print_logs;
pub use run::{RunArgs, run};
pub use sql::{SqlArgs, sql};
pub use test::test;

use crate::error::{CliError, PipelineError};
use crate::output::write;

/// A pipeline and its parameters.
#[derive(clap::Args)]
pub struct FileArgs {
    /// Pipeline file
    file: PathBuf,
    /// Override a parameter of the file
    #[arg(long = "param", value_name = "NAME=VALUE", value_parser = pair)]
    params: Vec<(String, String)>,
    #[command(flatten)]
    dialect: DialectArg,
}

impl FileArgs {
    /// Reads the file, with the chosen dialect.
    fn read(&self) -> Result<Vec<u8>, CliError> {
        self.dialect.read(&self.file)
    }

    /// Reads the pipeline, and checks it as a new one.
    fn load(&self) -> Result<Pipeline, CliError> {
        let pipeline = load(&self.file, &self.params, &self.dialect)?;
        pipeline.require_choices()?;
        Ok(pipeline)
    }
}

/// The dialect of a script that names none.
#[derive(clap::Args)]
pub struct DialectArg {
    /// Give this system's results in a .sql file, as SET 'squall.dialect' does
    #[arg(long, value_name = "NAME", value_parser = DIALECTS)]
    dialect: Option<String>,
}

impl DialectArg {
    /// Returns `true` if the option was given.
    pub fn is_set(&self) -> bool {
        self.dialect.is_some()
    }

    /// Reads a pipeline's file, and adds the dialect to its text.
    pub(super) fn read(&self, path: &Path) -> Result<Vec<u8>, CliError> {
        let contents = read(path)?;
        let Some(dialect) = &self.dialect else { return Ok(contents) };

        script_in_dialect(&path.to_string_lossy(), &contents, dialect).ok_or_else(|| {
            PipelineError::WrongOption("--dialect applies only to .sql files; in TOML, set the key `dialect`").into()
        })
    }
}

/// Parses `KEY=VALUE`.
pub fn pair(text: &str) -> Result<(String, String), &'static str> {
    let parts = text.split_once('=').filter(|(key, _)| !key.is_empty());
    parts.map(|(key, value)| (key.to_owned(), value.to_owned())).ok_or("expected KEY=VALUE")
}

/// Reads a pipeline's file.
pub(super) fn read(path: &Path) -> Result<Vec<u8>, CliError> {
    let mut contents = Vec::new();
    // One byte beyond the limit is enough for the check to refuse the file.
    let read =
        std::fs::File::open(path).and_then(|file| file.take(MAX_FILE_BYTES as u64 + 1).read_to_end(&mut contents));
    read.map_err(|source| CliError::File { what: "read", path: path.to_owned(), source })?;
    Ok(contents)
}

/// Reads and checks a pipeline.
fn load(path: &Path, params: &[(String, String)], dialect: &DialectArg) -> Result<Pipeline, CliError> {
    Ok(Pipeline::parse(&path.to_string_lossy(), &dialect.read(path)?, params)?)
}

/// Returns the runtime's options for a pipeline or a query in this process.
pub(super) fn runtime_options(cores: Option<NonZeroUsize>) -> Options {
    let mut options = Options::default();
    options.cores = cores.map_or(options.cores, NonZeroUsize::get);
    // Raise the threshold of the warning about a busy component. The warning is meant for Rust code, and in a pipeline
    // a short stall only means that the machine is loaded.
    options.stuck_after = Duration::from_secs(10);
    options
}

/// Prints the JSON Schema of pipeline files.
pub fn schema() -> Result<ExitCode, CliError> {
    write(&format!("{:#}\n", squall_pipeline::schema()))?;
    Ok(ExitCode::SUCCESS)
}
