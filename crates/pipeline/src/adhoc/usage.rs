//! Finds the ways in which a query uses names. They decide which notes it gets.

use std::collections::BTreeSet;

use squall_sql::sqlparser::tokenizer::Token;

use super::tokens::Tokens;

/// The names in a query, in lower case. They are found without a plan, so an alias hides the column behind it.
#[derive(Debug, Default)]
pub(super) struct Usage {
    /// All words, and the keys that are written as text, as in `doc ->> 'key'`.
    pub names: BTreeSet<String>,
    /// Whether a key is written as text.
    pub has_keys: bool,
    /// Whether a select list has `*`.
    pub has_wildcard: bool,
}

impl Usage {
    pub fn new(tokens: &Tokens) -> Self {
        let mut usage = Self::default();
        for at in 0..tokens.0.len() {
            let before = at.wrapping_sub(1);
            match (tokens.token(before), tokens.token(at)) {
                (_, Token::Word(word)) => {
                    usage.names.insert(word.value.to_lowercase());
                }
                (Token::Arrow | Token::LongArrow | Token::LBracket, Token::SingleQuotedString(key)) => {
                    usage.names.insert(key.to_lowercase());
                    usage.has_keys = true;
                }
                (Token::Comma | Token::Period, Token::Mul) => usage.has_wildcard = true,
                (_, Token::Mul) => usage.has_wildcard |= tokens.is(before, &["SELECT", "DISTINCT", "ALL"]),
                _ => {}
            }
        }
        usage
    }
}
