//! The snapshot format, version 1:
//!
//! ```text
//! magic "SQST" | version u16 | key group u16 | length of the body u64 | body | xxh3 of all before u64
//! body:  number of tables, then each, ascending by name: name, number of entries, then each, ascending by key: key, value
//! ```
//!
//! Fixed-size numbers are little-endian. Counts and the lengths before names, keys and values are LEB128. Tables without entries are left
//! out. Keys and values are encoded with postcard.
//!
//! Version 2 adds the number of an [`Encoding`] after each table's name. It is written only if a table needs it.

use std::collections::BTreeMap;

use serde::Serialize;
use squall_types::KeyGroup;
use xxhash_rust::xxh3::xxh3_64;

use super::StateError;
use super::encoding::{self, Encoding};

const MAGIC: [u8; 4] = *b"SQST";
const VERSION: u16 = 2;
const HEADER: usize = 16;
const CHECKSUM: usize = 8;

/// The encoded entries of one table in one key group, as a snapshot stores them.
#[derive(Clone, Debug)]
pub(super) struct RawGroup {
    pub(super) encoding: Encoding,
    entries: usize,
    bytes: Vec<u8>,
}

/// The position of an encoded entry in the buffer, before the entries are sorted.
struct Span {
    /// The key's first eight bytes as a big-endian number, which decides most comparisons.
    prefix: u64,
    start: usize,
    /// The offset at which the key ends and the value begins.
    middle: usize,
    end: usize,
}

impl RawGroup {
    /// Encodes entries that have distinct keys and may come in any order.
    pub(super) fn of<'a, K: Serialize + 'a, V: Serialize + 'a>(
        encoding: Encoding,
        entries: impl Iterator<Item = (&'a K, &'a V)>,
    ) -> Result<Self, encoding::Error> {
        let mut encoded = Vec::new();
        let mut spans = Vec::with_capacity(entries.size_hint().0);
        for (key, value) in entries {
            let start = encoded.len();
            encoding.write(key, &mut encoded)?;
            let middle = encoded.len();
            encoding.write(value, &mut encoded)?;
            spans.push(Span { prefix: prefix(&encoded[start..middle]), start, middle, end: encoded.len() });
        }
        let key = |span: &Span| &encoded[span.start..span.middle];
        spans.sort_unstable_by(|one, other| one.prefix.cmp(&other.prefix).then_with(|| key(one).cmp(key(other))));
        let mut bytes = Vec::with_capacity(encoded.len() + 2 * spans.len());
        for span in &spans {
            write_slice(&mut bytes, key(span));
            write_slice(&mut bytes, &encoded[span.middle..span.end]);
        }
        Ok(Self { encoding, entries: spans.len(), bytes })
    }

    pub(super) fn entries(&self) -> usize {
        self.entries
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let mut reader = Reader(&self.bytes);
        (0..self.entries).map(move |_| reader.entry().expect("so many were written, or found to be there"))
    }
}

fn prefix(key: &[u8]) -> u64 {
    let mut first = [0; 8];
    let length = key.len().min(8);
    first[..length].copy_from_slice(&key[..length]);
    u64::from_be_bytes(first)
}

/// One key group's entries from all tables.
pub(super) struct Snapshot {
    group: KeyGroup,
    tables: BTreeMap<String, RawGroup>,
}

