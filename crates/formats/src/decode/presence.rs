//! Tracks which declared fields occur in the input, to warn about the others.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};

use squall_types::nearest;

use crate::error::quote;

/// The number of records whose names are kept for suggestions.
const SAMPLED_RECORDS: u64 = 32;
const MAX_NAMES: usize = 1_000;

/// State shared by all clones of a decoder.
#[derive(Debug)]
pub(crate) struct Presence {
    /// Whether each field was seen, is already reported or is exempt.
    settled: Vec<AtomicBool>,
    sampled: AtomicU64,
    names: Mutex<BTreeSet<String>>,
}

impl Presence {
    /// Takes, for each field, whether it is exempt from the warning.
    pub fn new(exempt: impl Iterator<Item = bool>) -> Self {
        let settled = exempt.map(AtomicBool::new).collect();
        Self { settled, sampled: AtomicU64::new(0), names: Mutex::default() }
    }

    /// Records the fields of one record or header. Returns `true` once every field is settled.
    pub fn observe(&self, has: impl Fn(usize) -> bool, names: impl FnOnce() -> Vec<String>) -> bool {
        let mut complete = true;
        for (field, settled) in self.settled.iter().enumerate().filter(|(_, settled)| !settled.load(Relaxed)) {
            if has(field) {
                settled.store(true, Relaxed);
            } else {
                complete = false;
            }
        }
        if !complete && self.sampled.load(Relaxed) < SAMPLED_RECORDS {
            let mut known = self.names();
            let room = MAX_NAMES.saturating_sub(known.len());
            known.extend(names().into_iter().filter(|name| name.len() <= 256).take(room));
            self.sampled.fetch_add(1, Relaxed);
        }
        complete
    }

    fn names(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a warning for each field that is neither seen nor reported yet.
    pub fn warnings(&self, fields: &[String], paths: &[Vec<String>]) -> Vec<String> {
        if self.sampled.load(Relaxed) == 0 {
            return Vec::new();
        }
        let known = self.names();
        let warning = |field: usize| {
            let (name, paths) = (&fields[field], &paths[field]);
            let similar = paths.iter().find_map(|path| nearest(path, known.iter().map(String::as_str)));
            let nested = || known.iter().map(String::as_str).find(|it| it.rsplit('.').next() == Some(name));
            let help = match similar.or_else(nested) {
                Some(other) => format!("did you mean {}? Rename the field or set its `path`", quote(other)),
                None => {
                    let some: Vec<String> = known.iter().take(12).map(|it| quote(it)).collect();
                    format!("the input has {}{}", some.join(", "), if known.len() > 12 { ", ..." } else { "" })
                }
            };
            format!("no record so far has the field `{name}`, so it is null; {help}")
        };
        (0..fields.len()).filter(|&field| !self.settled[field].swap(true, Relaxed)).map(warning).collect()
    }
}
