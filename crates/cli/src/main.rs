//! The `squall` binary: runs the daemons and manages clusters.
//!
//! Results go to stdout and diagnostics to stderr. Every error has a code, its causes and a suggested fix.
//! `docs/cli.md` lists the exit codes.

#[cfg(feature = "mimalloc")]
mod allocator;
mod client;
mod commands;
mod compile;
mod demo;
mod error;
mod file;
mod help;
mod output;
mod prompt;
mod shutdown;
#[cfg(test)]
mod tests;

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _};

use commands::Cli;
use error::report;
use output::OutputFlag;

fn main() -> ExitCode {
    #[cfg(feature = "mimalloc")]
    #[allow(unsafe_code, reason = "mimalloc's options have only a C API")]
    // SAFETY: No other thread has started.
    unsafe {
        allocator::reuse_freed_memory();
    }

    if demo::is_slot() {
        // A worker started this process to run a pipeline, a Storm jar or the demo.
        return squall::slot_main(|config| {
            squall_pipeline::rebuild(config)
                .or_else(|| squall_storm::rebuild(config))
                .unwrap_or_else(|| squall_demo::slot_topology(config))
        });
    }
    if std::env::args_os().nth(1).is_some_and(|argument| argument == squall_master::compile::ARGUMENT) {
        return if compile::run().is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    if let Some(exit) = commands::results::run_as_child() {
        return exit;
    }

    let matches = help::grouped(Cli::command()).get_matches();
    let Cli { settings, command } = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    match commands::run(command, &settings) {
        Ok(code) => code,
        Err(error) => {
            let given = settings.output.and_then(OutputFlag::common);
            report(&error, client::settings(&settings).map_or(given, |known| Some(known.output)))
        }
    }
}
