//! Recognizes text that no type can read, but whose order as text is not the order of its meaning.

use super::class::CLOCKS;
use crate::convert::time;

const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];
const WEEKDAYS: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
/// The other words that a date or a time can have.
const DATE_WORDS: [&str; 10] = ["am", "pm", "st", "nd", "rd", "th", "at", "of", "t", "z"];
/// The formats that a note can propose. Inference does not choose one, because `25-Dec-26` may start with its year.
const DATE_FORMATS: [&str; 11] = [
    "%d-%b-%y",
    "%d %b %y",
    "%d/%b/%y",
    "%d/%b/%Y",
    "%d-%b-%Y",
    "%d %B %Y",
    "%b %d %Y",
    "%B %d %Y",
    "%b %d, %Y",
    "%Y-%m-%d",
    "%Y.%m.%d",
];
/// The units that often follow a number without a space.
const UNITS: [&str; 32] = [
    "k", "m", "b", "bn", "x", "kb", "mb", "gb", "tb", "kib", "mib", "gib", "ns", "us", "µs", "ms", "s", "min", "h",
    "d", "mg", "g", "kg", "lb", "lbs", "mm", "cm", "km", "ml", "px", "°", "°c",
];

/// The kind of value that some text looks like.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lookalike {
    /// Such as `25-Dec-25`, `Jan 2026` or `2026-1-5`.
    Date,
    /// Such as `9:05:00`.
    Clock,
    /// Such as `9:05 PM`.
    TwelveHourClock,
    /// Such as `1.10.2` or `10.0.0.1`.
    Version,
    /// A number in digits other than ASCII, such as `１２`.
    OtherDigits,
}

impl Lookalike {
    /// Recognizes trimmed text that is neither a number, a date nor a [padded time of day](is_padded_clock).
    pub fn of(text: &str) -> Option<Self> {
        if hour_digits(text).is_some() {
            return Some(Self::Clock);
        }

        let without_half = ["AM", "PM", "am", "pm"].iter().find_map(|half| text.strip_suffix(half));
        if without_half.is_some_and(|clock| hour_digits(clock.trim_end()).is_some()) {
            return Some(Self::TwelveHourClock);
        }
        if has_month_name(text) || is_numeric_date(text) {
            return Some(Self::Date);
        }

        let is_other_digit = |c: char| c.is_numeric() && !c.is_ascii();
        if text.contains(is_other_digit) && text.chars().all(|c| is_other_digit(c) || ".,-．，－".contains(c)) {
            return Some(Self::OtherDigits);
        }

        let parts = text.strip_prefix('v').unwrap_or(text).split('.');
        let is_version = parts.clone().all(is_digits) && matches!(parts.count(), 2..=4);
        is_version.then_some(Self::Version)
    }

    /// Returns the name of such values, in the plural.
    pub fn noun(self) -> &'static str {
        match self {
            Self::Date => "dates",
            Self::Clock | Self::TwelveHourClock => "times",
            Self::Version => "dotted numbers",
            Self::OtherDigits => "numbers",
        }
    }

    /// Returns the SQL conversion that gives such values their order.
    pub fn conversion(self) -> &'static str {
        match self {
            Self::Date => "convert it with to_date or to_timestamp",
            Self::Clock => "cast it to interval",
            Self::TwelveHourClock => "convert it with to_timestamp and a pattern such as 'HH12:MI AM'",
            Self::Version => "split it with string_to_array, and cast that to int[]",
            Self::OtherDigits => "make its digits ASCII with translate, and cast it",
        }
    }
}

/// Returns `true` for a time of day such as `09:05:00`, which sorts correctly as text.
#[inline]
pub(super) fn is_padded_clock(text: &str) -> bool {
    text.as_bytes().get(2) == Some(&b':') && hour_digits(text).is_some()
}

/// Returns a `strptime` format that reads `date`.
pub(super) fn date_format(date: &str) -> Option<String> {
    let mut formats = DATE_FORMATS.iter().flat_map(|day| CLOCKS.map(|clock| format!("{day}{clock}")));
    formats.find(|format| time::with_format(date, format, None).is_ok())
}

