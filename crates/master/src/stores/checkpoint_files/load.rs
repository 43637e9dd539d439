//! Measures the use of the masters' store, and divides a budget of early checkpoints among the topologies.

use std::collections::BTreeMap;
use std::time::Duration;

use squall_proto::internal::file_operation::Kind;
use squall_types::cluster::TopologyName;
use squall_types::cluster::checkpoint_files::HOLD_PREFIX;
use tokio::time::Instant;

use super::disk::BYTES_PER_SECOND;

/// Early checkpoints raise the cluster's rate of checkpoints to at most this.
const CHECKPOINTS_PER_SECOND: u32 = 40;
/// A topology counts as writing, or as being read, for this long after a request.
const RECENT: Duration = Duration::from_secs(5);
/// The time constant of the moving average of written bytes.
const AVERAGED_OVER: Duration = Duration::from_secs(30);
/// The share of the write limit at which status advises another store.
const ADVISED_SHARE: f64 = 0.5;

/// The recent requests of each topology.
#[derive(Default)]
pub(crate) struct Load {
    writes: BTreeMap<TopologyName, Writes>,
    reads: BTreeMap<TopologyName, Instant>,
}

struct Writes {
    last: Instant,
    /// The average bytes per second at the time `last`.
    rate: f64,
}

impl Writes {
    fn rate_at(&self, now: Instant) -> f64 {
        self.rate * (-(now - self.last).div_duration_f64(AVERAGED_OVER)).exp()
    }
}

impl Load {
    pub(crate) fn record(&mut self, now: Instant, topology: &TopologyName, operation: &Kind) {
        match operation {
            Kind::Put(file) if !file.name.starts_with(HOLD_PREFIX) => {
                let earlier = self.writes.get(topology).map_or(0.0, |writes| writes.rate_at(now));
                let rate = earlier + file.data.len() as f64 / AVERAGED_OVER.as_secs_f64();
                self.writes.insert(topology.clone(), Writes { last: now, rate });
            }
            Kind::Put(_) | Kind::Get(_) => _ = self.reads.insert(topology.clone(), now),
            Kind::List(_) | Kind::Delete(_) => {
                self.writes.retain(|_, writes| now - writes.last < 4 * AVERAGED_OVER);
                self.reads.retain(|_, last| now - *last < RECENT);
            }
        }
    }

    /// Returns the shortest time between a topology's early checkpoints, or 0 if it may take none.
    pub(crate) fn early_interval_ms(&self, now: Instant, topology: &TopologyName) -> u32 {
        // A distant client could not hold a checkpoint before two more have replaced it.
        if self.reads.get(topology).is_some_and(|last| now - *last < RECENT) {
            return 0;
        }

        let writers = self.writes.values().filter(|writes| now - writes.last < RECENT).count();
        writers as u32 * (1_000 / CHECKPOINTS_PER_SECOND)
    }

    /// Returns advice if the store is close to its write limit.
    pub(crate) fn advice(&self, now: Instant) -> Option<String> {
        let rates = self.writes.iter().map(|(topology, writes)| (topology, writes.rate_at(now)));
        let total: f64 = rates.clone().map(|(_, rate)| rate).sum();
        let (largest, _) = rates.max_by(|a, b| a.1.total_cmp(&b.1))?;

        let [used, limit] = [total, BYTES_PER_SECOND].map(|bytes| bytes / f64::from(1 << 20));
        (used >= limit * ADVISED_SHARE).then(|| {
            format!(
                "checkpoints write {used:.0} MiB/s to the masters, whose limit is {limit:.0} MiB/s; {largest} writes the \
                 most, so move it to [checkpoints.s3]"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use squall_proto::internal::PutFile;

    use super::*;
    use crate::testing::topology;

    fn put(name: &str, bytes: usize) -> Kind {
        Kind::Put(PutFile { name: name.to_owned(), data: vec![0; bytes].into() })
    }

    #[test]
    fn only_writing_topologies_share_the_budget() {
        let now = Instant::now();
        let mut load = Load::default();
        (0..100).for_each(|number| load.record(now, &topology(&format!("t{number}")), &put("a", 1)));
        assert_eq!(load.early_interval_ms(now, &topology("t0")), 2_500);

        load.record(now + RECENT, &topology("t0"), &put("b", 1));
        assert_eq!(load.early_interval_ms(now + RECENT, &topology("t0")), 25);
    }

    #[test]
    fn a_hold_suspends_the_early_checkpoints_of_its_topology() {
        let now = Instant::now();
        let mut load = Load::default();
        load.record(now, &topology("other"), &put("a", 1));
        load.record(now, &topology("held"), &put("hold-1-2", 0));
        assert_eq!(["held", "other"].map(|name| load.early_interval_ms(now, &topology(name))), [0, 25]);

        load.record(now + RECENT, &topology("held"), &put("a", 1));
        assert_eq!(load.early_interval_ms(now + RECENT, &topology("held")), 25);
    }

    #[test]
    fn sustained_writes_cause_advice_that_names_the_largest_writer() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let writes = [("small", put("a", 30 << 20)), ("large", put("a", 50 << 20))];

        let mut load = Load::default();
        for second in 0..90 {
            assert!(second > 30 || load.advice(at(second)).is_none(), "a burst caused advice");
            writes.iter().for_each(|(name, write)| load.record(at(second), &topology(name), write));
        }

        assert!(load.advice(at(90)).unwrap().contains("large writes the most"));
        assert_eq!(load.advice(at(120)), None);
    }
}
