//! The `squall` binary: runs the daemons and manages clusters.
//!
//! Results go to stdout and diagnostics to stderr. Every error has a code, its causes and a suggested fix.
//! `docs/cli.md` lists the exit codes.

mod client;
mod demo;
#[cfg(test)]
mod documented;
mod error;
mod file;
mod output;
mod verbs;

use std::process::ExitCode;

use clap::Parser;

use client::{Output, SettingsFlags};
use error::CliError;
use output::say;
use verbs::Verb;

#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const EXIT_CODES: &str = "\
Exit codes:
  0  success
  1  the command failed or was rejected
  2  invalid arguments, settings or configuration
  3  no master responded in time; a change may have been applied
  4  the --wait condition was not met
  5  authentication failed or permission denied
  6  status --check: health is amber
  7  status --check: health is red";

/// Squall, a distributed real-time stream processor.
#[derive(Parser)]
#[command(name = "squall", version, after_help = EXIT_CODES)]
struct Cli {
    #[command(flatten)]
    settings: SettingsFlags,
    #[command(subcommand)]
    verb: Verb,
}

fn main() -> ExitCode {
    if demo::is_slot() {
        return squall_demo::slot();
    }
    let Cli { settings, verb } = Cli::parse();
    match verbs::run(verb, &settings) {
        Ok(code) => code,
        Err(error) => report(&error, verbs::settings(&settings).map_or(settings.output, |known| Some(known.output))),
    }
}

/// Prints an error to stderr in the requested format and returns its exit code.
fn report(error: &CliError, output: Option<Output>) -> ExitCode {
    for said in error.said() {
        match output {
            Some(Output::Json) => say(&format!("{}\n", said.json())),
            Some(Output::Table | Output::Wide) | None => say(&said.text()),
        }
    }
    error.exit().into()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        Cli::command().debug_assert();
    }

    #[test]
    fn the_page_has_the_exit_codes_that_help_lists() {
        let page = include_str!("../../../docs/cli.md");
        for line in EXIT_CODES.lines().skip(1) {
            let (code, meaning) = line.trim().split_once("  ").expect("a code and its meaning");
            assert!(
                page.contains(&format!(
                    "| {code} | {} |",
                    meaning.replace("--wait", "`--wait`").replace("status --check", "`status --check`")
                )),
                "{line}"
            );
        }
    }
}
