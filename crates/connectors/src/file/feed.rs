//! Carries decoded chunks from a reading thread to its source task. The file and stdin sources share it.

use std::io;
use std::time::Duration;

use squall::{
    HealthReporter, Logger, Next, ProblemKind, RecordBatch, SourceCollector, SplitHandle, SpoutContext, Timestamp,
};
use squall_formats::pool::{self, Jobs, Results};
use squall_formats::{Chunk, Decoder};

use super::lag::Lag;

/// A live source warns about missing fields after this many records, or this long after its first record.
const SAMPLE_RECORDS: usize = 1_000;
const SAMPLE_TIME: Duration = Duration::from_secs(5);

/// A report from the reading thread.
pub(crate) enum Event<P> {
    Batch(SplitHandle, P, RecordBatch),
    /// The bytes read, the size of the file, and the [growth](Lag::growth) of the input at that time.
    Progress(SplitHandle, u64, u64, u64),
    CaughtUp(SplitHandle),
    Behind(SplitHandle),
    Finished(SplitHandle),
    /// The file of the split's position is gone, so its next records are new.
    Restarted(SplitHandle),
    Fatal(ProblemKind, String),
}

/// The reading thread's end. Its methods block while the task is behind, and return `false` once it has closed.
pub(crate) struct Sender<P> {
    jobs: Jobs<Event<P>>,
    pub decoder: Decoder,
    lag: Lag,
}

impl<P: Send + 'static> Sender<P> {
    /// Decodes a chunk on the pool. `position` is the position after it.
    pub fn chunk(&self, split: SplitHandle, position: P, chunk: Chunk) -> bool {
        let mut decoder = self.decoder.clone();
        self.submit(chunk.memory(), move || {
            let mut records = decoder.batch(chunk.records(), 0);
            decoder.chunk(&chunk, &mut records);

            // The query runs again with other types, so errors that these types cause must not be reported.
            let batch = if decoder.is_contradicted() { RecordBatch::new(decoder.width()) } else { records.finish() };
            Event::Batch(split, position, batch)
        })
    }

    /// Runs `job` on the pool. `bytes` is the memory that it and its result hold.
    pub fn submit(&self, bytes: usize, job: impl FnOnce() -> Event<P> + Send + 'static) -> bool {
        self.jobs.submit(bytes, job)
    }

    /// Returns the report that `done` bytes of a file have been read.
    pub fn progress(&self, split: SplitHandle, done: u64, size: u64) -> Event<P> {
        Event::Progress(split, done, size, self.lag.growth())
    }

    pub fn send(&self, event: Event<P>) -> bool {
        self.jobs.send(event)
    }
}

/// The task's end.
pub(crate) struct Feed<P> {
    results: Results<Event<P>>,
    decoder: Decoder,
    health: HealthReporter,
    logger: Logger,
    pub lag: Lag,
    /// Whether splits have no known end.
    live: bool,
    /// The number of assigned splits that have not finished.
    pub unfinished: usize,
    records: usize,
    first_record: Option<Timestamp>,
    warned: bool,
}

impl<P: Send + 'static> Feed<P> {
    pub fn open(decoder: &Decoder, live: bool, context: &SpoutContext<'_>) -> io::Result<(Sender<P>, Self)> {
        let waker = context.waker();
        let (jobs, results) = pool::ordered(pool::budget(context.tasks()), move || waker.wake())?;
        let feed = Self {
            results,
            decoder: decoder.clone(),
            health: context.health(),
            logger: context.logger(),
            lag: Lag::new(context),
            live,
            unfinished: 0,
            records: 0,
            first_record: None,
            warned: false,
        };
        Ok((Sender { jobs, decoder: decoder.clone(), lag: feed.lag.clone() }, feed))
    }

    /// Returns `true` if every chunk that was read has been handed over.
    pub fn is_empty(&self) -> bool {
        self.results.is_empty()
    }

    /// Hands over the events that are ready.
    pub fn poll(&mut self, out: &mut SourceCollector<'_, P>) -> Next {
        let mut next = Next::More;
        while out.has_capacity() {
            let Some(event) = self.results.try_next() else {
                next = Next::Wait;
                if self.results.is_empty() {
                    self.lag.set_current();
                }
                break;
            };
            match event {
                Event::Batch(split, position, batch) => {
                    self.records += batch.records();
                    out.batch(split, position, batch);
                    self.warn_of_inputs();
                }
                Event::Progress(split, done, total, growth) => {
                    self.lag.set_unread(split, total.saturating_sub(done), growth);
                    if !self.live {
                        out.progress(split, done.min(total), total);
                    }
                }
                Event::CaughtUp(split) => {
                    self.warn_of_inputs();
                    out.caught_up(split);
                }
                Event::Behind(split) => out.behind(split),
                Event::Finished(split) => {
                    self.unfinished -= 1;
                    self.warn_of_inputs();
                    if self.unfinished == 0 {
                        self.warn();
                    }
                    out.finished(split);
                }
                Event::Restarted(split) => out.restarted(split),
                Event::Fatal(kind, message) => self.health.fatal_of(kind, &message),
            }
        }
        if self.live && !self.warned && self.records > 0 {
            let now = out.now();
            if self.records >= SAMPLE_RECORDS || now.since(*self.first_record.get_or_insert(now)) >= SAMPLE_TIME {
                self.warn();
            } else if next == Next::Wait {
                return Next::WaitFor(SAMPLE_TIME);
            }
        }
        next
    }

    /// Logs the warnings about single inputs, such as a file that lacks a field.
    fn warn_of_inputs(&self) {
        self.decoder.input_warnings().iter().for_each(|warning| self.logger.warn(warning));
    }

    fn warn(&mut self) {
        self.warned = true;
        for warning in self.decoder.warnings() {
            self.logger.warn(&warning);
        }
    }
}
