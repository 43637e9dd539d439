//! Computes the SHA-256 digests that identify packages, secrets and certificates.

use ring::digest::{Context, SHA256, SHA256_OUTPUT_LEN};

/// An incremental SHA-256 hasher. It uses `ring`, which TLS already needs and which takes a third less time than
/// portable code on CPUs without SHA instructions. Every machine hashes each package it receives.
#[derive(Clone)]
pub struct Sha256(Context);

impl Default for Sha256 {
    fn default() -> Self {
        Self(Context::new(&SHA256))
    }
}

impl Sha256 {
    /// Returns the digest of `bytes`.
    pub fn of(bytes: &[u8]) -> [u8; SHA256_OUTPUT_LEN] {
        let mut hash = Self::default();
        hash.update(bytes);
        hash.finish()
    }

    /// Adds `bytes` to the input.
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// Returns the digest of the input so far.
    pub fn finish(self) -> [u8; SHA256_OUTPUT_LEN] {
        self.0.finish().as_ref().try_into().expect("a SHA-256 has 32 bytes")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_the_fips_vector_for_any_split() {
        // FIPS 180-2, appendix B.2.
        let message = b"abcdbcdecdefdefgefghfghighijhijkijkljklmklmnlmnomnopnopq";
        let expected = "248d6a61d20638b8e5c026930c3e6039a33ce45964ff2167f6ecedd419db06c1";
        for cut in 0..message.len() {
            let mut hash = Sha256::default();
            hash.update(&message[..cut]);
            hash.update(&message[cut..]);
            assert_eq!(hash.finish().map(|byte| format!("{byte:02x}")).concat(), expected);
        }
    }
}
