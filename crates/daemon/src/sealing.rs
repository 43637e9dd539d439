//! Encrypts stored secrets with ChaCha20-Poly1305 (RFC 8439).

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use squall_types::strip_bom;

use crate::digest::Sha256;

const PREFIX: &str = "squall-key-1-";

/// The key that encrypts a cluster's secrets. Operators know it as the recovery key.
#[derive(Clone)]
pub struct SealingKey([u8; 32]);

impl SealingKey {
    /// Creates a key from random bytes.
    pub const fn new(random: [u8; 32]) -> Self {
        Self(random)
    }

    /// Parses the contents of a key file. Ignores surrounding white space and a byte order mark.
    pub fn parse(text: &str) -> Option<Self> {
        let encoded = strip_bom(text).trim().strip_prefix(PREFIX)?;
        URL_SAFE_NO_PAD.decode(encoded).ok()?.try_into().ok().map(Self)
    }

    /// Returns the contents of a key file.
    pub fn reveal(&self) -> String {
        format!("{PREFIX}{}\n", URL_SAFE_NO_PAD.encode(self.0))
    }

    /// Returns a number that identifies the key without revealing it.
    pub fn id(&self) -> u64 {
        Sha256::of(&self.0).iter().take(8).fold(0, |id, byte| id << 8 | u64::from(*byte))
    }

    /// Encrypts a value, so that it can be opened only under the same name. `nonce` must be random.
    pub fn seal(&self, name: &str, value: &str, nonce: [u8; NONCE_LEN]) -> Vec<u8> {
        let mut sealed = value.as_bytes().to_vec();
        self.cipher()
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(name), &mut sealed)
            .expect("a secret is far below the cipher's size limit");

        [&nonce[..], &sealed].concat()
    }

    /// Decrypts a value. Returns `None` if it was changed, or was sealed with another key or name.
    pub fn open(&self, name: &str, sealed: &[u8]) -> Option<String> {
        let (nonce, body) = sealed.split_first_chunk()?;
        let mut body = body.to_vec();

        let value =
            self.cipher().open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(name), &mut body).ok()?;
        String::from_utf8(value.to_vec()).ok()
    }

    fn cipher(&self) -> LessSafeKey {
        LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, &self.0).expect("the key has 32 bytes"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_key_and_name_open_an_unchanged_value() {
        let key = SealingKey::new([1; 32]);
        let sealed = key.seal("db", "pässword", [2; NONCE_LEN]);
        assert_eq!(key.open("db", &sealed).as_deref(), Some("pässword"));
        assert_eq!(key.open("other", &sealed), None);
        assert_eq!(SealingKey::new([3; 32]).open("db", &sealed), None);

        for at in 0..sealed.len() {
            let mut damaged = sealed.clone();
            damaged[at] ^= 1;
            assert_eq!(key.open("db", &damaged), None);
            assert_eq!(key.open("db", &sealed[..at]), None);
        }
    }

    #[test]
    fn a_key_file_survives_an_editor_but_not_a_cut() {
        let key = SealingKey::new([7; 32]);
        let text = key.reveal();
        assert_eq!(SealingKey::parse(&format!("\u{feff}{}\r\n", text.trim())).unwrap().id(), key.id());
        assert!((0..text.trim().len()).all(|end| SealingKey::parse(&text[..end]).is_none()));
    }
}
