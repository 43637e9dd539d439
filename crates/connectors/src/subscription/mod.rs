//! The common part of the sources that subscribe to a stream over HTTP: WebSocket, server-sent events and Bluesky.
//!
//! Each source is one task with one split. Its thread keeps a connection open, and copies messages into chunks for the
//! decoding pool.

mod connect;
mod reader;
#[cfg(feature = "websocket")]
pub(crate) mod socket;

use std::time::Duration;

use squall::{Column, Discovery, Next, Source, SourceCollector, Split, SplitHandle, SpoutContext, Timestamp};
use squall_formats::{DecodeOptions, Decoder, Pushdown};

pub use self::connect::ConnectionOptions;
pub(crate) use self::connect::{Schemes, Target, no_answer};
use self::reader::Reader;
use crate::chunk::Message;
use crate::connector::OptionError;
use crate::file::feed::{Feed, Sender};
use crate::file::option_error;
use crate::io_thread::IoThread;
use crate::outage::Fault;

/// Consecutive messages of a stream.
pub(crate) type Chunk = crate::chunk::Chunk<()>;

impl Chunk {
    pub fn push(&mut self, message: &[u8]) {
        let value = Some(self.copy(message));
        self.add(Message { origin: (), value, key: None, appended_at: None, invalid: None });
    }

    /// Appends a message that was discarded because of its size. It is rejected.
    pub fn push_oversized(&mut self) {
        let invalid = Some("the message is larger than `max_record_size`; raise that option to read such messages");
        self.add(Message { origin: (), value: Some(0..0), key: None, appended_at: None, invalid });
    }
}

/// The client side of a streaming protocol.
pub(crate) trait Protocol: Clone + Send + 'static {
    /// The place from which a new connection continues.
    type Position: serde::Serialize + serde::de::DeserializeOwned + Clone + Send + Sync + 'static;
    type Connection;

    /// Takes what the protocol needs from its task, before the first connection.
    fn open(&mut self, _context: &SpoutContext<'_>) {}

    /// Returns the position from which to read if none is saved.
    fn start(&self, now: Timestamp) -> Self::Position;

    /// Returns `true` if the server checks a login only after the connection has opened.
    fn logs_in_late(&self) -> bool {
        false
    }

    async fn connect(&self, from: &Self::Position) -> Result<Self::Connection, Fault>;

    /// Waits for any data from the server. Appends complete messages to `chunk`, and moves `position` past them.
    ///
    /// The future must be cancel safe.
    async fn read(
        &self,
        connection: &mut Self::Connection,
        position: &mut Self::Position,
        chunk: &mut Chunk,
    ) -> Result<(), Fault>;

    /// Returns the time without data after which [`silent`](Self::silent) is called, if there is a limit.
    fn max_silence(&self) -> Option<Duration>;

    /// Checks a connection on which nothing has arrived. Fails if it must be considered dead.
    async fn silent(&self, connection: &mut Self::Connection) -> Result<(), Fault>;
}

/// Applies `on_loss` to a gap of at least `records` events. A fault stops the connection before it passes the gap.
#[cfg(any(feature = "bluesky", feature = "sse"))]
pub(crate) fn handle_gap(skipped: Option<&crate::loss::Losses>, cause: &str, records: u64) -> Result<(), Fault> {
    match skipped {
        Some(losses) if losses.report(cause, records) => Ok(()),
        _ => Err(Fault::setup(format!("{cause}; set `on_loss = \"skip\"` to continue"))),
    }
}

/// Returns the columns of `decode`, or else its errors together with the other `errors`.
pub(crate) fn columns(decode: &DecodeOptions, mut errors: Vec<OptionError>) -> Result<Vec<Column>, Vec<OptionError>> {
    match decode.check_with_registry(None) {
        Ok(columns) if errors.is_empty() => return Ok(columns),
        Ok(_) => {}
        Err(invalid) => errors.extend(invalid.into_iter().map(option_error)),
    }
    Err(errors)
}

/// Returns a function that creates the source of a task. `checked` is the result of the connector's `check`.
pub(crate) fn factory<P: Protocol>(
    protocol: P,
    checked: Result<Vec<Column>, Vec<OptionError>>,
    decode: &DecodeOptions,
    pushdown: &Pushdown,
) -> Result<impl Fn() -> Subscription<P> + use<P>, OptionError> {
    let columns = checked.map_err(|mut errors| errors.swap_remove(0))?;
    let decoder = Decoder::with_registry(decode, None, pushdown).map_err(option_error)?;
    Ok(move || Subscription {
        protocol: protocol.clone(),
        fields: columns.iter().map(|column| column.name.clone()).collect(),
        decoder: decoder.clone(),
        feed: None,
        unassigned: None,
        thread: None,
    })
}

/// A source that reads one stream.
pub(crate) struct Subscription<P: Protocol> {
    protocol: P,
    fields: Vec<String>,
    decoder: Decoder,
    /// Declared before `thread`, because dropping it unblocks the thread.
    feed: Option<Feed<P::Position>>,
    unassigned: Option<Unassigned<P>>,
    thread: Option<IoThread>,
}

/// The values that an open source keeps until its split is assigned.
struct Unassigned<P: Protocol> {
    start: P::Position,
    sender: Sender<P::Position>,
    reports: reader::Reports,
}

impl<P: Protocol> Subscription<P> {
    /// Returns the function that decodes the source's kept records.
    #[cfg(any(feature = "sse", feature = "websocket"))]
    pub(crate) fn redecoder(&self) -> squall_component::source::Redecoder {
        self.decoder.redecoder()
    }
}

impl<P: Protocol> Source for Subscription<P> {
    type Position = P::Position;

    fn fields(&self) -> Vec<String> {
        self.fields.clone()
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> squall::Result {
        self.protocol.open(context);
        let (sender, feed) = Feed::open(&self.decoder, true, context)?;
        let reports = reader::Reports { health: context.health(), reconnects: context.counter("reconnects") };
        self.unassigned = Some(Unassigned { start: self.protocol.start(context.now()), sender, reports });
        self.feed = Some(feed);
        Ok(())
    }

    fn discover(&mut self) -> squall::Result<Discovery<P::Position>> {
        let split = self.unassigned.iter().map(|it| Split::new("stream", it.start.clone()).ordinal(0));
        Ok(Discovery::complete(split.collect()))
    }

    fn assign(&mut self, split: SplitHandle, _: &str, from: P::Position) -> squall::Result {
        let Unassigned { sender, reports, .. } = self.unassigned.take().ok_or("cannot start the reading thread")?;
        reports.health.begin_opening();
        if self.protocol.logs_in_late() {
            reports.health.await_proof();
        }

        let reader = Reader::new(self.protocol.clone(), split, from, sender, reports);
        self.thread = Some(IoThread::spawn("squall-subscribe", |stop| async move {
            tokio::select! {
                _ = stop => {}
                () = reader.run() => {}
            }
        })?);
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceCollector<'_, P::Position>) -> squall::Result<Next> {
        Ok(self.feed.as_mut().map_or(Next::Wait, |feed| feed.poll(out)))
    }

    fn close(&mut self) {
        self.feed = None;
        self.thread = None;
    }
}
