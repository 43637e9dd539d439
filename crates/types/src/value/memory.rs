//! Measures the memory of values, and predicts it for JSON text.

use super::Value;

/// The memory that one parsed JSON value may take by default.
pub const MAX_JSON_MEMORY: usize = 64 << 20;

/// The size of a map with one entry: its header, and a B-tree node with room for 11 entries.
const SMALLEST_MAP: usize = 600;
/// The memory of an entry in a large map, whose nodes are about half full.
const MAP_ENTRY: usize = 4 * size_of::<Value>();

impl Value {
    /// Returns the approximate heap memory of the value in bytes.
    ///
    /// A shared payload counts in full for each owner, and an empty one counts as one byte. A result of 0 therefore
    /// means that the value owns nothing and need not be dropped.
    #[inline]
    pub fn heap_bytes(&self) -> usize {
        self.size::<true>()
    }

    /// Like [`heap_bytes`](Self::heap_bytes), without the unused room in maps. Limits on the size of data use this.
    #[inline]
    pub fn payload_bytes(&self) -> usize {
        self.size::<false>()
    }

    #[inline]
    fn size<const WITH_ROOM: bool>(&self) -> usize {
        match self {
            Self::Str(text) => text.heap_bytes(),
            Self::Bytes(bytes) => bytes.len().max(1),
            Self::List(_) | Self::Map(_) => self.nested_size(WITH_ROOM),
            _ => 0,
        }
    }

    /// Returns the size of a list or map. It is a separate function, so that the code for flat values is small enough
    /// to be inlined where rows are written.
    #[cold]
    fn nested_size(&self, with_room: bool) -> usize {
        let size = |item: &Self| if with_room { item.heap_bytes() } else { item.payload_bytes() };
        let sum: usize = match self {
            Self::List(items) => items.iter().map(|item| size_of::<Self>() + size(item)).sum(),
            Self::Map(entries) => {
                let nodes = match entries.len() {
                    count @ 1.. if with_room => SMALLEST_MAP.max(count * MAP_ENTRY),
                    count => count * 2 * size_of::<Self>(),
                };
                nodes + entries.iter().map(|(key, item)| key.heap_bytes() + size(item)).sum::<usize>()
            }
            _ => return 0,
        };
        sum.max(1)
    }
}

/// Returns the memory that a byte of JSON syntax adds to the parsed value.
#[inline]
fn weight(byte: u8) -> usize {
    usize::from(byte == b'{') * SMALLEST_MAP
        + usize::from(byte == b'[') * 2 * size_of::<Value>()
        + usize::from(byte == b',') * size_of::<Value>()
        + usize::from(byte == b':') * 2 * size_of::<Value>()
}

/// Estimates the memory of the lists and maps in JSON text once it is parsed, which can be 100 times its length.
///
/// Punctuation inside strings counts too, so this also works for JSON that is quoted in another format.
pub fn json_memory(text: &[u8]) -> usize {
    text.iter().map(|byte| weight(*byte)).sum()
}

/// Returns `true` if the lists and maps of a JSON value take at most about `limit` bytes once it is parsed.
pub fn json_fits(json: &str, limit: usize) -> bool {
    if json.len() <= limit / SMALLEST_MAP {
        return true;
    }
    let (mut memory, mut in_string, mut is_escaped) = (0, false, false);
    for byte in json.bytes() {
        in_string ^= byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        memory += if in_string { 0 } else { weight(byte) };
    }
    memory <= limit
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_is_close_to_the_parsed_size() {
        let wide: Vec<_> = (0..1_000).map(|key| format!(r#""{key}":0"#)).collect();
        for item in ["0", "[0]", r#"{"":0}"#, r#"{"a":[{"b":1,"c":2}]}"#, &format!("{{{}}}", wide.join(","))] {
            let json = format!("[{}]", [item; 100].join(","));
            let parsed = serde_json::from_str::<Value>(&json).unwrap().heap_bytes();
            assert!((parsed / 2..parsed * 2).contains(&json_memory(json.as_bytes())), "{item}");
            assert!(json_fits(&json, parsed * 2) && !json_fits(&json, parsed / 2), "{item}");
        }
    }

    #[test]
    fn punctuation_in_strings_does_not_count_against_the_limit() {
        assert!(json_fits(&format!(r#"["\\", "\"{}"]"#, "{".repeat(1_000)), 100));
    }
}
