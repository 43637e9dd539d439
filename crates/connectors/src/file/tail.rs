//! Reads the successive files at one path, through rotation and truncation.

use std::collections::VecDeque;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Seek};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use squall::Logger;
use squall_formats::{Chunk, Cursor, Decoder, ReadError, Reader, Step};

use super::archive::{self, Candidates, Comparison, Originals};
use super::identity::{Inode, Locator, Position, inode};
use super::losses::{FileLosses, Loss};
use super::rotation::{Backlog, Waiting};
use super::wait::{self, Extent, Wait};

/// The time for which a renamed or deleted file is still watched, if no new file with data replaces it.
const LINGER: Duration = Duration::from_secs(30);
/// A file that has shrunk counts as truncated once its length has not changed for this long. Until then, it may be in
/// the middle of being overwritten with a copy of itself.
const SETTLE: Duration = Duration::from_secs(1);
/// The number of rotated files whose end is remembered.
const MAX_DRAINED: usize = 1024;

/// The state that all paths of a task share.
pub(super) struct Shared {
    pub decoder: Decoder,
    pub logger: Logger,
    pub follow: bool,
    pub losses: FileLosses,
    /// Replaced for each round over the paths.
    pub locator: Locator,
    /// The ends of rotated files. A pattern may match them again under their new names.
    pub drained: VecDeque<Position>,
    /// A pattern may match their archives.
    pub originals: Originals,
}

/// The result of one step.
pub(super) enum Outcome {
    /// Records were read, and the position has moved past them.
    Chunk(Chunk),
    /// The position has moved to another file.
    Moved,
    /// The file of the position is gone or truncated, and the position has been reset.
    Abandoned,
    /// The file has no new record.
    Idle,
    /// A bounded read has reached the end.
    Finished,
}

/// A change in any part of this means that a closed file must be opened again.
type Stamp = Option<(Inode, u64, Option<SystemTime>)>;

pub(super) struct Tail {
    path: String,
    /// The position after the last chunk.
    pub position: Position,
    /// The size of the current file.
    pub length: u64,
    open: Option<(Arc<File>, Reader)>,
    backlog: Arc<Backlog>,
    /// Whether the file of `position` needs no further reading.
    released: bool,
    /// Whether the current file has left the path, and is being read for the last time.
    draining: bool,
    /// Whether a file at the path was given up. A bounded read then accepts that the path is missing.
    abandoned: bool,
    /// Whether the path was seen without a file since the current one was opened.
    was_missing: bool,
    /// The length of a file that has shrunk, and the time since which it has had that length.
    shrunk: Option<(u64, Instant)>,
    last_record: Instant,
    /// The state of the path before the last read, if that read found nothing.
    idle_at: Option<Stamp>,
    /// The wait for the rest of a header or a record. It continues while the file is closed.
    wait: Option<Wait>,
    /// The length of the file when its reader was created.
    opened_length: u64,
    /// Whether the content of the file has been reported as an error.
    is_refused: bool,
    /// The size of the current file when it was first read.
    first_seen: Option<Extent>,
    /// Whether the current wait has been logged.
    is_wait_logged: bool,
    comparison: Comparison,
}

/// Returns the other paths of a task.
pub(super) type Others<'a> = dyn Fn() -> Vec<&'a Tail> + 'a;

impl Tail {
    pub fn new(path: String, mut position: Position, backlog: Arc<Backlog>) -> Self {
        let length = fs::metadata(&path).map_or(0, |metadata| metadata.len());
        let released = position.inode.is_none();
        position.has_unread |= released && length > 0;
        Self {
            path,
            position,
            length,
            open: None,
            backlog,
            released,
            draining: false,
            abandoned: false,
            was_missing: false,
            shrunk: None,
            last_record: Instant::now(),
            idle_at: None,
            wait: None,
            opened_length: 0,
            is_refused: false,
            first_seen: None,
            is_wait_logged: false,
            comparison: Comparison::Pending,
        }
    }

    pub fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// Returns the file that this path is still responsible for.
    pub fn claim(&self) -> Option<Inode> {
        self.position.inode.filter(|_| !self.released)
    }

