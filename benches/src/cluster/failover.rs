//! Measures how long throughput takes to recover after a node fails.

use std::time::Duration;

use super::{Bed, of_thirty, times};
use crate::error::Error;
use crate::harness::{Figures, block_on};

/// The minimum time for which the rate is watched after a failure. It is longer than any liveness timeout.
const SEEN: Duration = Duration::from_secs(6);
const KEYS: u64 = 10_000;

/// Alternately disconnects a host and cuts its power, choosing the leader's host every third time. Reports the time
/// until the first second at the full rate begins.
///
/// # Errors
/// Fails if the cluster refuses a command.
pub fn nodes(seconds: f64) -> Result<Figures, Error> {
    block_on(async {
        let mut bed = Bed::at_half(KEYS).await?;
        let mut took = Vec::new();
        for turn in 0..times(seconds, 20.0) {
            let leader = bed.settled().await;
            let leads = bed.cluster.host_of(&leader);
            let host = if turn % 3 == 0 { leads } else { 1 + (leads + u8::try_from(turn % 3).unwrap_or(0) - 1) % 3 };
            let since = bed.watch.now();
            if turn % 2 == 0 {
                bed.cluster.hosts().unplug(host);
            } else {
                bed.cluster.power_off(host);
            }
            let back = bed.back(since, SEEN).await;
            eprintln!("turn {turn}: host {host}, leader on {leads}: {back:?}");
            took.push(back);
            if turn % 2 == 0 {
                bed.cluster.hosts().plug(host);
            } else {
                bed.cluster.power_on(host);
            }
            bed.present().await;
            bed.spread().await;
        }
        Ok(of_thirty(took))
    })
}
