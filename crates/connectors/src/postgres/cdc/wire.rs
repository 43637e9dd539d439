//! A minimal PostgreSQL client for simple queries, `COPY TO` and replication, which `tokio-postgres` does not offer.

use std::io;
use std::str::FromStr;

use bytes::{Buf, BufMut, BytesMut};
use squall::ProblemKind;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::outage::Fault;
use crate::postgres::connection::refusal_kind;

/// The server cannot build a longer message.
const MAX_MESSAGE_BYTES: usize = 1 << 30;
const READ_BYTES: usize = 128 << 10;

/// The SQLSTATE of a missing privilege.
pub(super) const NO_PRIVILEGE: &str = "42501";

pub(super) trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Socket for T {}

/// An error after which the connection must be closed.
#[derive(Debug)]
pub(super) struct Error {
    /// The SQLSTATE, or empty if the error is not the server's.
    pub code: String,
    pub message: String,
    pub kind: ProblemKind,
}

impl Error {
    /// Creates an error about an answer that cannot be used.
    pub fn new(message: impl ToString) -> Self {
        Self { code: String::new(), message: message.to_string(), kind: ProblemKind::Refused }
    }

    /// Creates an error about a connection that has ended.
    fn lost(message: impl ToString) -> Self {
        Self { kind: ProblemKind::Silent, ..Self::new(message) }
    }

    /// Returns a fault that does not need an operator, whatever the code.
    pub fn into_outage(self) -> Fault {
        Fault::new(self.kind, self.message)
    }

    pub fn malformed() -> Self {
        Self::new("the server sent a malformed message")
    }

    /// Reads the body of an `ErrorResponse`.
    fn of_server(body: &[u8]) -> Self {
        let field = |tag: u8| {
            let found = body.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(&[tag]));
            found.map(|text| String::from_utf8_lossy(text).trim_end_matches('.').to_owned())
        };
        let (code, texts) = (field(b'C').unwrap_or_default(), Vec::from_iter((*b"MDH").into_iter().filter_map(field)));
        let kind = refusal_kind(&code, &field(b'R').unwrap_or_default());
        Self { message: format!("{} (SQLSTATE {code})", texts.join(": ")), code, kind }
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        if crate::outage::is_tls_error(&error) { Self::new(error) } else { Self::lost(error) }
    }
}

impl From<Error> for Fault {
    fn from(Error { code, message, kind }: Error) -> Self {
        // 42710: another process has just created the same object. 53400: all replication slots are taken.
        let is_setup = ["0A", "22", "28", "3D", "3F", "42", "53400"].iter().any(|class| code.starts_with(class));
        Self { is_setup: is_setup && code != "42710", ..Self::new(kind, message) }
    }
}

/// Reads the fields of a message in order.
pub(super) struct Cursor<'a>(pub &'a [u8]);

impl<'a> Cursor<'a> {
    pub fn bytes(&mut self, count: usize) -> Result<&'a [u8], Error> {
        self.0.split_off(..count).ok_or_else(Error::malformed)
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        self.bytes(N)?.try_into().map_err(|_| Error::malformed())
    }

    pub fn u8(&mut self) -> Result<u8, Error> {
        self.array().map(u8::from_be_bytes)
    }

    pub fn u16(&mut self) -> Result<u16, Error> {
        self.array().map(u16::from_be_bytes)
    }

    pub fn u32(&mut self) -> Result<u32, Error> {
        self.array().map(u32::from_be_bytes)
    }

    pub fn u64(&mut self) -> Result<u64, Error> {
        self.array().map(u64::from_be_bytes)
    }

    /// Reads a string that ends with NUL.
    pub fn string(&mut self) -> Result<&'a [u8], Error> {
        let end = memchr::memchr(0, self.0).ok_or_else(Error::malformed)?;
        Ok(&self.bytes(end + 1)?[..end])
    }
}

/// Parses a number from the server.
pub(super) fn number<T: FromStr>(text: &str) -> Result<T, Error> {
    text.parse().map_err(|_| Error::malformed())
}

/// Quotes a string for SQL or a replication command.
pub(super) fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// An open connection. Dropping it closes the socket.
pub(super) struct Client {
    socket: Box<dyn Socket>,
    input: BytesMut,
    /// The length of the message at the front of `input` that was returned last.
    returned: usize,
    /// The messages that [`flush`](Self::flush) sends.
    pub output: BytesMut,
    /// The host and port, for messages.
    pub address: String,
}

