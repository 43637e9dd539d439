//! The parts of URLs, as RFC 3986 divides them. Nothing is validated or normalized.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use super::Builtin;
use super::param::{Compile, Compiled, Text, check_size};
use crate::EvalError;
use crate::error::excerpt;
use crate::expr::node::Eval;

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const PARTS: [&str; 9] = ["PROTOCOL", "AUTHORITY", "USERINFO", "HOST", "PORT", "PATH", "QUERY", "FILE", "REF"];

pub(super) const FUNCTIONS: &[Builtin] = &[
    builtin!("parse_url", Text, |url: Text, part: Compiled<Part>| part.of(url)),
    builtin!("parse_url", Text, |url: Text, part: Compiled<Part>, key: Text| {
        part.of(url).filter(|_| part.0 == "QUERY").and_then(|query| parameter(query, key))
    }),
    builtin!("url_encode", Text, |text: Text| {
        check_size(text.len())?;
        utf8_percent_encode(text, RESERVED).to_string()
    }),
    builtin!("url_decode", Text, |text: Text| {
        let decoded = String::from_utf8(percent_decode_str(&text.replace('+', " ")).collect());
        decoded.map_err(|_| EvalError::invalid("percent-encoded UTF-8", text))
    }),
];

#[derive(Clone)]
struct Part(&'static str);

impl Compile for Part {
    fn compile(name: &str) -> Eval<Self> {
        let unknown = || EvalError::new(format!("unknown part of a URL {}; use {}", excerpt(name), PARTS.join(", ")));
        PARTS.into_iter().find(|part| part.eq_ignore_ascii_case(name)).map(Self).ok_or_else(unknown)
    }
}

/// Splits at the first `separator`, if there is one.
fn cut(text: &str, separator: char) -> (&str, Option<&str>) {
    text.split_once(separator).map_or((text, None), |(before, after)| (before, Some(after)))
}

impl Part {
    fn of<'a>(&self, url: &'a str) -> Option<&'a str> {
        let (rest, fragment) = cut(url, '#');
        let is_scheme = |name: &str| {
            name.starts_with(|first: char| first.is_ascii_alphabetic())
                && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "+-.".contains(letter))
        };
        let (scheme, rest) =
            rest.split_once(':').filter(|it| is_scheme(it.0)).map_or((None, rest), |it| (Some(it.0), it.1));
        let (authority, file) =
            match rest.strip_prefix("//").map(|it| it.split_at(it.find(['/', '?']).unwrap_or(it.len()))) {
                Some((authority, file)) => (Some(authority), file),
                None => (None, rest),
            };
        let address = || {
            let address = authority?.rsplit('@').next()?;
            // The colons of an IPv6 address are inside brackets.
            let with_port = address.rsplit_once(':').filter(|(_, port)| !port.contains(']'));
            Some(with_port.map_or((address, None), |(host, port)| (host, Some(port))))
        };
        match self.0 {
            "PROTOCOL" => scheme,
            "AUTHORITY" => authority,
            "USERINFO" => Some(authority?.rsplit_once('@')?.0),
            "HOST" => Some(address()?.0),
            "PORT" => address()?.1,
            "PATH" => Some(cut(file, '?').0),
            "QUERY" => cut(file, '?').1,
            "FILE" => Some(file),
            _ => fragment,
        }
    }
}

fn parameter<'a>(query: &'a str, key: &str) -> Option<&'a str> {
    query.split('&').map(|pair| cut(pair, '=')).find(|(name, _)| *name == key).map(|(_, value)| value.unwrap_or(""))
}
