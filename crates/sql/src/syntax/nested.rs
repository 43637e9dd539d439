//! Rewrites the types and constructors of nested values.

use sqlparser::tokenizer::Token;

use super::Tokens;

const TYPES: [&str; 5] = ["ROW", "STRUCT", "RECORD", "MAP", "LIST"];

impl Tokens {
    /// A nested type in a cast becomes one quoted word, which the binder parses.
    pub(super) fn nested_type(&mut self, at: usize) {
        let Some(start) = self.cast_target(at) else { return };
        let has_parts = matches!(self.token(start + 1), Token::LParen | Token::Lt);
        let is_array = |at: usize| self.is_any(at, &["ARRAY"]);
        let is_nested =
            self.is_any(start, &TYPES) || (is_array(start) && (self.is_any(start + 2, &TYPES) || is_array(start + 2)));
        let Some(mut last) = (has_parts && is_nested).then(|| self.type_end(start + 1)).flatten() else { return };

        while *self.token(last + 1) == Token::LBracket && *self.token(last + 2) == Token::RBracket {
            last += 2;
        }
        let words = (start..=last).map(|at| match self.token(at) {
            Token::Word(word) if word.quote_style.is_some() => format!("\"{}\"", word.value.replace('"', "\"\"")),
            token => token.to_string(),
        });

        let word = Token::make_word(&Vec::from_iter(words).join(" "), Some('"'));
        self.replace(start..last + 1, self.0[start].span.union(&self.0[last].span), [word]);
    }

    /// Returns the position of the type if the token at `at` is `::` or starts a cast.
    fn cast_target(&self, at: usize) -> Option<usize> {
        if *self.token(at) == Token::DoubleColon {
            return Some(at + 1);
        }

        let close = self.is_any(at, &["CAST", "TRY_CAST"]).then(|| self.closing(at + 1))??;
        let outermost = std::iter::successors(Some(at + 2), |next| Some(self.closing(*next).unwrap_or(*next) + 1));
        outermost.take_while(|next| *next < close).find(|next| self.is_any(next - 1, &["AS"]))
    }

    /// Returns the position of the bracket that closes the one at `open`. `>>` is one token.
    fn type_end(&self, open: usize) -> Option<usize> {
        let mut depth = 0_usize;

        (open..self.0.len()).find(|at| {
            if !matches!(self.token(*at), Token::Word(_)) {
                let text = self.token(*at).to_string();
                depth = (depth + text.matches(['(', '<']).count()).saturating_sub(text.matches([')', '>']).count());
            }
            depth == 0
        })
    }

    /// `MAP[k, v]` becomes a call.
    pub(super) fn map_constructor(&mut self, at: usize) {
        if self.is_any(at, &["MAP"])
            && *self.token(at + 1) == Token::LBracket
            && let Some(close) = self.end_of_pairs(at + 1)
        {
            self.0[at + 1].token = Token::LParen;
            self.0[close].token = Token::RParen;
        }
    }

    /// Returns the position of the closing square bracket, unless the brackets hold only a subscript.
    fn end_of_pairs(&self, open: usize) -> Option<usize> {
        let mut depth = 0_usize;
        let mut has_comma = false;

        let close = (open..self.0.len()).find(|at| {
            match self.token(*at) {
                Token::LBracket | Token::LParen => depth += 1,
                Token::RBracket | Token::RParen => depth -= 1,
                Token::Comma => has_comma |= depth == 1,
                _ => {}
            }
            depth == 0
        });
        close.filter(|at| has_comma && *self.token(*at) == Token::RBracket)
    }
}
