//! The WebSocket source.

use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;
use squall::{Column, Rewind, Secret, SourceSettings, SpoutDeclarer, Timestamp, TopologyBuilder};
use squall_formats::{DecodeOptions, Pushdown};
use tokio_tungstenite::tungstenite::Message;

use crate::connector::{OptionError, SourceConnector};
use crate::facts::{History, SourceFacts, Start};
use crate::outage::Fault;
pub use crate::subscription::ConnectionOptions;
use crate::subscription::socket::{Received, SCHEMES, Socket};
use crate::subscription::{self, Chunk, Protocol, Target};

/// Reads a WebSocket. Each message is one record.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct WebSocketOptions {
    /// A `ws` or `wss` URL. A user and password in it are sent with basic authentication.
    #[schemars(extend("x-role" = "connection"))]
    pub url: Secret,
    /// Text messages to send each time the source connects, such as a login and a subscription. Each may be a secret.
    #[serde(default)]
    #[schemars(extend("x-role" = "shape"))]
    pub send: Vec<Secret>,
    /// The credentials and the time limit.
    #[serde(flatten)]
    pub connection: ConnectionOptions,
    /// The format of messages.
    #[serde(flatten)]
    pub decode: DecodeOptions,
}

impl WebSocketOptions {
    /// Creates options with the default settings.
    pub fn new(url: Secret, decode: DecodeOptions) -> Self {
        Self { url, send: Vec::new(), connection: ConnectionOptions::default(), decode }
    }

    fn target(&self) -> Target {
        Target { url: self.url.clone(), schemes: SCHEMES, options: self.connection.clone() }
    }
}

impl SourceConnector for WebSocketOptions {
    const TYPE: &'static str = "websocket";

    fn facts(&self) -> SourceFacts {
        SourceFacts { start: Start::Latest, side_read: Some(&[]), ..SourceFacts::new(History::Live) }
    }

    fn check(&self) -> Result<Vec<Column>, Vec<OptionError>> {
        subscription::columns(&self.decode, self.target().check())
    }

    fn is_bounded(&self) -> bool {
        false
    }

    fn is_replayable(&self) -> bool {
        false
    }

    fn is_single_task(&self) -> bool {
        true
    }

    fn add<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        id: &str,
        settings: SourceSettings,
        pushdown: &Pushdown,
    ) -> Result<SpoutDeclarer<'a>, OptionError> {
        let max_message = self.decode.max_record_size.0;
        let protocol = WebSocket { target: self.target(), send: self.send.clone(), max_message };
        let factory = subscription::factory(protocol, self.check(), &self.decode, pushdown)?;
        let settings = settings.redecoder(factory().redecoder());
        Ok(topology.source(id, settings.rewind(Rewind::Never), factory))
    }
}

#[derive(Clone)]
struct WebSocket {
    target: Target,
    send: Vec<Secret>,
    max_message: u64,
}

impl Protocol for WebSocket {
    type Position = ();
    type Connection = Socket;

    fn start(&self, _: Timestamp) {}

    fn logs_in_late(&self) -> bool {
        !self.send.is_empty()
    }

    async fn connect(&self, (): &()) -> Result<Socket, Fault> {
        let messages: Result<Vec<_>, _> = self.send.iter().map(Secret::resolve).collect();
        let messages = messages.map_err(Fault::invalid)?;
        let mut socket = Socket::connect(&self.target, &[], self.max_message).await?;
        for message in messages {
            socket.send(Message::text(message)).await?;
        }
        Ok(socket)
    }

    async fn read(&self, socket: &mut Socket, (): &mut (), chunk: &mut Chunk) -> Result<(), Fault> {
        match socket.receive().await? {
            Received::Message(message) => chunk.push(&message),
            Received::Control => {}
            Received::Oversized(fault) => {
                chunk.push_oversized();
                return Err(fault);
            }
        }
        Ok(())
    }

    fn max_silence(&self) -> Option<Duration> {
        Some(self.target.timeout())
    }

    async fn silent(&self, socket: &mut Socket) -> Result<(), Fault> {
        socket.ping().await
    }
}
