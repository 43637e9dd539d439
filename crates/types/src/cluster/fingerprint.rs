//! Fingerprints that identify slot certificates.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The SHA-256 of a certificate's encoded form.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Fingerprint([u8; 32]);

impl Fingerprint {
    /// Creates a fingerprint from a hash.
    pub const fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Returns the hash.
    pub const fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Reads a fingerprint from a message field. Returns `None` if the field is empty or has the wrong length.
    pub fn read(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }
}

impl fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0[..6].iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_of_the_wrong_length_are_not_a_fingerprint() {
        assert_eq!(Fingerprint::read(&[]), None);
        assert_eq!(Fingerprint::read(&[1; 31]), None);
        let read = Fingerprint::read(&[0xab; 32]).unwrap();
        assert_eq!((read.as_bytes(), format!("{read:?}").as_str()), (&[0xab; 32], "abababababab"));
    }
}