    /// Returns `false` if an idle path may still get records, because it waits for another path, for an overwrite or
    /// for the rest of a record.
    pub fn is_settled(&self) -> bool {
        let has_looked = self.position.inode.is_some() || self.idle_at.is_some();
        // A wait without a limit must not hold up the next file. This one is read again when it grows.
        let is_waiting =
            self.wait.is_some_and(|wait| !wait.is_unlimited()) || matches!(self.comparison, Comparison::Unfinished(..));
        self.shrunk.is_none() && !is_waiting && (has_looked || self.last_record.elapsed() >= LINGER)
    }

    /// Closes the file. The next step opens it again at `position`.
    pub fn close(&mut self) {
        (self.open, self.draining) = (None, false);
    }

    /// Returns `true` if the file is closed and the path has not changed since it was last idle.
    pub fn is_dormant(&self) -> bool {
        self.open.is_none()
            && !self.wait.is_some_and(|wait| wait.is_over(Instant::now()))
            && self.idle_at.is_some_and(|idle_at| idle_at == self.stamp())
            && !self.backlog.has_other_than([self.claim(), None])
    }

    fn stamp(&self) -> Stamp {
        fs::metadata(&self.path).ok().map(|it| (inode(&it), it.len(), it.modified().ok()))
    }

    /// Reads at most one chunk.
    pub fn step(&mut self, shared: &mut Shared, others: &Others<'_>) -> Result<Outcome, String> {
        self.idle_at = None;
        let is_claimed = |inode| others().iter().any(|other| other.claim() == Some(inode));
        let outcome = match self.open {
            Some(_) => self.skip_overlap(shared, others).transpose().unwrap_or_else(|| self.read(shared)),
            None if self.released => self.open_next(shared, &is_claimed),
            None => self.reopen(shared),
        };
        outcome.map_err(|error| {
            self.close();
            match error.downcast::<ReadError>() {
                Ok(error) => {
                    self.is_refused = matches!(error, ReadError::Content { .. });
                    self.position.has_unread |= self.is_refused;
                    error.to_string()
                }
                Err(error) => format!("cannot read {}: {error}", self.path),
            }
        })
    }

    fn begin(&mut self, mut file: Arc<File>, position: Position, shared: &Shared) -> io::Result<Outcome> {
        if let Some(inode) = position.inode {
            self.backlog.remove(inode);
        }
        file.rewind()?;
        self.opened_length = file.metadata()?.len();
        let resume = |from| Reader::resume(file.clone(), &self.path, &shared.decoder, from);
        let reader = match position.unterminated {
            // A last record without a line ending may have been half written, so it is read again if it has grown.
            Some(start) => resume(start).unless_returned(position.cursor),
            None => resume(position.cursor),
        };
        (self.open, self.position, self.released) = (Some((file, reader)), position, false);
        (self.was_missing, self.shrunk, self.last_record) = (false, None, Instant::now());
        Ok(Outcome::Moved)
    }

    /// Forgets what is known about the current file, before another takes its place.
    fn forget_file(&mut self) {
        self.wait = None;
        self.first_seen = None;
        self.comparison = Comparison::Pending;
    }

    fn is_uncompared(&self) -> bool {
        self.position.cursor == Cursor::default() && !matches!(self.comparison, Comparison::Done)
    }

    /// Moves past the start of a new archive if the source reads those records in its original. Returns `None` if the
    /// file can be read as it is.
    fn skip_overlap(&mut self, shared: &Shared, others: &Others<'_>) -> io::Result<Option<Outcome>> {
        let Some((file, _)) = self.open.as_ref().filter(|_| self.is_uncompared()) else { return Ok(None) };
        let file = file.clone();

        let length = file.metadata()?.len();
        if !archive::is_archive(&file)? {
            self.comparison = Comparison::Pending;
            return Ok(None);
        }
        if matches!(self.comparison, Comparison::Unfinished(known, _) if known != length) {
            self.comparison = Comparison::Unfinished(length, Instant::now());
            return Ok(Some(Outcome::Idle));
        }

        let candidates = |head: &[u8]| {
            let mut candidates = Candidates { positions: shared.originals.iter().collect(), files: Vec::new() };
            // A bounded read divides its files among tasks, so it can rely only on saved positions.
            if shared.follow {
                others().iter().for_each(|other| other.offer(head, &shared.locator, &mut candidates));
            }
            candidates
        };
        let mut position = self.position;
        match archive::overlap(file.clone(), &self.path, &shared.decoder, candidates) {
            Ok(Some(overlap)) => (position.cursor, position.unterminated) = (overlap.end, overlap.unterminated),
            Err(error) if shared.follow => {
                self.comparison = self.comparison.after_failure(length, Instant::now()).ok_or(error)?;
                return Ok(Some(Outcome::Idle));
            }
            // The reader reports the damage, after the records before it.
            Ok(None) | Err(_) => {}
        }
        self.comparison = Comparison::Done;
        self.begin(file, position, shared).map(Some)
    }

