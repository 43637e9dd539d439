//! Parses the entries in an answer, and turns them into messages.

use redis::Value;
use squall::Timestamp;
use squall_formats::write_json;

use super::RedisSourceOptions;
use super::info::unexpected;
use crate::broker::Chunk;
use crate::outage::Fault;

/// The number of entries in the first read, when their size is unknown.
pub(super) const FIRST_COUNT: usize = 1;
/// The memory that an entry of an answer takes besides its fields.
const ENTRY_BYTES: usize = 128;

/// An entry's ID and fields. The fields are nil if the entry was deleted while it was pending.
pub(super) type Entry = (String, Value);

pub(super) fn items(value: Value) -> Vec<Value> {
    if let Value::Array(items) = value { items } else { Vec::new() }
}

pub(super) fn parse_list(list: Value) -> Result<Vec<Entry>, Fault> {
    let entry = |entry: Value| match <[Value; 2]>::try_from(items(entry)) {
        Ok([Value::BulkString(id), fields]) => Ok((String::from_utf8(id).map_err(|_| unexpected())?, fields)),
        _ => Err(unexpected()),
    };
    items(list).into_iter().map(entry).collect()
}

/// Returns the entries in an answer of `XREADGROUP`.
pub(super) fn entries_of_read(answer: Value) -> Result<Vec<Entry>, Fault> {
    let list = items(answer).pop().and_then(|stream| items(stream).pop());
    list.map_or(Ok(Vec::new()), parse_list)
}

/// Estimates the memory of an entry with these fields.
pub(super) fn entry_bytes(fields: Value) -> usize {
    let mut bytes = ENTRY_BYTES;
    for field in items(fields) {
        if let Value::BulkString(text) = field {
            bytes += text.len();
        }
    }
    bytes
}

/// Returns the number of entries that should fill the next chunk. It at most doubles, in case entries grow.
pub(super) fn next_count(count: usize, entries: usize, bytes: usize) -> usize {
    if entries == 0 {
        return count;
    }
    (Chunk::BYTES * entries / bytes.max(1)).min(count.max(entries * 2)).clamp(1, Chunk::MESSAGES)
}

/// Writes an entry's fields as a JSON object of strings. Returns `false` if some bytes had to be replaced.
fn write_object<'a>(fields: impl Iterator<Item = (&'a [u8], &'a [u8])>, out: &mut Vec<u8>) -> bool {
    let mut is_text = true;
    let mut write = |separator: u8, bytes: &[u8], out: &mut Vec<u8>| {
        out.push(separator);
        if bytes.iter().all(|byte| matches!(byte, b' '..=b'~') && !matches!(byte, b'"' | b'\\')) {
            out.push(b'"');
            out.extend_from_slice(bytes);
            out.push(b'"');
        } else {
            is_text &= str::from_utf8(bytes).is_ok();
            write_json(&squall::Value::Str(String::from_utf8_lossy(bytes).as_ref().into()), out);
        }
    };
    out.clear();
    // An entry has at least one field.
    for (index, (name, value)) in fields.enumerate() {
        write(if index == 0 { b'{' } else { b',' }, name, out);
        write(b':', value, out);
    }
    out.push(b'}');
    is_text
}

/// Adds an entry to a chunk. `buffer` is reused between calls.
pub(super) fn push(options: &RedisSourceOptions, id: &str, fields: &[Value], buffer: &mut Vec<u8>, chunk: &mut Chunk) {
    let pairs = fields.as_chunks::<2>().0.iter().filter_map(|pair| match pair {
        [Value::BulkString(name), Value::BulkString(value)] => Some((&name[..], &value[..])),
        _ => None,
    });
    let millis = id.split('-').next().and_then(|millis| millis.parse().ok());
    let time = millis.map_or(Timestamp::MAX, Timestamp::from_millis);
    let field = options.payload_field.as_ref();
    if let Some((_, payload)) = field.and_then(|field| pairs.clone().find(|(name, _)| *name == field.as_bytes())) {
        return chunk.push(payload, id, time);
    }
    match (field, write_object(pairs, buffer)) {
        (Some(_), _) => chunk.reject(buffer, id, "the entry lacks the field that `payload_field` names"),
        (None, false) => chunk.reject(buffer, id, "the entry is not valid UTF-8; read it with `payload_field`"),
        (None, true) => chunk.push(buffer, id, time),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;

    #[test]
    fn the_count_grows_slowly_and_shrinks_at_once() {
        assert_eq!(next_count(16, 16, 1_600), 32);
        assert_eq!(next_count(16, 1, 100), 16);
        assert_eq!(next_count(2_048, 2_048, 204_800), Chunk::MESSAGES);
        assert_eq!(next_count(2_048, 10, 10 * Chunk::BYTES / 4), 4);
        assert_eq!(next_count(4, 1, 100 * Chunk::BYTES), 1);
    }

    proptest::proptest! {
        #![proptest_config(proptest::test_runner::Config {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            ..Default::default()
        })]

        #[test]
        fn any_text_survives_as_json(name: String, value in "(?s).*") {
            let mut json = Vec::new();
            assert!(write_object([(name.as_bytes(), value.as_bytes())].into_iter(), &mut json));
            let parsed: HashMap<String, String> = serde_json::from_slice(&json).unwrap();
            assert_eq!(parsed, HashMap::from([(name, value)]));
        }
    }
}
