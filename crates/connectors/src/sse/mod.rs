//! The source for server-sent events.

mod parser;
mod sequence;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use reqwest::header::{self, HeaderMap, HeaderValue};
use reqwest::{Response, StatusCode};
use schemars::JsonSchema;
use serde::Deserialize;
use squall::{Column, Rewind, Secret, SourceSettings, SpoutContext, SpoutDeclarer, Timestamp, TopologyBuilder};
use squall_formats::{DecodeOptions, Pushdown};

use self::parser::Parser;
use self::sequence::{Evidence, Gap, Sequence};
use crate::OnLoss;
use crate::connector::{OptionError, SourceConnector};
use crate::facts::{History, SourceFacts, Start};
use crate::http::endpoint::{MAX_WAIT, root_cause};
use crate::loss::Losses;
use crate::outage::Fault;
pub use crate::subscription::ConnectionOptions;
use crate::subscription::{self, Chunk, Protocol, Target, no_answer};

const MEDIA_TYPE: &str = "text/event-stream";

/// Reads a stream of server-sent events. The data of each event is one record.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct SseOptions {
    /// An `http` or `https` URL. A user and password in it are sent with basic authentication.
    #[schemars(extend("x-role" = "connection"))]
    pub url: Secret,
    /// The event types to read. An event without a type has the type `message`. The default is all types.
    #[serde(default)]
    #[schemars(extend("x-role" = "shape"))]
    pub events: Vec<String>,
    /// Declares that every event has an ID, and that the server sends exactly the events after `Last-Event-ID`.
    #[serde(default)]
    #[schemars(extend("x-role" = "tuning"))]
    pub replayable: bool,
    /// The action when consecutive event IDs have a gap between two connections.
    #[serde(default = "skip")]
    #[schemars(extend("x-role" = "tuning"))]
    pub on_loss: OnLoss,
    /// Connects again if nothing has arrived for this long. Set it above the interval of the server's heartbeats.
    #[serde(default, with = "squall::duration::option")]
    #[schemars(with = "Option<String>")]
    #[schemars(extend("x-role" = "tuning"))]
    pub idle_timeout: Option<Duration>,
    /// The credentials and the time limit.
    #[serde(flatten)]
    pub connection: ConnectionOptions,
    /// The format of the events' data.
    #[serde(flatten)]
    pub decode: DecodeOptions,
}

fn skip() -> OnLoss {
    OnLoss::Skip
}

impl SseOptions {
    /// Creates options that read all events.
    pub fn new(url: Secret, decode: DecodeOptions) -> Self {
        let connection = ConnectionOptions::default();
        Self { url, events: Vec::new(), replayable: false, on_loss: skip(), idle_timeout: None, connection, decode }
    }

    fn target(&self) -> Target {
        Target { url: self.url.clone(), schemes: ["http", "https"], options: self.connection.clone() }
    }
}

impl SourceConnector for SseOptions {
    const TYPE: &'static str = "sse";

    fn facts(&self) -> SourceFacts {
        let history = if self.replayable { History::Rewinds } else { History::Live };
        SourceFacts { start: Start::Latest, side_read: Some(&[]), ..SourceFacts::new(history) }
    }

    fn check(&self) -> Result<Vec<Column>, Vec<OptionError>> {
        let mut errors = self.target().check();
        if self.idle_timeout.is_some_and(|timeout| timeout.is_zero() || timeout > MAX_WAIT) {
            errors.push(OptionError::new("idle_timeout", "`idle_timeout` must be above 0s and at most 1h"));
        }
        subscription::columns(&self.decode, errors)
    }

    fn is_bounded(&self) -> bool {
        false
    }

    fn is_replayable(&self) -> bool {
        self.replayable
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
        let protocol = Sse {
            target: self.target(),
            events: self.events.clone(),
            idle_timeout: self.idle_timeout,
            on_loss: self.on_loss,
            skipped: None,
            evidence: Arc::default(),
            max_data: usize::try_from(self.decode.max_record_size.0).unwrap_or(usize::MAX),
        };
        let factory = subscription::factory(protocol, self.check(), &self.decode, pushdown)?;
        let rewind = if self.replayable { Rewind::Replayable } else { Rewind::Never };
        let settings = settings.redecoder(factory().redecoder());
        Ok(topology.source(id, settings.rewind(rewind), factory))
    }
}

