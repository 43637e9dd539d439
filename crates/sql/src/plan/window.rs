//! Window arithmetic. All times and lengths are in microseconds.

/// The longest window or join interval: 100 years.
pub(super) const MAX_INTERVAL: i64 = 36_525 * 86_400 * 1_000_000;

/// The greatest distance of an event time from the epoch. Adding a few intervals to it cannot overflow.
pub const MAX_EVENT_TIME: i64 = 1 << 62;

/// The most rows that one input row may produce, and the most panes in a window.
pub const MAX_FAN_OUT: usize = 100_000;

/// The way that a query assigns rows to windows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Window {
    /// `TUMBLE` or `HOP`.
    Fixed(FixedWindow),
    /// `SESSION`: a window ends `gap` after its last row.
    Session {
        /// The shortest pause that separates two sessions.
        gap: i64,
    },
}

/// Formats a length of time.
pub(super) fn length(micros: i64) -> String {
    squall_types::duration::format(std::time::Duration::from_micros(micros.unsigned_abs()))
}

impl std::fmt::Display for Window {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match *self {
            Self::Fixed(FixedWindow { size, slide, .. }) if size == slide => write!(f, "windows of {}", length(size)),
            Self::Fixed(it) => write!(f, "windows of {} every {}", length(it.size), length(it.slide)),
            Self::Session { gap } => write!(f, "sessions with a gap of {}", length(gap)),
        }
    }
}

impl Window {
    /// Returns the length of a *pane*. Rows with the same key in the same pane belong to the same windows.
    pub fn pane(self) -> i64 {
        match self {
            Self::Fixed(window) => window.pane,
            Self::Session { gap } => gap,
        }
    }

    /// Returns the earliest event time whose windows are all still open at `watermark`.
    pub fn open_from(self, watermark: i64) -> i64 {
        match self {
            Self::Fixed(window) if watermark.unsigned_abs() <= MAX_EVENT_TIME.unsigned_abs() => {
                window.first_end(watermark) - window.slide
            }
            _ => watermark,
        }
    }
}

/// Windows of one size that start at every multiple of `slide` since the epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FixedWindow {
    /// The length of a window.
    pub size: i64,
    /// The time between the starts of consecutive windows. At most `size`.
    pub slide: i64,
    /// The greatest common divisor of `size` and `slide`.
    pub pane: i64,
}

impl FixedWindow {
    pub(super) fn new(size: i64, slide: i64) -> Self {
        let (mut pane, mut rest) = (size, slide);
        while rest != 0 {
            (pane, rest) = (rest, pane % rest);
        }
        Self { size, slide, pane }
    }

    /// Returns the end of the earliest window that contains `time`.
    pub fn first_end(self, time: i64) -> i64 {
        time - (time - self.size).rem_euclid(self.slide) + self.slide
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn boundaries_match_a_search_over_all_windows() {
        for (size, slide) in [(10, 10), (10, 5), (10, 4), (7, 3), (1, 1)] {
            let window = FixedWindow::new(size, slide);
            let ends = || (-60..60).map(|k| k * slide + size);
            for time in -25..25 {
                assert_eq!(Some(window.first_end(time)), ends().find(|end| *end > time));
                assert_eq!(window.first_end(time), window.first_end(time - time.rem_euclid(window.pane)));
                assert_eq!(Some(Window::Fixed(window).open_from(time)), ends().rfind(|end| *end <= time));
            }
        }
    }
}