/// Returns `true` for a number with a unit or with spaces between its thousands: `5kg`, `1h30m` or `12 400`.
pub(super) fn is_quantity(text: &str) -> bool {
    let text = text.strip_prefix('-').unwrap_or(text);
    if !text.starts_with(|c: char| c.is_ascii_digit()) {
        return false;
    }

    let mut groups = text.split([' ', '\'', '\u{2019}']);
    if groups.clone().all(is_digits) {
        return groups.next().is_some_and(|first| first.len() <= 3) && groups.all(|group| group.len() == 3);
    }

    let mut units = text.split(|c: char| c.is_ascii_digit() || c == '.' || c == ' ').filter(|unit| !unit.is_empty());
    !text.ends_with(|c: char| c.is_ascii_digit() || c == '.') && units.all(|unit| is_one_of(unit, &UNITS))
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn is_one_of(word: &str, words: &[&str]) -> bool {
    words.iter().any(|it| it.eq_ignore_ascii_case(word))
}

/// Returns `true` if a word is one of `names`, or its first three letters.
fn is_name(word: &str, names: &[&str]) -> bool {
    names.iter().any(|name| name.eq_ignore_ascii_case(word) || name[..3].eq_ignore_ascii_case(word))
}

pub(super) fn is_month(word: &str) -> bool {
    is_name(word, &MONTHS)
}

pub(super) fn is_weekday(word: &str) -> bool {
    is_name(word, &WEEKDAYS)
}

/// Returns the length of the hour in `H:MM`, `H:MM:SS` or `H:MM:SS.F`.
fn hour_digits(text: &str) -> Option<usize> {
    let (hour, rest) = text.split_once(':')?;
    let is_valid = match rest.as_bytes() {
        [b'0'..=b'5', b'0'..=b'9'] | [b'0'..=b'5', b'0'..=b'9', b':', b'0'..=b'5', b'0'..=b'9'] => true,
        [b'0'..=b'5', b'0'..=b'9', b':', b'0'..=b'5', b'0'..=b'9', b'.', fraction @ ..]
        | [b'0'..=b'5', b'0'..=b'9', b'.', fraction @ ..] => fraction.iter().all(u8::is_ascii_digit),
        _ => false,
    };
    (is_valid && hour.len() <= 3 && is_digits(hour)).then_some(hour.len())
}

/// Returns `true` if the text names a month, and has only words that belong in a date.
fn has_month_name(text: &str) -> bool {
    let mut has_month = false;
    for word in text.split(|c: char| !c.is_alphabetic()).filter(|word| !word.is_empty()) {
        // The zone follows a time of day.
        let is_zone = || word.len() <= 4 && word.bytes().all(|byte| byte.is_ascii_uppercase()) && text.contains(':');

        if is_month(word) || word.eq_ignore_ascii_case("sept") {
            has_month = true;
        } else if !(is_weekday(word) || is_one_of(word, &DATE_WORDS) || is_zone()) {
            return false;
        }
    }
    has_month
}

/// Returns `true` for text that starts like `2026-1-5`, and for `1/2026`.
fn is_numeric_date(text: &str) -> bool {
    let is_year = |part: &str| part.len() == 4 && is_digits(part) && (part.starts_with("19") || part.starts_with("20"));
    let is_small = |part: &str| part.len() <= 2 && is_digits(part);
    let mut parts = text.split([' ', 'T']).next().unwrap_or(text).split(['-', '/', '.']);

    match [parts.next(), parts.next(), parts.next(), parts.next()] {
        [Some(year), Some(month), Some(day), None] => is_year(year) && is_small(month) && is_small(day),
        // `2026-01` sorts correctly.
        [Some(first), Some(second), None, _] => {
            (is_small(first) && is_year(second)) || (is_year(first) && second.len() == 1 && is_small(second))
        }
        _ => false,
    }
}
