//! Buffers denied calls until the leader collects them for the audit log.
//!
//! Invariant: the buffer and the rate of log entries are bounded, however many calls are denied. Omitted denials still
//! appear in the request metrics.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use squall_control::Line;
use squall_types::cluster::{RequestId, UnixMillis, UserName};

/// The capacity of the buffer, and the largest burst that is accepted.
const CAPACITY: usize = 32;
/// The interval at which one more denial is accepted after a burst.
const REFILL_INTERVAL: Duration = Duration::from_secs(300);
/// The time for which repeats of a call from the same host are ignored.
const REPEAT_INTERVAL: Duration = Duration::from_secs(600);
/// The number of hosts and calls that are remembered to detect repeats.
const MAX_RECENT: usize = 256;
/// The time for which a denial is offered to the leader. Its request id stays valid that long.
const OFFERED_FOR: Duration = Duration::from_secs(110);

/// A denied call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Denial {
    /// The request id, which makes sure that the denial is recorded once.
    pub request: RequestId,
    /// The method and the error code.
    pub call: Line,
    /// The caller, if it is known.
    pub actor: Option<UserName>,
    /// The caller's address.
    pub origin: Line,
}

/// The denials that are not recorded yet.
#[derive(Default)]
pub(crate) struct Denials(Mutex<Buffer>);

#[derive(Default)]
struct Buffer {
    waiting: VecDeque<Denial>,
    /// The part of the burst allowance that is in use.
    taken: u64,
    since: UnixMillis,
    /// The time of the last accepted denial, by host and call.
    recent: BTreeMap<(String, String), UnixMillis>,
}

impl Denials {
    /// Buffers a denial, unless it is a repeat or exceeds the rate limit.
    pub(crate) fn take(&self, now: UnixMillis, denial: Denial) {
        self.lock().take(now, denial);
    }

    /// Returns the denials to record, and drops those for which `is_known` returns `true`.
    pub(crate) fn waiting(&self, now: UnixMillis, is_known: impl Fn(RequestId) -> bool) -> Vec<Denial> {
        let mut lock = self.lock();
        let offered = |it: &Denial| now.since(it.request.made_at()) < OFFERED_FOR;
        lock.waiting.retain(|it| offered(it) && !is_known(it.request));
        lock.waiting.iter().cloned().collect()
    }

    fn lock(&self) -> MutexGuard<'_, Buffer> {
        // A panic while the lock is held loses at most one denial.
        self.0.lock()
    }
}

impl Buffer {
    fn take(&mut self, now: UnixMillis, denial: Denial) {
        let refills = now.since(self.since).as_secs() / REFILL_INTERVAL.as_secs();
        if refills > 0 {
            self.taken = self.taken.saturating_sub(refills);
            self.since = now;
        }
        self.recent.retain(|_, at| now.since(*at) < REPEAT_INTERVAL);
        let key = (host(denial.origin.as_str()).to_owned(), denial.call.to_string());
        let full = self.taken >= CAPACITY as u64 || self.waiting.len() >= CAPACITY || self.recent.len() >= MAX_RECENT;
        if full || self.recent.contains_key(&key) {
            return;
        }
        self.taken += 1;
        self.recent.insert(key, now);
        self.waiting.push_back(denial);
    }
}

/// Strips the port, which differs for each connection.
fn host(origin: &str) -> &str {
    origin.rsplit_once(':').map_or(origin, |(host, _)| host)
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: u64 = 1_790_000_000_000;

    fn at(seconds: u64) -> UnixMillis {
        UnixMillis::new(START + seconds * 1_000)
    }

    fn denial(seconds: u64, number: u128, origin: &str, call: &str) -> Denial {
        let request = RequestId::new(at(seconds), number);
        Denial { request, call: Line::lossy(call), actor: None, origin: Line::lossy(origin) }
    }

    fn count(denials: &Denials, seconds: u64) -> usize {
        denials.waiting(at(seconds), |_| false).len()
    }

    #[test]
    fn a_repeated_denial_is_recorded_only_once_per_interval() {
        let denials = Denials::default();
        for port in 0..1_000 {
            denials.take(at(0), denial(0, port, &format!("10.0.0.9:{port}"), "Cluster/Drain (SQ6203)"));
        }
        denials.take(at(0), denial(0, 2_000, "10.0.0.9:1", "Cluster/Backup (SQ6203)"));
        denials.take(at(0), denial(0, 2_001, "[::1]:1", "Cluster/Drain (SQ6203)"));
        assert_eq!(count(&denials, 0), 3);
        denials.take(at(601), denial(601, 3_000, "10.0.0.9:1", "Cluster/Drain (SQ6203)"));
        assert_eq!(count(&denials, 601), 1, "those before are no longer offered");
    }

    #[test]
    fn a_hostile_client_adds_few_entries_to_the_log() {
        let denials = Denials::default();
        let mut recorded = 0;
        for second in 0..86_400_u64 {
            let origin = format!("10.0.{}.{}:1", second / 250, second % 250);
            denials.take(at(second), denial(second, second.into(), &origin, "Cluster/Drain (SQ6202)"));
            recorded += denials.waiting(at(second), |_| false).len();
            // The leader records all of them at once.
            denials.waiting(at(second), |_| true);
        }
        assert!((32..=32 + 86_400 / 300).contains(&recorded), "{recorded} in a day");
    }

    #[test]
    fn a_recorded_denial_is_not_offered_again() {
        let denials = Denials::default();
        let [one, two] = [1, 2].map(|number| denial(0, number, &format!("10.0.0.{number}"), "Cluster/Drain (SQ6203)"));
        denials.take(at(0), one.clone());
        denials.take(at(0), two.clone());
        assert_eq!(denials.waiting(at(1), |request| request == one.request), [two]);
        assert_eq!(count(&denials, 1), 1);
        assert_eq!(count(&denials, 110), 0, "an id that is too old would be refused");
    }
}
