//! Access tokens, looked up by ID or by the hash of their secret.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use squall_types::cluster::{Revision, Role, UnixMillis, UserName};

/// A token's public ID, chosen at random by the proposer. Displayed as 16 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TokenId(u64);

/// The text is not a valid token ID.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid token ID {0:?}: expected 16 hexadecimal digits")]
pub struct InvalidTokenId(String);

impl TokenId {
    /// Creates an ID from a number.
    pub const fn new(number: u64) -> Self {
        Self(number)
    }

    /// Returns the ID as a number.
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl fmt::Display for TokenId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for TokenId {
    type Err = InvalidTokenId;

    fn from_str(text: &str) -> Result<Self, InvalidTokenId> {
        let digits = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let number = digits.then(|| u64::from_str_radix(text, 16).ok()).flatten();
        number.map(Self).ok_or_else(|| InvalidTokenId(text.to_owned()))
    }
}

/// The SHA-256 of a token's secret.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SecretHash([u8; 32]);

impl SecretHash {
    /// Wraps a raw hash.
    pub const fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Returns the raw hash.
    pub const fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

/// Redacts the hash to keep it out of logs, because it is the key by which tokens are looked up.
impl fmt::Debug for SecretHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretHash(…)")
    }
}

/// An access token's owner and permissions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// The token's owner.
    pub user: UserName,
    /// The role that the token grants.
    pub role: Role,
    /// The SHA-256 hash of the token's secret.
    pub hash: SecretHash,
    /// The creation time.
    pub created_at: UnixMillis,
    /// The expiry time, or `None` if the token never expires.
    pub expires_at: Option<UnixMillis>,
    /// The revision that created the token.
    pub revision: Revision,
    /// If not empty, the token can only read these results, whatever its role. A later section of the state stores them.
    #[serde(skip)]
    pub results: Vec<String>,
}

impl Token {
    /// Returns `true` if the token has not expired at `now`.
    pub fn is_valid_at(&self, now: UnixMillis) -> bool {
        self.expires_at.is_none_or(|end| now < end)
    }
}

/// The results of each token that is limited to them.
pub(crate) type Scopes = BTreeMap<TokenId, Vec<String>>;

/// All tokens, indexed by ID and by hash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "BTreeMap<TokenId, Token>", into = "BTreeMap<TokenId, Token>")]
pub(crate) struct Tokens {
    by_id: BTreeMap<TokenId, Token>,
    by_hash: BTreeMap<SecretHash, TokenId>,
}

impl From<BTreeMap<TokenId, Token>> for Tokens {
    fn from(by_id: BTreeMap<TokenId, Token>) -> Self {
        let by_hash = by_id.iter().map(|(id, token)| (token.hash, *id)).collect();
        Self { by_id, by_hash }
    }
}

impl From<Tokens> for BTreeMap<TokenId, Token> {
    fn from(tokens: Tokens) -> Self {
        tokens.by_id
    }
}

impl Tokens {
    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (TokenId, &Token)> {
        self.by_id.iter().map(|(id, token)| (*id, token))
    }

    pub(crate) fn get(&self, id: TokenId) -> Option<&Token> {
        self.by_id.get(&id)
    }

    pub(crate) fn by_hash(&self, hash: &SecretHash) -> Option<(TokenId, &Token)> {
        let id = *self.by_hash.get(hash)?;
        Some((id, self.by_id.get(&id)?))
    }

    /// Returns the results of the tokens that have any.
    pub(crate) fn scopes(&self) -> Scopes {
        self.iter()
            .filter(|(_, token)| !token.results.is_empty())
            .map(|(id, token)| (id, token.results.clone()))
            .collect()
    }

    /// Restores the result of [`scopes`](Self::scopes). Returns `false` if it cannot be one.
    pub(crate) fn add_scopes(&mut self, scopes: Scopes) -> bool {
        for (id, results) in scopes {
            match self.by_id.get_mut(&id) {
                Some(token) if !results.is_empty() => token.results = results,
                _ => return false,
            }
        }
        true
    }

    pub(crate) fn insert(&mut self, id: TokenId, token: Token) {
        self.by_hash.insert(token.hash, id);
        self.by_id.insert(id, token);
    }

    pub(crate) fn remove(&mut self, id: TokenId) -> Option<Token> {
        let token = self.by_id.remove(&id)?;
        self.by_hash.remove(&token.hash);
        Some(token)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn an_invalid_token_id_is_rejected_with_its_text() {
        for text in ["", "1", "+000000000000001", "000000000000000g", "00000000000000001"] {
            assert_eq!(text.parse::<TokenId>(), Err(InvalidTokenId(text.to_owned())));
        }
    }

    #[test]
    fn debug_output_redacts_a_hash() {
        assert_eq!(format!("{:?}", SecretHash::from_bytes([7; 32])), "SecretHash(…)");
    }

    proptest! {
        #[test]
        fn a_token_id_round_trips_through_text(number: u64) {
            let id = TokenId::new(number);
            prop_assert_eq!(id.to_string().parse(), Ok(id));
            prop_assert_eq!(id.get(), number);
        }
    }
}
