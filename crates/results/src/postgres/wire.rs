//! Frames messages: a tag, a big-endian length that counts itself, and a body.

use std::io;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use crate::error::{Error, Kind, Result};

/// The size limit of a client's message.
pub(super) const MAX_MESSAGE_BYTES: usize = 256 << 10;
const BUFFER_BYTES: usize = 8 << 10;
/// Output is sent once it has this size, even if the client has not asked for that.
const FLUSH_BYTES: usize = 32 << 10;

pub(super) fn violation(cause: impl std::fmt::Display) -> Error {
    Error::new(
        Kind::Protocol,
        format!("invalid message: {cause}"),
        "use a client for version 3 of PostgreSQL's protocol",
    )
}

/// The unread part of a message's body.
pub(super) struct Body(pub Bytes);

impl Body {
    pub fn bytes(&mut self, length: usize) -> Result<Bytes> {
        if length > self.0.len() { Err(violation("it ends too early")) } else { Ok(self.0.split_to(length)) }
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let mut array = [0; N];
        self.0.try_copy_to_slice(&mut array).map_err(|_| violation("it ends too early"))?;
        Ok(array)
    }

    pub fn u16(&mut self) -> Result<u16> {
        self.array().map(u16::from_be_bytes)
    }

    pub fn u32(&mut self) -> Result<u32> {
        self.array().map(u32::from_be_bytes)
    }

    pub fn string(&mut self) -> Result<String> {
        let length = self.0.iter().position(|byte| *byte == 0).ok_or_else(|| violation("a string has no end"))?;
        let string = utf8(&self.0[..length]);
        self.0.advance(length + 1);
        string
    }

    /// Reads bytes after their length, which is -1 for NULL.
    pub fn value(&mut self) -> Result<Option<Bytes>> {
        match self.u32()? {
            u32::MAX => Ok(None),
            length => self.bytes(length as usize).map(Some),
        }
    }

    /// Reads items after their number.
    pub fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        (0..self.u16()?).map(|_| item(self)).collect()
    }
}

pub(super) fn utf8(bytes: &[u8]) -> Result<String> {
    let invalid = |_| Error::new(Kind::BadRequest, "a text is not UTF-8", "set the client's encoding to UTF8");
    std::str::from_utf8(bytes).map(str::to_owned).map_err(invalid)
}

/// Appends a string. It cannot hold a zero byte.
pub(super) fn put_string(out: &mut Vec<u8>, text: &str) {
    out.extend(text.bytes().filter(|byte| *byte != 0).chain([0]));
}

/// Appends the output of `write` after its length, to which `extra` is added.
pub(super) fn put_sized(out: &mut Vec<u8>, extra: usize, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.put_u32(0);
    write(out);

    let length = (out.len() - start - 4 + extra) as u32;
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
}

/// A buffered connection.
pub(super) struct Wire<S> {
    stream: S,
    input: BytesMut,
    output: Vec<u8>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Wire<S> {
    pub fn new(stream: S) -> Self {
        Self { stream, input: BytesMut::new(), output: Vec::new() }
    }

    /// Returns the next message, or `None` if the client has gone. It is safe to cancel.
    pub async fn receive(&mut self) -> io::Result<Option<Result<(u8, Body)>>> {
        loop {
            if let Some([tag, length @ ..]) = self.input.first_chunk::<5>().copied() {
                let length = u32::from_be_bytes(length) as usize;
                if !(4..=MAX_MESSAGE_BYTES).contains(&length) {
                    let cause =
                        format!("a message has {length} bytes, but the limit is {} KiB", MAX_MESSAGE_BYTES >> 10);
                    return Ok(Some(Err(Error::new(Kind::TooLarge, cause, "send a shorter query"))));
                }
                if self.input.len() > length {
                    return Ok(Some(Ok((tag, Body(self.input.split_to(length + 1).freeze().slice(5..))))));
                }
            }

            if self.input.capacity() - self.input.len() < BUFFER_BYTES / 8 {
                self.input.reserve(BUFFER_BYTES);
            }
            if self.stream.read_buf(&mut self.input).await? == 0 {
                return Ok(None);
            }
        }
    }

    /// Queues a message.
    pub fn put(&mut self, tag: u8, body: impl FnOnce(&mut Vec<u8>)) {
        self.output.push(tag);
        put_sized(&mut self.output, 4, body);
    }

    /// Queues an error. `position` counts characters from 1.
    pub fn put_error(&mut self, severity: &str, error: &Error, position: Option<usize>) {
        let message = format!("{}: {error}", error.code());
        let position = position.map_or_default(|position| position.to_string());
        let fields = [
            (b'S', severity),
            (b'V', severity),
            (b'C', error.sql_state()),
            (b'M', &message),
            (b'H', &error.next_step),
            (b'P', &position),
        ];

        self.put(b'E', |out| {
            for (field, text) in fields.into_iter().filter(|(_, text)| !text.is_empty()) {
                out.push(field);
                put_string(out, text);
            }
            out.push(0);
        });
    }

    pub async fn flush(&mut self) -> io::Result<()> {
        self.stream.write_all(&self.output).await?;
        self.output.clear();
        self.output.shrink_to(2 * FLUSH_BYTES);
        self.stream.flush().await
    }

    pub async fn flush_if_full(&mut self) -> io::Result<()> {
        if self.output.len() >= FLUSH_BYTES { self.flush().await } else { Ok(()) }
    }

    /// Sends an error that ends the connection.
    pub async fn end(&mut self, error: &Error) -> io::Result<()> {
        self.put_error("FATAL", error, None);
        self.flush().await?;
        self.stream.shutdown().await
    }
}
