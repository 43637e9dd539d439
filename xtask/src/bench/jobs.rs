//! Runs the Python benchmarks in `benches`, which measure whole jobs of the `squall` binary.

use std::ffi::OsString;
use std::path::Path;

use crate::error::Error;
use crate::shell::Cmd;
use crate::tools;
use crate::workspace::Metadata;

/// A benchmark that has its own options.
#[derive(clap::Subcommand)]
pub enum Suite {
    /// Filter and window JSON events from file to file, and compare with other engines or another build.
    Pipeline(Arguments),
    /// Pipe JSON events through a filter, and measure the peak memory and the time until the first row.
    Stdio(Arguments),
    /// Time a `GROUP BY` in `squall sql` over large and small files, and compare with DuckDB.
    Sql(Arguments),
    /// Check and time the Nexmark queries.
    Nexmark(Arguments),
    /// Apply a hundred pipelines to three nodes, and measure their cost while idle.
    Fleet(Arguments),
}

/// The arguments of a script. They are passed on unchanged, including `--help`.
#[derive(clap::Args)]
#[command(disable_help_flag = true)]
pub struct Arguments {
    #[arg(value_name = "ARGS", trailing_var_arg = true, allow_hyphen_values = true)]
    args: Vec<OsString>,
}

impl Suite {
    /// Builds `squall` unless the arguments name a binary, and runs the benchmark.
    pub fn run(&self) -> Result<(), Error> {
        let (module, Arguments { args }) = match self {
            Self::Pipeline(arguments) => ("pipeline", arguments),
            Self::Stdio(arguments) => ("pipeline.stdio", arguments),
            Self::Sql(arguments) => ("pipeline.adhoc", arguments),
            Self::Nexmark(arguments) => ("nexmark", arguments),
            Self::Fleet(arguments) => ("fleet", arguments),
        };
        tools::python()?;
        let metadata = Metadata::read()?;
        let mut script = Cmd::at(Path::new("python3"), &["-m", module, "--cache"])
            .arg(tools::cache().join("bench"))
            .env("PYTHONPATH", metadata.workspace_root.join("benches"));
        if needs_build(args) {
            Cmd::cargo(&["build", "--release", "--locked", "--package=squall-cli"]).run()?;
            script = script.arg("--squall").arg(metadata.target_directory.join("release/squall"));
        }
        script.args(args).run()
    }
}

/// Returns `false` if the arguments name a binary or ask for help.
fn needs_build(args: &[OsString]) -> bool {
    !args.iter().any(|arg| matches!(arg.to_string_lossy().split('=').next(), Some("--squall" | "--help" | "-h")))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::super::Options;
    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        options: Options,
    }

    fn parse(line: &str) -> Result<Options, clap::Error> {
        Cli::try_parse_from(line.split(' ')).map(|cli| cli.options)
    }

    fn pipeline_args(line: &str) -> Vec<OsString> {
        match parse(&format!("bench pipeline {line}")).unwrap().suite {
            Some(Suite::Pipeline(Arguments { args })) => args,
            _ => panic!("`{line}` did not select the pipeline benchmark"),
        }
    }

    #[test]
    fn arguments_after_a_suite_go_to_its_script() {
        assert_eq!(pipeline_args("--rounds 1 --json out"), ["--rounds", "1", "--json", "out"]);
        assert_eq!(pipeline_args("--help"), ["--help"]);
        assert!(parse("bench --rounds 1 --only idle").unwrap().suite.is_none());
        assert!(parse("bench --rounds 1 pipeline").is_err(), "the script would not get this option");
    }

    #[test]
    fn squall_is_built_unless_a_binary_is_given_or_help_is_requested() {
        for line in ["--state", "--baseline old", "--state --peers squall-no-state"] {
            assert!(needs_build(&pipeline_args(line)), "{line}");
        }
        for line in ["--squall new", "--baseline old --squall=new", "--help", "-h"] {
            assert!(!needs_build(&pipeline_args(line)), "{line}");
        }
    }
}
