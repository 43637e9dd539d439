//! Tracks peers that cannot be reached, so that the slot can report them.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use squall_types::cluster::{Refusal, SlotId};
use tokio::time::Instant;

use crate::transport::ConnectError;

/// How long a peer hasn't been reached before it is said. What has died is replaced before that.
const PATIENCE: Duration = Duration::from_secs(5);

/// Since when each isn't reached, and why.
#[derive(Debug, Default)]
pub struct Unreached(BTreeMap<SlotId, (Instant, String)>);

impl Unreached {
    /// A peer couldn't be dialled at this address.
    pub fn fails(&mut self, now: Instant, slot: &SlotId, address: &str, error: &ConnectError) {
        if let ConnectError::Refused(Refusal::NoSuchLane) = error {
            // The peer answered but is still preparing its components, which it reports itself.
            return self.forget(slot);
        }
        let mut cause: &dyn Error = error;
        while let Some(source) = cause.source() {
            cause = source;
        }
        let why = format!("{slot} at {address} ({cause})");
        self.0.entry(slot.clone()).and_modify(|(_, said)| said.clone_from(&why)).or_insert((now, why));
    }

    /// A peer is reached, or isn't one any more.
    pub fn forget(&mut self, slot: &SlotId) {
        self.0.remove(slot);
    }

    /// Those that haven't been reached for long, each with where and why.
    pub fn said(&self, now: Instant) -> Vec<String> {
        let long = self.0.values().filter(|(since, _)| now.saturating_duration_since(*since) >= PATIENCE);
        long.map(|(_, why)| why.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use squall_types::cluster::AssignmentVersion;

    use super::*;

    #[test]
    fn a_peer_is_named_once_it_hasnt_been_reached_for_long_with_what_was_wrong_last() {
        let slot = SlotId { worker: "w".parse().unwrap(), number: 3 };
        let (began, mut unreached) = (Instant::now(), Unreached::default());
        let timeout = ConnectError::Unreachable(Box::new(std::io::Error::other("timed out")));
        let refusal = ConnectError::Refused(Refusal::NotYet { version: AssignmentVersion::new(1) });
        unreached.fails(began, &slot, "h:1", &refusal);
        unreached.fails(began + PATIENCE / 2, &slot, "h:2", &timeout);
        assert_eq!(unreached.said(began + PATIENCE / 2), [""; 0]);
        assert_eq!(unreached.said(began + PATIENCE), [format!("{slot} at h:2 (timed out)")]);
        unreached.forget(&slot);
        unreached.fails(began, &slot, "h:2", &ConnectError::Refused(Refusal::NoSuchLane));
        assert_eq!(unreached.said(began + PATIENCE), [""; 0]);
    }
}
