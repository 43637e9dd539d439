//! Parses the `text/event-stream` format of the HTML standard, with bounded memory.

use std::time::Duration;

use squall_types::strip_bom_bytes;

use super::sequence::Sequence;

/// A longer ID is ignored, because it must fit in a request header and in the saved position.
const MAX_ID: usize = 4 << 10;
/// The room in a line for a byte order mark and a field's name.
const MAX_PREFIX: usize = 16;

/// A complete event.
pub(super) struct Event<'a> {
    pub kind: &'a [u8],
    /// `None` if the data exceeds the limit.
    pub data: Option<&'a [u8]>,
}

/// The state of one connection.
#[derive(Default)]
pub(super) struct Parser {
    /// The ID that was in effect at the end of the last complete event.
    pub last_id: String,
    /// The delay before a new connection, as the server has set it.
    pub retry: Duration,
    pub sequence: Sequence,
    max_data: usize,
    /// The start of a line whose end has not arrived.
    line: Vec<u8>,
    /// Whether the last byte was a CR, so that an LF belongs to the same line ending.
    after_cr: bool,
    has_lines: bool,
    id: String,
    kind: Vec<u8>,
    /// The event's data lines, each followed by LF.
    data: Vec<u8>,
    is_oversized: bool,
}

impl Parser {
    pub fn new(max_data: usize, last_id: String) -> Self {
        Self { max_data, id: last_id.clone(), last_id, ..Self::default() }
    }

    /// Reads the next bytes of the stream, and calls `emit` for each event with data that they complete.
    pub fn parse(&mut self, mut bytes: &[u8], emit: &mut impl FnMut(Event<'_>)) {
        // A line that is cut to this length is still too long for any field.
        let max_line = self.max_data.max(MAX_ID).saturating_add(MAX_PREFIX);
        while let Some(&first) = bytes.first() {
            if std::mem::take(&mut self.after_cr) && first == b'\n' {
                bytes = &bytes[1..];
                continue;
            }
            let end = memchr::memchr2(b'\n', b'\r', bytes);
            let piece = &bytes[..end.unwrap_or(bytes.len()).min(max_line - self.line.len())];
            let Some(end) = end else { return self.line.extend_from_slice(piece) };
            if self.line.is_empty() {
                self.field(piece, emit);
            } else {
                let mut line = std::mem::take(&mut self.line);
                line.extend_from_slice(piece);
                self.field(&line, emit);
            }
            self.after_cr = bytes[end] == b'\r';
            bytes = &bytes[end + 1..];
        }
    }

    fn field(&mut self, line: &[u8], emit: &mut impl FnMut(Event<'_>)) {
        let is_first = !std::mem::replace(&mut self.has_lines, true);
        let line = if is_first { strip_bom_bytes(line) } else { line };
        if line.is_empty() {
            return self.dispatch(emit);
        }
        let (name, value) = memchr::memchr(b':', line).map_or((line, &[][..]), |at| (&line[..at], &line[at + 1..]));
        let value = value.strip_prefix(b" ").unwrap_or(value);
        match name {
            b"data" if self.data.len() + value.len() > self.max_data => self.is_oversized = true,
            b"data" => {
                self.data.extend_from_slice(value);
                self.data.push(b'\n');
            }
            b"event" => value.clone_into(&mut self.kind),
            b"id" if value.len() <= MAX_ID && !value.iter().any(|byte| byte.is_ascii_control() && *byte != b'\t') => {
                self.id.clear();
                self.id.push_str(&String::from_utf8_lossy(value));
            }
            b"retry" => {
                let millis = str::from_utf8(value).ok().and_then(|text| text.parse().ok());
                self.retry = millis.map_or(self.retry, Duration::from_millis);
            }
            // Comments have an empty name.
            _ => {}
        }
    }

    fn dispatch(&mut self, emit: &mut impl FnMut(Event<'_>)) {
        if self.last_id != self.id {
            self.sequence.observe(&self.id);
            self.last_id.clone_from(&self.id);
        }
        self.data.pop();
        // Servers send events with empty data as heartbeats.
        if (self.is_oversized || !self.data.is_empty()) && !self.sequence.is_stopped() {
            let kind = if self.kind.is_empty() { &b"message"[..] } else { &self.kind };
            emit(Event { kind, data: (!self.is_oversized).then_some(&self.data) });
        }
        self.data.clear();
        self.kind.clear();
        self.is_oversized = false;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    /// Parses `stream` in pieces of `step` bytes. Returns each event as `TYPE=DATA`, and the parser.
    fn parse(stream: &[u8], step: usize) -> (Vec<String>, Parser) {
        let (mut events, mut parser) = (Vec::new(), Parser::new(8, "0".to_owned()));
        for piece in stream.chunks(step) {
            parser.parse(piece, &mut |Event { kind, data }| {
                events.push(String::from_utf8_lossy(&[kind, b"=", data.unwrap_or(b"oversized")].concat()).into_owned());
            });
        }
        (events, parser)
    }

    #[test]
    fn reads_fields_comments_and_all_line_endings() {
        let stream = "\u{feff}data:a\r\n\r\n: comment\nevent: tick\rdata:  b\rdata\rdata: c\r\rretry: 250\nretry: x\n\
                      other: 1\ndata:\n\nid: 7\ndata: d\n\nid: 8\ndata: incomplete\n";
        for step in [1, 2, 1_000] {
            let (events, parser) = parse(stream.as_bytes(), step);
            assert_eq!(events, ["message=a", "tick= b\n\nc", "message=d"]);
            assert_eq!((parser.last_id.as_str(), parser.retry.as_millis()), ("7", 250));
        }
    }

    #[test]
    fn discards_oversized_data_and_unusable_ids() {
        let long = "x".repeat(100_000);
        let stream =
            format!("data: 12345678\n\ndata: 1234\ndata: 5678\n\ndata: {long}\nid: {long}\nid: a\0\n\ndata: e\n\n");
        let (events, parser) = parse(stream.as_bytes(), 100);
        assert_eq!(events, ["message=12345678", "message=oversized", "message=oversized", "message=e"]);
        assert_eq!(parser.last_id, "0");
        assert_eq!(parse(long.as_bytes(), 100).1.line.len(), MAX_ID + MAX_PREFIX);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

        #[test]
        fn events_do_not_depend_on_how_the_stream_is_cut(
            parts in prop::collection::vec(
                prop::sample::select(vec!["data:", "event:", "id:", ":", " ", "é", "\u{feff}", "\n", "\n", "\r"]),
                0..60,
            ),
            step in 1..7_usize,
        ) {
            let stream = parts.concat();
            let [(whole, first), (cut, second)] = [1_000, step].map(|step| parse(stream.as_bytes(), step));
            prop_assert_eq!((whole, first.last_id), (cut, second.last_id));
        }
    }
}
