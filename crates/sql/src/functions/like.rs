//! `LIKE`, `ILIKE` and `SIMILAR TO`. Matching takes linear time for every pattern.

use memchr::memmem::Finder;
use regex::Regex;

use super::param::{Compile, Compiled, Text};
use super::{Builtin, regexp};
use crate::EvalError;
use crate::expr::node::Eval;

pub(super) const OPERATORS: &[Builtin] = &[
    looped!("LIKE", Bool, |text: Text, pattern: Compiled<Like<false>>| pattern.matches(text)),
    builtin!("ILIKE", Bool, |text: Text, pattern: Compiled<Like<true>>| pattern.matches(text)),
    builtin!("SIMILAR TO", Bool, |text: Text, pattern: Compiled<Similar>| pattern.0.is_match(text)),
    builtin!("ESCAPE", Text, |pattern: Text, escape: Text| with_backslashes(pattern, escape)),
];

#[derive(Clone)]
enum Like<const IGNORE_CASE: bool> {
    /// The literal text between the `%` signs.
    Parts(Vec<Finder<'static>>),
    Regex(Regex),
}

impl<const IGNORE_CASE: bool> Compile for Like<IGNORE_CASE> {
    fn compile(pattern: &str) -> Eval<Self> {
        regexp::check_length(pattern)?;
        let (mut parts, mut part, mut regex) = (Vec::new(), String::new(), String::new());
        let (mut chars, mut literal) = (pattern.chars(), !IGNORE_CASE);
        while let Some(mut c) = chars.next() {
            if c == '%' {
                parts.push(std::mem::take(&mut part));
                regex.push_str(".*");
            } else if c == '_' {
                literal = false;
                regex.push('.');
            } else {
                if c == '\\' {
                    c = chars.next().ok_or_else(|| EvalError::new("the LIKE pattern ends with an escape character"))?;
                }
                part.push(c);
                regex.push_str(&regex::escape(c.encode_utf8(&mut [0; 4])));
            }
        }
        parts.push(part);
        if literal {
            Ok(Self::Parts(parts.iter().map(|part| Finder::new(part).into_owned()).collect()))
        } else {
            regexp::build(&format!("^{regex}$"), IGNORE_CASE).map(Self::Regex)
        }
    }
}

/// Removes a prefix and a suffix. Most are empty, and `memcmp` can be very slow for the dangling pointer of an empty slice.
fn between<'a>(text: &'a [u8], prefix: &[u8], suffix: &[u8]) -> Option<&'a [u8]> {
    let rest = if prefix.is_empty() { text } else { text.strip_prefix(prefix)? };
    if suffix.is_empty() { Some(rest) } else { rest.strip_suffix(suffix) }
}

impl<const IGNORE_CASE: bool> Like<IGNORE_CASE> {
    fn matches(&self, text: &str) -> bool {
        match self {
            Self::Regex(regex) => regex.is_match(text),
            Self::Parts(parts) => match parts.as_slice() {
                [first, middle @ .., last] => {
                    let Some(mut rest) = between(text.as_bytes(), first.needle(), last.needle()) else { return false };

                    for part in middle {
                        let Some(start) = part.find(rest) else { return false };
                        rest = &rest[start + part.needle().len()..];
                    }
                    true
                }
                whole => whole.iter().all(|whole| whole.needle() == text.as_bytes()),
            },
        }
    }
}

/// A regular expression that matches the whole text, and in which `%` and `_` are the wildcards.
#[derive(Clone)]
struct Similar(Regex);

impl Compile for Similar {
    fn compile(pattern: &str) -> Eval<Self> {
        regexp::check_length(pattern)?;
        let (mut regex, mut chars, mut brackets) = (String::new(), pattern.chars(), 0_usize);
        while let Some(c) = chars.next() {
            match (c, brackets) {
                ('%', 0) => regex.push_str(".*"),
                ('_', 0) => regex.push('.'),
                ('.' | '^' | '$', 0) => regex.extend(['\\', c]),
                ('\\', _) => regex.extend(chars.next().into_iter().flat_map(|next| [c, next])),
                _ => {
                    brackets = (brackets + usize::from(c == '[')).saturating_sub(usize::from(c == ']'));
                    regex.push(c);
                }
            }
        }
        regexp::build(&format!("^(?:{regex})$"), false).map(Self)
    }
}

/// Rewrites a pattern with a custom escape character, or with none, to use the backslash.
fn with_backslashes(pattern: &str, escape: &str) -> Eval<String> {
    let mut chars = escape.chars();
    let (escape, None) = (chars.next(), chars.next()) else {
        return Err(EvalError::new("ESCAPE must be one character, or empty"));
    };
    let (mut result, mut chars) = (String::new(), pattern.chars());
    while let Some(c) = chars.next() {
        if Some(c) == escape {
            result.push('\\');
            result.extend(chars.next());
        } else {
            result.extend((c == '\\').then_some('\\'));
            result.push(c);
        }
    }
    Ok(result)
}
