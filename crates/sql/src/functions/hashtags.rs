//! Extracts hashtags by the rules of twitter-text.
//!
//! The functions are inline because the demo calls them for each post, and its profile does not optimise this crate.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::LazyLock;

use regex::Regex;
use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::is_combining_mark;

/// Punctuation that belongs inside words in some script, such as the Catalan middle dot and the Japanese wave dash.
const WORD_PUNCTUATION: [char; 16] = [
    '\u{B7}', '\u{5BE}', '\u{5F3}', '\u{5F4}', '\u{F0B}', '\u{F0C}', '\u{200C}', '\u{200D}', '\u{3003}', '\u{301C}',
    '\u{309B}', '\u{309C}', '\u{30A0}', '\u{30FB}', '\u{A67E}', '\u{FF5E}',
];
const SIGNS: [char; 2] = ['#', '＃'];
/// Up to this many tags, duplicates are found by a linear search.
const FEW: usize = 16;

/// Returns the distinct hashtags in `text`, in order, without their `#`.
///
/// A hashtag is `#` or `＃` followed by letters, marks, digits, underscores and the punctuation that some scripts use
/// inside words. It needs at least one letter. It cannot follow one of those characters or `&`, be followed by `#` or
/// `://`, or be part of a URL. Tags are case-folded and normalised to NFC, so `#Straße` equals `#STRASSE`.
///
/// ```
/// assert_eq!(squall_sql::hashtags("#Rust #col·lecció example.org/#top #rust"), ["rust", "col·lecció"]);
/// ```
#[inline]
pub fn hashtags(text: &str) -> Vec<Cow<'_, str>> {
    let (mut tags, mut seen) = (Vec::new(), BTreeSet::new());
    // Each search for a URL starts where the last one ended, which keeps the time linear.
    let (mut searched, mut url_end) = (0, 0);
    // 0xEF is the first byte of the full-width sign.
    for at in memchr::memchr2_iter(b'#', 0xEF, text.as_bytes()) {
        let Some(rest) = text[at..].strip_prefix(SIGNS).filter(|_| at >= url_end) else { continue };
        if ends_in_url(&text[std::mem::replace(&mut searched, at)..at]) {
            url_end = text[at..].find(|c| !is_url_char(c)).map_or(text.len(), |length| at + length);
            searched = url_end.max(at);
            if url_end > at {
                continue;
            }
        }
        if text[..at].ends_with(|c| c == '&' || is_tag_char(c)) {
            continue;
        }
        let (word, after) = rest.split_at(rest.find(|c| !is_tag_char(c)).unwrap_or(rest.len()));
        if word.starts_with('\u{20E3}') || after.starts_with(SIGNS) || after.starts_with("://") {
            continue;
        }
        if word.contains(is_letter) {
            let tag = fold(word.trim_end_matches(['\u{200C}', '\u{200D}']));
            if !tags[..tags.len().min(FEW)].contains(&tag) && (tags.len() < FEW || seen.insert(tag.clone())) {
                tags.push(tag);
            }
        }
    }
    tags
}

/// Tests for a Unicode general category that the standard library does not expose.
#[inline]
fn in_class(class: &LazyLock<Option<Regex>>, c: char) -> bool {
    class.as_ref().is_some_and(|class| class.is_match(c.encode_utf8(&mut [0; 4])))
}

/// Marks count as letters, except the selectors that choose between the text and emoji forms of a character.
#[inline]
fn is_letter(c: char) -> bool {
    static LETTER: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(r"\p{L}").ok());
    match c {
        _ if c.is_ascii() => c.is_ascii_alphabetic(),
        '\u{FE0E}' | '\u{FE0F}' => false,
        // Letter-like numbers and enclosed letters are alphabetic, but are not letters.
        '\u{2160}'..='\u{303F}' | '\u{10000}'.. => in_class(&LETTER, c) || is_combining_mark(c),
        _ => c.is_alphabetic() || is_combining_mark(c),
    }
}

#[inline]
fn is_tag_char(c: char) -> bool {
    static DIGIT: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(r"\p{Nd}").ok());
    if c.is_ascii() {
        return c.is_ascii_alphanumeric() || c == '_';
    }
    is_letter(c) || WORD_PUNCTUATION.contains(&c) || c.is_numeric() && in_class(&DIGIT, c)
}

/// A URL may contain Latin and Cyrillic letters, and ends at any other script.
#[inline]
fn is_url_char(c: char) -> bool {
    c.is_ascii_graphic() && !matches!(c, '"' | '<' | '>') || matches!(c, '\u{C0}'..='\u{24F}' | '\u{400}'..='\u{4FF}')
}

/// Returns `true` if `text` ends inside a URL: after `http://` or `https://`, or after a domain name and a slash.
#[inline]
fn ends_in_url(text: &str) -> bool {
    let word = &text[text.trim_end_matches(is_url_char).len()..];
    let Some((before, _)) = word.rsplit_once('/') else { return false };
    before.split('/').any(|part| {
        let ends_with =
            |end: &str| part.get(part.len().saturating_sub(end.len())..).is_some_and(|s| s.eq_ignore_ascii_case(end));
        ends_with("http:") || ends_with("https:") || ends_in_domain(part)
    })
}

/// Any label of two or more letters counts as a top-level domain, so no list of domains is needed.
#[inline]
fn ends_in_domain(text: &str) -> bool {
    let host = text.trim_end_matches(|c: char| c.is_ascii_digit()).strip_suffix(':').unwrap_or(text);
    host.rsplit_once('.').is_some_and(|(name, top)| {
        let top_level = top.len() >= 2 && top.bytes().all(|byte| byte.is_ascii_alphabetic()) || top.starts_with("xn--");
        top_level && name.ends_with(char::is_alphanumeric)
    })
}

/// Applies full case folding and NFC.
#[inline]
fn fold(word: &str) -> Cow<'_, str> {
    if word.bytes().all(|byte| byte.is_ascii() && !byte.is_ascii_uppercase()) {
        Cow::Borrowed(word)
    } else if word.is_ascii() {
        Cow::Owned(word.to_ascii_lowercase())
    } else {
        Cow::Owned(caseless::default_case_fold_str(&word.nfd().collect::<String>()).nfc().collect())
    }
}
