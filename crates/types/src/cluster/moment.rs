//! Formats wall-clock times in UTC.

use std::fmt;

use super::UnixMillis;
use crate::calendar::Date;

const MILLIS_PER_DAY: u64 = 86_400_000;

/// A time that displays in UTC with milliseconds, as `2026-06-01T00:00:00.123Z`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Utc(UnixMillis);

impl UnixMillis {
    /// Returns a wrapper that displays this time in UTC.
    pub const fn utc(self) -> Utc {
        Utc(self)
    }
}

impl fmt::Display for Utc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let days = self.0.get() / MILLIS_PER_DAY;
        let Date { year, month, day } = Date::from_days(days.cast_signed());

        let of_day = self.0.get() % MILLIS_PER_DAY;
        let hours = of_day / 3_600_000;
        let minutes = of_day / 60_000 % 60;
        let seconds = of_day / 1_000 % 60;
        let millis = of_day % 1_000;

        write!(f, "{year:04}-{month:02}-{day:02}T{hours:02}:{minutes:02}:{seconds:02}.{millis:03}Z")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_known_dates() {
        for (at, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (1, "1970-01-01T00:00:00.001Z"),
            (951_782_400_000, "2000-02-29T00:00:00.000Z"),
            (1_780_272_000_123, "2026-06-01T00:00:00.123Z"),
            (4_102_444_799_999, "2099-12-31T23:59:59.999Z"),
        ] {
            assert_eq!(UnixMillis::new(at).utc().to_string(), text);
        }
        assert!(UnixMillis::new(u64::MAX).utc().to_string().ends_with('Z'));
    }

    #[test]
    fn formatted_times_sort_chronologically() {
        let day = 86_400_000;
        let mut before = UnixMillis::new(0).utc().to_string();
        for number in 1..40_000 {
            let now = UnixMillis::new(number * day).utc().to_string();
            assert!(now > before && now.ends_with("T00:00:00.000Z"), "{before} {now}");
            let (month, of_month) = (now[5..7].parse::<u8>().unwrap(), now[8..10].parse::<u8>().unwrap());
            assert!((1..=12).contains(&month) && (1..=31).contains(&of_month), "{now}");
            assert!(of_month == 1 || before[..8] == now[..8], "{before} {now}");
            before = now;
        }
    }
}
