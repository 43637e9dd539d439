//! Flink's string functions. A few count in units of UTF-16, as Java does.

use base64::Engine as _;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use compact_str::CompactString;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use squall_types::Value;

use super::number::float_digits;
use super::types::Typed;
use super::{Call, Compiled, invalid_in_flink};
use crate::EvalError;
use crate::expr::node::{Eval, Node, combine};
use crate::expr::types::Type;
use crate::functions::param::{Bytes, Int, IntoValue, Param as _, Text, check_size, collect_list};
use crate::functions::text::{length, push, skip, take};
use crate::functions::{self, Builtin, with_nulls};

const FORM_RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'*').remove(b' ');
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

pub(super) const FUNCTIONS: &[Builtin] = &[
    builtin!("upper", Text, |s: Text| s.to_uppercase()),
    builtin!("lower", Text, |s: Text| s.to_lowercase()),
    builtin!("initcap", Text, |s: Text| initcap(s)),
    builtin!("substring", Text, |s: Text, from: Int| substring(s, from, i64::MAX)),
    builtin!("substring", Text, |s: Text, from: Int, count: Int| substring(s, from, count)),
    builtin!("left", Text, |s: Text, count: Int| take(s, count)),
    builtin!("right", Text, |s: Text, count: Int| skip(s, length(s).saturating_sub(count.max(0)))),
    builtin!("lpad", Text, |s: Text, width: Int, fill: Text| pad(s, width, fill, true)),
    builtin!("rpad", Text, |s: Text, width: Int, fill: Text| pad(s, width, fill, false)),
    builtin!("overlay", Text, |s: Text, with: Text, from: Int| overlay(s, with, from, units(with).len() as i64)),
    builtin!("overlay", Text, |s: Text, with: Text, from: Int, count: Int| overlay(s, with, from, count)),
    builtin!("instr", Int, |s: Text, part: Text| locate(part, s, 1)),
    builtin!("locate", Int, |part: Text, s: Text| locate(part, s, 1)),
    builtin!("locate", Int, |part: Text, s: Text, from: Int| locate(part, s, from)),
    builtin!("replace", Text, |s: Text, from: Text, to: Text| replace(s, from, to)),
    builtin!("split", List, |s: Text, separator: Text| split(s, separator)),
    builtin!("split_index", Text, |s: Text, separator: Text, index: Int| split_index(s, separator, index)),
    builtin!("ascii", Int, |s: Text| s.bytes().next().map_or(0, |first| i64::from(first.cast_signed()))),
    builtin!("chr", Text, |code: Int| (code >= 0).then_some(char::from(code as u8)).into_iter().collect::<String>()),
    builtin!("bin", Text, |number: Int| format!("{number:b}")),
    builtin!("url_encode", Text, |s: Text| {
        check_size(s.len())?;
        utf8_percent_encode(s, FORM_RESERVED).to_string().replace(' ', "+")
    }),
    builtin!("url_decode", Text, |s: Text| url_decode(s)),
    builtin!("to_base64", Text, |s: Text| BASE64.encode(s)),
    builtin!("to_base64", Text, |data: Bytes| BASE64.encode(data)),
    builtin!("from_base64", Text, |s: Text| {
        // Flink keeps invalid bytes in the text, and each function treats them in its own way.
        let bytes = BASE64.decode(s).map_err(|_| EvalError::invalid("Base64", s))?;
        String::from_utf8(bytes).map_err(|_| invalid_in_flink("Base64 whose bytes are not UTF-8"))?
    }),
    test("is_digit", |args| with_nulls(args, |nodes, row| is(nodes, row, |s| s.bytes().all(|it| it.is_ascii_digit())))),
    test("is_alpha", |args| with_nulls(args, |nodes, row| is(nodes, row, |s| s.chars().all(char::is_alphabetic)))),
    test("is_decimal", |args| with_nulls(args, |nodes, row| is(nodes, row, |s| float_digits(s).is_some()))),
    Builtin { name: "translate", params: &[Type::Text; 3], result: Type::Text, build: translate },
];

type Build = fn(Vec<crate::expr::node::Operand>) -> Result<Node, crate::SqlError>;

const fn test(name: &'static str, build: Build) -> Builtin {
    Builtin { name, params: &[Type::Text], result: Type::Bool, build }
}

