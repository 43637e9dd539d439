//! The thread that reads the objects of a source task, in name order.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use squall::{HealthReporter, Logger, RecordBatch, SplitHandle};
use squall_formats::{Cursor, Reader, Step};
use squall_types::Backoff;
use tokio::sync::mpsc::UnboundedReceiver;

use super::copies::{self, Fingerprint, Versions};
use super::prefetch::Prefetch;
use super::source::{Listing, Position, Text, name_of, report};
use super::{Content, Origin};
use crate::file::feed::{Event, Sender};
use crate::file::losses::{FileLosses, Loss};
use crate::parquet::ParquetReader;

/// More than one object is open only while some are paused.
const MAX_OPEN_OBJECTS: usize = 32;
/// The delay before a following source reads a damaged object again.
const RETRY_DAMAGED: Duration = Duration::from_secs(10);
/// The interval at which an idle thread looks for splits whose delay has ended.
const TICK: Duration = Duration::from_secs(1);

pub(super) enum Command {
    /// The name and the content of an object that has a saved position.
    Recall(String, Fingerprint),
    Assign(SplitHandle, String, Position),
    Pause(SplitHandle, bool),
}

enum Records {
    Text(Box<Reader>, Text),
    Parquet(Box<ParquetReader>),
}

/// A split that is not finished.
struct Split {
    handle: SplitHandle,
    id: String,
    size: u64,
    /// The position after the last batch.
    position: Position,
    records: Option<Records>,
    /// The position at which a text object was last opened. It is saved only with the first batch.
    opened: Option<Text>,
    paused: bool,
    /// The last error and the time of the next attempt.
    failure: Option<(String, Instant)>,
    /// Whether the content could not be read. Deleting or replacing the object then resolves the problem.
    is_damaged: bool,
}

/// The thread must stop, because the task has closed or a fatal error was reported.
struct Stop;

pub(super) struct Reading<O> {
    pub origin: O,
    pub prefetch: Prefetch,
    pub follow: bool,
    pub losses: FileLosses,
    pub is_parquet: bool,
    pub listing: Listing,
    pub sender: Sender<Position>,
    pub commands: UnboundedReceiver<Command>,
    pub health: HealthReporter,
    pub logger: Logger,
    pub versions: Versions,
    pub backoff: Backoff,
}

impl<O: Origin> Reading<O> {
    pub(super) async fn run(mut self) {
        let Err(Stop) = self.serve().await;
    }

    async fn serve(&mut self) -> Result<std::convert::Infallible, Stop> {
        let mut splits = VecDeque::new();
        loop {
            while let Ok(command) = self.commands.try_recv() {
                self.apply(&mut splits, command)?;
            }
            let now = Instant::now();
            let is_ready = |it: &Split| !it.paused && it.failure.as_ref().is_none_or(|(_, retry)| now >= *retry);
            if let Some(index) = splits.iter().position(is_ready) {
                self.step(&mut splits, index).await?;
            } else if let Ok(command) = tokio::time::timeout(TICK, self.commands.recv()).await {
                self.apply(&mut splits, command.ok_or(Stop)?)?;
            }
        }
    }

    fn send(&self, event: Event<Position>) -> Result<(), Stop> {
        if self.sender.send(event) { Ok(()) } else { Err(Stop) }
    }

    fn apply(&mut self, splits: &mut VecDeque<Split>, command: Command) -> Result<(), Stop> {
        match command {
            Command::Recall(name, content) => {
                self.versions.add(&name, content);
                Ok(())
            }
            Command::Assign(handle, id, position) => {
                let size = self.listing.get(&id).map_or(0, |object| object.size);
                let split = Split {
                    handle,
                    id,
                    size,
                    position,
                    records: None,
                    opened: None,
                    paused: false,
                    failure: None,
                    is_damaged: false,
                };
                if position.is_end() {
                    return self.finish(&split);
                }
                splits.push_back(split);
                self.send(self.sender.progress(handle, 0, size))
            }
            Command::Pause(handle, paused) => {
                splits.iter_mut().filter(|it| it.handle == handle).for_each(|it| it.paused = paused);
                Ok(())
            }
        }
    }

