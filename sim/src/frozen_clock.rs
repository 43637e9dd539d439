//! Freezes the system clock in this program.
//!
//! Squall's code uses simulated time, but dependencies may read the system clock. HTTP/2, for example, forgets reset
//! streams after a second. A seed would then run differently on a busy machine than on an idle one.

/// C's `timespec`.
#[repr(C)]
pub struct Time {
    seconds: i64,
    nanos: i64,
}

/// Overrides the C function that the standard library calls, and returns the same time for every clock.
///
/// # Safety
/// `time` must be valid for writes.
#[cfg(all(target_os = "linux", target_pointer_width = "64"))]
#[allow(unsafe_code, reason = "the system's function of this name is replaced when the program is linked")]
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_gettime(_: i32, time: *mut Time) -> i32 {
    // SAFETY: POSIX requires the caller to pass a valid pointer.
    unsafe { time.write(Time { seconds: 1_800_000_000, nanos: 0 }) };
    0
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

    #[test]
    fn no_time_passes() {
        let (before, at) = (Instant::now(), SystemTime::now());
        std::thread::sleep(Duration::from_millis(2));
        assert_eq!((before.elapsed(), at), (Duration::ZERO, UNIX_EPOCH + Duration::from_secs(1_800_000_000)));
    }
}
