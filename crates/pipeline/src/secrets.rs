//! Recognizes secrets that a topology file contains as literal text.

use crate::problem::Span;

/// A key whose name contains one of these words has a secret value.
const SECRET_WORDS: [&str; 7] = ["password", "passphrase", "secret", "token", "credential", "key.pem", "jaas"];

/// Returns `true` if an option with this name probably holds a secret.
pub(crate) fn is_secret_name(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    SECRET_WORDS.iter().any(|word| name.contains(word))
}

/// Finds likely secrets without parsing, so that they are also masked in a file with syntax errors.
pub(crate) fn likely_secrets(text: &str) -> Vec<Span> {
    let mut spans = Vec::new();
    let mut offset = 0;
    for line in text.split_inclusive('\n') {
        let found = url_passwords(line).chain(secret_values(line));
        spans.extend(found.map(|span| offset + span.start..offset + span.end));
        offset += line.len();
    }
    spans
}

/// Finds the password in each `scheme://user:password@host`.
fn url_passwords(line: &str) -> impl Iterator<Item = Span> {
    let mut offset = 0;
    line.split("://").enumerate().filter_map(move |(index, part)| {
        let start = offset;
        offset += part.len() + "://".len();
        let user = &part[..part.split(['"', '\'']).next()?.rfind('@')?];
        Some(start + user.find(':')? + 1..start + user.len()).filter(|_| index > 0)
    })
}

/// Finds the value in each `password = "value"` or `password=value`. References such as `{ env = "NAME" }` stay.
fn secret_values(line: &str) -> impl Iterator<Item = Span> {
    let mut offset = 0;
    let mut masked_to = 0;
    line.split('=').filter_map(move |before| {
        offset += before.len() + 1;
        let name = before.trim_end().rsplit([' ', ',', '{', '&', '?']).next()?;
        let rest = line.get(offset..).filter(|_| offset > masked_to && is_secret_name(name))?;
        let start = line.len() - rest.trim_start().len();
        let span = match rest.trim_start().chars().next()? {
            '{' => return None,
            quote @ ('"' | '\'') => start + 1..closing_quote(line, start + 1, quote),
            _ => start..line[start..].find([' ', '"', '&', '\n']).map_or(line.len(), |end| start + end),
        };
        masked_to = span.end;
        Some(span)
    })
}

fn closing_quote(line: &str, start: usize, quote: char) -> usize {
    let mut escaped = false;
    let end = line[start..].find(|letter| {
        let closes = letter == quote && !escaped;
        escaped = quote == '"' && letter == '\\' && !escaped;
        closes
    });
    end.map_or(line.len(), |end| start + end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_passwords_in_urls_and_options() {
        let text = "url = \"postgres://me:p@ss@db/x\"\npassword = \"a \\\" b\"\nother = \"host=db password=pw x=1\"\n\
                    token = { env = \"T\" }\nc = { \"sasl.password\" = 'q', user = \"me\" }\nsecret = \"open";
        let found: Vec<_> = likely_secrets(text).into_iter().map(|span| &text[span]).collect();
        assert_eq!(found, ["p@ss", "a \\\" b", "pw", "q", "open"]);
    }
}
