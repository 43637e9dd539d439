//! Measures the use of the masters' store.

use std::collections::BTreeMap;
use std::time::Duration;

use squall_proto::internal::file_operation::Kind;
use squall_types::cluster::TopologyName;
use squall_types::cluster::checkpoint_files::HOLD_PREFIX;
use tokio::time::Instant;

use super::pacing::Pacing;

/// A topology counts as writing, or as being read, for at least this long after a request.
const RECENT: Duration = Duration::from_secs(5);
/// The interval at which the topologies that no longer write are dropped from the count.
const RECOUNT_EVERY: Duration = Duration::from_secs(1);
/// The time constant of the moving average of written bytes.
const AVERAGED_OVER: Duration = Duration::from_secs(30);
/// The share of the write limit at which status advises another store.
const ADVISED_SHARE: f64 = 0.5;

/// The recent requests of each topology.
#[derive(Default)]
pub(crate) struct Load {
    writes: BTreeMap<TopologyName, Writes>,
    /// The last time at which each topology did something that rules out early checkpoints.
    suspended: BTreeMap<TopologyName, Instant>,
    /// The number of topologies that had written recently at `counted_at`, or have since.
    writers: u32,
    counted_at: Option<Instant>,
    /// The time that counted as recent then. It covers the topologies' stretched intervals.
    counted_over: Duration,
    /// The moving average of the time that a small file or a head takes to become durable.
    step_time: Duration,
    first_request: Option<Instant>,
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
    /// Records an operation on the masters' disks.
    pub(crate) fn record(&mut self, now: Instant, topology: &TopologyName, operation: &Kind) {
        let counted_at = self.recount(now);

        match operation {
            Kind::Put(file) if !file.name.starts_with(HOLD_PREFIX) => {
                let earlier = self.writes.get(topology);
                self.writers += u32::from(earlier.is_none_or(|writes| counted_at - writes.last >= self.counted_over));

                let added = file.data.len() as f64 / AVERAGED_OVER.as_secs_f64();
                let rate = earlier.map_or(0.0, |writes| writes.rate_at(now)) + added;
                self.writes.insert(topology.clone(), Writes { last: now, rate });
            }
            // A distant client could not hold a checkpoint before two more have replaced it.
            Kind::Put(_) | Kind::Get(_) | Kind::GetRange(_) => _ = self.suspended.insert(topology.clone(), now),
            Kind::List(_) | Kind::Delete(_) => {}
        }
    }

    /// Records an upload to the bucket, which may bill each request.
    pub(crate) fn record_upload(&mut self, now: Instant, topology: &TopologyName) {
        self.suspended.insert(topology.clone(), now);
    }

    /// Counts the writers if that is due, and returns the time of the last count. A count for each request would make
    /// the leader's work grow with the square of the topologies.
    fn recount(&mut self, now: Instant) -> Instant {
        if let Some(at) = self.counted_at.filter(|at| now - *at < RECOUNT_EVERY) {
            return at;
        }

        self.writes.retain(|_, writes| now - writes.last < 4 * AVERAGED_OVER);
        self.suspended.retain(|_, last| now - *last < RECENT);

        self.first_request.get_or_insert(now);
        self.counted_over = RECENT.max(2 * self.pacing(now).least_interval());
        self.writers = self.writes.values().filter(|writes| now - writes.last < self.counted_over).count() as u32;
        *self.counted_at.insert(now)
    }

    /// Records the time that a small file or a head took to become durable.
    pub(crate) fn record_step(&mut self, time: Duration) {
        self.step_time = (self.step_time * 63 + time) / 64;
    }

    /// Returns the load at the time `now`.
    pub(crate) fn pacing(&self, now: Instant) -> Pacing {
        Pacing { writers: self.writers, step_time: self.step_time, now: now - self.first_request.unwrap_or(now) }
    }

    /// Returns the shortest time between a topology's early checkpoints, or 0 if it may take none.
    pub(crate) fn early_interval_ms(&self, now: Instant, topology: &TopologyName) -> u32 {
        if self.suspended.get(topology).is_some_and(|last| now - *last < RECENT) {
            return 0;
        }
        self.pacing(now).early_interval().as_millis() as u32
    }

    /// Returns advice if the store is close to its write limit.
    pub(crate) fn advice(&self, now: Instant, bytes_per_second: u64) -> Option<String> {
        let rates = self.writes.iter().map(|(topology, writes)| (topology, writes.rate_at(now)));
        let total: f64 = rates.clone().map(|(_, rate)| rate).sum();
        let (largest, _) = rates.max_by(|a, b| a.1.total_cmp(&b.1))?;

        let [used, limit] = [total, bytes_per_second as f64].map(|bytes| bytes / f64::from(1 << 20));
        (used >= limit * ADVISED_SHARE).then(|| {
            format!(
                "checkpoints write {used:.0} MiB/s to the masters, whose limit is {limit:.0} MiB/s, and {largest} writes \
                 the most; `squall masters bucket set` sends large files to a bucket instead"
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
            assert!(second > 30 || load.advice(at(second), 128 << 20).is_none(), "a burst caused advice");
            writes.iter().for_each(|(name, write)| load.record(at(second), &topology(name), write));
        }

        assert!(load.advice(at(90), 128 << 20).unwrap().contains("large writes the most"));
        assert_eq!(load.advice(at(120), 128 << 20), None);
    }
}
