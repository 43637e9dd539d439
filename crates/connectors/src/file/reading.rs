//! The thread that reads the files of a source task, and decides which one is next.

use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Select};
use squall::{HealthReporter, ProblemKind, RecordBatch, SplitHandle};

use super::feed::{Event, Sender};
use super::identity::{Locator, Position};
use super::rotation::Watcher;
use super::tail::{Outcome, Shared, Tail};

const MAX_OPEN_FILES: usize = 128;
const POLL: Duration = Duration::from_millis(50);
const RETRY: Duration = Duration::from_secs(1);
/// After this long without a record, the thread relies on the watcher, and checks its files only at [`QUIET_POLL`].
const QUIET_AFTER: Duration = Duration::from_secs(5);
const QUIET_POLL: Duration = Duration::from_secs(1);

pub(super) enum Command {
    /// A position that an earlier run has saved.
    Recall(Position),
    /// Splits that were assigned together.
    Assign(Vec<(SplitHandle, String, Position)>),
    Pause(SplitHandle, bool),
    /// Finishes a followed split once it is caught up.
    Release(SplitHandle),
}

struct Split {
    handle: SplitHandle,
    tail: Tail,
    /// The last position that was sent to the task.
    sent: Position,
    paused: bool,
    caught_up: bool,
    is_released: bool,
    finished: bool,
    /// The last error and the time of the next attempt.
    failure: Option<(String, Instant)>,
}

/// The thread must stop, because the task has closed or a fatal error was reported.
struct Stop;

pub(super) struct Reading {
    pub shared: Shared,
    /// `None` for a bounded read.
    pub watcher: Option<Watcher>,
    pub sender: Sender<Position>,
    pub commands: Receiver<Command>,
    pub health: HealthReporter,
}

impl Reading {
    pub fn run(mut self) {
        let Err(Stop) = self.serve();
    }

    fn serve(&mut self) -> Result<std::convert::Infallible, Stop> {
        let mut splits = Vec::new();
        let (mut reported, mut wait, mut recheck) = (None, Duration::ZERO, Instant::now());
        let mut busy_at = Instant::now();
        loop {
            if busy_at.elapsed() >= QUIET_AFTER {
                if self.await_change() {
                    busy_at = Instant::now();
                }
                // Wait at least briefly, because only a wait notices that the task has closed.
                wait = recheck.saturating_duration_since(Instant::now()).max(Duration::from_nanos(1));
            }
            self.receive(&mut splits, wait)?;
            // Checking many files takes time, so they are checked less often.
            let slack = Duration::from_micros(200) * splits.len() as u32;
            self.shared.locator = Locator::default();
            // A busy file must not wait for a check of all idle ones after each chunk.
            let (mut busy, checks_idle) = (false, Instant::now() >= recheck);
            for index in 0..splits.len() {
                if splits[index].caught_up && !splits[index].is_released && !checks_idle {
                    continue;
                }
                busy |= self.step(&mut splits, index)?;
                // A bounded read stays with the first file that is not paused. Followed files take turns.
                if busy && !self.shared.follow {
                    break;
                }
            }
            splits.retain(|split| !split.finished);
            if busy {
                busy_at = Instant::now();
            }
            if checks_idle {
                recheck = Instant::now() + POLL + slack;
            }
            wait = if busy { Duration::ZERO } else { recheck.saturating_duration_since(Instant::now()) };
            let problem = splits.iter().find_map(|it| Some(&it.failure.as_ref()?.0));
            if problem != reported.as_ref() {
                match problem {
                    Some(problem) => self.health.problem_of(ProblemKind::Local, problem),
                    None => self.health.clear(),
                }
                reported = problem.cloned();
            }
        }
    }

    /// Waits for a command or a change of a followed path. Returns `false` if none comes within [`QUIET_POLL`].
    fn await_change(&self) -> bool {
        let mut select = Select::new();
        select.recv(&self.commands);
        if let Some(watcher) = &self.watcher {
            select.recv(&watcher.changes);
        }

        let is_ready = select.ready_timeout(QUIET_POLL).is_ok();
        self.watcher.as_ref().is_some_and(|watcher| watcher.changes.try_recv().is_ok()) || is_ready
    }

    fn send(&self, event: Event<Position>) -> Result<(), Stop> {
        if self.sender.send(event) { Ok(()) } else { Err(Stop) }
    }

