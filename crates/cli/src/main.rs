//! The `squall` binary: runs the daemons and manages clusters.
//!
//! Results go to stdout and diagnostics to stderr. Every error has a code, its causes and a suggested fix.
//! `docs/cli.md` lists the exit codes.

mod client;
mod commands;
mod demo;
mod error;
mod file;
mod help;
mod output;
mod rates;
mod shutdown;
#[cfg(test)]
mod tests;

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _};

use client::Output;
use commands::Cli;
use error::CliError;
use output::write_stderr;

#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    if demo::is_slot() {
        return squall_demo::slot();
    }
    let matches = help::grouped(Cli::command()).get_matches();
    let Cli { settings, command } = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    match commands::run(command, &settings) {
        Ok(code) => code,
        Err(error) => report(&error, client::settings(&settings).map_or(settings.output, |known| Some(known.output))),
    }
}

/// Prints an error to stderr in the requested format and returns its exit code.
fn report(error: &CliError, output: Option<Output>) -> ExitCode {
    for diagnostic in error.diagnostics() {
        match output {
            Some(Output::Json) => write_stderr(&format!("{}\n", diagnostic.json())),
            Some(Output::Table | Output::Wide) | None => write_stderr(&diagnostic.text()),
        }
    }
    error.exit().into()
}