/// These tests are false for NULL and for empty text.
fn is(nodes: &[Node], row: &[Value], test: fn(&str) -> bool) -> Eval<Value> {
    Ok(Value::Bool(nodes[0].get(row)?.as_str().is_some_and(|text| !text.is_empty() && test(text))))
}

/// A set of characters that is NULL is empty.
fn translate(mut args: Vec<crate::expr::node::Operand>) -> Result<Node, crate::SqlError> {
    for set in &mut args[1..] {
        let node = set.node.clone();
        set.node = Node::call(move |row| node.eval(row).map(|set| if set.is_null() { "".into() } else { set }));
    }

    let span = args[0].span;
    Ok(functions::call("translate", args, span)?.node)
}

/// Compiles `concat`, which is NULL if any argument is.
pub(super) fn concat(call: &Call<'_>) -> Compiled {
    if call.args.is_empty() || call.args.iter().any(|arg| !matches!(arg.operand.ty, Type::Text | Type::Unknown)) {
        return Ok(None);
    }

    let operand = combine(call.operands(), Type::Text, call.span, |nodes| {
        Node::call(move |row| {
            let mut result = CompactString::default();
            for node in &nodes {
                match &*node.get(row)? {
                    Value::Null => return Ok(Value::Null),
                    part => push(&mut result, Text::read(&(), part)?)?,
                }
            }
            result.into_value()
        })
    });
    Ok(Some(Typed::from(operand)))
}

/// Only ASCII letters and digits are part of a word.
fn initcap(text: &str) -> String {
    let mut is_in_word = false;
    let convert = |letter: char| match std::mem::replace(&mut is_in_word, letter.is_ascii_alphanumeric()) {
        true => letter.to_ascii_lowercase(),
        false => letter.to_ascii_uppercase(),
    };
    text.chars().map(convert).collect()
}

/// A start of 0 is 1, and a negative one counts from the end.
fn substring(text: &str, from: i64, count: i64) -> Option<&str> {
    let start = if from < 0 { length(text).saturating_add(from) } else { (from - 1).max(0) };
    (count >= 0).then(|| if start < 0 { "" } else { take(skip(text, start), count) })
}

fn units(text: &str) -> Vec<u16> {
    text.encode_utf16().collect()
}

/// Half of a surrogate pair becomes a question mark.
fn of_units(units: impl Iterator<Item = u16>) -> String {
    char::decode_utf16(units).map(|letter| letter.unwrap_or('?')).collect()
}

/// Replaces invalid bytes as Java does. Unlike Rust, it takes an encoded surrogate for one error.
pub(super) fn of_utf8(mut bytes: &[u8]) -> String {
    let mut text = String::new();

    while let Some(chunk) = bytes.utf8_chunks().next() {
        text.push_str(chunk.valid());
        bytes = &bytes[chunk.valid().len()..];

        let invalid = match bytes {
            [] => break,
            [0xed, 0xa0..=0xbf, 0x80..=0xbf, ..] => 3,
            [0xed, 0xa0..=0xbf, ..] => 2,
            _ => chunk.invalid().len(),
        };
        text.push(char::REPLACEMENT_CHARACTER);
        bytes = &bytes[invalid..];
    }
    text
}

fn pad(text: &str, width: i64, fill: &str, is_left: bool) -> Eval<Option<String>> {
    let Some(width) = usize::try_from(width).ok().filter(|_| !fill.is_empty()) else { return Ok(None) };
    check_size(width)?;

    let kept = Vec::from_iter(text.encode_utf16().take(width));
    let padding = fill.encode_utf16().cycle().take(width - kept.len());
    Ok(Some(if is_left { of_units(padding.chain(kept)) } else { of_units(kept.into_iter().chain(padding)) }))
}

fn overlay(text: &str, with: &str, from: i64, count: i64) -> String {
    let all = units(text);
    let Some(start) = usize::try_from(from.saturating_sub(1)).ok().filter(|start| *start < all.len()) else {
        return text.to_owned();
    };

    let end = usize::try_from(count).ok().filter(|count| *count > 0).map(|count| start.saturating_add(count));
    let rest = end.and_then(|end| all.get(end..)).unwrap_or_default();
    of_units(all[..start].iter().copied().chain(with.encode_utf16()).chain(rest.iter().copied()))
}