    /// Sends `first` before a split's first batch, so that a checkpoint inside that batch shows a partly read object.
    fn begin(&self, split: &Split, first: Position) -> Result<(), Stop> {
        if split.position != Position::Start {
            return Ok(());
        }
        self.send(Event::Batch(split.handle, first, RecordBatch::new(self.sender.decoder.width())))
    }

    fn finish(&self, split: &Split) -> Result<(), Stop> {
        if !split.position.is_end() {
            let end = match split.records {
                Some(Records::Text(_, text)) => Position::Text(Text { cursor: None, ..text }),
                _ => Position::End,
            };
            self.send(Event::Batch(split.handle, end, RecordBatch::new(self.sender.decoder.width())))?;
        }
        self.send(self.sender.progress(split.handle, split.size, split.size))?;
        self.send(Event::Finished(split.handle))
    }

    /// Opens a split, or reads one batch of it.
    async fn step(&mut self, splits: &mut VecDeque<Split>, index: usize) -> Result<(), Stop> {
        let is_open = splits[index].records.is_some();
        let outcome = if is_open {
            let outcome = self.read(&mut splits[index])?;
            splits[index].is_damaged = outcome.is_err();
            outcome
        } else {
            // The last open split is needed again latest.
            if splits.iter().filter(|it| it.records.is_some()).count() >= MAX_OPEN_OBJECTS
                && let Some(last) = splits.iter_mut().rfind(|it| it.records.is_some())
            {
                last.records = None;
            }
            let Some(outcome) = self.open(&mut splits[index]).await else { return Ok(()) };
            let next = splits.iter().skip(index + 1).find(|it| it.records.is_none() && !it.paused);
            if let Some(object) = next.filter(|it| it.failure.is_none()).and_then(|it| self.listing.get(&it.id)) {
                self.prefetch.start(object);
            }
            outcome
        };
        match outcome {
            Ok(true) if is_open => return Ok(()),
            Ok(true) => splits[index].failure = None,
            Ok(false) => splits.remove(index).map_or(Ok(()), |split| self.finish(&split))?,
            Err(error) if self.follow => {
                (splits[index].records, splits[index].failure) = (None, Some((error, Instant::now() + RETRY_DAMAGED)));
            }
            Err(error) => return self.send(Event::Fatal(O::INPUT_PROBLEM, error)).and(Err(Stop)),
        }
        match splits.iter().find_map(|split| split.failure.as_ref()) {
            Some((problem, _)) => self.health.problem_of(O::INPUT_PROBLEM, problem),
            None => self.health.clear(),
        }
        Ok(())
    }