impl Snapshot {
    pub(super) fn new(group: KeyGroup) -> Self {
        Self { group, tables: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, name: &str, entries: RawGroup) {
        if entries.entries() > 0 {
            self.tables.insert(name.to_owned(), entries);
        }
    }

    pub(super) fn take(&mut self, name: &str) -> Option<RawGroup> {
        self.tables.remove(name)
    }

    pub(super) fn into_tables(self) -> BTreeMap<String, RawGroup> {
        self.tables
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let version = if self.tables.values().all(|raw| raw.encoding == Encoding::Postcard) { 1 } else { VERSION };
        let mut body = Vec::new();
        write_number(&mut body, self.tables.len());
        for (name, raw) in &self.tables {
            write_slice(&mut body, name.as_bytes());
            if version > 1 {
                write_number(&mut body, raw.encoding as usize);
            }
            write_number(&mut body, raw.entries());
            body.extend(&raw.bytes);
        }
        seal(version, self.group, &body)
    }

    /// Decodes a snapshot of `group` from untrusted bytes.
    pub(super) fn from_bytes(group: KeyGroup, bytes: &[u8]) -> Result<Self, StateError> {
        let (version, body) = open(group, bytes)?;
        let mut reader = Reader(body);
        let mut tables = BTreeMap::new();
        let mut last: Option<String> = None;
        for _ in 0..reader.number()? {
            let name = String::from_utf8(reader.slice()?.to_vec()).map_err(|_| StateError::Damaged)?;
            if last.as_ref() >= Some(&name) {
                return Err(StateError::Damaged);
            }
            let encoding = if version > 1 { reader.encoding()? } else { Encoding::Postcard };
            tables.insert(name.clone(), reader.group(encoding)?);
            last = Some(name);
        }
        if reader.0.is_empty() { Ok(Self { group, tables }) } else { Err(StateError::Damaged) }
    }
}

/// Adds the header and the checksum to a body.
pub(super) fn seal(version: u16, group: KeyGroup, body: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(HEADER + body.len() + CHECKSUM);
    bytes.extend(MAGIC);
    bytes.extend(version.to_le_bytes());
    bytes.extend(group.get().to_le_bytes());
    bytes.extend((body.len() as u64).to_le_bytes());
    bytes.extend(body);
    bytes.extend(xxh3_64(&bytes).to_le_bytes());
    bytes
}

/// Checks header and checksum, and returns the version and the body.
fn open(group: KeyGroup, bytes: &[u8]) -> Result<(u16, &[u8]), StateError> {
    let found = bytes.len() as u64;
    let least = (HEADER + CHECKSUM) as u64;
    if bytes.is_empty() || !bytes.iter().zip(MAGIC).all(|(byte, magic)| *byte == magic) {
        return Err(StateError::NotASnapshot);
    }
    let version = fixed(bytes, 4).map_or(0, u16::from_le_bytes);
    if version > VERSION {
        return Err(StateError::NewerVersion { found: version, supported: VERSION });
    }
    let length = fixed(bytes, 8).map_or(0, u64::from_le_bytes);
    let expected = length.saturating_add(least);
    if found < expected {
        return Err(StateError::Truncated { expected, found });
    }
    if found > expected {
        return Err(StateError::Trailing { extra: found - expected });
    }
    let (content, checksum) = bytes.split_at(bytes.len() - CHECKSUM);
    if xxh3_64(content).to_le_bytes() != checksum || version == 0 {
        return Err(StateError::Damaged);
    }
    match fixed(bytes, 6).map(u16::from_le_bytes) {
        Some(number) if number != group.get() => Err(StateError::WrongGroup { expected: group.get(), found: number }),
        _ => Ok((version, &content[HEADER..])),
    }
}

fn fixed<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}

fn write_number(to: &mut Vec<u8>, number: usize) {
    let mut rest = number as u64;
    while rest >= 0x80 {
        to.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    to.push(rest as u8);
}

fn write_slice(to: &mut Vec<u8>, bytes: &[u8]) {
    write_number(to, bytes.len());
    to.extend(bytes);
}

/// A cursor over the unread part of a snapshot's body. The checksum has already matched, so reading past the end means
/// that the writer was faulty.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn number(&mut self) -> Result<u64, StateError> {
        let mut number = 0;
        for shift in (0..63).step_by(7) {
            let (&byte, rest) = self.0.split_first().ok_or(StateError::Damaged)?;
            self.0 = rest;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(StateError::Damaged)
    }

    fn slice(&mut self) -> Result<&'a [u8], StateError> {
        let length = usize::try_from(self.number()?).map_err(|_| StateError::Damaged)?;
        let (slice, rest) = self.0.split_at_checked(length).ok_or(StateError::Damaged)?;
        self.0 = rest;
        Ok(slice)
    }

    fn entry(&mut self) -> Result<(&'a [u8], &'a [u8]), StateError> {
        Ok((self.slice()?, self.slice()?))
    }

    fn encoding(&mut self) -> Result<Encoding, StateError> {
        let number = self.number()?;
        Encoding::ALL.into_iter().find(|encoding| *encoding as u64 == number).ok_or(StateError::Damaged)
    }

    fn group(&mut self, encoding: Encoding) -> Result<RawGroup, StateError> {
        let entries = usize::try_from(self.number()?).map_err(|_| StateError::Damaged)?;
        let all = self.0;
        let mut last = None;
        for _ in 0..entries {
            let (key, _) = self.entry()?;
            if last.replace(key) >= Some(key) {
                return Err(StateError::Damaged);
            }
        }
        Ok(RawGroup { encoding, entries, bytes: all[..all.len() - self.0.len()].to_vec() })
    }
}
