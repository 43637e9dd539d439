//! The word count probe: the work of the `word-count-` benchmarks without Squall's API, metrics or fault handling.
//!
//! It shows what the design of the data path can reach on a machine. A run prints one JSON line, and
//! `cargo xtask bench` divides each result of the benchmark by the probe's result of the same name.

mod acks;
mod batch;
mod chained;
mod progress;
mod queued;
mod words;

use std::io;
use std::process::ExitCode;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};
use serde_json::json;
use squall_benches::error::Error;
use squall_benches::meter::cpu_seconds;

use crate::progress::Progress;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const WARM_UP: Duration = Duration::from_millis(500);

/// Counts words without a framework, and prints the rate and the CPU time.
#[derive(Parser)]
struct Cli {
    /// The design to measure.
    variant: Variant,
    /// How long to measure, in seconds.
    #[arg(default_value = "3", value_parser = parse_seconds)]
    seconds: Duration,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Variant {
    /// Each spout is chained to a splitter, with one runtime per core.
    Chained,
    /// The same, with acking.
    ChainedAcked,
    /// Every component is a separate task, on one runtime with two threads.
    Queued,
    /// The same, with acking.
    QueuedAcked,
}

impl Variant {
    fn is_acked(self) -> bool {
        matches!(self, Self::ChainedAcked | Self::QueuedAcked)
    }

    /// Starts the threads, which run until `progress` is stopped.
    fn start(self, progress: &Arc<Progress>) -> io::Result<Vec<JoinHandle<()>>> {
        match self {
            Self::Chained | Self::ChainedAcked => chained::start(progress, self.is_acked()),
            Self::Queued | Self::QueuedAcked => Ok(vec![queued::start(progress, self.is_acked())?]),
        }
    }
}

fn parse_seconds(text: &str) -> Result<Duration, Box<dyn std::error::Error + Send + Sync>> {
    Ok(Duration::try_from_secs_f64(text.parse()?)?)
}

fn stop(progress: &Progress, threads: Vec<JoinHandle<()>>) {
    progress.stop();
    for thread in threads {
        thread.join().expect("a probe thread panicked");
    }
}

fn measure(variant: Variant, length: Duration) -> Result<serde_json::Value, Error> {
    let progress = Arc::new(Progress::default());
    let threads = variant.start(&progress).map_err(Error::Thread)?;
    thread::sleep(WARM_UP);
    let (before, cpu_before, started) = (progress.totals(), cpu_seconds()?, Instant::now());
    thread::sleep(length);
    let (after, cpu, seconds) = (progress.totals(), cpu_seconds()? - cpu_before, started.elapsed().as_secs_f64());
    stop(&progress, threads);

    let million_words = (after.words - before.words) as f64 / 1e6;
    let mut results =
        json!({ "mwords_s": million_words / seconds, "cores": cpu / seconds, "cpu_s_per_m": cpu / million_words });
    if variant.is_acked() {
        let roots = (after.roots - before.roots) as f64;
        results["mroots_s"] = json!(roots / 1e6 / seconds);
        results["complete_us"] = json!((after.latency_us - before.latency_us) as f64 / roots);
    }
    Ok(results)
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    match measure(cli.variant, cli.seconds) {
        Ok(results) => {
            println!("{results}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("error: {}", error.chain());
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// More words than fit in the sentences that may be pending, so an acked variant gets there only if roots complete.
    const WORDS: u64 = 500_000;

    #[test]
    fn every_probe_variant_counts_words_and_completes_roots_only_with_acking() {
        for &variant in Variant::value_variants() {
            let progress = Arc::new(Progress::default());
            let threads = variant.start(&progress).unwrap();
            let deadline = Instant::now() + Duration::from_secs(60);
            while progress.totals().words < WORDS {
                assert!(Instant::now() < deadline, "{variant:?} stalled at {:?}", progress.totals());
                thread::sleep(Duration::from_millis(5));
            }
            stop(&progress, threads);
            let totals = progress.totals();
            assert_eq!(totals.roots > 0, variant.is_acked(), "{variant:?}");
            // Every sentence has at least six words, and completes only after all of them are counted.
            assert!(totals.roots * 6 <= totals.words, "{variant:?}: {totals:?}");
        }
    }
}
