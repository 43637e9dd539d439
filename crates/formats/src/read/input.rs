//! Decompresses an input and converts it to UTF-8, as its first bytes require.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::mem;
use std::sync::Arc;

use encoding_rs::{DecoderResult, Encoding};

use crate::Format;

/// The largest zstd window, as a power of two. It bounds the memory that a file can demand.
const ZSTD_WINDOW_LOG: u32 = 27;
const GZIP: &[u8] = &[0x1F, 0x8B];
const ZSTD: &[u8] = &[0x28, 0xB5, 0x2F, 0xFD];
/// The skippable frame with which `pzstd` starts its output.
const PZSTD: &[u8] = &[0x50, 0x2A, 0x4D, 0x18];
const MARKS: [&[u8]; 6] = [GZIP, ZSTD, PZSTD, b"\xFF\xFE", b"\xFE\xFF", b"\xEF\xBB\xBF"];
/// The first bytes of files that cannot be read as text, and the reasons. See [`signature`] for bzip2.
const UNSUPPORTED: [(&[u8], &str); 8] = [
    (b"PAR1\x15", "this is a Parquet file; set `format = \"parquet\"`, which `file` and `s3` sources support"),
    (b"Obj\x01", "this is an Avro file; set `format = \"avro\"`"),
    (b"PK\x03\x04", "zip and Excel files are not supported; extract it, or export it as CSV or JSON"),
    (b"\xD0\xCF\x11\xE0", "Excel and other Office files are not supported; export it as CSV"),
    (b"7z\xBC\xAF", "7z archives are not supported; extract it"),
    (b"BZh91AY&SY", "bzip2 compression is not supported; decompress it, or use gzip or zstd"),
    (b"\xFD7zX", "xz compression is not supported; decompress it, or use gzip or zstd"),
    (b"\x04\x22\x4D\x18", "LZ4 compression is not supported; decompress it, or use gzip or zstd"),
];

type Stream = Box<dyn Read + Send>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Compression,
    Encoding,
    Ready,
}

/// A byte stream that may grow after it has reported its end.
pub(crate) struct Input {
    stream: Stream,
    /// `None` if `stream` is UTF-8, or binary.
    transcoder: Option<Transcoder>,
    /// The file, while `stream` returns its bytes unchanged.
    seekable: Option<Arc<File>>,
    stage: Stage,
    head: Vec<u8>,
    encoding: Option<&'static Encoding>,
    format: Format,
}

impl Input {
    pub fn new(
        stream: Stream,
        seekable: Option<Arc<File>>,
        encoding: Option<&'static Encoding>,
        format: Format,
    ) -> Self {
        Self { stream, transcoder: None, seekable, stage: Stage::Compression, head: Vec::new(), encoding, format }
    }

    /// Reads once. With `follow`, returns 0 while the first bytes are too few to identify the content.
    pub fn read(&mut self, buffer: &mut [u8], follow: bool) -> io::Result<usize> {
        while self.stage != Stage::Ready {
            while is_undecided(&self.head) {
                let mut bytes = [0; 8];
                match retry(&mut self.stream, &mut bytes)? {
                    0 if follow => return Ok(0),
                    0 => break,
                    count => self.head.extend_from_slice(&bytes[..count]),
                }
            }
            self.add_layer()?;
        }

        match &mut self.transcoder {
            Some(transcoder) => transcoder.read(&mut self.stream, buffer, follow),
            None => retry(&mut self.stream, buffer),
        }
    }

    /// Returns `true` if the first bytes are held back, because they are too few to identify the content.
    pub fn is_waiting(&self) -> bool {
        !self.head.is_empty()
    }

