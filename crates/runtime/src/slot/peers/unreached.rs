//! Tracks peers that cannot be reached, so that the slot can report them.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use squall_types::cluster::{Refusal, SlotId};
use tokio::time::Instant;

use crate::transport::ConnectError;

/// A peer is reported after it has been unreachable for this long. A dead peer is normally replaced before then.
const REPORT_AFTER: Duration = Duration::from_secs(5);

/// The time since which each peer has been unreachable, and the last error.
#[derive(Debug, Default)]
pub struct Unreached(BTreeMap<SlotId, (Instant, String)>);

impl Unreached {
    /// Records a failed dial.
    pub fn record_failure(&mut self, now: Instant, slot: &SlotId, address: &str, error: &ConnectError) {
        if let ConnectError::Refused(Refusal::NoSuchLane) = error {
            // The peer answered but is still preparing its components, which it reports itself.
            return self.forget(slot);
        }
        let mut cause: &dyn Error = error;
        while let Some(source) = cause.source() {
            cause = source;
        }
        let why = format!("{slot} at {address} ({cause})");
        self.0.entry(slot.clone()).and_modify(|(_, last_cause)| last_cause.clone_from(&why)).or_insert((now, why));
    }

    /// Forgets a peer that was reached or has left the placement.
    pub fn forget(&mut self, slot: &SlotId) {
        self.0.remove(slot);
    }

    /// Returns the peers that have been unreachable for long, each with a text that has its address and error.
    pub fn describe(&self, now: Instant) -> Vec<(SlotId, String)> {
        let long = self.0.iter().filter(|(_, (since, _))| now.saturating_duration_since(*since) >= REPORT_AFTER);
        long.map(|(slot, (_, why))| (slot.clone(), why.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use squall_types::cluster::AssignmentVersion;

    use super::*;

    #[test]
    fn a_peer_unreachable_for_long_is_reported_with_its_last_error() {
        let slot = SlotId { worker: "w".parse().unwrap(), number: 3 };
        let (began, mut unreached) = (Instant::now(), Unreached::default());
        let timeout = ConnectError::Unreachable(Box::new(std::io::Error::other("timed out")));
        let refusal = ConnectError::Refused(Refusal::NotYet { version: AssignmentVersion::new(1) });
        unreached.record_failure(began, &slot, "h:1", &refusal);
        unreached.record_failure(began + REPORT_AFTER / 2, &slot, "h:2", &timeout);
        assert_eq!(unreached.describe(began + REPORT_AFTER / 2), []);
        assert_eq!(unreached.describe(began + REPORT_AFTER), [(slot.clone(), format!("{slot} at h:2 (timed out)"))]);
        unreached.forget(&slot);
        unreached.record_failure(began, &slot, "h:2", &ConnectError::Refused(Refusal::NoSuchLane));
        assert_eq!(unreached.describe(began + REPORT_AFTER), []);
    }
}