    /// Adds the files of this path that may be the original of an archive whose content starts with `head`.
    fn offer(&self, head: &[u8], locator: &Locator, candidates: &mut Candidates) {
        candidates.files.extend(self.backlog.files());
        let Some(inode) = self.claim().filter(|_| self.position.has_head(head)) else { return };

        let locate = || File::open(locator.locate(Path::new(&self.path), inode)?).ok().map(Arc::new);
        candidates.files.extend(self.open.as_ref().map(|(file, _)| file.clone()).or_else(locate));
        candidates.positions.push(self.position);
    }

    /// Opens the file of the saved position, which may have been renamed, or replaced by a copy.
    fn reopen(&mut self, shared: &mut Shared) -> io::Result<Outcome> {
        if let Some(found) = self.position.inode.and_then(|inode| shared.locator.locate(Path::new(&self.path), inode)) {
            let file = File::open(&found)?;
            if self.position.verify(&file, &file.metadata()?)? {
                return self.begin(Arc::new(file), self.position, shared);
            }
        }
        if Path::new(&self.path).is_file() {
            let file = File::open(&self.path)?;
            let metadata = file.metadata()?;
            let mut position = self.position.in_copy(&metadata);
            if position.verify(&file, &metadata)? {
                return self.begin(Arc::new(file), position, shared);
            }
            if self.is_being_overwritten(&file, &metadata, shared)? {
                return Ok(Outcome::Idle);
            }
        }
        self.abandon(shared)
    }

    /// Returns `true` while a followed file that has shrunk may still become a copy of its earlier content.
    fn is_being_overwritten(&mut self, file: &File, metadata: &Metadata, shared: &Shared) -> io::Result<bool> {
        let unchanged = self.shrunk.filter(|(length, _)| *length == metadata.len());
        let (_, since) = *self.shrunk.insert(unchanged.unwrap_or_else(|| (metadata.len(), Instant::now())));
        Ok(shared.follow && since.elapsed() < SETTLE && self.position.may_be_copied_to(file, metadata)?)
    }

    /// Gives up the file of the position. If it had unread data, `on_loss` decides whether that is an error.
    fn abandon(&mut self, shared: &mut Shared) -> io::Result<Outcome> {
        let cause = format!("{} was truncated, replaced or deleted", self.path);
        let is_replaced = Path::new(&self.path).exists();
        // The report has asked for a corrected file.
        let is_corrected = self.is_refused && is_replaced;
        if self.position.has_unread && !is_corrected {
            let cause = format!("{cause} before it was read to its end");
            shared.losses.apply(Loss::Missing, &cause, "put it back").map_err(io::Error::other)?;
        } else if is_replaced {
            shared.logger.warn(&format!("{cause}; reading it from the start"));
        }
        shared.originals.add(self.position);
        (self.position, self.released, self.abandoned, self.shrunk) = (Position::default(), true, true, None);
        self.forget_file();
        self.is_refused = false;
        Ok(Outcome::Abandoned)
    }

    /// Opens the oldest unread file that was seen at the path.
    fn open_next(&mut self, shared: &mut Shared, is_claimed: &dyn Fn(Inode) -> bool) -> io::Result<Outcome> {
        while let Some(Waiting { inode, file }) = self.backlog.first() {
            if !is_claimed(inode) {
                if let Some(file) = file {
                    return self.enter(file, shared);
                }
                if let Some(found) = Locator::default().locate(Path::new(&self.path), inode) {
                    return self.enter(Arc::new(File::open(found)?), shared);
                }
                let cause = format!("a rotated file of {} was removed before it could be read", self.path);
                shared.losses.apply(Loss::Overtaken, &cause, "move it back").map_err(io::Error::other)?;
            }
            self.backlog.remove(inode);
            self.position.has_unread = false;
        }
        self.open_path(shared, is_claimed)
    }

