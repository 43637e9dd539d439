//! Decodes bytes in memory and shows the results as text.

use std::io::{self, Read};

use serde_json::Value as Json;
use squall::RecordBatch;
use squall_formats::{DecodeOptions, Decoder, Pushdown, ReadError, Reader, Step, write_json};

pub fn options(options: Json) -> DecodeOptions {
    serde_json::from_value(options).expect("valid options")
}

pub fn decoder(json: Json) -> Decoder {
    Decoder::new(&options(json), &Pushdown::default()).expect("valid options")
}

/// A stream that returns at most this many bytes from each read.
pub struct Pieces(pub io::Cursor<Vec<u8>>, pub usize);

impl Read for Pieces {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = buffer.len().min(self.1);
        self.0.read(&mut buffer[..length])
    }
}

pub fn drain(mut reader: Reader, decoder: &mut Decoder) -> Result<RecordBatch, ReadError> {
    let mut batch = RecordBatch::new(decoder.width());
    while let Step::Chunk(chunk) = reader.next(false)? {
        decoder.chunk(&chunk, &mut batch);
    }
    Ok(batch)
}

pub fn read_in_pieces(decoder: &mut Decoder, input: &[u8], piece: usize) -> Result<RecordBatch, ReadError> {
    drain(Reader::new(Pieces(io::Cursor::new(input.to_vec()), piece), "in", decoder), decoder)
}

/// Reads `input`, and checks that the result does not depend on the size of reads.
pub fn read(options: Json, input: impl AsRef<[u8]>) -> RecordBatch {
    let read = |piece| read_in_pieces(&mut decoder(options.clone()), input.as_ref(), piece).expect("readable input");
    let whole = read(usize::MAX);
    for piece in [1, 7] {
        let batch = read(piece);
        assert_eq!((rows(&batch), batch.rejected()), (rows(&whole), whole.rejected()), "in pieces of {piece}");
    }
    whole
}

/// Shows each row as JSON values with commas between them.
pub fn rows(batch: &RecordBatch) -> Vec<String> {
    let show = |value| {
        let mut text = Vec::new();
        write_json(value, &mut text);
        String::from_utf8(text).expect("JSON is UTF-8")
    };
    batch.rows().map(|row| row.iter().map(show).collect::<Vec<_>>().join(",")).collect()
}

pub fn positions(batch: &RecordBatch) -> Vec<&str> {
    batch.rejected().iter().map(|it| it.position.as_str()).collect()
}

pub fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut compressed = Vec::new();
    flate2::read::GzEncoder::new(bytes, flate2::Compression::fast()).read_to_end(&mut compressed).expect("in memory");
    compressed
}

pub fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(bytes).collect()
}
