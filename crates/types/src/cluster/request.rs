//! Request ids, which let the cluster deduplicate retries.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use uuid::fmt::Hyphenated;
use uuid::{Builder, Uuid, Variant, Version};

use super::UnixMillis;

/// A version 7 UUID (RFC 9562): 48 bits of the client's time in milliseconds, then random bits. The time lets the
/// cluster expire old ids without ever running a request twice.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RequestId(u128);

impl RequestId {
    /// Creates an id from a time and random bits. The time, version and variant fields replace the corresponding bits
    /// of `random`.
    pub const fn new(at: UnixMillis, random: u128) -> Self {
        let [_, _, _, _, _, _, random @ ..] = random.to_be_bytes();
        Self(Builder::from_unix_timestamp_millis(at.get(), &random).into_uuid().as_u128())
    }

    /// Creates an id from its 128 bits.
    ///
    /// # Errors
    /// Fails if the bits are not a version 7 UUID.
    pub fn from_bits(bits: u128) -> Result<Self, NotARequestId> {
        let uuid = Uuid::from_u128(bits);
        if uuid.get_version() == Some(Version::SortRand) && uuid.get_variant() == Variant::RFC4122 {
            Ok(Self(bits))
        } else {
            Err(NotARequestId(format!("{bits:032x}")))
        }
    }

    /// Returns the id's 128 bits.
    pub const fn to_bits(self) -> u128 {
        self.0
    }

    /// Returns the creation time, by the client's clock.
    pub const fn made_at(self) -> UnixMillis {
        UnixMillis::new((self.0 >> 80) as u64)
    }
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", Uuid::from_u128(self.0))
    }
}

impl fmt::Debug for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "request {self}")
    }
}

/// An error parsing a request id.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid request id {0:?}; expected a version 7 UUID, such as 018f3c6e-0000-7000-8000-000000000000")]
pub struct NotARequestId(String);

impl FromStr for RequestId {
    type Err = NotARequestId;

    fn from_str(text: &str) -> Result<Self, NotARequestId> {
        let malformed = || NotARequestId(text.to_owned());
        let uuid: Hyphenated = text.parse().map_err(|_| malformed())?;
        Self::from_bits(uuid.into_uuid().as_u128()).map_err(|_| malformed())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn an_error_quotes_a_uuid_of_another_version_or_form() {
        let version_4 = "018f3c6e-0000-4000-8000-000000000000";
        for text in ["", version_4, "018f3c6e00007000800000000000000000000", "018f3c6e-0000-7000-c000-000000000000"] {
            assert_eq!(text.parse::<RequestId>(), Err(NotARequestId(text.to_owned())));
        }
    }

    #[test]
    fn only_the_hyphenated_form_is_accepted() {
        let text = "018f3c6e-0000-7000-8000-000000000000";
        assert_eq!(text.to_uppercase().parse::<RequestId>().unwrap().to_string(), text);
        for other in [text.replace('-', ""), format!("{{{text}}}"), format!("urn:uuid:{text}")] {
            assert!(other.parse::<RequestId>().is_err(), "{other}");
        }
    }

    #[test]
    fn the_bit_layout_is_stable() {
        let id = RequestId::new(UnixMillis::new(0x018f_3c6e_0001), 0xffff_ffff_ffff_f123_c567_89ab_cdef_0123);
        assert_eq!(id.to_string(), "018f3c6e-0001-7123-8567-89abcdef0123");
    }

    proptest! {
        #[test]
        fn ids_keep_their_time_and_round_trip_through_text(at in 0_u64..1 << 48, random: u128) {
            let id = RequestId::new(UnixMillis::new(at), random);
            prop_assert_eq!(id.made_at(), UnixMillis::new(at));
            prop_assert_eq!(id.to_string().parse(), Ok(id));
            prop_assert_eq!(RequestId::from_bits(id.to_bits()), Ok(id));
        }

        #[test]
        fn parsing_never_panics(text: String) {
            let _ = text.parse::<RequestId>();
        }
    }
}
