//! Measures a rebalance that splits executors while they hold state for a million keys.

use std::time::Duration;

use squall_tests::until_at;

use super::{Bed, FLOW, PAUSE, SOON, latency, of_thirty, times};
use crate::error::Error;
use crate::harness::{Figures, block_on};

/// The rate of each source, in events per second.
const RATE: f64 = 20_000.0;
const KEYS: u64 = 1_000_000;

/// Repeatedly rebalances from 4 executors to 8. Reports the worst latency in each rebalance.
///
/// # Errors
/// Fails if the cluster refuses a command, or an event is lost or fails.
pub fn run(seconds: f64) -> Result<Figures, Error> {
    block_on(async {
        let bed = Bed::start(RATE, KEYS, &["--", "--parallelism", "sink=4"]).await?;
        bed.settled().await;
        let full = || async {
            let count = bed.sinks().map_err(|error| error.chain())?[0];
            // Each source goes through all keys.
            if count > 3 * KEYS + KEYS / 10 { Ok(()) } else { Err(format!("{count} events")) }
        };
        until_at(PAUSE, "a million keys with state", SOON, full).await;
        let mut worst = Vec::new();
        for turn in 0..times(seconds, 15.0) {
            bed.settled().await;
            let before = bed.sinks()?;
            bed.resize(8, 2 * turn + 1).await?;
            tokio::time::sleep(Duration::from_secs(1)).await;
            let took = latency(&before, &bed.sinks()?, 1.0);
            eprintln!("turn {turn}: {took} ms");
            worst.push(Duration::from_secs_f64(took / 1e3));
            bed.resize(4, 2 * turn + 2).await?;
        }

        bed.check_counts().await?;
        if bed.sources()?[2] > 0 {
            return Err(Error::Shape("events failed during a rebalance"));
        }
        Ok(of_thirty(worst))
    })
}

impl Bed {
    /// Sets the number of sink executors, and waits until `finished` migrations have finished in total.
    async fn resize(&self, executors: u32, finished: usize) -> Result<(), Error> {
        let sinks = format!("sink={executors}");
        self.cluster.json(&["rebalance", FLOW, "--parallelism", &sinks]).map_err(Error::Verb)?;
        let done = || async {
            let said = self.cluster.squall(&["events"]);
            let count = String::from_utf8_lossy(&said.stdout).matches("move-finished").count();
            if count >= finished { Ok(()) } else { Err(format!("{count} of {finished} moves are finished")) }
        };
        until_at(PAUSE, "a move that is finished", SOON, done).await;
        Ok(())
    }

    /// Pauses the sources, and fails unless the total in keyed state equals the number of emitted events.
    async fn check_counts(&self) -> Result<(), Error> {
        self.cluster.json(&["deactivate", FLOW]).map_err(Error::Verb)?;
        let mut last = u64::MAX;
        let still = || {
            let count = self.sinks().map_or(0, |it| it[0]);
            let still = std::mem::replace(&mut last, count) == count;
            async move {
                tokio::time::sleep(Duration::from_millis(200)).await;
                if still { Ok(()) } else { Err("events come") }
            }
        };
        until_at(PAUSE, "no more events", SOON, still).await;
        std::fs::write(self.gauges.join("sum"), "").map_err(|it| Error::System("a file", it))?;
        let told = || async {
            let of = |prefix| squall_benches::gauge::sums(&self.gauges, prefix).map_err(|error| error.to_string());
            let files = std::fs::read_dir(&self.gauges).map_err(|error| error.to_string())?.flatten();
            let count = files.filter(|it| it.file_name().to_string_lossy().starts_with("told")).count();
            if count == 24 { Ok(of("told")?[0]) } else { Err(format!("{count} tasks have said what they counted")) }
        };
        let told = until_at(PAUSE, "what all sinks have counted", SOON, told).await;
        let emitted = self.sources()?[0];
        if emitted == told { Ok(()) } else { Err(Error::Counts { what: "events", sent: emitted, taken: told }) }
    }
}
