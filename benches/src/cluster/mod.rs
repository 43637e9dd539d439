//! Benchmarks of a release build on three virtual hosts, each with a master and a worker, under a fixed-rate load.
//!
//! The virtual hosts need root.

pub mod failover;
pub mod rebalance;

use std::path::{Path, PathBuf};
use std::time::Duration;

use squall_benches::gauge::{self, BUCKETS, most_of};
use squall_tests::curve::{Curve, Watch};
use squall_tests::until_at;
use squall_tests::whole::Whole;

use crate::error::Error;
use crate::harness::{Figures, figures};
use crate::meter::percentile;

/// The topology's name.
const FLOW: &str = "flow";
/// The interval between polls. Each poll runs the CLI, which competes with the cluster for CPU.
const PAUSE: Duration = Duration::from_millis(250);
/// A rate per source, in events per second, that saturates any machine.
const FAR_TOO_MUCH: f64 = 1e8;
/// The length of the warm-up, and then of the measurement, that finds the sustained rate.
const SUSTAINED: Duration = Duration::from_secs(10);
/// The deadline for conditions that a cluster should reach unaided.
const SOON: Duration = Duration::from_secs(120);

/// Returns the path of a program in the same folder as this one.
fn beside(name: &str) -> Result<PathBuf, Error> {
    Ok(std::env::current_exe().map_err(Error::Thread)?.with_file_name(name))
}

/// Creates a temporary folder next to this program, so that syncs reach a real disk.
fn folder() -> Result<tempfile::TempDir, Error> {
    let program = std::env::current_exe().map_err(Error::Thread)?;
    tempfile::tempdir_in(program.parent().unwrap_or(Path::new("."))).map_err(|it| Error::System("a folder", it))
}

/// A cluster that runs the fixed-rate topology.
struct Bed {
    cluster: Whole,
    gauges: PathBuf,
    watch: Watch,
    /// The combined rate of all sources, in events per second.
    rate: f64,
}

/// Starts hosts that each have a master and a worker.
fn hosts(count: usize) -> Result<Whole, Error> {
    let roles = ["master", "worker"];
    let hosts: Vec<&[&str]> = (0..count).map(|_| &roles[..]).collect();
    Ok(Whole::of_program_on_hosts(beside("squall")?, folder()?, &hosts, &[]))
}

impl Bed {
    /// Starts three sources that each emit `rate` events per second over `keys` keys. `more` goes to `squall submit`.
    async fn start(rate: f64, keys: u64, more: &[&str]) -> Result<Self, Error> {
        Self::on(hosts(3)?, (rate, keys), more).await
    }

    /// Starts the topology at half of the highest rate that the cluster sustains, which it first measures under
    /// overload.
    async fn at_half(keys: u64) -> Result<Self, Error> {
        let full = Self::start(FAR_TOO_MUCH, keys, &[]).await?;
        tokio::time::sleep(SUSTAINED).await;
        let before = full.sinks()?[0];
        tokio::time::sleep(SUSTAINED).await;
        let sustained = (full.sinks()?[0] - before) as f64 / SUSTAINED.as_secs_f64();
        full.cluster.json(&["kill", FLOW, "--after", "0s", "--wait"]).map_err(Error::Verb)?;
        std::fs::remove_dir_all(&full.gauges).map_err(|it| Error::System("a folder", it))?;
        eprintln!("{sustained:.0} events/s are sustained");
        Self::on(full.cluster, (sustained / 2.0 / 3.0, keys), &[]).await
    }

    async fn on(cluster: Whole, (rate, keys): (f64, u64), more: &[&str]) -> Result<Self, Error> {
        let gauges = cluster.folder().join("gauges");
        std::fs::create_dir(&gauges).map_err(|it| Error::System("a folder", it))?;
        submit(&cluster, &beside("squall-bench-flow")?, &gauges, (rate, keys), more)?;
        cluster.running(FLOW).await;
        let counted = gauges.clone();
        let watch = Watch::new(move || sink(&counted).map_or(0, |it| it.first().copied().unwrap_or(0)));
        Ok(Self { cluster, gauges, watch, rate: 3.0 * rate })
    }

    /// Waits until every worker is alive and has slots, no migration is running, and the full rate arrives. Returns the
    /// leader.
    async fn settled(&self) -> String {
        let look = || async {
            let status = self.cluster.json(&["status"])?;
            let leader = status["leader"].as_str().filter(|it| !it.is_empty()).ok_or("nobody leads")?.to_owned();
            let workers = self.cluster.json(&["workers"])?;
            let workers = workers["workers"].as_array().cloned().unwrap_or_default();
            if let Some(missed) = workers.iter().find(|it| it["state"] != "alive" || it["executors"] == 0) {
                return Err(missed.to_string());
            }
            if let Some(moving) = self.cluster.moving() {
                return Err(moving);
            }
            let slots = self.cluster.slots(FLOW)?;
            if slots.iter().any(|it| it.state != "running") {
                return Err(format!("{slots:?}"));
            }
            let (now, since) = (self.watch.now(), self.watch.now().saturating_sub(Duration::from_secs(3)));
            let curve = self.watch.since(since);
            match curve.back(since, self.rate) == Some(since) {
                true => Ok(leader),
                false => Err(format!("{:.0} of {} in the worst second", curve.worst_second(since, now), self.rate)),
            }
        };
        until_at(PAUSE, "all well", SOON, look).await
    }

