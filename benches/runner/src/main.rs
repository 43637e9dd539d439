//! Runs a pipeline file as `squall run` does, without the daemons and the rest of the CLI. `cargo xtask profile`
//! builds it.

use std::error::Error;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use squall::{Options, Runner};
use squall_pipeline::Pipeline;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs a pipeline file until its input ends.
#[derive(Parser)]
struct Args {
    /// Pipeline file
    file: PathBuf,
    /// Override a parameter of the file
    #[arg(long = "param", value_name = "NAME=VALUE", value_parser = pair)]
    params: Vec<(String, String)>,
    /// Save checkpoints in this folder, and resume from them
    #[arg(long, value_name = "DIR")]
    state: Option<PathBuf>,
    /// Number of cores to use [default: all]
    #[arg(long, value_name = "N")]
    cores: Option<NonZeroUsize>,
    /// Stop after this long
    #[arg(long = "for", value_name = "DURATION", value_parser = squall::duration::parse)]
    run_for: Option<Duration>,
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or("expected NAME=VALUE")
}

fn run(args: &Args) -> Result<(), Box<dyn Error>> {
    let name = args.file.to_string_lossy();
    let contents = std::fs::read(&args.file).map_err(|error| format!("cannot read {name}: {error}"))?;
    let mut pipeline = Pipeline::parse(&name, &contents, &args.params)?;
    if args.state.is_some() {
        pipeline.prepare_resume(args.state.as_deref())?;
    }
    let mut options = Options::default();
    options.cores = args.cores.map_or(options.cores, NonZeroUsize::get);
    let program = pipeline.local(options.cores, args.state.is_some())?.build()?;
    let mut runner = Runner::new(program).options(options);
    if let Some(folder) = &args.state {
        runner = runner.state_dir(folder);
    }
    if let Some(time) = args.run_for {
        runner = runner.run_for(time);
    }
    if runner.run()?.is_success() { Ok(()) } else { Err("the run failed; `squall run` shows the cause".into()) }
}

fn main() -> ExitCode {
    match run(&Args::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}
