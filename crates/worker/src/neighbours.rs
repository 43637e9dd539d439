//! Probes the neighbouring workers that [`Liveness`] selects.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use squall_daemon::Prober;
use squall_proto::v1;
use squall_types::cluster::WorkerName;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::core::{Liveness, Neighbours};

/// Heartbeats report on neighbours once one of them has been silent this long.
const REPORT_THRESHOLD: Duration = Duration::from_secs(1);

/// The time at which each neighbour was last seen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LastSeen(BTreeMap<WorkerName, Instant>);

impl LastSeen {
    /// Returns how long each neighbour has been silent.
    pub(crate) fn all(&self, now: Instant) -> Vec<v1::Witnessed> {
        let silent = |seen_at: &Instant| now.saturating_duration_since(*seen_at).as_millis();
        let witnessed = |(worker, seen_at): (&WorkerName, &Instant)| v1::Witnessed {
            worker: worker.to_string(),
            silent_ms: u64::try_from(silent(seen_at)).unwrap_or(u64::MAX),
        };
        self.0.iter().map(witnessed).collect()
    }

    /// Like [`Self::all`], but returns nothing until a neighbour has been silent for [`REPORT_THRESHOLD`]. Until then,
    /// the leader needs only the workers' own heartbeats.
    pub(crate) fn if_silent(&self, now: Instant) -> Vec<v1::Witnessed> {
        let silent = self.0.values().any(|seen_at| now.saturating_duration_since(*seen_at) >= REPORT_THRESHOLD);
        if silent { self.all(now) } else { Vec::new() }
    }
}

/// Probes the neighbours until the future is dropped.
pub(crate) async fn monitor_neighbours(
    prober: Prober,
    neighbours: watch::Receiver<Arc<Neighbours>>,
    last_seen: watch::Sender<Arc<LastSeen>>,
) {
    let began = Instant::now();
    let mut liveness = Liveness::default();
    let mut probes = JoinSet::new();
    let mut rounds = interval(Liveness::interval());
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            Some(answer) = probes.join_next() => {
                if let Ok((worker, true)) = answer {
                    liveness.answered(began.elapsed(), &worker);
                }
            }
            _ = rounds.tick() => {
                let now = neighbours.borrow().clone();
                for (worker, (address, slot)) in liveness.round(began.elapsed(), &now) {
                    let prober = prober.clone();
                    probes.spawn(async move { (worker, prober.answers(&address, slot, Liveness::interval()).await) });
                }
            }
        }
        let now = liveness.last_seen().iter().map(|(worker, seen_at)| (worker.clone(), began + *seen_at)).collect();
        last_seen.send_replace(Arc::new(LastSeen(now)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeats_report_neighbours_only_after_a_long_silence() {
        let begun = Instant::now();
        let at = |millis| begun + Duration::from_millis(millis);
        let seen_at = |name: &str, millis| (name.parse().unwrap(), at(millis));
        let last_seen = LastSeen([seen_at("b", 900), seen_at("c", 1_500)].into());
        assert_eq!(last_seen.if_silent(at(1_899)), []);
        let reported: Vec<_> = last_seen.if_silent(at(2_000)).into_iter().map(|it| (it.worker, it.silent_ms)).collect();
        assert_eq!(reported, [("b".to_owned(), 1_100), ("c".to_owned(), 500)]);
        assert_eq!(last_seen.all(at(1_000)).len(), 2);
    }
}