#[derive(Clone)]
struct Sse {
    target: Target,
    events: Vec<String>,
    idle_timeout: Option<Duration>,
    max_data: usize,
    on_loss: OnLoss,
    /// Set while the source is open, if it continues after a gap.
    skipped: Option<Losses>,
    /// The evidence of all connections so far.
    evidence: Arc<Mutex<Evidence>>,
}

impl Sse {
    fn evidence(&self) -> MutexGuard<'_, Evidence> {
        self.evidence.lock()
    }
}

struct Connection {
    host: String,
    response: Response,
    parser: Parser,
}

impl Connection {
    /// Adds the delay that the server has set with `retry`.
    fn ended(&self, fault: Fault) -> Fault {
        Fault { wait: self.parser.retry.min(MAX_WAIT), ..fault }
    }
}

impl Protocol for Sse {
    /// The last event ID. It is empty if there is none.
    type Position = String;
    type Connection = Connection;

    fn open(&mut self, context: &SpoutContext<'_>) {
        self.skipped = (self.on_loss == OnLoss::Skip).then(|| Losses::new(OnLoss::Skip, context));
    }

    fn start(&self, _: Timestamp) -> String {
        String::new()
    }

    async fn connect(&self, last_id: &String) -> Result<Connection, Fault> {
        let mut headers = HeaderMap::from_iter([
            (header::ACCEPT, HeaderValue::from_static(MEDIA_TYPE)),
            (header::CACHE_CONTROL, HeaderValue::from_static("no-cache")),
        ]);
        if !last_id.is_empty() {
            headers.insert("last-event-id", HeaderValue::from_bytes(last_id.as_bytes()).map_err(Fault::invalid)?);
        }
        let (host, response) = self.target.get(&[], headers, StatusCode::OK).await?;
        let content_type = response.headers().get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
        if !content_type.is_some_and(|value| value.to_ascii_lowercase().starts_with(MEDIA_TYPE)) {
            return Err(Fault::setup(format!("the response of {host} is not of type {MEDIA_TYPE}; check the URL")));
        }
        let mut parser = Parser::new(self.max_data, last_id.clone());
        parser.sequence = Sequence::new(last_id, *self.evidence(), self.on_loss == OnLoss::Fail);
        Ok(Connection { host, response, parser })
    }

    async fn read(&self, connection: &mut Connection, last_id: &mut String, chunk: &mut Chunk) -> Result<(), Fault> {
        let (bytes, host) = (connection.response.chunk().await, &connection.host);
        let bytes = bytes
            .map_err(|error| format!("lost the connection to {host}: {}", root_cause(&error)))
            .and_then(|bytes| bytes.ok_or_else(|| format!("{host} closed the connection")))
            .map_err(|message| connection.ended(Fault::silent(message)))?;
        connection.parser.parse(&bytes, &mut |event| {
            if self.events.is_empty() || self.events.iter().any(|wanted| wanted.as_bytes() == event.kind) {
                match event.data {
                    Some(data) => chunk.push(data),
                    None => chunk.push_oversized(),
                }
            }
        });

        let gap = connection.parser.sequence.take_gap();
        *self.evidence() = connection.parser.sequence.evidence();
        if let Some(Gap { last, next }) = gap {
            let effect =
                if next > last { "the events between them are lost" } else { "events may be lost or repeated" };
            let cause = format!("{host} continued with event {next} after event {last}, so {effect}");
            subscription::handle_gap(
                self.skipped.as_ref(),
                &cause,
                next.saturating_sub(last).saturating_sub(1).max(1),
            )?;
        }
        last_id.clone_from(&connection.parser.last_id);
        Ok(())
    }

    fn max_silence(&self) -> Option<Duration> {
        self.idle_timeout
    }

    async fn silent(&self, connection: &mut Connection) -> Result<(), Fault> {
        Err(connection.ended(no_answer(&connection.host, self.idle_timeout.unwrap_or_default())))
    }
}
