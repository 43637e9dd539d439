//! Counters that the tasks update and the main thread reads.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

/// The number of tasks of each component.
pub const TASKS: usize = 2;

/// A counter on its own cache line, so that cores do not contend for it.
#[derive(Default)]
#[repr(align(128))]
struct Counter(AtomicU64);

/// The counters of a run, and its stop flag.
#[derive(Default)]
pub struct Progress {
    words: [Counter; TASKS],
    roots: Counter,
    latency_us: Counter,
    stopped: AtomicBool,
}

/// The values of the counters at one moment.
#[derive(Debug)]
pub struct Totals {
    /// Words counted.
    pub words: u64,
    /// Roots completed.
    pub roots: u64,
    /// The sum of those roots' complete latencies, in microseconds.
    pub latency_us: u64,
}

impl Progress {
    /// Records words that `task` has counted.
    pub fn add_words(&self, task: usize, words: usize) {
        self.words[task].0.fetch_add(words as u64, Relaxed);
    }

    /// Records completed roots and the sum of their latencies.
    pub fn add_roots(&self, roots: u64, latency_us: u64) {
        self.roots.0.fetch_add(roots, Relaxed);
        self.latency_us.0.fetch_add(latency_us, Relaxed);
    }

    /// Reads all counters.
    pub fn totals(&self) -> Totals {
        Totals {
            words: self.words.iter().map(|counter| counter.0.load(Relaxed)).sum(),
            roots: self.roots.0.load(Relaxed),
            latency_us: self.latency_us.0.load(Relaxed),
        }
    }

    /// Asks the spouts to stop. The other tasks end when their inboxes close.
    pub fn stop(&self) {
        self.stopped.store(true, Relaxed);
    }

    /// Returns whether [`Self::stop`] has been called.
    pub fn is_stopped(&self) -> bool {
        self.stopped.load(Relaxed)
    }
}
