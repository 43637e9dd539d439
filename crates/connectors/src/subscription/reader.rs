//! Keeps a connection open, and passes its messages to the decoding pool.

use std::ops::ControlFlow::{Break, Continue};
use std::time::Duration;

use squall::metrics::Counter;
use squall::{HealthReporter, SplitHandle};
use squall_types::Backoff;
use tokio::time::timeout;

use super::{Chunk, Protocol};
use crate::chunk::Keys;
use crate::file::feed::{Event, Sender};
use crate::outage::Fault;
use crate::reconnect::reconnect;

const MAX_CHUNK_BYTES: usize = 256 << 10;
/// The time for which a message waits for others to share its batch.
const LINGER: Duration = Duration::from_millis(2);
/// A connection without a message for this long counts as caught up.
const CAUGHT_UP: Duration = Duration::from_millis(100);
/// The longest delay before a new connection.
const MAX_DELAY: Duration = Duration::from_secs(10);

pub(super) struct Reports {
    pub health: HealthReporter,
    pub reconnects: Counter,
}

/// The task has closed.
pub(super) struct Closed;

pub(super) struct Reader<P: Protocol> {
    protocol: P,
    split: SplitHandle,
    position: P::Position,
    sender: Sender<P::Position>,
    reports: Reports,
    /// The number of messages that have been passed on.
    messages: u64,
}

impl<P: Protocol> Reader<P> {
    pub fn new(
        protocol: P,
        split: SplitHandle,
        position: P::Position,
        sender: Sender<P::Position>,
        reports: Reports,
    ) -> Self {
        Self { protocol, split, position, sender, reports, messages: 0 }
    }

    /// Connects again after each failure, until the task closes.
    pub async fn run(mut self) {
        let (health, mut has_connected) = (self.reports.health.clone(), false);
        let attempt = async |backoff: &mut Backoff| {
            let before = self.messages;
            let Ok(fault) = self.attempt(&mut has_connected).await else { return Break(()) };
            if self.messages > before {
                backoff.reset();
            }
            Continue(fault)
        };
        reconnect(&health, MAX_DELAY, attempt, async || std::future::pending().await).await;
    }

    /// Opens a connection, and reads it until it fails.
    async fn attempt(&mut self, has_connected: &mut bool) -> Result<Fault, Closed> {
        let fault = match self.protocol.connect(&self.position).await {
            Ok(connection) => {
                self.reports.health.clear();
                self.reports.reconnects.add(u64::from(std::mem::replace(has_connected, true)));
                let fault = self.receive(connection).await?;
                self.send(Event::Behind(self.split))?;
                fault
            }
            // A server that has worked before may refuse requests only while it is being deployed.
            Err(fault) => Fault { is_setup: fault.is_setup && !*has_connected, ..fault },
        };
        let wait = if fault.is_setup { fault.wait.max(MAX_DELAY) } else { fault.wait };
        Ok(Fault { wait, ..fault })
    }

    /// Reads until the connection fails, and returns the cause.
    async fn receive(&mut self, mut connection: P::Connection) -> Result<Fault, Closed> {
        loop {
            let mut chunk = Chunk::default();
            let mut result = match timeout(CAUGHT_UP, self.read_message(&mut connection, &mut chunk)).await {
                Ok(result) => result,
                Err(_) => {
                    self.send(Event::CaughtUp(self.split))?;
                    self.wait(&mut connection, &mut chunk).await
                }
            };
            if result.is_ok() {
                result = timeout(LINGER, self.fill(&mut connection, &mut chunk)).await.unwrap_or(Ok(()));
            }
            self.submit(chunk)?;
            if let Err(fault) = result {
                return Ok(fault);
            }
        }
    }

    async fn read(&mut self, connection: &mut P::Connection, chunk: &mut Chunk) -> Result<(), Fault> {
        self.protocol.read(connection, &mut self.position, chunk).await
    }

    /// Reads until there is a message. Heartbeats do not count.
    async fn read_message(&mut self, connection: &mut P::Connection, chunk: &mut Chunk) -> Result<(), Fault> {
        while chunk.messages().is_empty() {
            self.read(connection, chunk).await?;
        }
        Ok(())
    }

    /// Waits for data on a quiet connection. Time that is spent in back-pressure does not count as silence.
    async fn wait(&mut self, connection: &mut P::Connection, chunk: &mut Chunk) -> Result<(), Fault> {
        let Some(limit) = self.protocol.max_silence() else { return self.read(connection, chunk).await };
        loop {
            match timeout(limit, self.read(connection, chunk)).await {
                Ok(result) => return result,
                Err(_) => self.protocol.silent(connection).await?,
            }
        }
    }

    async fn fill(&mut self, connection: &mut P::Connection, chunk: &mut Chunk) -> Result<(), Fault> {
        while !chunk.is_full(MAX_CHUNK_BYTES) {
            self.read(connection, chunk).await?;
        }
        Ok(())
    }

    /// Blocks the thread while the task is behind, so that TCP slows the server down.
    fn submit(&mut self, chunk: Chunk) -> Result<(), Closed> {
        let (split, before, count) = (self.split, self.messages, chunk.messages().len() as u64);
        if count == 0 {
            return Ok(());
        }
        if before == 0 && self.protocol.logs_in_late() {
            self.reports.health.prove();
        }

        self.messages += count;
        let mut decoder = chunk.decoder(&self.sender.decoder, 0);
        let values = (0..chunk.messages().len()).filter_map(|index| chunk.value(index));
        let trees: usize = values.map(|value| decoder.json_memory(value)).sum();
        let memory = chunk.memory(decoder.width() + 1) + trees;

        let position = self.position.clone();
        let job = move || {
            let number = |index: usize| format!("message {}", before + 1 + index as u64);
            Event::Batch(split, position, chunk.decode(&mut decoder, Keys::default(), number, |(), _| {}))
        };
        self.sender.submit(memory, job).then_some(()).ok_or(Closed)
    }

    fn send(&self, event: Event<P::Position>) -> Result<(), Closed> {
        self.sender.send(event).then_some(()).ok_or(Closed)
    }
}
