//! The instance of a source that reads its [history](super::history) for a rebuild.

use std::cell::RefCell;
use std::ops::ControlFlow::{Break, Continue};
use std::sync::Arc;
use std::thread;

use squall::{
    Discovery, HealthReporter, Next, Result, Source, SourceCollector, Split, SplitHandle, SpoutContext, Timestamp,
};
use squall_component::source::ReplayedSplit;
use squall_formats::pool::{self, Jobs, Results};
use squall_types::Backoff;
use tokio::sync::Notify;

use super::counted::{IdSet, MessageId, Span};
use super::history::Replay;
use super::messages::Layout;
use super::position::{Position, Steps};
use super::reader::MAX_BACKOFF;
use super::{Chunk, Session, Watch};
use crate::io_thread::IoThread;
use crate::outage::Fault;
use crate::reconnect::reconnect;

/// The split that reads the history of all tasks. Every run has it.
const SPLIT: &str = "task-0";

/// Records and the position after them, or `None` at the end.
type Page = Option<(squall::RecordBatch, Position)>;

/// Takes the messages that a session reads in a replay.
pub(crate) struct Feed {
    pub watch: Watch,
    layout: Arc<Layout>,
    health: HealthReporter,
    jobs: Jobs<Page>,
    room: Arc<Notify>,
    replay: RefCell<Replay>,
    remaining: RefCell<IdSet>,
}

impl Feed {
    /// Returns the work that is left.
    pub(crate) fn replay(&self) -> Replay {
        self.replay.borrow().clone()
    }

    /// Waits until there is room for a chunk. Returns it with the [range](Replay::range), or `None` at the end.
    pub(crate) async fn next_chunk(&self) -> Option<(Chunk, Span)> {
        let first = self.remaining.borrow().hull()?.first;
        let last = self.replay.borrow().counted.hull()?.last;

        while !self.jobs.has_room() {
            self.room.notified().await;
        }
        Some((Chunk::new(self.layout.clone()), Span { first, last }))
    }

    /// Returns the span with which to [identify](Chunk::identify) a message, or `None` if it must be left out.
    pub(crate) fn span_of(&self, id: MessageId) -> Option<Span> {
        Some(Span { first: self.remaining.borrow().find(id)?.first, last: id })
    }

    /// Passes on a chunk that has all remaining messages up to `last`.
    pub(crate) async fn submit(&self, chunk: Chunk, last: MessageId) -> Result<(), Fault> {
        self.health.clear();
        let chunk = chunk.prepared(&self.health).await?;

        let done = &mut self.replay.borrow_mut().done;
        let start = Position::in_replay(done.clone());
        for span in self.remaining.borrow_mut().remove_before(last.next()) {
            done.insert(span);
        }
        let mut position = Position::in_replay(done.clone());

        let decoder = chunk.decoder(0);
        self.jobs.submit(chunk.bytes(), move || {
            let (batch, spans) = chunk.decode(decoder);
            position.steps = Some(Arc::new(Steps { start, spans }));
            Some((batch, position))
        });
        Ok(())
    }

    /// Reads the history, and continues after an outage.
    async fn run<S: Session>(&self, options: &S::Options) {
        let attempt = async |_: &mut Backoff| match Box::pin(S::replay(options, self)).await {
            Ok(()) => {
                self.health.clear();
                self.jobs.send(None);
                Break(())
            }
            Err(fault) if fault.is_setup => {
                self.watch.locate(fault).report(&self.health);
                Break(())
            }
            Err(fault) => Continue(self.watch.locate(fault)),
        };
        reconnect(&self.health, MAX_BACKOFF, attempt, async || std::future::pending().await).await;
    }
}

/// A source that reads its history, and changes nothing that the running version uses.
pub(super) struct Replayer<S: Session> {
    options: Arc<S::Options>,
    layout: Arc<Layout>,
    /// Moves to the feed when the source is opened.
    replay: Option<Replay>,
    /// Moves to the thread when the split is assigned.
    feed: Option<Feed>,
    /// It is dropped before the thread, which may be waiting for room in it.
    pages: Option<Results<Page>>,
    room: Arc<Notify>,
    reader: Option<(SplitHandle, IoThread)>,
}