impl Client {
    pub fn new(socket: Box<dyn Socket>, address: String) -> Self {
        Self { socket, input: BytesMut::new(), returned: 0, output: BytesMut::new(), address }
    }

    /// Returns the tag and body of the next message, if it has arrived.
    #[inline]
    pub fn buffered(&mut self) -> Result<Option<(u8, &[u8])>, Error> {
        self.input.advance(std::mem::take(&mut self.returned));
        let Some(&[tag, length @ ..]) = self.input.first_chunk::<5>() else { return Ok(None) };
        let end = u32::from_be_bytes(length) as usize + 1;
        if !(5..=MAX_MESSAGE_BYTES + 5).contains(&end) {
            return Err(Error::malformed());
        }
        let Some(body) = self.input.get(5..end) else { return Ok(None) };
        self.returned = end;
        if tag == b'E' { Err(Error::of_server(body)) } else { Ok(Some((tag, body))) }
    }

    /// Waits for more input. This is cancel safe.
    pub async fn fill(&mut self) -> Result<(), Error> {
        self.input.advance(std::mem::take(&mut self.returned));
        self.input.reserve(READ_BYTES);
        match self.socket.read_buf(&mut self.input).await? {
            0 => Err(Error::lost("the server closed the connection")),
            _ => Ok(()),
        }
    }

    /// Sends the output. This is cancel safe.
    pub async fn flush(&mut self) -> Result<(), Error> {
        self.socket.write_all_buf(&mut self.output).await?;
        Ok(self.socket.flush().await?)
    }

    /// Waits for the next message with one of the given tags, and skips all others.
    pub async fn receive(&mut self, tags: &[u8]) -> Result<(u8, Vec<u8>), Error> {
        loop {
            match self.buffered()? {
                Some((tag, body)) if tags.contains(&tag) => return Ok((tag, body.to_vec())),
                Some(_) => {}
                None => self.fill().await?,
            }
        }
    }

    /// Sends a statement, and waits for the message `tag` that begins its copy mode.
    pub async fn start_copy(&mut self, statement: &str, tag: u8) -> Result<(), Error> {
        postgres_protocol::message::frontend::query(statement, &mut self.output)?;
        self.flush().await?;
        if self.receive(&[tag, b'Z']).await?.0 == tag { Ok(()) } else { Err(Error::malformed()) }
    }

    /// Runs a statement, and returns the first `N` columns of its rows. A null becomes an empty string.
    pub async fn query<const N: usize>(&mut self, statement: &str) -> Result<Vec<[String; N]>, Error> {
        postgres_protocol::message::frontend::query(statement, &mut self.output)?;
        self.flush().await?;
        let mut rows = Vec::new();
        while let (b'D', body) = self.receive(b"DZ").await? {
            let (mut body, mut row) = (Cursor(&body), [const { String::new() }; N]);
            body.u16()?;
            for cell in &mut row {
                let length = body.u32()?;
                if length != u32::MAX {
                    *cell = String::from_utf8_lossy(body.bytes(length as usize)?).into_owned();
                }
            }
            rows.push(row);
        }
        Ok(rows)
    }

    /// Runs a statement that returns one row.
    pub async fn query_one<const N: usize>(&mut self, statement: &str) -> Result<[String; N], Error> {
        self.query(statement).await?.pop().ok_or_else(Error::malformed)
    }

    pub async fn execute(&mut self, statement: &str) -> Result<(), Error> {
        self.query::<0>(statement).await.map(drop)
    }

    /// Reports the progress of a replication stream, and asks for a keepalive. The server may discard the log before
    /// `confirmed`, unless that is 0.
    pub async fn send_status(&mut self, received: u64, confirmed: u64) -> Result<(), Error> {
        self.output.put_u8(b'd');
        self.output.put_u32(4 + 1 + 4 * 8 + 1);
        self.output.put_u8(b'r');
        // The last number is the client's clock, which the server only displays.
        [received, confirmed, confirmed, 0].into_iter().for_each(|number| self.output.put_u64(number));
        self.output.put_u8(1);
        self.flush().await
    }
}
