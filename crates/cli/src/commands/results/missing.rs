//! Stands in for the result server in a build without it.

use std::path::Path;
use std::process::ExitCode;

use squall_dashboard::Grpc;
use squall_pipeline::Pipeline;

use super::ServeArgs;
use crate::client::{Output, Settings};
use crate::error::{CliError, PipelineError};
use crate::output::write_stderr;

const MISSING: &str = "this build cannot serve results";
const NEXT_STEP: &str = "build squall with its default features, or install a release";

/// Explains to a master's log that its server cannot run.
pub fn run_as_child() -> Option<ExitCode> {
    std::env::args_os().nth(1).filter(|argument| argument == squall_master::results::ARGUMENT)?;
    write_stderr(&format!("error: {MISSING}; {NEXT_STEP}\n"));
    Some(ExitCode::FAILURE)
}

/// Refuses `squall serve`.
pub fn serve(_: &ServeArgs, _: &Settings) -> Result<ExitCode, CliError> {
    Err(PipelineError::NotServed { cause: MISSING.to_owned(), next_step: NEXT_STEP }.into())
}

/// Serves nothing.
#[derive(Default)]
pub struct LocalResults {}

impl LocalResults {
    /// Warns that a run's results cannot be read.
    #[expect(clippy::unused_self, clippy::unnecessary_wraps, reason = "it has the signature of the real method")]
    pub fn show(&self, _: &Pipeline, _: &Path, _: Option<u16>, _: bool, _: Output) -> Result<Option<Grpc>, CliError> {
        write_stderr(&format!("warning: {MISSING}; {NEXT_STEP}\n"));
        Ok(None)
    }
}
