//! Throughput over time, from which tests find the recovery time after a fault and the worst second.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The sampling interval.
const STEP: Duration = Duration::from_millis(20);
/// The time for which a rate must hold to count as recovered.
const SECOND: Duration = Duration::from_secs(1);
/// Each part of that second must reach half the rate, so that a burst of delayed messages does not count as recovery.
const PART: Duration = Duration::from_millis(200);
/// The share of the offered rate that has to arrive.
pub const SHARE: f64 = 0.95;

/// Samples of a cumulative count, in time order.
#[derive(Clone, Debug, Default)]
pub struct Curve(Vec<(Duration, u64)>);

impl Curve {
    /// Creates a curve from pairs of a time and the count at that time.
    pub fn new(samples: Vec<(Duration, u64)>) -> Self {
        Self(samples)
    }

    /// Returns the count at `moment`, interpolated linearly between samples.
    fn at(&self, moment: Duration) -> f64 {
        let after = self.0.partition_point(|(time, _)| *time <= moment);
        match (after.checked_sub(1).map(|it| self.0[it]), self.0.get(after)) {
            (Some((from, before)), Some((to, count))) => {
                let share = (moment - from).as_secs_f64() / (*to - from).as_secs_f64();
                before as f64 + share * (*count - before) as f64
            }
            (Some((_, last)), None) => last as f64,
            (None, first) => first.map_or(0.0, |(_, count)| *count as f64),
        }
    }

    fn arrived(&self, from: Duration, time: Duration) -> f64 {
        self.at(from + time) - self.at(from)
    }

    fn is_good(&self, from: Duration, rate: f64) -> bool {
        let parts = (0..5).map(|part| self.arrived(from + part * PART, PART));
        self.arrived(from, SECOND) >= SHARE * rate && parts.into_iter().all(|it| it >= rate * PART.as_secs_f64() / 2.0)
    }

    /// Returns the time when the rate recovered from its first dip after `since`, or `since` if there was no dip.
    pub fn back(&self, since: Duration, rate: f64) -> Option<Duration> {
        self.dip(since, rate).map(|dip| dip.map_or(since, |(_, back)| back))
    }

    /// Returns the first range of start times, at or after `since`, whose one-second windows fall short of `rate`.
    /// Returns `Some(None)` if there is no dip, and `None` if it is too early to tell where it ends.
    pub fn dip(&self, since: Duration, rate: f64) -> Option<Option<(Duration, Duration)>> {
        let last = self.0.last()?.0;
        let starts = std::iter::once(since).chain(self.0.iter().map(|(time, _)| *time).filter(|time| *time > since));
        let mut seconds = starts.take_while(|start| *start + SECOND <= last).peekable();
        seconds.peek()?;
        match seconds.find(|start| !self.is_good(*start, rate)) {
            Some(short) => seconds.find(|start| self.is_good(*start, rate)).map(|back| Some((short, back))),
            None => Some(None),
        }
    }

    /// Returns the lowest count in any one-second window between `from` and `to`.
    pub fn worst_second(&self, from: Duration, to: Duration) -> f64 {
        let starts = self.0.iter().map(|(time, _)| *time).filter(|it| *it >= from && *it + SECOND <= to);
        starts.map(|start| self.arrived(start, SECOND)).fold(f64::INFINITY, f64::min)
    }
}

/// Samples a count on a background thread until it is dropped.
#[derive(Debug)]
pub struct Watch {
    began: Instant,
    shared: Arc<Mutex<Shared>>,
    counting: Option<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct Shared {
    samples: Vec<(Duration, u64)>,
    over: bool,
}

impl Watch {
    /// Starts sampling `count`.
    pub fn new(count: impl Fn() -> u64 + Send + 'static) -> Self {
        let began = Instant::now();
        let shared = Arc::new(Mutex::new(Shared::default()));
        let for_thread = Arc::clone(&shared);
        let counting = std::thread::spawn(move || {
            loop {
                let sample = (began.elapsed(), count());
                let mut shared = for_thread.lock();
                if shared.over {
                    return;
                }
                shared.samples.push(sample);
                drop(shared);
                std::thread::sleep(STEP);
            }
        });
        Self { began, shared, counting: Some(counting) }
    }

    /// Returns the current time on the curve's clock.
    pub fn now(&self) -> Duration {
        self.began.elapsed()
    }

    /// Returns the curve from `moment` on.
    pub fn since(&self, moment: Duration) -> Curve {
        let shared = self.shared.lock();
        // Include the preceding sample, so that the curve covers `moment` itself.
        let first = shared.samples.partition_point(|(time, _)| *time <= moment).saturating_sub(1);
        Curve::new(shared.samples[first..].to_vec())
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.shared.lock().over = true;
        if let Some(counting) = self.counting.take() {
            // A panic in the thread has already been printed.
            let _ = counting.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Builds a curve that grows by `rate` per second, except during the ranges in `still`.
    fn curve(rate: u64, seconds: u64, still: &[(u64, u64)]) -> Curve {
        let mut count = 0;
        let moves = |at: u64| !still.iter().any(|(from, to)| (*from..*to).contains(&at));
        let steps = (0..=seconds * 50).map(|step| {
            let sample = (ms(step * 20), count);
            count += if moves(step * 20) { rate / 50 } else { 0 };
            sample
        });
        Curve::new(steps.collect())
    }

    #[test]
    fn a_rate_is_back_when_its_first_whole_second_begins() {
        let curve = curve(1_000, 10, &[(3_000, 5_000)]);
        // A second may fall 5% short.
        assert_eq!(curve.back(ms(3_000), 1_000.0), Some(ms(4_960)));
        assert_eq!(curve.back(ms(0), 1_000.0), Some(ms(4_960)), "it was well for a while before it was disturbed");
        assert_eq!(curve.dip(ms(0), 1_000.0), Some(Some((ms(2_060), ms(4_960)))));
        assert_eq!(curve.back(ms(6_000), 1_000.0), Some(ms(6_000)), "nothing disturbs it");
        assert_eq!(curve.dip(ms(6_000), 1_000.0), Some(None));
        assert_eq!(curve.back(ms(9_500), 1_000.0), None, "no second has passed since");
    }

    #[test]
    fn a_burst_of_delayed_messages_does_not_count_as_recovery() {
        let mut samples = curve(1_000, 4, &[(1_000, 1_400)]).0;
        samples.iter_mut().filter(|(time, _)| *time >= ms(1_400)).for_each(|(_, count)| *count += 400);
        let curve = Curve::new(samples);
        assert_eq!(curve.arrived(ms(900), SECOND), 1_000.0, "nothing is missing of that second");
        let back = curve.back(ms(1_000), 1_000.0).unwrap();
        assert!((ms(1_200)..=ms(1_400)).contains(&back), "{back:?}");
    }

    #[test]
    fn the_worst_second_is_found_wherever_it_begins() {
        let curve = curve(1_000, 10, &[(3_100, 3_400)]);
        assert_eq!(curve.worst_second(ms(0), ms(10_000)), 700.0);
        assert_eq!(curve.worst_second(ms(5_000), ms(10_000)), 1_000.0);
    }

    #[test]
    fn counts_are_taken_until_it_is_dropped() {
        let count = Arc::new(std::sync::atomic::AtomicU64::new(0));
        let counted = Arc::clone(&count);
        let watch = Watch::new(move || counted.fetch_add(1, std::sync::atomic::Ordering::Relaxed));
        while watch.since(Duration::ZERO).0.len() < 3 {
            std::thread::yield_now();
        }
        drop(watch);
        assert_eq!(Arc::strong_count(&count), 1);
    }
}
