//! Reads an Avro container file as JSON lines. Saved positions are offsets in these lines.
//!
//! The library's own reader refuses the schemas that [`tolerance`](super::tolerance) accepts, and does not limit the size
//! of a decompressed block.

use std::io::{self, BufRead as _, BufReader, ErrorKind, Read};

use squall::Column;

use super::schema::AvroSchema;
use super::wire::{Damage, zigzag};
use crate::schema::codec::{Definition, MAX_MEMORY};
use crate::schema::tree::Selection;

/// Starts a line that holds the reason for rejecting a record.
pub(crate) const BAD_RECORD: char = '!';
const MAGIC: [u8; 4] = *b"Obj\x01";
const MAX_HEADER_BYTES: u64 = 8 << 20;
/// The number of bytes that are converted at a time.
const OUTPUT_BYTES: usize = 64 << 10;

/// A stream with one line for each record of a container file.
pub(crate) struct Container<R> {
    stream: BufReader<R>,
    schema: AvroSchema,
    compression: String,
    sync: [u8; 16],
    /// The decompressed block, and the number of its records that are not converted.
    block: io::Cursor<Vec<u8>>,
    records: u64,
    output: io::Cursor<Vec<u8>>,
}

fn invalid(cause: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, cause.into())
}

fn damaged(cause: impl std::fmt::Display) -> io::Error {
    invalid(format!("the Avro file is damaged: {cause}"))
}

fn explain(error: io::Error) -> io::Error {
    match error.kind() {
        ErrorKind::UnexpectedEof => io::Error::new(error.kind(), "the Avro file ends early; it may be incomplete"),
        _ => error,
    }
}

fn array<const N: usize>(stream: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    stream.read_exact(&mut bytes).map(|()| bytes)
}

fn long(stream: &mut impl Read) -> io::Result<i64> {
    zigzag(|| array(stream).map(|[byte]| byte))?.ok_or_else(|| damaged(Damage::LongNumber))
}

fn too_large() -> io::Error {
    invalid(format!("the Avro file is damaged, or has a block of more than {} MiB", MAX_MEMORY >> 20))
}

fn bytes(stream: &mut impl Read) -> io::Result<Vec<u8>> {
    let length = u64::try_from(long(stream)?).ok().filter(|it| *it <= MAX_MEMORY as u64).ok_or_else(too_large)?;
    let mut bytes = Vec::new();
    stream.take(length).read_to_end(&mut bytes)?;
    if bytes.len() as u64 == length { Ok(bytes) } else { Err(ErrorKind::UnexpectedEof.into()) }
}

/// Returns the schema and the name of the compression.
fn metadata(stream: &mut impl Read) -> io::Result<(String, String)> {
    let (mut schema, mut compression) = (String::new(), "null".to_owned());
    loop {
        let count = long(stream)?;
        if count == 0 {
            return Ok((schema, compression));
        } else if count < 0 {
            // A negative count is followed by a size.
            long(stream)?;
        }
        for _ in 0..count.unsigned_abs() {
            let (key, value) = (bytes(stream)?, String::from_utf8_lossy(&bytes(stream)?).into_owned());
            match &key[..] {
                b"avro.schema" => schema = value,
                b"avro.codec" => compression = value,
                _ => {}
            }
        }
    }
}

fn decompress(compression: &str, data: Vec<u8>) -> io::Result<Vec<u8>> {
    let bounded = |stream: &mut dyn Read| {
        let mut block = Vec::new();
        stream.take(MAX_MEMORY as u64 + 1).read_to_end(&mut block).map_err(damaged)?;
        if block.len() > MAX_MEMORY { Err(too_large()) } else { Ok(block) }
    };
    match compression {
        "null" => Ok(data),
        "deflate" => bounded(&mut flate2::read::DeflateDecoder::new(&data[..])),
        "zstandard" => bounded(&mut zstd::Decoder::new(&data[..])?),
        "snappy" => {
            let (data, checksum) = data.split_last_chunk::<4>().ok_or_else(|| damaged("a block is too short"))?;
            if snap::raw::decompress_len(data).map_err(damaged)? > MAX_MEMORY {
                return Err(too_large());
            }
            let (block, mut crc) =
                (snap::raw::Decoder::new().decompress_vec(data).map_err(damaged)?, flate2::Crc::new());
            crc.update(&block);
            if crc.sum().to_be_bytes() == *checksum { Ok(block) } else { Err(damaged("a checksum is wrong")) }
        }
        other => Err(invalid(format!(
            "the Avro codec {} is not supported; write the file with deflate, snappy or zstandard",
            crate::error::quote(other)
        ))),
    }
}

impl<R: Read> Container<R> {
    /// Reads the header.
    pub fn new(stream: R) -> io::Result<Self> {
        let mut stream = BufReader::new(stream);
        if array(&mut stream).map_err(explain)? != MAGIC {
            return Err(invalid("this is not an Avro container file; check `format`"));
        }
        let (schema, compression) = metadata(&mut stream.by_ref().take(MAX_HEADER_BYTES)).map_err(explain)?;
        let sync = array(&mut stream).map_err(explain)?;
        let schema = AvroSchema::parse(&Definition { kind: "AVRO".to_owned(), schema, references: Vec::new() });
        let schema = schema.map_err(|cause| invalid(format!("cannot use the Avro file's schema: {cause}")))?;
        let (block, output) = Default::default();
        Ok(Self { stream, schema, compression, sync, block, records: 0, output })
    }

    /// Returns the name and the type of each field, or nothing if the file does not hold records.
    pub fn columns(&self) -> Vec<Column> {
        super::types::columns(&self.schema)
    }

    fn read_block(&mut self) -> io::Result<()> {
        if self.block.position() < self.block.get_ref().len() as u64 {
            return Err(damaged("a block has more data than records"));
        }
        let records = u64::try_from(long(&mut self.stream)?).ok().filter(|count| *count <= MAX_MEMORY as u64);
        let (records, data) = (records.ok_or_else(too_large)?, bytes(&mut self.stream)?);
        if array(&mut self.stream)? != self.sync {
            return Err(damaged("a block does not end with the file's marker"));
        }
        (self.block, self.records) = (io::Cursor::new(decompress(&self.compression, data)?), records);
        Ok(())
    }

    fn convert(&mut self) -> io::Result<()> {
        let mut lines = Vec::new();
        let mut data = &self.block.get_ref()[self.block.position() as usize..];
        while self.records > 0 && lines.len() < OUTPUT_BYTES {
            let record = self.schema.layout.read(&mut data, &Selection::ALL).map_err(damaged)?;
            let json = record.map(|tree| tree.to_json());
            lines.extend(json.unwrap_or_else(|reason| format!("{BAD_RECORD}{}", reason.escape_debug())).into_bytes());
            lines.push(b'\n');
            self.records -= 1;
        }
        let position = self.block.get_ref().len() - data.len();
        self.block.set_position(position as u64);
        self.output = io::Cursor::new(lines);
        Ok(())
    }
}

impl<R: Read> Read for Container<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.output.position() == self.output.get_ref().len() as u64 {
            if self.records > 0 {
                self.convert()?;
            } else if self.stream.fill_buf()?.is_empty() {
                return Ok(0);
            } else {
                self.read_block().map_err(explain)?;
            }
        }
        self.output.read(buffer)
    }
}
