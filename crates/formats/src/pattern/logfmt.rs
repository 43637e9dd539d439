//! Splits a line of `key=value` pairs.

use std::borrow::Cow;

/// The value of `pattern` that selects this layout.
pub(crate) const NAME: &str = "logfmt";
/// Bounds the memory for one record.
const MAX_PAIRS: usize = 4_096;

/// A key and its value. A key without `=` has no value.
pub(crate) type Pair<'a> = (&'a str, Option<Cow<'a, str>>);

/// Returns the pairs of a line. The error is the reason for rejecting it.
pub(crate) fn split(line: &str) -> Result<Vec<Pair<'_>>, String> {
    let (mut pairs, mut rest) = (Vec::new(), line.trim_ascii_start());
    let is_space = |c: char| c.is_ascii_whitespace();
    while !rest.is_empty() {
        if pairs.len() == MAX_PAIRS {
            return Err(format!("the line has more than {MAX_PAIRS} keys"));
        }
        let (key, tail) = rest.split_at(rest.find(|c| c == '=' || is_space(c)).unwrap_or(rest.len()));
        let (value, tail) = match tail.strip_prefix('=') {
            None => (None, tail),
            Some(tail) if tail.starts_with('"') => quoted(tail).map(|(value, tail)| (Some(value), tail))?,
            Some(tail) => {
                let (value, tail) = tail.split_at(tail.find(is_space).unwrap_or(tail.len()));
                (Some(value.into()), tail)
            }
        };
        if tail.starts_with(|c| !is_space(c)) {
            return Err("a quoted value contains a quote that does not follow a backslash".to_owned());
        }
        pairs.push((key, value));
        rest = tail.trim_ascii_start();
    }
    if pairs.iter().all(|(_, value)| value.is_none()) {
        return Err("the line has no `key=value` pair".to_owned());
    }
    Ok(pairs)
}

/// Splits `text`, which starts with a quote, into the quoted value and the rest.
fn quoted(text: &str) -> Result<(Cow<'_, str>, &str), String> {
    let mut is_escaped = false;
    let length = text.bytes().skip(1).position(|byte| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    });
    let (literal, rest) = text.split_at(length.ok_or("a quoted value has no closing quote")? + 2);
    let inner = &literal[1..literal.len() - 1];
    // Loggers escape as JSON does. A value with another escape, such as a Windows path, is kept as it is written.
    let unescaped = inner.contains('\\').then(|| serde_json::from_str::<String>(literal).ok()).flatten();
    Ok((unescaped.map_or(Cow::Borrowed(inner), Cow::Owned), rest))
}

/// Returns the last value of `key`, unless it is empty. A key without `=` is a flag, whose value is `true`.
pub(crate) fn get<'a>(pairs: &'a [Pair<'_>], key: &str) -> Option<&'a str> {
    let (_, value) = pairs.iter().rfind(|(other, _)| *other == key)?;
    Some(value.as_deref().unwrap_or("true")).filter(|value| !value.is_empty())
}
