//! Samples a component's output for open taps.
//!
//! A reader grants one credit for each row that it wants. Lanes offer whole runs of rows and copy only as many as there
//! is credit for, so the cost of a tap does not grow with the stream's rate.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use squall_types::{TaskId, Value};

use super::Live;
use super::cell::shortened;

/// The maximum number of open taps on one component in one slot.
pub(super) const MAX_TAPS: usize = 16;
/// Longer values are truncated.
const MAX_VALUE_BYTES: usize = 1 << 10;
/// The capacity of a tap's buffer. As JSON, a full buffer still fits in one gRPC message.
const MAX_BUFFER_BYTES: usize = 512 << 10;

/// The open taps of one component.
#[derive(Debug, Default)]
pub(crate) struct Taps {
    any_open: AtomicBool,
    open: RwLock<Vec<Arc<Sampler>>>,
}

/// A sampled row.
#[derive(Debug)]
pub(super) struct Sample {
    pub at_ns: u64,
    pub task: TaskId,
    pub values: Vec<Value>,
}

#[derive(Debug, Default)]
struct Buffer {
    samples: Vec<Sample>,
    bytes: usize,
}

#[derive(Debug, Default)]
struct Sampler {
    /// The index of the stream in its component.
    stream: usize,
    credit: AtomicU32,
    skipped: AtomicU64,
    buffer: Mutex<Buffer>,
}

impl Taps {
    /// Returns `true` if any tap is open. While none is, this check is the only cost that taps add to a run.
    #[inline]
    pub fn any_open(&self) -> bool {
        self.any_open.load(Relaxed)
    }

    /// Offers `count` rows of a stream to its taps. `row` returns a row's task and values by index.
    pub fn offer<'v>(&self, stream: usize, count: u32, at_ns: u64, row: impl Fn(usize) -> (TaskId, &'v [Value])) {
        let open = self.open.read();
        for sampler in open.iter().filter(|sampler| sampler.stream == stream) {
            let spend = |credit: u32| (credit > 0).then(|| credit.saturating_sub(count));
            let granted = sampler.credit.try_update(Relaxed, Relaxed, spend).unwrap_or(0).min(count) as usize;
            let mut kept = 0;
            if granted > 0 {
                let mut buffer = sampler.buffer.lock();
                for (task, values) in (0..granted).map(|nth| row(nth * count as usize / granted)) {
                    kept += u32::from(buffer.push(at_ns, task, values));
                }
            }
            sampler.skipped.fetch_add(u64::from(count - kept), Relaxed);
        }
    }

    fn change<T>(&self, change: impl FnOnce(&mut Vec<Arc<Sampler>>) -> T) -> T {
        let mut open = self.open.write();
        let result = change(&mut open);
        self.any_open.store(!open.is_empty(), Relaxed);
        result
    }
}

impl Buffer {
    /// Copies a row. Returns `false` if it does not fit.
    fn push(&mut self, at_ns: u64, task: TaskId, values: &[Value]) -> bool {
        let bytes: usize = values.iter().map(|it| size_of::<Value>() + it.heap_bytes().min(MAX_VALUE_BYTES)).sum();
        let fits = self.bytes + bytes <= MAX_BUFFER_BYTES;
        if fits {
            self.bytes += bytes;
            let values = values.iter().map(|value| shortened(value, MAX_VALUE_BYTES)).collect();
            self.samples.push(Sample { at_ns, task, values });
        }
        fits
    }
}

/// The reader's end of a tap. Dropping it closes the tap.
pub(super) struct OpenTap {
    live: Arc<Live>,
    sampler: Arc<Sampler>,
    /// The rate in rows per second. Up to one second's credit can accumulate, so that short bursts are shown in full.
    rate: u32,
    /// Credit below one row that has not been granted yet.
    fraction: f64,
}

impl OpenTap {
    /// Opens a tap, or returns `None` if the component has [`MAX_TAPS`].
    pub fn new(live: Arc<Live>, stream: usize, rate: u32) -> Option<Self> {
        let sampler = Arc::new(Sampler { stream, credit: rate.into(), ..Sampler::default() });
        live.taps.change(|open| (open.len() < MAX_TAPS).then(|| open.push(sampler.clone())))?;
        Some(Self { live, sampler, rate, fraction: 0.0 })
    }

    /// Returns the samples and the number of skipped rows since the last call, and grants credit for `elapsed`.
    pub fn take(&mut self, elapsed: Duration) -> (Vec<Sample>, u64) {
        let buffer = std::mem::take(&mut *self.sampler.buffer.lock());
        let earned = self.fraction + f64::from(self.rate) * elapsed.as_secs_f64();
        self.fraction = earned.fract();
        let grant = |credit: u32| Some(credit.saturating_add(earned as u32).min(self.rate));
        let _ = self.sampler.credit.try_update(Relaxed, Relaxed, grant);
        (buffer.samples, self.sampler.skipped.swap(0, Relaxed))
    }
}

impl Drop for OpenTap {
    fn drop(&mut self) {
        self.live.taps.change(|open| open.retain(|sampler| !Arc::ptr_eq(sampler, &self.sampler)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offer(live: &Live, stream: usize, rows: &[Value]) {
        live.taps.offer(stream, rows.len() as u32, 0, |row| (TaskId::new(1), &rows[row..=row]));
    }

    fn numbers(count: i64) -> Vec<Value> {
        (0..count).map(Value::Int).collect()
    }

    fn take(tap: &mut OpenTap, millis: u64) -> (Vec<i64>, u64) {
        let (samples, skipped) = tap.take(Duration::from_millis(millis));
        (samples.iter().map(|sample| sample.values[0].as_i64().unwrap()).collect(), skipped)
    }

    #[test]
    fn a_tap_samples_its_stream_evenly_and_counts_the_rest() {
        let live = Arc::new(Live::default());
        let mut tap = OpenTap::new(live.clone(), 1, 4).unwrap();
        offer(&live, 0, &numbers(7));
        offer(&live, 1, &numbers(100));
        // If a reader stops polling, it grants no more credit.
        (0..9).for_each(|_| offer(&live, 1, &numbers(100)));
        assert_eq!(take(&mut tap, 125), (vec![0, 25, 50, 75], 996));
        offer(&live, 1, &numbers(10));
        assert_eq!(take(&mut tap, 125), (vec![], 10));
        offer(&live, 1, &numbers(10));
        assert_eq!(take(&mut tap, 60_000), (vec![0], 9));
        offer(&live, 1, &numbers(8));
        assert_eq!(take(&mut tap, 0), (vec![0, 2, 4, 6], 4));
    }

    #[test]
    fn taps_are_limited_and_close_when_dropped() {
        let live = Arc::new(Live::default());
        let mut taps: Vec<_> = (0..=MAX_TAPS).filter_map(|_| OpenTap::new(live.clone(), 0, 1)).collect();
        assert_eq!(taps.len(), MAX_TAPS);
        taps.truncate(1);
        assert!(live.taps.any_open());
        taps.clear();
        assert!(!live.taps.any_open());
    }

    #[test]
    fn large_rows_do_not_overflow_the_buffer() {
        let live = Arc::new(Live::default());
        let mut tap = OpenTap::new(live.clone(), 0, 1_000).unwrap();
        offer(&live, 0, &vec![Value::from("x".repeat(1 << 20)); 1_000]);
        let (samples, skipped) = tap.take(Duration::ZERO);
        assert_eq!(samples.len() as u64 + skipped, 1_000);
        assert!(samples.iter().map(|sample| sample.values[0].heap_bytes()).sum::<usize>() <= MAX_BUFFER_BYTES);
    }
}
