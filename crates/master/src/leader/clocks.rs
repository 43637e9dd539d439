//! Compares the wall clocks of masters and workers, and repairs the cluster time after a clock was ahead.
//!
//! The leader stamps requests with the median of the masters' clocks, so one wrong clock among three has no effect. If
//! the cluster time has run ahead anyway, the leader rewinds it once a second clock confirms the correct time.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use squall_control::{Audit, Command};
use squall_proto::v1;
use squall_types::cluster::{MasterName, UnixMillis, WorkerName};
use squall_types::{codes, duration};
use tokio::sync::RwLock;
use tokio::time::Instant;

use crate::api::fault::Answer;
use crate::core::{Core, ProposalMeta};
use crate::health::issues::amber;

/// The largest difference at which two clocks agree. It is far above any network delay, and far below the lifetime of
/// a request id.
pub(crate) const MAX_SKEW: Duration = Duration::from_secs(30);
/// The age at which a reading is dropped.
const MAX_AGE: Duration = Duration::from_secs(5);

/// The latest clock reading of each machine, and the time at which it arrived.
pub(crate) struct Readings<N>(Mutex<BTreeMap<N, (UnixMillis, Instant)>>);

impl<N> Default for Readings<N> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<N: Ord + Clone> Readings<N> {
    /// Records a machine's clock. Earlier releases report 0, which is ignored.
    pub(crate) fn record(&self, name: &N, now_ms: u64) {
        if now_ms > 0 {
            let reading = (UnixMillis::new(now_ms), Instant::now());
            self.0.lock().insert(name.clone(), reading);
        }
    }

    /// Returns the current time of each clock that `select` accepts.
    fn current(&self, select: impl Fn(UnixMillis) -> bool) -> Vec<(N, UnixMillis)> {
        let (now, mut readings) = (Instant::now(), self.0.lock());
        readings.retain(|_, (_, at)| now.duration_since(*at) < MAX_AGE);
        let times = readings.iter().map(|(name, (time, at))| (name, time.plus(now.duration_since(*at))));
        times.filter(|(_, time)| select(*time)).map(|(name, time)| (name.clone(), time)).collect()
    }
}

/// The other machines' clocks, as the leader knows them.
#[derive(Default)]
pub(crate) struct Clocks {
    pub masters: Readings<MasterName>,
    pub workers: Readings<WorkerName>,
    /// Proposals take this lock for reading and a clock rewind takes it for writing, so that no command from before a
    /// rewind is applied after it.
    pub proposals: RwLock<()>,
}

fn distance(one: UnixMillis, other: UnixMillis) -> Duration {
    Duration::from_millis(one.get().abs_diff(other.get()))
}

fn agree(one: UnixMillis, other: UnixMillis) -> bool {
    distance(one, other) <= MAX_SKEW
}

/// Returns the median of `clocks`. If there are two middle values, returns the one nearer to `cluster`.
fn median(mut clocks: Vec<UnixMillis>, cluster: UnixMillis) -> UnixMillis {
    clocks.sort_unstable();
    let middle = [clocks.len().saturating_sub(1) / 2, clocks.len() / 2];
    let middle = middle.into_iter().filter_map(|index| clocks.get(index).copied());
    middle.min_by_key(|time| distance(*time, cluster)).unwrap_or(cluster)
}

/// Returns `true` if a majority of the masters, and at least two clocks in all, agree on a time.
const fn is_confirmed(agreeing_masters: usize, members: usize, has_witness: bool) -> bool {
    agreeing_masters * 2 > members && (agreeing_masters > 1 || has_witness)
}

/// Reports a clock that shows `time` when it should show `expected`.
fn skew(subject: String, time: UnixMillis, expected: UnixMillis, reference: &str) -> v1::Concern {
    let by = duration::format(Duration::from_secs(distance(time, expected).as_secs_f64().round() as u64));
    let direction = if time > expected { "ahead of" } else { "behind" };
    let next_step = "check the clocks of this machine and the masters, and synchronize them with NTP";
    amber(subject, codes::CLOCK_SKEW, format!("the clock is {by} {direction} {reference}"), next_step)
}

impl Core {
    fn master_clocks(&self) -> Vec<(MasterName, UnixMillis)> {
        let mut clocks = self.shared.clocks.masters.current(|_| true);
        clocks.push((self.local.name.clone(), self.env.clock.now()));
        clocks
    }

