//! Chooses the faults of a soak, and reports how long the output took to resume after each.
//!
//! `SQUALL_SOAK_FAULTS` sets the number of faults, and `SQUALL_SOAK_SEED` repeats a schedule. `SQUALL_SOAK_KINDS` keeps
//! only the kinds whose names contain one of its comma-separated words.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::{Duration, SystemTime};

use squall_tests::Rng;

fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{name} must be a number")))
}

/// Returns the generator for all choices of a soak, and prints its seed.
pub fn seeded() -> Rng {
    let seed = setting("SQUALL_SOAK_SEED").unwrap_or_else(|| SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs());
    println!("SQUALL_SOAK_SEED={seed}");
    Rng::new(seed)
}

/// Returns the faults of a soak: by default `rounds` rounds, each of which has every kind once, in a random order.
pub fn faults<F: Copy + Debug>(kinds: impl IntoIterator<Item = F>, rounds: usize, rng: &mut Rng) -> Vec<F> {
    let words = std::env::var("SQUALL_SOAK_KINDS").unwrap_or_default();
    let is_wanted = |kind: &F| words.split(',').any(|word| format!("{kind:?}").contains(word));
    let kinds: Vec<F> = kinds.into_iter().filter(is_wanted).collect();
    assert!(!kinds.is_empty(), "SQUALL_SOAK_KINDS names no fault of this soak");

    let count = setting("SQUALL_SOAK_FAULTS").map_or(rounds * kinds.len(), |count| count as usize);
    let mut round = Vec::new();
    let next = || {
        if round.is_empty() {
            round.clone_from(&kinds);
        }
        round.swap_remove(rng.below(round.len()))
    };
    std::iter::repeat_with(next).take(count).collect()
}

/// The result of one fault.
#[derive(Clone, Copy)]
pub struct Recovery {
    /// The time until new input was committed.
    pub resumed_after: Duration,
    /// The number of times that the leader moved a topology off a live worker.
    pub healing_moves: usize,
}

/// The results by kind of fault. Dropping it prints a summary, so a soak that fails has one too.
#[derive(Default)]
pub struct Report(BTreeMap<String, Vec<Recovery>>);

impl Report {
    pub fn add(&mut self, kind: String, recovery: Recovery) {
        let Recovery { resumed_after, healing_moves } = recovery;
        println!("  {kind}: output resumed after {resumed_after:.1?}, with {healing_moves} healing move(s)");
        self.0.entry(kind).or_default().push(recovery);
    }
}

impl Drop for Report {
    fn drop(&mut self) {
        println!("{:<26} {:>6} {:>8} {:>8} {:>14}", "time to resume", "faults", "median", "longest", "healing moves");

        for (kind, all) in &mut self.0 {
            all.sort_by_key(|it| it.resumed_after);
            let median = all[all.len() / 2].resumed_after;
            let longest = all[all.len() - 1].resumed_after;
            let moves: usize = all.iter().map(|it| it.healing_moves).sum();
            println!("{kind:<26} {:>6} {median:>8.1?} {longest:>8.1?} {moves:>14}", all.len());
        }
    }
}
