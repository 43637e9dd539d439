//! Keeps transparent huge pages off in small processes.
//!
//! The allocator has a heap for each thread, and each heap would round its memory up to several pages of 2 MiB. Errors
//! are ignored: if a sandbox refuses a call, the process only takes more memory.

use std::sync::atomic::{AtomicBool, Ordering};

use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};

/// Deferred huge pages are turned on once the process has this much anonymous memory, in KiB.
const GROWN_KIB: u64 = 32 << 10;

/// Whether huge pages are off only until the process grows. The kernel's setting also applies to the whole process.
static IS_DEFERRED: AtomicBool = AtomicBool::new(false);

/// Turns huge pages off permanently.
pub(crate) fn disable() {
    IS_DEFERRED.store(false, Ordering::Relaxed);
    let _ = disable_transparent_huge_pages(true);
}

/// Turns huge pages off until [`enable_if_grown`] finds that the process has grown. Keeps an inherited setting.
pub fn defer() {
    if transparent_huge_pages_are_disabled() == Ok(false) {
        IS_DEFERRED.store(disable_transparent_huge_pages(true).is_ok(), Ordering::Relaxed);
    }
}

/// Turns deferred huge pages on if the process is large enough to gain from them.
pub fn enable_if_grown() {
    if IS_DEFERRED.load(Ordering::Relaxed) && anonymous_kib().is_none_or(|size| size >= GROWN_KIB) {
        IS_DEFERRED.store(false, Ordering::Relaxed);
        let _ = disable_transparent_huge_pages(false);
    }
}

fn anonymous_kib() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?.trim().strip_suffix(" kB")?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_turns_huge_pages_on_only_if_they_were_deferred() {
        disable_transparent_huge_pages(false).unwrap();
        defer();
        assert_eq!(transparent_huge_pages_are_disabled(), Ok(true));

        let _memory = std::hint::black_box(vec![1_u8; 40 << 20]);
        assert!(anonymous_kib() >= Some(GROWN_KIB));
        enable_if_grown();
        assert_eq!(transparent_huge_pages_are_disabled(), Ok(false));

        defer();
        disable();
        enable_if_grown();
        assert_eq!(transparent_huge_pages_are_disabled(), Ok(true));
    }
}
