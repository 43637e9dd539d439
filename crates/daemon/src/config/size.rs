//! Parses and formats byte sizes such as `64MiB`.

use std::fmt;
use std::str::FromStr;

use bytesize::ByteSize;

/// Units and their sizes in bytes, largest first.
const UNITS: [(&str, u64); 5] = [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("B", 1)];

/// A number of bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Size(u64);

impl Size {
    /// Creates a size in bytes.
    pub const fn bytes(bytes: u64) -> Self {
        Self(bytes)
    }

    /// Creates a size in mebibytes.
    pub const fn mib(mib: u64) -> Self {
        Self(mib << 20)
    }

    /// Returns the number of bytes.
    pub const fn get(self) -> u64 {
        self.0
    }
}

/// Formats the size in the largest unit that represents it exactly.
impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let whole = |(_, bytes): &(&str, u64)| self.0 >= *bytes && self.0.is_multiple_of(*bytes);
        let (unit, bytes) = UNITS.into_iter().find(whole).unwrap_or(UNITS[4]);
        write!(f, "{}{unit}", self.0 / bytes)
    }
}

/// The text is not a size.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSize {
    /// The text is not a number with a unit.
    #[error("invalid size {0:?}; expected a number and a unit, such as 64MiB, 512Mi or 1GB")]
    Malformed(String),
    /// The size does not fit in 64 bits.
    #[error("size {0:?} is too large")]
    TooLarge(String),
}

impl FromStr for Size {
    type Err = InvalidSize;

    fn from_str(text: &str) -> Result<Self, InvalidSize> {
        // The unit is required, because a bare `512` is more often meant as mebibytes than as bytes.
        let size = text.parse::<ByteSize>().ok().filter(|_| text.ends_with(char::is_alphabetic));
        let size = Self(size.ok_or_else(|| InvalidSize::Malformed(text.to_owned()))?.as_u64());
        // `ByteSize` saturates.
        if size.0 == u64::MAX && size.to_string() != text {
            return Err(InvalidSize::TooLarge(text.to_owned()));
        }
        Ok(size)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn formats_in_the_largest_exact_unit() {
        for (bytes, text) in
            [(0, "0B"), (1, "1B"), (1_024, "1KiB"), (1_536, "1536B"), (64 << 20, "64MiB"), (1 << 30, "1GiB")]
        {
            assert_eq!(Size(bytes).to_string(), text);
        }
    }

    #[test]
    fn binary_and_decimal_units_are_read() {
        let known =
            [("512Mi", 512 << 20), ("1GB", 1_000_000_000), ("1.5GiB", 3 << 29), ("64 mib", 64 << 20), ("2k", 2_000)];
        for (text, bytes) in known {
            assert_eq!(text.parse(), Ok(Size(bytes)), "{text}");
        }
    }

    #[test]
    fn invalid_sizes_are_rejected_with_their_text() {
        for text in ["", "64", "MiB", "64MiBs", "-1B", "1,5GiB", "1.2.3GB"] {
            assert_eq!(text.parse::<Size>(), Err(InvalidSize::Malformed(text.to_owned())));
        }
        for text in ["18446744073709551616B", "16777216TiB"] {
            assert_eq!(text.parse::<Size>(), Err(InvalidSize::TooLarge(text.to_owned())));
        }
    }

    proptest! {
        #[test]
        fn sizes_round_trip(bytes: u64) {
            prop_assert_eq!(Size(bytes).to_string().parse(), Ok(Size(bytes)));
        }

        #[test]
        fn parsing_arbitrary_text_never_panics(text: String) {
            let _ = text.parse::<Size>();
        }
    }
}