    /// Applies all pending commands, and waits at most `wait` for the first.
    fn receive(&mut self, splits: &mut Vec<Split>, mut wait: Duration) -> Result<(), Stop> {
        loop {
            let command = if wait.is_zero() && self.commands.is_empty() {
                return Ok(());
            } else {
                self.commands.recv_timeout(std::mem::take(&mut wait))
            };
            match command {
                Ok(Command::Recall(position)) => self.shared.originals.add(position),
                Ok(Command::Assign(assigned)) => {
                    for (handle, path, sent) in assigned {
                        let backlog = self.watcher.as_ref().map_or_default(|it| it.watch(&path));
                        let tail = Tail::new(path, sent, backlog);
                        self.send(self.sender.progress(handle, sent.size, tail.length))?;
                        let (paused, caught_up, is_released, finished) = (false, false, false, false);
                        let position = tail.position;
                        let mut split =
                            Split { handle, tail, sent, paused, caught_up, is_released, finished, failure: None };
                        self.move_to(&mut split, position)?;
                        splits.push(split);
                    }
                }
                Ok(Command::Pause(handle, paused)) => {
                    splits.iter_mut().filter(|it| it.handle == handle).for_each(|it| it.paused = paused);
                }
                Ok(Command::Release(handle)) => {
                    splits.iter_mut().filter(|it| it.handle == handle).for_each(|it| it.is_released = true);
                }
                Err(RecvTimeoutError::Timeout) => return Ok(()),
                Err(RecvTimeoutError::Disconnected) => return Err(Stop),
            }
        }
    }

    /// Gives one split a turn. Returns `true` if it may have more to read at once.
    fn step(&mut self, splits: &mut [Split], index: usize) -> Result<bool, Stop> {
        let split = &splits[index];
        let is_waiting = split.failure.as_ref().is_some_and(|(_, retry)| Instant::now() < *retry);
        if split.finished || split.paused || is_waiting || !split.is_released && split.tail.is_dormant() {
            return Ok(false);
        }
        if !split.tail.is_open() && splits.iter().filter(|it| it.tail.is_open()).count() >= MAX_OPEN_FILES {
            let unused = splits.iter_mut().rev().find(|it| it.tail.is_open() && (it.paused || it.caught_up));
            let Some(unused) = unused else { return Ok(false) };
            unused.tail.close();
        }
        let (before, rest) = splits.split_at_mut(index);
        let Some((split, after)) = rest.split_first_mut() else { return Ok(false) };
        let others = || Vec::from_iter(before.iter().chain(after.iter()).map(|other| &other.tail));
        loop {
            let outcome = split.tail.step(&mut self.shared, &others);
            match outcome {
                Ok(Outcome::Abandoned) => self.send(Event::Restarted(split.handle))?,
                Ok(Outcome::Moved) => {}
                _ => return self.report(split, outcome),
            }
            self.move_to(split, split.tail.position)?;
        }
    }

    /// Sends a position without records, unless the task already has it.
    fn move_to(&self, split: &mut Split, position: Position) -> Result<(), Stop> {
        let key = |it: Position| (it.inode, it.cursor, it.has_unread, it.has_grown);
        if key(position) == key(split.sent) {
            return Ok(());
        }
        split.sent = position;
        self.send(Event::Batch(split.handle, position, RecordBatch::new(self.shared.decoder.width())))
    }

    fn report(&mut self, split: &mut Split, outcome: Result<Outcome, String>) -> Result<bool, Stop> {
        let (handle, position, length) = (split.handle, split.tail.position, split.tail.length);
        let was_caught_up = std::mem::take(&mut split.caught_up);
        split.failure = None;
        let is_done = split.is_released && split.tail.is_settled();
        match outcome
            .map(|outcome| if is_done && matches!(outcome, Outcome::Idle) { Outcome::Finished } else { outcome })
        {
            Ok(Outcome::Chunk(chunk)) => {
                // Only other options make the chunk readable. The saved position stays before it.
                if let Err(error) = self.shared.decoder.prepare_chunk(&chunk) {
                    return self.send(Event::Fatal(ProblemKind::Local, error.message)).and(Err(Stop));
                }
                // A checkpoint inside the chunk saves the position before it, which must show the unread data.
                self.move_to(split, position.before_chunk(&split.sent))?;
                split.sent = position;
                if !self.sender.chunk(handle, position, chunk) {
                    return Err(Stop);
                }
                self.send(self.sender.progress(handle, position.size, length))?;
                Ok(true)
            }
            Ok(Outcome::Finished) => {
                split.finished = true;
                if self.shared.follow {
                    self.shared.originals.add(position);
                }
                self.move_to(split, position)?;
                self.send(self.sender.progress(handle, length, length))?;
                self.send(Event::Finished(handle)).map(|()| true)
            }
            Ok(Outcome::Idle | Outcome::Moved | Outcome::Abandoned) => {
                self.move_to(split, position)?;
                split.caught_up = true;
                if !was_caught_up {
                    self.send(self.sender.progress(handle, length, length))?;
                    self.send(Event::CaughtUp(handle))?;
                }
                Ok(false)
            }
            Err(error) if self.shared.follow => {
                split.failure = Some((error, Instant::now() + RETRY));
                self.send(Event::Behind(handle)).map(|()| false)
            }
            Err(error) => self.send(Event::Fatal(ProblemKind::Local, error)).and(Err(Stop)),
        }
    }
}
