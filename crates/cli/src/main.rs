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
mod shutdown;
#[cfg(test)]
mod tests;

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _};
#[cfg(feature = "mimalloc")]
use squall_allocator as _;

use client::Output;
use commands::Cli;
use error::{CliError, Diagnostic};
use output::write_stderr;

fn main() -> ExitCode {
    if demo::is_slot() {
        // A worker started this process to run a pipeline or the demo.
        return squall::slot_main(|config| {
            squall_pipeline::rebuild(config).unwrap_or_else(|| squall_demo::slot_topology(config))
        });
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
    if let CliError::InvalidFile(invalid) = error {
        write_stderr(&if output == Some(Output::Json) { problems_as_json(invalid) } else { format!("{invalid}\n") });
        return error.exit().into();
    }
    for diagnostic in error.diagnostics() {
        match output {
            Some(Output::Json) => write_stderr(&format!("{}\n", diagnostic.json())),
            Some(Output::Table | Output::Wide) | None => write_stderr(&diagnostic.text()),
        }
    }
    error.exit().into()
}

/// Formats each problem of a pipeline as a line of JSON, with its place in the file.
fn problems_as_json(invalid: &squall_pipeline::InvalidFile) -> String {
    let line = |problem: &squall_pipeline::Problem| {
        let next = problem.help.clone().unwrap_or_else(|| format!("see `squall explain {}`", problem.code));
        let mut json =
            Diagnostic { code: problem.code, what: problem.message.clone(), causes: Vec::new(), next }.json();
        let (line, column) = invalid.position(problem).unzip();
        json["error"]["location"] = serde_json::json!({ "file": invalid.file(), "line": line, "column": column });
        format!("{json}\n")
    };
    invalid.problems().iter().map(line).collect()
}