    fn add_layer(&mut self) -> io::Result<()> {
        let head = mem::take(&mut self.head);
        let rest = io::Cursor::new(head.clone()).chain(mem::replace(&mut self.stream, Box::new(io::empty())));
        let starts = |mark| head.starts_with(mark);
        let is_text = !matches!(self.format, Format::Bytes | Format::Avro);
        // An empty file has no records in any format.
        #[cfg(feature = "avro")]
        if self.stage == Stage::Encoding && self.format == Format::Avro && !head.is_empty() {
            (self.stream, self.seekable) = (Box::new(crate::schema::Container::new(rest)?), None);
            self.stage = Stage::Ready;
            return Ok(());
        }
        let (stream, unchanged): (Stream, bool) = if self.stage == Stage::Encoding {
            let marked = Encoding::for_bom(&head).map(|(encoding, _)| encoding);
            let encoding = marked.or(self.encoding).filter(|&it| is_text && it != encoding_rs::UTF_8);
            self.transcoder = encoding.map(Transcoder::new);
            (Box::new(rest), encoding.is_none())
        } else if starts(GZIP) {
            (Box::new(flate2::read::MultiGzDecoder::new(rest)), false)
        } else if starts(ZSTD) || starts(PZSTD) {
            let mut decoder = zstd::Decoder::new(rest)?;
            decoder.window_log_max(ZSTD_WINDOW_LOG)?;
            (Box::new(decoder), false)
        } else if let Some((_, reason)) = UNSUPPORTED.iter().find(|it| is_text && signature(&head).starts_with(it.0)) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, *reason));
        } else {
            (Box::new(rest), true)
        };
        self.stream = stream;
        self.seekable.take_if(|_| !unchanged);
        self.stage = if self.stage == Stage::Compression { Stage::Encoding } else { Stage::Ready };
        Ok(())
    }

    /// Moves forward from offset `from` to offset `to`. Call it only after a successful read.
    pub fn skip(&mut self, from: u64, to: u64) -> io::Result<()> {
        if let Some(mut file) = self.seekable.clone() {
            file.seek(SeekFrom::Start(to))?;
            self.stream = Box::new(file);
            return Ok(());
        }

        let mut skipped = vec![0; 64 << 10];
        let mut left = to - from;
        while left > 0 {
            let length = left.min(skipped.len() as u64) as usize;
            let count = self.read(&mut skipped[..length], false)?;
            if count == 0 {
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the input ends before the saved position"));
            }
            left -= count as u64;
        }
        Ok(())
    }
}

/// Returns `true` if the first four bytes of an input are those of gzip or zstd.
pub fn is_compressed(head: &[u8]) -> bool {
    [GZIP, ZSTD, PZSTD].iter().any(|mark| head.starts_with(mark))
}

/// Returns the content of a stream that may be compressed.
pub fn decompress(stream: impl Read + Send + 'static) -> impl Read {
    struct Content(Input);

    impl Read for Content {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            self.0.read(buffer, false)
        }
    }

    Content(Input::new(Box::new(stream), None, None, Format::Bytes))
}

/// Returns the first bytes, with the block size of a bzip2 file replaced by 9.
fn signature(head: &[u8]) -> Vec<u8> {
    let mut signature = head.to_vec();
    if let [b'B', b'Z', b'h', size @ b'1'..=b'8', ..] = &mut signature[..] {
        *size = b'9';
    }
    signature
}

/// Returns `true` if more bytes are needed to identify the content.
fn is_undecided(head: &[u8]) -> bool {
    let head = signature(head);
    MARKS.into_iter().chain(UNSUPPORTED.map(|it| it.0)).any(|mark| mark.len() > head.len() && mark.starts_with(&head))
}

fn retry(stream: &mut Stream, buffer: &mut [u8]) -> io::Result<usize> {
    loop {
        match stream.read(buffer) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

/// Converts a stream to UTF-8. A malformed sequence becomes the byte 0xFF, so that its record is rejected.
struct Transcoder {
    decoder: encoding_rs::Decoder,
    input: Vec<u8>,
    output: io::Cursor<Vec<u8>>,
    /// Whether the decoder has been told of the end. It cannot be used after that.
    has_ended: bool,
}

impl Transcoder {
    fn new(encoding: &'static Encoding) -> Self {
        let decoder = encoding.new_decoder_with_bom_removal();
        Self { decoder, input: vec![0; 64 << 10], output: io::Cursor::default(), has_ended: false }
    }

    /// Reads once. Without `follow`, half a character at the end of the stream is malformed.
    fn read(&mut self, stream: &mut Stream, buffer: &mut [u8], follow: bool) -> io::Result<usize> {
        while !self.has_ended && self.output.position() == self.output.get_ref().len() as u64 {
            let count = retry(stream, &mut self.input)?;
            if count == 0 && follow {
                break;
            }
            self.has_ended = count == 0;
            self.decode(count);
        }
        self.output.read(buffer)
    }

    /// Replaces the output with the text of the first `count` bytes of the input.
    fn decode(&mut self, count: usize) {
        self.output.set_position(0);
        let output = self.output.get_mut();
        output.clear();

        let mut input = &self.input[..count];
        let mut piece = [0; 4096];
        loop {
            let (result, read, written) =
                self.decoder.decode_to_utf8_without_replacement(input, &mut piece, self.has_ended);
            output.extend_from_slice(&piece[..written]);
            input = &input[read..];

            match result {
                DecoderResult::InputEmpty => break,
                DecoderResult::OutputFull => {}
                DecoderResult::Malformed(..) => output.push(0xFF),
            }
        }
    }
}
