//! Tracks probes in flight and chooses the workers that send them.

use std::collections::BTreeMap;
use std::time::Duration;

use squall_types::cluster::WorkerName;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Effect, ProbeId, Prober, Target};

/// The maximum number of probes in flight for one prober. The limit slows the detection of a mass failure, but keeps
/// the surviving workers from being overloaded.
const MAX_PROBES_PER_PROBER: usize = 256;

/// A probe in flight.
#[derive(Clone, Debug)]
pub(super) struct PendingProbe {
    pub by: Prober,
    pub worker: WorkerName,
    pub target: Target,
    at: Duration,
}

/// All probes in flight.
#[derive(Clone, Debug, Default)]
pub(super) struct Probes {
    last: u64,
    pending: BTreeMap<ProbeId, PendingProbe>,
    loads: BTreeMap<Prober, usize>,
}

impl Probes {
    /// Starts a probe, or returns `None` if the prober is at its limit.
    pub fn start(
        &mut self,
        at: Duration,
        by: &Prober,
        worker: &WorkerName,
        target: Target,
        within: Duration,
    ) -> Option<Effect> {
        let load = self.loads.entry(by.clone()).or_default();
        if *load >= MAX_PROBES_PER_PROBER {
            return None;
        }
        *load += 1;
        self.last += 1;
        let id = ProbeId(self.last);
        self.pending.insert(id, PendingProbe { by: by.clone(), worker: worker.clone(), target, at });
        Some(Effect::Probe { id, by: by.clone(), worker: worker.clone(), target, within })
    }

    /// Removes and returns a probe, if it is still pending.
    pub fn take(&mut self, id: ProbeId) -> Option<PendingProbe> {
        let probe = self.pending.remove(&id)?;
        if let Some(load) = self.loads.get_mut(&probe.by) {
            *load = load.saturating_sub(1);
            if *load == 0 {
                self.loads.remove(&probe.by);
            }
        }
        Some(probe)
    }

    /// Cancels all pending probes of a worker.
    pub fn cancel_for(&mut self, worker: &WorkerName) {
        self.cancel_if(|probe| probe.worker == *worker);
    }

    /// Cancels the probes that are older than `after`.
    pub fn expire(&mut self, now: Duration, after: Duration) {
        self.cancel_if(|probe| now.saturating_sub(probe.at) > after);
    }

    fn cancel_if(&mut self, over: impl Fn(&PendingProbe) -> bool) {
        let over: Vec<_> = self.pending.iter().filter(|(_, probe)| over(probe)).map(|(id, _)| *id).collect();
        for id in over {
            self.take(id);
        }
    }
}

/// Chooses live workers to probe `worker`. The choice changes each round, so that the verdict does not depend on a
/// single worker for long.
pub(super) fn witnesses(
    live: &[WorkerName],
    worker: &WorkerName,
    round: u64,
    limit: usize,
) -> impl Iterator<Item = WorkerName> {
    let count = live.len().max(1);
    let hash = xxh3_64_with_seed(worker.as_str().as_bytes(), round);
    let first = usize::try_from(hash % count as u64).unwrap_or(0);
    live.iter().cycle().skip(first).take(limit.min(live.len())).cloned()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn name(text: &str) -> WorkerName {
        text.parse().unwrap()
    }

    fn start(probes: &mut Probes, at: Duration, worker: &str) -> Option<ProbeId> {
        match probes.start(at, &Prober::Leader, &name(worker), Target::Daemon, SECOND)? {
            Effect::Probe { id, .. } => Some(id),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_probe_completes_only_once() {
        let mut probes = Probes::default();
        let id = start(&mut probes, SECOND, "w1").unwrap();
        assert_eq!(probes.take(id).map(|probe| probe.worker), Some(name("w1")));
        assert!(probes.take(id).is_none());
    }

    #[test]
    fn completed_and_cancelled_probes_free_the_probers_capacity() {
        let mut probes = Probes::default();
        let ids: Vec<_> = (0..MAX_PROBES_PER_PROBER).filter_map(|_| start(&mut probes, SECOND, "w1")).collect();
        assert_eq!(start(&mut probes, SECOND, "w1"), None);
        probes.take(ids[0]);
        assert!(start(&mut probes, SECOND * 9, "w2").is_some());
        assert_eq!(start(&mut probes, SECOND, "w1"), None);
        probes.expire(SECOND * 9, SECOND);
        assert_eq!(probes.pending.len(), 1);
        probes.cancel_for(&name("w2"));
        assert!(probes.pending.is_empty() && probes.loads.is_empty());
    }

    #[test]
    fn witnesses_are_distinct_and_rotate_over_all_workers() {
        let live: Vec<_> = (0..10).map(|number| name(&format!("w{number}"))).collect();
        let mut ever = std::collections::BTreeSet::new();
        for round in 0..100 {
            let some: std::collections::BTreeSet<_> = witnesses(&live, &name("dead"), round, 3).collect();
            assert_eq!(some.len(), 3);
            ever.extend(some);
        }
        assert_eq!(ever.len(), 10);
        assert_eq!(witnesses(&live[..2], &name("dead"), 1, 3).count(), 2);
        assert_eq!(witnesses(&[], &name("dead"), 1, 3).count(), 0);
    }
}