    /// Opens the file that is now at the path.
    fn open_path(&mut self, shared: &mut Shared, is_claimed: &dyn Fn(Inode) -> bool) -> io::Result<Outcome> {
        let file = match fs::metadata(&self.path) {
            Ok(metadata) if metadata.is_file() => File::open(&self.path),
            Ok(_) => Err(io::Error::other("it is not a regular file")),
            Err(error) => Err(error),
        };
        let is_missing = file.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound);
        let file = match file {
            _ if is_missing && self.position.has_unread => return self.abandon(shared),
            _ if is_missing && shared.follow => {
                self.idle_at = Some(None);
                return Ok(Outcome::Idle);
            }
            _ if is_missing && self.abandoned => return Ok(Outcome::Finished),
            file => file?,
        };
        if shared.follow && is_claimed(inode(&file.metadata()?)) {
            self.position.has_unread = false;
            return Ok(Outcome::Idle);
        }
        self.enter(Arc::new(file), shared)
    }

    /// Reads a file from its start, or from its known end if it was drained before.
    fn enter(&mut self, file: Arc<File>, shared: &Shared) -> io::Result<Outcome> {
        let metadata = file.metadata()?;
        let mut position = Position::start(&metadata);
        position.has_unread = metadata.len() > 0;
        position.verify(&file, &metadata)?;
        let known = shared.drained.iter().rev().find(|end| end.inode == position.inode).copied();
        if let Some(mut end) = known
            && end.verify(&file, &metadata)?
        {
            position = end;
        }
        self.forget_file();
        self.begin(file, position, shared)
    }

    fn read(&mut self, shared: &mut Shared) -> io::Result<Outcome> {
        let stamp = self.stamp();
        let Some((file, reader)) = &mut self.open else { return Ok(Outcome::Idle) };
        let mut file = file.clone();
        let metadata = file.metadata()?;
        self.length = metadata.len();
        if !self.position.verify(&file, &metadata)? {
            return self.restart(file, &metadata, shared);
        }
        if self.shrunk.is_some() {
            // The file has been overwritten with a copy, and the reader may hold bytes from the middle of that.
            return self.begin(file, self.position, shared);
        }
        let growing = shared.follow && !self.draining;
        let is_at_end = !shared.follow && self.position.unterminated.is_some() && metadata.len() == self.position.size;
        let step = if is_at_end {
            Ok(Step::End)
        } else if growing {
            let extent = Extent::of(&metadata);
            // A file that was read to its end may have grown while the source was stopped.
            let was_read = !self.position.has_unread && self.position.size > 0;
            let length = if was_read { self.position.size } else { extent.length };
            self.position.has_grown |=
                extent.has_grown_since(*self.first_seen.get_or_insert(Extent { length, ..extent }));
            wait::follow(reader, &mut self.wait, extent, self.position.has_grown)
        } else {
            self.wait = None;
            reader.next(false)
        };
        // An empty file may have become an archive since the start of this step.
        if self.is_uncompared() && archive::is_archive(&file)? {
            return self.begin(file, self.position, shared);
        }
        let step = step.map_err(io::Error::other)?;
        self.is_refused = false;

        let offset = file.stream_position()?;
        let mut position = self.position;
        position.size = position.size.max(offset);
        // The bytes may come from after a truncation that happened during the read.
        let metadata = file.metadata()?;
        if !position.verify(&file, &metadata)? {
            return self.restart(file, &metadata, shared);
        }
        self.position = position;
        if let Step::Chunk(chunk) = step {
            // The reader and the decompressor have buffers, so the bytes read do not tell whether records remain.
            self.position.has_unread = chunk.end().offset != metadata.len();
            (self.position.cursor, self.last_record) = (chunk.end(), Instant::now());
            self.position.unterminated = chunk.unterminated();
            return Ok(Outcome::Chunk(chunk));
        }

        // A reader that has taken the end of the file as final does not notice growth. Nor does a decompressor.
        if shared.follow && offset < self.length && self.length != self.opened_length {
            self.position.has_unread = true;
            return self.begin(file, self.position, shared);
        }

        let is_long = self.wait.is_some_and(|wait| wait.is_long(Instant::now()));
        if is_long && !self.is_wait_logged {
            let path = &self.path;
            shared
                .logger
                .warn(&format!("{path} stops inside a record, which is read once it ends or the file is rotated"));
        }
        self.is_wait_logged = is_long;

        self.position.has_unread = self.wait.is_some();
        self.rest(stamp, &metadata, shared)
    }

    /// Handles the end of the open file. `stamp` is the state of the path before the read.
    fn rest(&mut self, stamp: Stamp, metadata: &Metadata, shared: &mut Shared) -> io::Result<Outcome> {
        let is_current = stamp.is_some_and(|(inode, ..)| Some(inode) == self.position.inode);
        if shared.follow && !self.draining {
            // The watcher may have queued this file after it was opened here.
            self.position.inode.into_iter().for_each(|inode| self.backlog.remove(inode));
            self.was_missing |= stamp.is_none();
            if !is_current
                && metadata.nlink() == 0
                && let Some(outcome) = self.continue_in_copy(shared)?
            {
                return Ok(outcome);
            }
            // A writer keeps the old file open for a while. Data in the new file shows that it has switched.
            let has_successor = stamp.is_some_and(|(_, length, _)| length > 0)
                || self.backlog.has_other_than([self.position.inode, stamp.map(|(inode, ..)| inode)]);
            self.draining = !is_current && (has_successor || self.last_record.elapsed() >= LINGER);
            self.idle_at = is_current.then_some(stamp);
            return Ok(if self.draining { Outcome::Moved } else { Outcome::Idle });
        }
        self.close();
        if !shared.follow && (is_current || stamp.is_none()) {
            return Ok(Outcome::Finished);
        }
        self.released = true;
        shared.originals.add(self.position);
        // The inode of a deleted file is reused.
        shared.drained.extend((metadata.nlink() > 0).then_some(self.position));
        if shared.drained.len() > MAX_DRAINED {
            shared.drained.pop_front();
        }
        Ok(Outcome::Moved)
    }

    /// Continues in the successor of a deleted file if that is a copy of it, as `rsync` and editors leave one.
    ///
    /// Returns `None` if the successor is another file, or if there is none.
    fn continue_in_copy(&mut self, shared: &Shared) -> io::Result<Option<Outcome>> {
        let next = match self.backlog.first() {
            Some(Waiting { file: Some(file), .. }) => Some(file),
            _ => Path::new(&self.path).is_file().then(|| File::open(&self.path).ok().map(Arc::new)).flatten(),
        };
        let Some(file) = next.filter(|_| self.position.size > 0) else { return Ok(None) };
        let metadata = file.metadata()?;
        let mut position = self.position.in_copy(&metadata);
        if !position.verify(&file, &metadata)? {
            return Ok(None);
        }
        // A file that is delivered again after the first was removed is new, even if it has the same content.
        if self.was_missing && metadata.len() == position.size {
            return Ok(None);
        }
        self.begin(file, position, shared).map(Some)
    }

    /// Handles an open file that no longer holds the bytes that were read.
    fn restart(&mut self, file: Arc<File>, metadata: &Metadata, shared: &mut Shared) -> io::Result<Outcome> {
        if self.is_being_overwritten(&file, metadata, shared)? {
            return Ok(Outcome::Idle);
        }
        self.position.has_unread |=
            self.backlog.take_longest(self.position.inode) > self.position.size.max(metadata.len());
        if self.position.has_unread {
            let cause = format!("{} was truncated before it was read to its end", self.path);
            shared.losses.apply(Loss::Overtaken, &cause, "put it back").map_err(io::Error::other)?;
        } else {
            shared.logger.warn(&format!("{} was truncated; reading it from the start", self.path));
        }
        shared.originals.add(self.position);
        self.forget_file();
        self.begin(file, Position::start(metadata), shared).map(|_| Outcome::Abandoned)
    }
}
