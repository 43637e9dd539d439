//! `cargo xtask bench`: builds the programs that a benchmark needs, and runs it with the harness in `benches`.

use std::ffi::OsString;
use std::path::Path;

use crate::error::Error;
use crate::shell::Cmd;
use crate::tools;
use crate::workspace::Metadata;

/// The options of `cargo xtask bench`.
#[derive(clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Options {
    #[command(subcommand)]
    suite: Option<Suite>,
    /// The arguments of `runtime`, which is the default suite.
    #[arg(value_name = "ARGS", trailing_var_arg = true, allow_hyphen_values = true)]
    args: Vec<OsString>,
}

#[derive(clap::Subcommand)]
enum Suite {
    /// Measure Rust topologies, the transport, state, connectors, the masters and clusters.
    Runtime(Arguments),
    /// Filter and window JSON events from file to file, and compare with other engines or another build.
    Pipeline(Arguments),
    /// Pipe JSON events through a filter, and measure the peak memory and the time until the first row.
    Stdio(Arguments),
    /// Time a `GROUP BY` in `squall sql` over large and small files, and compare with DuckDB.
    Sql(Arguments),
    /// Run everyday queries over files and Kafka, and compare answers and CPU times with DuckDB.
    Everyday(Arguments),
    /// Run each operator at N and 10 N rows, with many keys and with one, and compare the CPU times.
    Growth(Arguments),
    /// Compare a rebuild over a file's history with the first run.
    Rebuild(Arguments),
    /// Measure how long output pauses while an edit is rebuilt on a cluster.
    Edit(Arguments),
    /// Check and time the Nexmark queries.
    Nexmark(Arguments),
    /// Compare the CPU time of Nexmark queries on a cluster with that in one process.
    Cluster(Arguments),
    /// Run Nexmark queries from Kafka to Kafka on a cluster, and compare with a Flink cluster.
    Kafka(Arguments),
    /// Measure the latency of exactly-once output from Kafka to Kafka on a cluster.
    Latency(Arguments),
    /// Compare a Storm jar's rate and recovery with those on a Storm cluster.
    Storm(Arguments),
    /// Compare the results of the TPC-H and TPC-DS queries with DuckDB's.
    Tpc(Arguments),
    /// Apply a hundred pipelines to three nodes, and measure their cost while idle.
    Fleet(Arguments),
    /// Measure the masters' writes for small pipelines, a barrier's wait for many senders, and a pipeline on 32 workers.
    Capacity(Arguments),
    /// Compare the `alert`, `learn`, `anomaly` and `onnx` bolts with their baselines.
    Operators(Arguments),
    /// Compare Python bolts with the same functions without Squall.
    Python(Arguments),
    /// Compare the `postgres-cdc` source with PostgreSQL's own clients.
    Cdc(Arguments),
    /// Measure the peak memory of the `postgres-cdc` source.
    CdcMemory(Arguments),
    /// Compare reads and writes of a result with PostgreSQL, and measure its freshness.
    Results(Arguments),
    /// Measure how long output pauses after a slot or a node dies.
    Recovery(Arguments),
}

/// The arguments of a suite. They are passed on unchanged, including `--help`.
#[derive(clap::Args)]
#[command(disable_help_flag = true)]
struct Arguments {
    #[arg(value_name = "ARGS", trailing_var_arg = true, allow_hyphen_values = true)]
    args: Vec<OsString>,
}

impl Options {
    /// The TPC queries at their default scale.
    pub const TPC: Self = Self { suite: Some(Suite::Tpc(Arguments { args: Vec::new() })), args: Vec::new() };