    /// Opens a split. Returns `None` after a failed request, and `Ok(false)` if the object no longer exists.
    async fn open(&mut self, split: &mut Split) -> Option<Result<bool, String>> {
        let name = name_of(&split.id);
        let gone = || format!("{name} was deleted or replaced before it was read to its end");
        let losses = &self.losses;
        let lost = |loss| Some(losses.apply(loss, &gone(), "put it back").map(|()| false));
        let successor = self.listing.named(name);
        let missing = || {
            if split.is_damaged {
                self.logger.warn(&format!("{}; skipping its damaged content", gone()));
                return Some(Ok(false));
            }
            lost(if split.position == Position::Start && successor.is_some() { Loss::Overtaken } else { Loss::Missing })
        };
        // A longer copy still has the rest of a partly read version.
        let listed = self.listing.get(&split.id);
        let known = match split.position {
            Position::Text(text) if listed.is_none() && !split.is_damaged => Some(text.content),
            _ => None,
        };
        let Some(object) = listed.or_else(|| known.and(successor.clone())) else { return missing() };
        let content = match self.prefetch.take(&object).await {
            Some(file) => Ok(Content::Ready(file)),
            None => self.origin.open(&object).await,
        };
        let file = match content {
            Ok(Content::Ready(file)) if known.is_some_and(|known| !known.is_prefix_of(&file)) => return missing(),
            Ok(Content::Ready(file)) => file,
            // A following source gives up only when the listing agrees.
            Ok(Content::Gone) if self.follow => return Some(Err(gone())),
            Ok(Content::Gone) => return lost(Loss::Vanished),
            Ok(Content::Archived) => {
                let cause = format!("{name} is archived and cannot be read");
                return Some(self.losses.apply(Loss::Overtaken, &cause, "restore it").map(|()| false));
            }
            Err(fault) => {
                report(&self.health, &fault, self.backoff.delay()).await;
                // Access may be denied to this object alone, so the others get their turn.
                if fault.is_setup {
                    split.failure = Some((fault.message, Instant::now() + RETRY_DAMAGED));
                }
                return None;
            }
        };
        self.backoff.reset();
        let records = if self.is_parquet {
            let row = if let Position::Row(row) = split.position { row } else { 0 };
            ParquetReader::new(file, name, &self.sender.decoder, row).map(|reader| Records::Parquet(reader.into()))
        } else {
            let unsent = split.opened.filter(|_| split.position == Position::Start);
            self.open_text(file, name, unsent.map_or(split.position, Position::Text))
                .map_err(|error| format!("cannot read {name}: {error}"))
        };
        split.is_damaged = records.is_err();
        Some(records.map(|records| {
            split.opened = if let Records::Text(_, text) = records { Some(text) } else { None };
            split.records = Some(records);
            true
        }))
    }

    fn open_text(&mut self, file: File, name: &str, position: Position) -> io::Result<Records> {
        let text = match position {
            Position::Text(text) => text,
            _ => {
                let content = Fingerprint::of(&file, u64::MAX)?;
                let inherited = self.versions.replace(name, content, &file);
                self.versions.prune(self.listing.len(), |name| self.listing.named(name).is_some());
                let cursor = if let Position::Cursor(cursor) = position { cursor } else { Cursor::default() };
                Text { content, inherited, cursor: Some(cursor) }
            }
        };
        // The file is a private download. If it is a longer copy, its rest belongs to another split.
        file.set_len(text.content.size)?;
        let (file, decoder) = (Arc::new(file), &self.sender.decoder);
        let reader = match text.cursor.filter(|cursor| *cursor != Cursor::default()) {
            Some(cursor) => Reader::resume(file, name, decoder, cursor),
            None => copies::read_after(file, name, decoder, text.inherited)?,
        };
        Ok(Records::Text(reader.into(), text))
    }

    /// Hands over the next batch of an open split. Returns `Ok(false)` at its end.
    fn read(&self, split: &mut Split) -> Result<Result<bool, String>, Stop> {
        let (is_sent, done) = match &mut split.records {
            &mut Some(Records::Text(ref mut reader, text)) => match reader.next(false) {
                Ok(Step::Chunk(chunk)) => {
                    let end = chunk.end();
                    self.begin(split, Position::Text(text))?;
                    split.position = Position::Text(Text { cursor: Some(end), ..text });
                    (self.sender.chunk(split.handle, split.position, chunk), end.offset)
                }
                Ok(Step::End) => return Ok(Ok(false)),
                Err(error) => return Ok(Err(error.to_string())),
            },
            Some(Records::Parquet(reader)) => match reader.next() {
                Ok(Some(columns)) => {
                    let (row, done) = (reader.row(), (reader.progress() * split.size as f64) as u64);
                    self.begin(split, Position::Row(0))?;
                    split.position = Position::Row(row);
                    let bytes = columns.bytes;
                    let (handle, position, mut decoder) = (split.handle, split.position, self.sender.decoder.clone());
                    let job = move || Event::Batch(handle, position, columns.decode(&mut decoder));
                    let is_sent = self.sender.submit(bytes, job);
                    (is_sent, done)
                }
                other => return Ok(other.map(|_| false)),
            },
            None => return Ok(Ok(true)),
        };
        if !is_sent {
            return Err(Stop);
        }
        self.send(self.sender.progress(split.handle, done, split.size)).map(|()| Ok(true))
    }
}
