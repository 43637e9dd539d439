//! String functions. Positions and lengths count characters, from 1.

use compact_str::{CompactString, format_compact};

use super::Builtin;
use super::param::{Int, Text, check_size};
use crate::EvalError;
use crate::expr::node::Eval;

pub(super) const FUNCTIONS: &[Builtin] = &[
    looped!("length", Int, |s: Text| s.chars().count()),
    builtin!("char_length", Int, |s: Text| s.chars().count()),
    builtin!("character_length", Int, |s: Text| s.chars().count()),
    builtin!("octet_length", Int, |s: Text| s.len()),
    builtin!("upper", Text, |s: Text| change_case(s, str::make_ascii_uppercase, upper)),
    builtin!("lower", Text, |s: Text| change_case(s, str::make_ascii_lowercase, lower)),
    builtin!("initcap", Text, |s: Text| initcap(s)),
    builtin!("btrim", Text, |s: Text| s.trim_matches(' ')),
    builtin!("ltrim", Text, |s: Text| s.trim_start_matches(' ')),
    builtin!("rtrim", Text, |s: Text| s.trim_end_matches(' ')),
    builtin!("btrim", Text, |s: Text, set: Text| s.trim_matches(member_of(set)?)),
    builtin!("ltrim", Text, |s: Text, set: Text| s.trim_start_matches(member_of(set)?)),
    builtin!("rtrim", Text, |s: Text, set: Text| s.trim_end_matches(member_of(set)?)),
    builtin!("substr", Text, |s: Text, from: Int| skip(s, from.saturating_sub(1))),
    builtin!("substr", Text, |s: Text, from: Int, count: Int| substring(s, from, count)),
    builtin!("substring", Text, |s: Text, from: Int| skip(s, from.saturating_sub(1))),
    builtin!("substring", Text, |s: Text, from: Int, count: Int| substring(s, from, count)),
    builtin!("left", Text, |s: Text, n: Int| take(s, if n < 0 { length(s) + n } else { n })),
    builtin!("right", Text, |s: Text, n: Int| skip(s, if n < 0 { n.saturating_neg() } else { length(s) - n })),
    builtin!("overlay", Text, |s: Text, with: Text, from: Int| overlay(s, with, from, length(with))),
    builtin!("overlay", Text, |s: Text, with: Text, from: Int, count: Int| overlay(s, with, from, count)),
    builtin!("strpos", Int, |s: Text, part: Text| s.find(part).map_or(0, |at| length(&s[..at]) + 1)),
    builtin!("locate", Int, |part: Text, s: Text, from: Int| {
        let start = offset(s, from.saturating_sub(1));
        s[start..].find(part).map_or(0, |at| length(&s[..start + at]) + 1)
    }),
    looped!("starts_with", Bool, |s: Text, prefix: Text| s.starts_with(prefix)),
    builtin!("^@", Bool, |s: Text, prefix: Text| s.starts_with(prefix)),
    builtin!("replace", Text, |s: Text, from: Text, to: Text| replace(s, from, to)),
    builtin!("translate", Text, |s: Text, from: Text, to: Text| translate(s, from, to)),
    builtin!("split_part", Text, |s: Text, separator: Text, n: Int| split_part(s, separator, n)),
    builtin!("reverse", Text, |s: Text| s.chars().rev().collect::<CompactString>()),
    builtin!("repeat", Text, |s: Text, n: Int| repeat(s, n)),
    builtin!("lpad", Text, |s: Text, width: Int| pad(s, width, " ", true)),
    builtin!("lpad", Text, |s: Text, width: Int, fill: Text| pad(s, width, fill, true)),
    builtin!("rpad", Text, |s: Text, width: Int| pad(s, width, " ", false)),
    builtin!("rpad", Text, |s: Text, width: Int, fill: Text| pad(s, width, fill, false)),
    builtin!("ascii", Int, |s: Text| s.chars().next().map_or(0, |first| i64::from(u32::from(first)))),
    builtin!("chr", Text, |code: Int| chr(code)),
    builtin!("to_hex", Text, |n: Int| format_compact!("{n:x}")),
];

/// The largest set of characters for `trim` and `translate`, which search it for each character of the text.
const MAX_SET_BYTES: usize = 1024;

pub(super) fn length(text: &str) -> i64 {
    text.chars().count() as i64
}

/// Returns the byte offset after the first `count` characters.
fn offset(text: &str, count: i64) -> usize {
    text.char_indices().nth(count.max(0) as usize).map_or(text.len(), |(at, _)| at)
}

pub(super) fn take(text: &str, count: i64) -> &str {
    &text[..offset(text, count)]
}

pub(super) fn skip(text: &str, count: i64) -> &str {
    &text[offset(text, count)..]
}

/// Maps one character to one, as PostgreSQL does, so `ß` stays `ß`.
fn upper(letter: char) -> char {
    let mut upper = letter.to_uppercase();
    if upper.len() == 1 { upper.next().unwrap_or(letter) } else { letter }
}

fn lower(letter: char) -> char {
    letter.to_lowercase().next().unwrap_or(letter)
}

#[inline]
fn change_case(text: &str, ascii: impl Fn(&mut str), other: impl Fn(char) -> char) -> CompactString {
    if !text.is_ascii() {
        return text.chars().map(other).collect();
    }
    let mut result = CompactString::new(text);
    ascii(&mut result);
    result
}