    /// Waits until every worker is alive.
    async fn present(&self) {
        let look = || async {
            let workers = self.cluster.json(&["workers"])?;
            let workers = workers["workers"].as_array().cloned().unwrap_or_default();
            workers.iter().find(|it| it["state"] != "alive").map_or(Ok(()), |it| Err(it.to_string()))
        };
        until_at(PAUSE, "every worker", SOON, look).await;
    }

    /// Spreads the executors over all workers again, and retries if the migration is undone.
    async fn spread(&self) {
        let evenly = || async {
            let workers = self.cluster.json(&["workers"])?;
            let workers = workers["workers"].as_array().cloned().unwrap_or_default();
            let moving = self.cluster.moving();
            let Some(idle) = workers.iter().find(|it| it["executors"] == 0).filter(|_| moving.is_none()) else {
                return moving.map_or(Ok(()), Err);
            };
            let said = self.cluster.squall(&["rebalance", FLOW, "--evenly"]);
            Err(format!("{idle}: {}", String::from_utf8_lossy(&said.stderr)))
        };
        until_at(Duration::from_secs(1), "work spread over all workers", SOON, evenly).await;
    }

    /// Returns the time from `since` until the full rate recovered, after watching for at least `seen_for`.
    async fn back(&self, since: Duration, seen_for: Duration) -> Duration {
        let look = || async {
            let curve = self.watch.since(since);
            let back = curve.back(since, self.rate).filter(|_| self.watch.now() >= since + seen_for);
            back.ok_or_else(|| lately(&curve, self.watch.now()))
        };
        until_at(PAUSE, "the whole rate", SOON, look).await - since
    }

    /// Returns the sources' totals of emitted, acked and failed events.
    fn sources(&self) -> Result<[u64; 3], Error> {
        let sums = gauge::sums(&self.gauges, "source").map_err(|it| Error::Proc(self.gauges.clone(), it))?;
        Ok([0, 1, 2].map(|at| sums.get(at).copied().unwrap_or(0)))
    }

    /// Returns the sinks' total of events, followed by their latency histogram.
    fn sinks(&self) -> Result<Vec<u64>, Error> {
        let mut sums = sink(&self.gauges).map_err(|it| Error::Proc(self.gauges.clone(), it))?;
        sums.resize(1 + BUCKETS, 0);
        Ok(sums)
    }
}

fn lately(curve: &Curve, now: Duration) -> String {
    let since = now.saturating_sub(Duration::from_secs(2));
    format!("{:.0} in the worst second lately", curve.worst_second(since, now))
}

fn sink(gauges: &Path) -> std::io::Result<Vec<u64>> {
    gauge::sums(gauges, "sink")
}

/// Submits the fixed-rate topology.
fn submit(
    cluster: &Whole,
    program: &Path,
    gauges: &Path,
    (rate, keys): (f64, u64),
    more: &[&str],
) -> Result<(), Error> {
    let (program, dir) = (program.display().to_string(), format!("dir={}", gauges.display()));
    let (rate, keys) = (format!("rate={rate}"), format!("keys={keys}"));
    let mut line = vec!["submit", &program, "--set", &dir, "--set", &rate, "--set", &keys];
    line.extend(more);
    cluster.json(&line).map(drop).map_err(Error::Verb)
}

/// Returns the `share` quantile of the latencies between two readings of the sinks, in milliseconds.
fn latency(before: &[u64], after: &[u64], share: f64) -> f64 {
    let counts: Vec<_> = after.iter().zip(before).skip(1).map(|(after, before)| after - before).collect();
    let wanted = (counts.iter().sum::<u64>() as f64 * share).ceil() as u64;
    let mut sum = 0;
    let found = counts.iter().position(|count| {
        sum += count;
        sum >= wanted && *count > 0
    });
    found.map_or(0.0, |bucket| most_of(bucket) as f64 / 1e3)
}

/// Returns the median, the 29th of 30, and the maximum of the durations, in milliseconds.
fn of_thirty(mut took: Vec<Duration>) -> Figures {
    took.sort_unstable();
    let micros: Vec<_> = took.iter().map(|it| u64::try_from(it.as_micros()).unwrap_or(u64::MAX)).collect();
    let ms = |share| percentile(&micros, share) as f64 / 1e3;
    figures([("p50_ms", ms(0.5)), ("of_30_the_29th_ms", ms(29.0 / 30.0)), ("most_ms", ms(1.0))])
}

/// Returns how many repetitions of `each` seconds fit into `seconds`, and at least one.
fn times(seconds: f64, each: f64) -> usize {
    (seconds / each).round().max(1.0) as usize
}

#[cfg(test)]
mod tests {
    use super::*;
    use squall_benches::gauge::bucket;

    #[test]
    fn quantiles_cover_only_the_events_between_two_readings() {
        let mut before = vec![0; 1 + BUCKETS];
        before[1 + bucket(9_000_000)] = 5;
        let mut after = before.clone();
        after[1 + bucket(1_000)] += 99;
        after[1 + bucket(50_000)] += 1;
        let near = |found: f64, ms: f64| found >= ms && found < ms * 1.07;
        assert!(near(latency(&before, &after, 0.99), 1.0));
        assert!(near(latency(&before, &after, 1.0), 50.0));
    }

    #[test]
    fn reports_the_29th_of_30_durations() {
        let figures = of_thirty((1..=30).map(Duration::from_secs).collect());
        assert_eq!(figures["of_30_the_29th_ms"], 29_000.0);
        assert_eq!(times(450.0, 15.0), 30);
        assert_eq!(times(0.1, 15.0), 1);
    }
}
