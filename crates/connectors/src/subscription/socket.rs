//! A WebSocket client connection.
//!
//! reqwest sends the opening request, so that TLS, proxies and credentials work as for the other HTTP connectors.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{SinkExt as _, StreamExt as _};
use reqwest::header::{self, HeaderMap, HeaderValue};
use reqwest::{StatusCode, Upgraded};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::client::generate_key;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};

use super::{Schemes, Target, no_answer};
use crate::http::endpoint::root_cause;
use crate::outage::Fault;

pub(crate) const SCHEMES: Schemes = ["ws", "wss"];

/// The result of [`Socket::receive`].
pub(crate) enum Received {
    /// A text or binary message.
    Message(Bytes),
    /// A ping or a pong.
    Control,
    /// A message exceeds the size limit. The connection cannot be read any further.
    Oversized(Fault),
}

pub(crate) struct Socket {
    stream: WebSocketStream<Upgraded>,
    /// The server's `HOST:PORT`.
    pub host: String,
    timeout: Duration,
    /// Whether nothing has arrived since the last ping.
    awaits_pong: bool,
}

impl Socket {
    pub async fn connect(target: &Target, query: &[(&str, String)], max_message: u64) -> Result<Self, Fault> {
        let key = generate_key();
        let headers = HeaderMap::from_iter([
            (header::CONNECTION, HeaderValue::from_static("Upgrade")),
            (header::UPGRADE, HeaderValue::from_static("websocket")),
            (header::SEC_WEBSOCKET_VERSION, HeaderValue::from_static("13")),
            (header::SEC_WEBSOCKET_KEY, HeaderValue::from_str(&key).map_err(Fault::invalid)?),
        ]);
        let (host, response) = target.get(query, headers, StatusCode::SWITCHING_PROTOCOLS).await?;
        let accept = response.headers().get(header::SEC_WEBSOCKET_ACCEPT);
        if accept.is_none_or(|accept| *accept != derive_accept_key(key.as_bytes())) {
            return Err(Fault::setup(format!("{host} did not complete the WebSocket handshake; check the URL")));
        }
        let upgraded = response.upgrade().await;
        let upgraded =
            upgraded.map_err(|error| Fault::silent(format!("cannot connect to {host}: {}", root_cause(&error))))?;
        let limit = Some(usize::try_from(max_message).unwrap_or(usize::MAX));
        let config = WebSocketConfig::default().max_message_size(limit).max_frame_size(limit);
        let stream = WebSocketStream::from_raw_socket(upgraded, Role::Client, Some(config)).await;
        Ok(Self { stream, host, timeout: target.timeout(), awaits_pong: false })
    }

    /// Waits for the next message. It also answers pings, and is cancel safe.
    pub async fn receive(&mut self) -> Result<Received, Fault> {
        let (message, host) = (self.stream.next().await, &self.host);
        self.awaits_pong = false;
        match message {
            Some(Ok(Message::Text(text))) => Ok(Received::Message(text.into())),
            Some(Ok(Message::Binary(bytes))) => Ok(Received::Message(bytes)),
            Some(Ok(Message::Ping(_) | Message::Pong(_) | Message::Frame(_))) => Ok(Received::Control),
            // The server's reason is left out, because it may quote credentials.
            Some(Ok(Message::Close(Some(frame)))) => {
                let message = format!("{host} closed the connection with code {}", frame.code);
                let is_refusal = !matches!(frame.code, CloseCode::Normal | CloseCode::Away);
                Err(if is_refusal { Fault::outage(message) } else { Fault::silent(message) })
            }
            Some(Ok(Message::Close(None))) | None => Err(Fault::silent(format!("{host} closed the connection"))),
            Some(Err(Error::Capacity(cause))) => {
                Ok(Received::Oversized(Fault::outage(format!("{host} sent a message that is too large: {cause}"))))
            }
            Some(Err(error)) => Err(self.lost(&error)),
        }
    }

    pub async fn send(&mut self, message: Message) -> Result<(), Fault> {
        let sent = tokio::time::timeout(self.timeout, self.stream.send(message)).await;
        sent.map_err(|_| no_answer(&self.host, self.timeout))?.map_err(|error| self.lost(&error))
    }

    /// Sends a ping. Fails if nothing has arrived since the previous one.
    pub async fn ping(&mut self) -> Result<(), Fault> {
        if std::mem::replace(&mut self.awaits_pong, true) {
            return Err(no_answer(&self.host, self.timeout));
        }
        self.send(Message::Ping(Bytes::new())).await
    }

    fn lost(&self, error: &Error) -> Fault {
        Fault::silent(format!("lost the connection to {}: {error}", self.host))
    }
}