fn initcap(text: &str) -> CompactString {
    let mut in_word = false;
    let convert = |c: char| if std::mem::replace(&mut in_word, c.is_alphanumeric()) { lower(c) } else { upper(c) };
    text.chars().map(convert).collect()
}

fn check_set(set: &str) -> Eval<()> {
    if set.len() > MAX_SET_BYTES { Err(EvalError::new("the set of characters is larger than 1 KiB")) } else { Ok(()) }
}

fn member_of(set: &str) -> Eval<impl Fn(char) -> bool> {
    check_set(set).map(|()| move |c| set.contains(c))
}

fn substring(text: &str, from: i64, count: i64) -> Eval<&str> {
    if count < 0 {
        return Err(EvalError::new("the length of a substring must not be negative"));
    }
    Ok(skip(take(text, from.saturating_add(count).saturating_sub(1)), from.saturating_sub(1)))
}

fn overlay(text: &str, with: &str, from: i64, count: i64) -> Eval<CompactString> {
    if from < 1 {
        return Err(EvalError::new("the position for overlay must be positive"));
    }
    Ok([take(text, from - 1), with, skip(text, (from - 1).saturating_add(count))].into_iter().collect())
}

/// Appends to a result, unless that would make it too large.
pub(super) fn push(result: &mut CompactString, text: &str) -> Eval<()> {
    check_size(result.len() + text.len())?;
    result.push_str(text);
    Ok(())
}

/// Returns the position of a byte. Most parts of a text are too short to repay a call of `memchr`.
#[inline]
fn find_byte(text: &[u8], byte: u8) -> Option<usize> {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    const INLINE_WORDS: usize = 4;

    let mut start = 0;
    for word in text.as_chunks().0.iter().take(INLINE_WORDS) {
        // Subtracting 1 borrows first in the first zero byte, which sets its high bit.
        let difference = u64::from_le_bytes(*word) ^ (ONES * u64::from(byte));
        let zeros = difference.wrapping_sub(ONES) & !difference & (ONES << 7);
        if zeros != 0 {
            return Some(start + zeros.trailing_zeros() as usize / 8);
        }
        start += 8;
    }

    Some(start + memchr::memchr(byte, &text[start..])?)
}

/// Like [`str::split`] for a separator that is not empty, but several times faster if that is one byte.
fn split<'a>(text: &'a str, separator: &str) -> impl Iterator<Item = &'a str> {
    let mut rest = Some(text);
    std::iter::from_fn(move || {
        let text = rest?;
        let end = match separator.as_bytes() {
            [byte] => find_byte(text.as_bytes(), *byte),
            _ => text.find(separator),
        };
        rest = end.map(|end| &text[end + separator.len()..]);
        Some(&text[..end.unwrap_or(text.len())])
    })
}

fn replace(text: &str, from: &str, to: &str) -> Eval<CompactString> {
    if from.is_empty() {
        return Ok(text.into());
    }
    let mut result = CompactString::with_capacity(text.len());
    for (index, part) in split(text, from).enumerate() {
        push(&mut result, if index == 0 { "" } else { to })?;
        push(&mut result, part)?;
    }
    Ok(result)
}

fn translate(text: &str, from: &str, to: &str) -> Eval<CompactString> {
    check_set(from)?;
    let map = |c| from.chars().position(|other| other == c).map_or(Some(c), |index| to.chars().nth(index));
    Ok(text.chars().filter_map(map).collect())
}

fn split_part<'a>(text: &'a str, separator: &str, n: i64) -> Eval<&'a str> {
    let index = match n {
        0 => return Err(EvalError::new("the position for split_part must not be zero")),
        _ if separator.is_empty() => return Ok(if n.unsigned_abs() == 1 { text } else { "" }),
        1.. => n - 1,
        _ => split(text, separator).count() as i64 + n,
    };
    Ok(usize::try_from(index).ok().and_then(|index| split(text, separator).nth(index)).unwrap_or(""))
}

fn repeat(text: &str, count: i64) -> Eval<String> {
    let count = count.max(0) as usize;
    check_size(text.len().saturating_mul(count))?;
    Ok(text.repeat(count))
}

fn pad(text: &str, width: i64, fill: &str, left: bool) -> Eval<CompactString> {
    let text = take(text, width);
    let missing = if fill.is_empty() { 0 } else { (width.max(0) - length(text)) as usize };
    check_size(missing)?;
    let mut result = CompactString::new(if left { "" } else { text });
    result.extend(fill.chars().cycle().take(missing));
    result.push_str(if left { text } else { "" });
    Ok(result)
}

fn chr(code: i64) -> Eval<CompactString> {
    let character = u32::try_from(code).ok().filter(|&code| code != 0).and_then(char::from_u32);
    let character = character.ok_or_else(|| EvalError::new(format!("{code} is not a valid character code")))?;
    Ok([character].into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_is_found_at_every_position() {
        for length in 0..45 {
            // These bytes differ from a slash in one bit, or by one.
            let plain = Vec::from_iter(b".0\xaf-\x0f".iter().copied().cycle().take(length));
            assert_eq!(find_byte(&plain, b'/'), None);

            for at in 0..length {
                let mut text = plain.clone();
                text[at] = b'/';
                text[length - 1] = b'/';
                assert_eq!(find_byte(&text, b'/'), Some(at));
            }
        }
    }
}
