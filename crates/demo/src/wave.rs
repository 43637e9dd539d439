//! The load that rises and falls, for the demonstration of autoscaling.

use std::f64::consts::TAU;
use std::time::Duration;

/// The time that `hashtags` waits for each post, as if it called a service. Waiting needs no core, so more executors
/// help on any machine.
pub const DELAY: Duration = Duration::from_millis(5);
/// The range within which the parallelism of `hashtags` scales.
pub const RANGE: &str = "1..8";
/// The lowest rate, in posts per second. For comparison, one executor handles almost 200.
const LOW: f64 = 50.0;
/// The highest rate, in posts per second.
const HIGH: f64 = 900.0;

/// Returns the number of posts that have arrived after `seconds`. The rate is lowest at the start of each period.
pub fn arrived(period: Duration, seconds: f64) -> u64 {
    let period = period.as_secs_f64();
    ((HIGH + LOW) / 2.0 * seconds - (HIGH - LOW) / 2.0 * period / TAU * (seconds / period * TAU).sin()) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_rises_for_half_a_period_and_then_falls() {
        let period = Duration::from_secs(180);
        let rates = [45.0, 90.0, 135.0, 180.0].map(|at| arrived(period, at + 0.5) - arrived(period, at - 0.5));
        assert_eq!(rates.map(|rate| (rate + 10) / 25 * 25), [475, 900, 475, 50]);
    }
}
