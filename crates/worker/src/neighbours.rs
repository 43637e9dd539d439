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
const LONG: Duration = Duration::from_secs(1);

/// The time at which each neighbour was last seen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LastSeen(BTreeMap<WorkerName, Instant>);

impl LastSeen {
    /// Returns how long each neighbour has been silent.
    pub(crate) fn all(&self, now: Instant) -> Vec<v1::Witnessed> {
        let silent = |sign: &Instant| now.saturating_duration_since(*sign).as_millis();
        let witnessed = |(worker, sign): (&WorkerName, &Instant)| v1::Witnessed {
            worker: worker.to_string(),
            silent_ms: u64::try_from(silent(sign)).unwrap_or(u64::MAX),
        };
        self.0.iter().map(witnessed).collect()
    }

    /// Like [`Self::all`], but empty unless a neighbour has been silent for long. The leader hears from healthy workers
    /// directly.
    pub(crate) fn if_silent(&self, now: Instant) -> Vec<v1::Witnessed> {
        let silent = self.0.values().any(|sign| now.saturating_duration_since(*sign) >= LONG);
        if silent { self.all(now) } else { Vec::new() }
    }
}

/// Probes the neighbours until the future is dropped.
pub(crate) async fn look_after(
    prober: Prober,
    neighbours: watch::Receiver<Arc<Neighbours>>,
    signs: watch::Sender<Arc<LastSeen>>,
) {
    let began = Instant::now();
    let mut liveness = Liveness::default();
    let mut asked = JoinSet::new();
    let mut rounds = interval(Liveness::pause());
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            Some(answer) = asked.join_next() => {
                if let Ok((worker, true)) = answer {
                    liveness.answered(began.elapsed(), &worker);
                }
            }
            _ = rounds.tick() => {
                let now = neighbours.borrow().clone();
                for (worker, (address, slot)) in liveness.round(began.elapsed(), &now) {
                    let prober = prober.clone();
                    asked.spawn(async move { (worker, prober.answers(&address, slot, Liveness::pause()).await) });
                }
            }
        }
        let now = liveness.signs().iter().map(|(worker, sign)| (worker.clone(), began + *sign)).collect();
        signs.send_replace(Arc::new(LastSeen(now)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn beats_tell_of_others_only_when_one_is_silent_for_long() {
        let begun = Instant::now();
        let at = |millis| begun + Duration::from_millis(millis);
        let sign = |name: &str, millis| (name.parse().unwrap(), at(millis));
        let signs = LastSeen([sign("b", 900), sign("c", 1_500)].into());
        assert_eq!(signs.if_silent(at(1_899)), []);
        let told: Vec<_> = signs.if_silent(at(2_000)).into_iter().map(|it| (it.worker, it.silent_ms)).collect();
        assert_eq!(told, [("b".to_owned(), 1_100), ("c".to_owned(), 500)]);
        assert_eq!(signs.all(at(1_000)).len(), 2);
    }
}