    /// Returns the median of the masters' wall clocks. Takes the state lock.
    pub(crate) fn wall_time(&self) -> UnixMillis {
        median(self.master_clocks().into_iter().map(|(_, time)| time).collect(), self.cluster_time())
    }

    /// Returns `true` if enough clocks agree with `now`. `client` is the time in a caller's request id.
    fn confirms(&self, now: UnixMillis, client: Option<UnixMillis>) -> bool {
        let agreeing = self.master_clocks().into_iter().filter(|(_, time)| agree(*time, now)).count();
        let has_witness = client.is_some_and(|time| agree(time, now))
            || !self.shared.clocks.workers.current(|time| agree(time, now)).is_empty();

        is_confirmed(agreeing, self.read().members().len(), has_witness)
    }

    /// Returns metadata for one of the leader's commands.
    ///
    /// After an outage of all masters, the cluster time lags until a client's command makes it jump. That jump would
    /// expire the warning about a loss of state, so a loss is stamped with the wall time if other clocks confirm it.
    pub(super) fn metadata_for(&self, command: &Command) -> ProposalMeta {
        if matches!(command, Command::Audit(Audit::StateLost { .. })) {
            let now = self.wall_time();
            if now.since(self.cluster_time()) > MAX_SKEW && self.confirms(now, None) {
                return ProposalMeta { request: self.own_request(now), at: None, ..self.own() };
            }
        }

        self.own()
    }

    /// Returns the time to rewind to, if the cluster time is ahead of a confirmed wall time.
    fn rewind_target(&self, client: Option<UnixMillis>) -> Option<UnixMillis> {
        let now = self.wall_time();
        if self.cluster_time().since(now) <= MAX_SKEW {
            return None;
        }

        self.confirms(now, client).then_some(now)
    }

    /// Rewinds the cluster time if a wrong clock has moved it ahead. `client` is the time in a caller's request id.
    pub(crate) async fn repair_time(&self, client: Option<UnixMillis>) -> Answer<()> {
        if self.rewind_target(client).is_none() {
            return Ok(());
        }
        let _alone = self.shared.clocks.proposals.write().await;
        if let Some(to) = self.rewind_target(client) {
            tracing::warn!(code = %codes::CLOCK_SKEW, "a clock was ahead; rewinding the cluster time to {}", to.utc());
            self.propose(self.own(), Command::RewindClock(to)).await?;
        }
        Ok(())
    }

    /// Reports each clock that disagrees with the masters' median or is behind the cluster time.
    pub(crate) fn clock_issues(&self) -> Vec<v1::Concern> {
        let (now, cluster) = (self.wall_time(), self.cluster_time());
        let masters = self.master_clocks().into_iter().filter(|(_, time)| !agree(*time, now));
        let masters = masters.map(|(name, time)| skew(format!("master {name}"), time, now, "the other masters"));
        let workers = self.shared.clocks.workers.current(|time| !agree(time, now)).into_iter();
        let workers = workers.map(|(name, time)| skew(format!("worker {name}"), time, now, "the masters"));
        let behind = (cluster.since(now) > MAX_SKEW).then(|| v1::Concern {
            next_step: "if the master's clock is wrong, correct it; otherwise the next change rewinds the cluster time"
                .to_owned(),
            ..skew(format!("master {}", self.local.name), now, cluster, "the cluster time")
        });
        masters.chain(workers).chain(behind).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_ignores_one_wrong_clock() {
        let median = |clocks: &[u64], cluster| {
            median(clocks.iter().copied().map(UnixMillis::new).collect(), UnixMillis::new(cluster)).get()
        };
        assert_eq!([median(&[9_000, 100, 101], 9_000), median(&[100, 1, 101], 1)], [101, 100]);
        assert_eq!([median(&[9_000, 100], 90), median(&[1, 100], 90), median(&[7], 90)], [100, 100, 7]);
    }

    #[test]
    fn a_rewind_needs_a_majority_of_masters_and_two_clocks() {
        assert!(is_confirmed(2, 3, false) && is_confirmed(1, 1, true));
        assert!(!is_confirmed(1, 1, false) && !is_confirmed(1, 3, true) && !is_confirmed(2, 4, true));
    }
}
