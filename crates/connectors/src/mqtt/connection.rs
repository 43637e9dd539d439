//! A connection to an MQTT broker.
//!
//! It uses rumqttc's packets without its event loop. That loop cannot subscribe in a session that another process
//! began, and it sends neither acknowledgements nor pings while back-pressure stops it from reading.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_util::task::AbortOnDropHandle;

use super::packet::{Accepted, Incoming, Login, Outgoing, unexpected};
use super::{ClientOptions, Protocol, Tls};
use crate::broker::{Watch, resolve, split_address};
use crate::outage::{Fault, is_tls_error, unreachable};

const KEEP_ALIVE_SECONDS: u16 = 60;
const READ_BYTES: usize = 64 << 10;

type ReadHalf = Box<dyn AsyncRead + Send + Unpin>;
type WriteHalf = Box<dyn AsyncWrite + Send + Unpin>;

/// The receiving half of a connection.
pub(super) struct Receiver {
    protocol: Protocol,
    socket: ReadHalf,
    buffer: BytesMut,
}

/// The sending half of a connection. Its task also sends the pings that keep the connection open.
pub(super) struct Sender {
    protocol: Protocol,
    queue: mpsc::Sender<Bytes>,
    _task: AbortOnDropHandle<io::Result<()>>,
}

/// Connects and logs in. The session is clean unless it has an expiry.
pub(super) async fn connect(
    options: &ClientOptions,
    client_id: &str,
    session_expiry: Option<u32>,
) -> Result<(Sender, Receiver, Accepted), Fault> {
    let protocol = options.protocol;
    let username = options.username.as_ref().map(resolve).transpose()?;
    let password = options.password.as_ref().map(resolve).transpose()?.map(Bytes::from);
    let login = Login { client_id, keep_alive: KEEP_ALIVE_SECONDS, session_expiry, username, password };
    let (socket, mut writer) = open(options).await?;
    write(&mut writer, &encode(protocol, [Outgoing::Connect(login)])?).await.map_err(failed)?;
    let mut receiver = Receiver { protocol, socket, buffer: BytesMut::new() };
    let Incoming::ConnAck(accepted) = receiver.next().await? else { return Err(unexpected()) };
    let keep_alive = accepted.keep_alive.filter(|seconds| *seconds > 0).unwrap_or(KEEP_ALIVE_SECONDS);
    let (queue, queued) = mpsc::channel(4);
    let ping = (encode(protocol, [Outgoing::Ping])?, Duration::from_secs(keep_alive.into()) / 2);
    let task = AbortOnDropHandle::new(tokio::spawn(write_queued(writer, queued, ping)));
    Ok((Sender { protocol, queue, _task: task }, receiver, accepted))
}

async fn open(options: &ClientOptions) -> Result<(ReadHalf, WriteHalf), Fault> {
    let invalid = || Fault::invalid("`broker` is not a valid HOST:PORT");
    let (host, port) = split_address(&options.broker).ok_or_else(invalid)?;
    let config = options.tls.as_ref().map(Tls::config).transpose()?;

    let unreachable = unreachable(host, port);
    let socket = Watch::reach(&unreachable, TcpStream::connect((host, port))).await?;
    let socket = socket.map_err(|error| Fault::new(unreachable, error.to_string()))?;
    socket.set_nodelay(true).map_err(failed)?;
    let Some(config) = config else {
        let (reader, writer) = socket.into_split();
        return Ok((Box::new(reader), Box::new(writer)));
    };
    let name = ServerName::try_from(host.to_owned()).map_err(|_| invalid())?;
    let stream = TlsConnector::from(Arc::new(config)).connect(name, socket).await.map_err(failed)?;
    let (reader, writer) = tokio::io::split(stream);
    Ok((Box::new(reader), Box::new(writer)))
}

fn failed(error: io::Error) -> Fault {
    if is_tls_error(&error) { Fault::setup(error.to_string()) } else { Fault::silent(error.to_string()) }
}

fn closed() -> Fault {
    let causes = "it may have stopped, or another client may use the same `client_id`";
    Fault::silent(format!("the broker closed the connection; {causes}"))
}

fn encode<'a>(protocol: Protocol, packets: impl IntoIterator<Item = Outgoing<'a>>) -> Result<Bytes, Fault> {
    let mut bytes = BytesMut::new();
    packets.into_iter().try_for_each(|packet| protocol.encode(packet, &mut bytes)).map_err(Fault::invalid)?;
    Ok(bytes.freeze())
}

async fn write(socket: &mut WriteHalf, bytes: &[u8]) -> io::Result<()> {
    socket.write_all(bytes).await?;
    socket.flush().await
}

/// Writes the queued bytes, and the ping whenever its interval passes without any.
async fn write_queued(
    mut socket: WriteHalf,
    mut queue: mpsc::Receiver<Bytes>,
    (ping, interval): (Bytes, Duration),
) -> io::Result<()> {
    while let Some(bytes) = timeout(interval, queue.recv()).await.unwrap_or_else(|_| Some(ping.clone())) {
        write(&mut socket, &bytes).await?;
    }
    Ok(())
}

impl Sender {
    /// Queues packets.
    pub(super) async fn send<'a>(&self, packets: impl IntoIterator<Item = Outgoing<'a>>) -> Result<(), Fault> {
        let bytes = encode(self.protocol, packets)?;
        self.send_encoded(bytes).await
    }

    pub(super) async fn send_encoded(&self, bytes: Bytes) -> Result<(), Fault> {
        self.queue.send(bytes).await.map_err(|_| closed())
    }

    /// Fails if an earlier write has failed.
    pub(super) fn check(&self) -> Result<(), Fault> {
        if self.queue.is_closed() { Err(closed()) } else { Ok(()) }
    }
}

impl Receiver {
    /// Returns the next packet if it has been received already.
    pub(super) fn buffered(&mut self) -> Result<Option<Incoming>, Fault> {
        self.protocol.decode(&mut self.buffer)
    }

    /// Returns `true` if part of a packet has been received.
    pub(super) fn is_mid_packet(&self) -> bool {
        !self.buffer.is_empty()
    }

    /// Waits for more bytes. It is safe to cancel.
    pub(super) async fn fill(&mut self) -> Result<(), Fault> {
        self.buffer.reserve(READ_BYTES);
        match self.socket.read_buf(&mut self.buffer).await.map_err(failed)? {
            0 => Err(closed()),
            _ => Ok(()),
        }
    }

    /// Waits for the next packet.
    pub(super) async fn next(&mut self) -> Result<Incoming, Fault> {
        loop {
            if let Some(packet) = self.buffered()? {
                return Ok(packet);
            }
            self.fill().await?;
        }
    }

    /// Discards all input until the broker closes the connection.
    pub(super) async fn drain(&mut self) {
        while self.fill().await.is_ok() {
            self.buffer.clear();
        }
    }
}