fn locate(part: &str, text: &str, from: i64) -> i64 {
    if part.is_empty() {
        return 1;
    }

    let rest = skip(text, from.saturating_sub(1));
    rest.find(part).map_or(0, |at| length(&text[..text.len() - rest.len() + at]) + 1)
}

/// Java would put the text that it inserts at each empty match inside a surrogate pair.
pub(super) fn refuse_pairs(text: &str) -> Eval<()> {
    if text.chars().any(|letter| letter.len_utf16() > 1) {
        return Err(invalid_in_flink("an empty match in text with characters beyond U+FFFF"));
    }
    Ok(())
}

fn replace(text: &str, from: &str, to: &str) -> Eval<CompactString> {
    if from.is_empty() {
        refuse_pairs(text)?;
    }

    let mut result = CompactString::default();
    for (index, part) in text.split(from).enumerate() {
        push(&mut result, if index == 0 { "" } else { to })?;
        push(&mut result, part)?;
    }
    Ok(result)
}

fn split(text: &str, separator: &str) -> Eval<Vec<Value>> {
    if separator.is_empty() || text.is_empty() {
        refuse_pairs(text)?;
        return collect_list(text.split_inclusive(|_| true).map(IntoValue::into_value));
    }
    collect_list(text.split(separator).map(IntoValue::into_value))
}

/// An empty separator stands for any white space.
fn split_index<'a>(text: &'a str, separator: &str, index: i64) -> Option<&'a str> {
    let index = usize::try_from(index).ok().filter(|_| !text.is_empty())?;
    if separator.is_empty() { text.split(char::is_whitespace).nth(index) } else { text.split(separator).nth(index) }
}

fn url_decode(text: &str) -> Option<String> {
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    let is_valid = text.split('%').skip(1).all(is_escape);

    is_valid.then(|| of_utf8(&Vec::from_iter(percent_decode_str(&text.replace('+', " ")))))
}

/// Returns `true` if Java refuses the host in the part of a URL after its protocol.
fn has_illegal_host(rest: &str) -> bool {
    let Some(authority) = rest.strip_prefix("//").and_then(|rest| rest.split(['/', '?', '#']).next()) else {
        return false;
    };
    let host = authority.rsplit('@').next().unwrap_or_default();

    let is_illegal = |letter: char| letter.is_ascii_control() || " \"<>\\^`{|}[]".contains(letter);
    !host.starts_with('[') && host.contains(is_illegal)
}

/// Compiles `parse_url`, which reads only the protocols that Java has.
pub(super) fn parse_url(call: &Call<'_>) -> super::Compiled {
    const PROTOCOLS: [&str; 5] = ["file", "ftp", "http", "https", "mailto"];

    let mut operands = call.operands();
    let Some(url) = operands.first_mut().filter(|url| url.ty == Type::Text) else { return Ok(None) };

    *url = url.clone().map(Type::Text, |url| {
        let (protocol, rest) = url.as_str().and_then(|text| text.split_once(':')).unwrap_or_default();
        let known = PROTOCOLS.iter().find(|known| known.eq_ignore_ascii_case(protocol));
        known.filter(|_| !has_illegal_host(rest)).map(|protocol| format!("{protocol}:{rest}")).into_value()
    });
    Ok(Some(crate::functions::call(call.name, operands, call.span)?.into()))
}

/// Compiles `ltrim`, `rtrim` and `btrim`. Flink can mistake a computed set that starts with a space for one space.
pub(super) fn trim(call: &Call<'_>) -> super::Compiled {
    let mut operands = call.operands();
    let Some(set) = operands.get_mut(1).filter(|set| set.ty == Type::Text && !set.is_constant()) else {
        return Ok(None);
    };

    *set = set.clone().map(Type::Text, |set| match set.as_str() {
        Some(text) if text.starts_with(' ') && text.contains(|letter| letter != ' ') => {
            Err(invalid_in_flink("a set of characters to trim that starts with a space"))
        }
        _ => Ok(set.clone()),
    });
    Ok(Some(crate::functions::call(call.name, operands, call.span)?.into()))
}
