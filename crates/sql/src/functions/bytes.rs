//! Functions on byte strings, and their text encodings.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use md5::Md5;
use sha1::Sha1;
use sha2::{Digest as _, Sha224, Sha256, Sha384, Sha512};

use super::Builtin;
use super::param::{Bytes, Compile, Compiled, Int, Text, check_size};
use crate::EvalError;
use crate::error::excerpt;
use crate::expr::node::Eval;

pub(super) const FUNCTIONS: &[Builtin] = &[
    builtin!("length", Int, |data: Bytes| data.len()),
    builtin!("octet_length", Int, |data: Bytes| data.len()),
    builtin!("||", Bytes, |a: Bytes, b: Bytes| [a, b].concat()),
    builtin!("encode", Text, |data: Bytes, encoding: Compiled<Encoding>| match *encoding {
        Encoding::Hex => hex(data)?,
        Encoding::Base64 => STANDARD.encode(data),
    }),
    builtin!("decode", Bytes, |text: Text, encoding: Compiled<Encoding>| match *encoding {
        Encoding::Hex => from_hex(text),
        Encoding::Base64 => from_base64(text),
    }),
    builtin!("md5", Text, |text: Text| hex(&Md5::digest(text))),
    builtin!("md5", Text, |data: Bytes| hex(&Md5::digest(data))),
    // PostgreSQL takes and returns bytes. Flink and DuckDB take text, and return hex digits.
    builtin!("sha256", Bytes, |data: Bytes| Sha256::digest(data).to_vec()),
    builtin!("sha256", Text, |text: Text| hex(&Sha256::digest(text))),
    builtin!("sha1", Text, |text: Text| hex(&Sha1::digest(text))),
    builtin!("sha2", Text, |text: Text, bits: Int| match bits {
        224 => hex(&Sha224::digest(text)),
        256 => hex(&Sha256::digest(text)),
        384 => hex(&Sha384::digest(text)),
        512 => hex(&Sha512::digest(text)),
        _ => Err(EvalError::new("the length of sha2 must be 224, 256, 384 or 512")),
    }),
    builtin!("hex", Text, |number: Int| format!("{number:X}")),
    builtin!("hex", Text, |text: Text| hex(text.as_bytes())?.to_ascii_uppercase()),
    builtin!("convert_to", Bytes, |text: Text, charset: Compiled<Utf8>| charset.encode(text)),
    builtin!("convert_from", Text, |data: Bytes, charset: Compiled<Utf8>| charset.decode(data)),
];

#[derive(Clone, Copy)]
enum Encoding {
    Hex,
    Base64,
}

impl Compile for Encoding {
    fn compile(name: &str) -> Eval<Self> {
        match name.to_ascii_lowercase().as_str() {
            "hex" => Ok(Self::Hex),
            "base64" => Ok(Self::Base64),
            _ => Err(EvalError::new(format!("unknown encoding {}: use 'hex' or 'base64'", excerpt(name)))),
        }
    }
}

/// The only supported character set.
#[derive(Clone, Copy)]
struct Utf8;

impl Utf8 {
    fn encode(self, text: &str) -> Vec<u8> {
        text.into()
    }

    fn decode(self, data: &[u8]) -> Eval<&str> {
        str::from_utf8(data).map_err(|error| EvalError::new(format!("cannot convert bytes to text: {error}")))
    }
}

impl Compile for Utf8 {
    fn compile(name: &str) -> Eval<Self> {
        let known = name.eq_ignore_ascii_case("utf8") || name.eq_ignore_ascii_case("utf-8");
        known.then_some(Self).ok_or_else(|| EvalError::new(format!("unknown encoding {}: use 'UTF8'", excerpt(name))))
    }
}

pub(crate) fn hex(data: &[u8]) -> Eval<String> {
    check_size(data.len() * 2)?;
    let digits = data.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    Ok(digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect())
}

fn from_hex(text: &str) -> Eval<Vec<u8>> {
    let byte =
        |pair: &[u8]| Some((char::from(pair[0]).to_digit(16)? * 16 + char::from(*pair.get(1)?).to_digit(16)?) as u8);
    let bytes: Option<_> = text.split_ascii_whitespace().flat_map(|word| word.as_bytes().chunks(2)).map(byte).collect();
    bytes.ok_or_else(|| EvalError::invalid("hex", text))
}

fn from_base64(text: &str) -> Eval<Vec<u8>> {
    STANDARD.decode(text.split_ascii_whitespace().collect::<String>()).map_err(|_| EvalError::invalid("base64", text))
}

/// Parses `\x` followed by hex digits, or text with `\\` and three-digit octal escapes.
pub(crate) fn parse(text: &str) -> Eval<Vec<u8>> {
    if let Some(digits) = text.strip_prefix("\\x") {
        return from_hex(digits);
    }
    let (mut data, mut rest) = (Vec::with_capacity(text.len()), text.as_bytes());
    loop {
        let (byte, used) = match *rest {
            [] => return Ok(data),
            [b'\\', b'\\', ..] => (b'\\', 2),
            [b'\\', a @ b'0'..=b'3', b @ b'0'..=b'7', c @ b'0'..=b'7', ..] => ((a & 7) << 6 | (b & 7) << 3 | c & 7, 4),
            [b'\\', ..] => return Err(EvalError::invalid("bytes", text)),
            [byte, ..] => (byte, 1),
        };
        data.push(byte);
        rest = &rest[used..];
    }
}
