//! Counts heap allocations per tuple in steady state and prints them as JSON.
//!
//! It is a separate program because it installs a counting allocator. Its results hardly depend on the machine.
#![allow(unsafe_code, reason = "`GlobalAlloc` is an unsafe trait; this one counts calls and forwards them to `System`")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use serde_json::json;
use squall::{
    Bolt, Collector, Declarer, Delivery, Next, Options, Result, Slot, Spout, SpoutCollector, TopologyBuilder, Tuple,
};

struct Counting;

static ALLOCATIONS: AtomicU64 = AtomicU64::new(0);

// SAFETY: every call is forwarded unchanged to `System`, which upholds the trait's contract.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.fetch_add(1, Relaxed);
        // SAFETY: the caller upholds the same contract that `System` requires.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, at: *mut u8, layout: Layout) {
        // SAFETY: all memory comes from `System`, so `at` was allocated there with this layout.
        unsafe { System.dealloc(at, layout) }
    }

    unsafe fn realloc(&self, at: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        ALLOCATIONS.fetch_add(1, Relaxed);
        // SAFETY: as for `dealloc`, and the caller guarantees that `size` is valid.
        unsafe { System.realloc(at, layout, size) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// The number of roots emitted before counting begins.
const WARM_UP: u64 = 200_000;
/// The number of roots emitted while counting.
const COUNTED: u64 = 1_000_000;

/// Emits rows of one type, and records the allocation count at the start and end of the measurement.
struct Source {
    texts: bool,
    sent: u64,
    noted: Arc<Mutex<Vec<u64>>>,
}

#[derive(squall::Tuple)]
struct Integer {
    key: i64,
}

#[derive(squall::Tuple)]
struct Text<'a> {
    key: &'a str,
}

impl Spout for Source {
    type Id = u64;

    fn declare(&self, streams: &mut Declarer) {
        streams.emits::<Integer>();
    }

    fn next(&mut self, out: &mut SpoutCollector<'_, u64>) -> Result<Next> {
        const KEYS: [&str; 4] = ["north", "east", "south-west", "nowhere near here"];
        for _ in 0..out.capacity() {
            if self.sent == WARM_UP || self.sent == WARM_UP + COUNTED {
                self.noted.lock().push(ALLOCATIONS.load(Relaxed));
            }
            if self.sent > WARM_UP + COUNTED {
                return Ok(Next::Done);
            }
            if self.texts {
                out.emit_with(self.sent, Text { key: KEYS[self.sent as usize % KEYS.len()] });
            } else {
                out.emit_with(self.sent, Integer { key: self.sent as i64 });
            }
            self.sent += 1;
        }
        Ok(Next::More)
    }
}

/// Forwards the first value of each row.
struct Hop;

impl Bolt for Hop {
    fn declare(&self, streams: &mut Declarer) {
        streams.emits::<Integer>();
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        out.emit(tuple.values());
        Ok(())
    }
}

struct Last;

impl Bolt for Last {
    fn execute(&mut self, tuple: &Tuple<'_>, _: &mut Collector<'_>) -> Result {
        std::hint::black_box(tuple.values());
        Ok(())
    }
}

/// Returns the allocations per tuple after the warm-up. Both the spout's and the hop's rows count as tuples.
async fn per_tuple(texts: bool, delivery: Delivery) -> Result<f64> {
    let noted = Arc::new(Mutex::new(Vec::with_capacity(2)));
    let notes = noted.clone();
    let mut topology = TopologyBuilder::new("allocations");
    topology.delivery(delivery);
    topology.spout("source", move || Source { texts, sent: 0, noted: notes.clone() });
    topology.bolt("hop", || Hop).parallelism(2).fields("source", ["key"]);
    topology.bolt("last", || Last).parallelism(2).fields("hop", ["key"]);
    let slot = Slot::start(&topology.build()?, &Options::default()).await?;
    slot.ended().await;
    slot.kill().await;
    let noted = noted.lock();
    let [first, last] = noted[..] else { return Err("the spout didn't note two counts".into()) };
    Ok((last - first) as f64 / (2 * COUNTED) as f64)
}

fn main() -> ExitCode {
    let measure = async {
        println!(
            "{}",
            json!({
                "integers_at_most_once": per_tuple(false, Delivery::AtMostOnce).await?,
                "integers_at_least_once": per_tuple(false, Delivery::AtLeastOnce).await?,
                "texts_at_most_once": per_tuple(true, Delivery::AtMostOnce).await?,
                "texts_at_least_once": per_tuple(true, Delivery::AtLeastOnce).await?,
            })
        );
        Ok::<_, squall::Failure>(())
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    match runtime.map_err(squall::Failure::from).and_then(|runtime| runtime.block_on(measure)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("{}", failure.chain());
            ExitCode::FAILURE
        }
    }
}

// An integration test would make cargo build every benchmark program of this package for each test run.
#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn tuples_of_integers_or_short_texts_rarely_allocate_in_either_mode() {
        for texts in [false, true] {
            for delivery in [Delivery::AtMostOnce, Delivery::AtLeastOnce] {
                let allocations = per_tuple(texts, delivery).await.unwrap();
                assert!(allocations <= 0.02, "{delivery:?}, texts: {texts}: {allocations} allocations per tuple");
            }
        }
    }
}