    /// Returns the Python module of the suite, and its arguments.
    fn module(&self) -> (&'static str, &[OsString]) {
        match &self.suite {
            None => ("runtime", &self.args),
            Some(Suite::Runtime(it)) => ("runtime", &it.args),
            Some(Suite::Pipeline(it)) => ("pipeline", &it.args),
            Some(Suite::Stdio(it)) => ("pipeline.stdio", &it.args),
            Some(Suite::Sql(it)) => ("pipeline.adhoc", &it.args),
            Some(Suite::Everyday(it)) => ("everyday", &it.args),
            Some(Suite::Growth(it)) => ("growth", &it.args),
            Some(Suite::Rebuild(it)) => ("rebuild", &it.args),
            Some(Suite::Edit(it)) => ("edit_pause", &it.args),
            Some(Suite::Nexmark(it)) => ("nexmark", &it.args),
            Some(Suite::Cluster(it)) => ("nexmark.cluster", &it.args),
            Some(Suite::Kafka(it)) => ("nexmark.kafka", &it.args),
            Some(Suite::Latency(it)) => ("commit_latency", &it.args),
            Some(Suite::Storm(it)) => ("storm", &it.args),
            Some(Suite::Tpc(it)) => ("tpc", &it.args),
            Some(Suite::Fleet(it)) => ("fleet", &it.args),
            Some(Suite::Capacity(it)) => ("capacity", &it.args),
            Some(Suite::Operators(it)) => ("operator_speed", &it.args),
            Some(Suite::Python(it)) => ("python_speed", &it.args),
            Some(Suite::Cdc(it)) => ("postgres_cdc", &it.args),
            Some(Suite::CdcMemory(it)) => ("postgres_cdc_memory", &it.args),
            Some(Suite::Results(it)) => ("results", &it.args),
            Some(Suite::Recovery(it)) => ("recovery_time", &it.args),
        }
    }

    /// Returns the profile in which `squall` is built for the suite, and further arguments for cargo.
    fn build(&self) -> (&'static str, &'static [&'static str]) {
        match self.suite {
            None | Some(Suite::Runtime(_)) => ("dist", &["--package=squall-benches"]),
            Some(Suite::Operators(_)) => ("release", &["--features=onnx"]),
            Some(_) => ("release", &[]),
        }
    }
}

/// Builds `squall` unless the arguments name a binary, and runs the suite.
pub fn run(options: &Options) -> Result<(), Error> {
    tools::python()?;
    let metadata = Metadata::read()?;

    let (module, args) = options.module();
    let mut harness = Cmd::at(Path::new("python3"), &["-m", "harness", module, "--cache"])
        .arg(tools::cache().join("bench"))
        .env("PYTHONPATH", metadata.workspace_root.join("benches"));

    if needs_build(args) {
        let (profile, more) = options.build();
        Cmd::cargo(&["build", "--profile", profile, "--locked", "--package=squall-cli"]).args(more).run()?;
        harness = harness.arg("--squall").arg(metadata.target_directory.join(profile).join("squall"));
    }

    harness.args(args).run()
}

/// Returns `false` if the arguments name a binary or ask for help.
fn needs_build(args: &[OsString]) -> bool {
    !args.iter().any(|arg| matches!(arg.to_string_lossy().split('=').next(), Some("--squall" | "--help" | "-h")))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        options: Options,
    }

    fn parse(line: &str) -> Options {
        Cli::try_parse_from(format!("bench {line}").split_whitespace()).unwrap().options
    }

    #[test]
    fn arguments_go_to_the_suite_or_else_to_runtime() {
        for (line, module, args) in [
            ("pipeline --rounds 1 --json out", "pipeline", &["--rounds", "1", "--json", "out"][..]),
            ("pipeline --help", "pipeline", &["--help"]),
            ("--rounds 1 --only idle", "runtime", &["--rounds", "1", "--only", "idle"]),
            ("", "runtime", &[]),
        ] {
            let options = parse(line);
            assert_eq!(options.module().0, module);
            assert_eq!(options.module().1, args);
        }
    }

    #[test]
    fn squall_is_built_unless_a_binary_is_given_or_help_is_requested() {
        let is_built = |line| needs_build(parse(&format!("pipeline {line}")).module().1);
        for line in ["--state", "--baseline old", "--state --peers squall-no-state"] {
            assert!(is_built(line), "{line}");
        }
        for line in ["--squall new", "--baseline old --squall=new", "--help", "-h"] {
            assert!(!is_built(line), "{line}");
        }
    }

    #[test]
    fn the_tests_of_the_harness_pass() {
        let benches = Path::new(env!("CARGO_MANIFEST_DIR")).join("../benches");
        Cmd::at(Path::new("python3"), &["-B", "-m", "unittest", "test_runtime"]).within(benches).run().unwrap();
    }
}