impl<S: Session> Replayer<S> {
    pub(super) fn new(options: Arc<S::Options>, layout: Arc<Layout>) -> Self {
        Self { options, layout, replay: None, feed: None, pages: None, room: Arc::default(), reader: None }
    }

    /// Checks that the server still has the messages.
    fn check(&self, replay: &Replay) -> Result<(), String> {
        let options = &*self.options;
        let check = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let runtime = runtime.map_err(|error| error.to_string())?;
            let checked = runtime.block_on(Watch::connect(S::check_history(options, replay)));

            // A DNS lookup cannot be interrupted.
            runtime.shutdown_background();
            checked.map_err(|fault| format!("{}: {}", S::server(options), fault.message))
        };

        // The caller's thread has a runtime, on which it cannot wait.
        thread::scope(|scope| scope.spawn(check).join()).map_err(|_| "the check of the history has panicked")?
    }
}

impl<S: Session> Source for Replayer<S> {
    type Position = Position;

    fn fields(&self) -> Vec<String> {
        self.layout.fields.clone()
    }

    fn prepare_replay(&mut self, splits: &mut [ReplayedSplit<Position>], _: Option<Timestamp>) -> Result {
        let scope = S::id_scope(&self.options).ok_or("the source cannot read its input again")?;
        let replay = Replay::plan(splits, &scope, self.layout.has_arrival_times);
        let replay = replay.map_err(|obstacle| obstacle.describe(S::POSITION_OPTION))?;

        let mut records = 0;
        if replay.range().is_some() {
            self.check(&replay)?;
            records = splits.iter().map(|split| split.records).sum::<u64>().max(1);
        }

        // The start of one among several tasks does not tell which messages have been replayed.
        let is_shared = splits.len() > 1;
        for split in splits {
            split.stops_itself = true;
            if split.id != SPLIT {
                split.records = 0;
                split.start = Some(split.end.clone());
                continue;
            }

            split.records = records;
            if is_shared || split.start.is_none() {
                split.start = Some(Position::in_replay(replay.done.clone()));
            }
        }

        self.replay = Some(replay);
        Ok(())
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result {
        let replay = self.replay.take().ok_or("the replay is not prepared")?;
        let waker = context.waker();
        let (jobs, pages) = pool::ordered(pool::budget(1), move || waker.wake())?;

        self.pages = Some(pages);
        self.feed = Some(Feed {
            watch: Watch::new(S::server(&self.options), context.health()),
            layout: self.layout.clone(),
            health: context.health(),
            jobs,
            room: self.room.clone(),
            remaining: RefCell::new(replay.remaining()),
            replay: RefCell::new(replay),
        });
        Ok(())
    }

    fn discover(&mut self) -> Result<Discovery<Position>> {
        Ok(Discovery::complete(vec![Split::new(SPLIT, Position::default()).ordinal(0)]))
    }

    fn assign(&mut self, split: SplitHandle, _: &str, _: Position) -> Result {
        let feed = self.feed.take().ok_or("cannot start the source's reader; restart the task")?;
        let options = self.options.clone();

        let thread = IoThread::spawn("broker-replay", async move |stop| {
            tokio::select! {
                () = feed.run::<S>(&options) => {}
                _ = stop => {}
            }
        })?;
        self.reader = Some((split, thread));
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceCollector<'_, Position>) -> Result<Next> {
        let Some((pages, (split, _))) = self.pages.as_ref().zip(self.reader.as_ref()) else { return Ok(Next::Wait) };

        while out.has_capacity() {
            let Some(page) = pages.try_next() else { return Ok(Next::Wait) };
            self.room.notify_one();

            let Some((batch, position)) = page else { return Ok(Next::Done) };
            out.batch(*split, position, batch);
        }
        Ok(Next::More)
    }

    fn close(&mut self) {
        self.pages = None;
        self.reader = None;
    }
}
