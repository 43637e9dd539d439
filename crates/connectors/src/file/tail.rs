//! Reads the successive files at one path, through rotation and truncation.

use std::collections::VecDeque;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Seek};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use squall::Logger;
use squall_formats::{Chunk, Decoder, ReadError, Reader, Step};

use super::identity::{Inode, Position, inode, locate};
use super::rotation::{Backlog, Waiting};
use crate::OnLoss;

/// The time for which a renamed or deleted file is still watched, if no new file with data replaces it.
const LINGER: Duration = Duration::from_secs(30);
/// The number of rotated files whose end is remembered.
const MAX_DRAINED: usize = 1024;

/// The state that all paths of a task share.
pub(super) struct Shared {
    pub decoder: Decoder,
    pub logger: Logger,
    pub follow: bool,
    /// With checkpoints, `on_loss` applies, and a position is valid in a copy of its file. A checkpoint may be restored
    /// where the same file has another device or inode, and reading it from the start would count its rows twice.
    pub has_checkpoints: bool,
    pub on_loss: OnLoss,
    /// The ends of rotated files. A pattern may match them again under their new names.
    pub drained: VecDeque<Position>,
}

/// The result of one step.
pub(super) enum Outcome {
    /// Records were read, and the position has moved past them.
    Chunk(Chunk),
    /// The position has moved to another file, or to the start of a truncated one.
    Moved,
    /// The file of the position is gone, and the position has been reset.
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
    last_record: Instant,
    /// The state of the path before the last read, if that read found nothing.
    idle_at: Option<Stamp>,
}

impl Tail {
    pub fn new(path: String, mut position: Position, backlog: Arc<Backlog>, shared: &Shared) -> Self {
        let length = fs::metadata(&path).map_or(0, |metadata| metadata.len());
        let released = position.inode.is_none();
        position.has_unread = shared.has_checkpoints && (position.has_unread || released && length > 0);
        Self {
            path,
            position,
            length,
            open: None,
            backlog,
            released,
            draining: false,
            abandoned: false,
            last_record: Instant::now(),
            idle_at: None,
        }
    }

    pub fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// Returns the file that this path is still responsible for.
    pub fn claim(&self) -> Option<Inode> {
        self.position.inode.filter(|_| !self.released)
    }

    /// Closes the file. The next step opens it again at `position`.
    pub fn close(&mut self) {
        (self.open, self.draining) = (None, false);
    }

    /// Returns `true` if the file is closed and the path has not changed since it was last idle.
    pub fn is_dormant(&self) -> bool {
        self.open.is_none()
            && self.idle_at.is_some_and(|idle_at| idle_at == self.stamp())
            && !self.backlog.has_other_than([self.claim(), None])
    }

    fn stamp(&self) -> Stamp {
        fs::metadata(&self.path).ok().map(|it| (inode(&it), it.len(), it.modified().ok()))
    }

    /// Reads at most one chunk. `is_claimed` tells whether another path is responsible for a file.
    pub fn step(&mut self, shared: &mut Shared, is_claimed: &dyn Fn(Inode) -> bool) -> Result<Outcome, String> {
        self.idle_at = None;
        let outcome = match self.open {
            Some(_) => self.read(shared),
            None if self.released => self.open_next(shared, is_claimed),
            None => self.reopen(shared),
        };
        outcome.map_err(|error| {
            self.close();
            match error.downcast::<ReadError>() {
                Ok(error) => error.to_string(),
                Err(error) => format!("cannot read {}: {error}", self.path),
            }
        })
    }

    fn begin(&mut self, file: Arc<File>, mut position: Position, shared: &Shared) -> Outcome {
        // A last record without a line ending may have been half written, so it is read again if the file can grow.
        let may_grow = || shared.follow || !file.metadata().is_ok_and(|it| it.len() == position.size);
        if let Some(start) = position.unterminated.filter(|_| may_grow()) {
            (position.cursor, position.unterminated) = (start, None);
        }
        if let Some(inode) = position.inode {
            self.backlog.remove(inode);
        }
        let reader = Reader::resume(file.clone(), &self.path, &shared.decoder, position.cursor);
        (self.open, self.position, self.released) = (Some((file, reader)), position, false);
        self.last_record = Instant::now();
        Outcome::Moved
    }

    /// Opens the file of the saved position, which may have been renamed.
    fn reopen(&mut self, shared: &Shared) -> io::Result<Outcome> {
        if let Some(found) = self.position.inode.and_then(|inode| locate(Path::new(&self.path), inode)) {
            let file = File::open(&found)?;
            if self.position.verify(&file, &file.metadata()?)? {
                return Ok(self.begin(Arc::new(file), self.position, shared));
            }
        }
        if shared.has_checkpoints && Path::new(&self.path).is_file() {
            let file = File::open(&self.path)?;
            let mut position = self.position.in_copy(&file.metadata()?);
            if position.verify(&file, &file.metadata()?)? {
                return Ok(self.begin(Arc::new(file), position, shared));
            }
        }
        self.abandon(shared)
    }

    /// Gives up the file of the position. If it had unread data, `on_loss` decides whether that is an error.
    fn abandon(&mut self, shared: &Shared) -> io::Result<Outcome> {
        let cause = format!("{} was truncated, replaced or deleted", self.path);
        if self.position.has_unread {
            let cause = format!("{cause} before it was read to its end");
            shared.on_loss.apply_to_file(&cause, &shared.logger).map_err(io::Error::other)?;
        } else {
            shared.logger.warn(&format!("{cause}; reading it from the start"));
        }
        (self.position, self.released, self.abandoned) = (Position::default(), true, true);
        Ok(Outcome::Abandoned)
    }

    /// Opens the oldest unread file that was seen at the path.
    fn open_next(&mut self, shared: &Shared, is_claimed: &dyn Fn(Inode) -> bool) -> io::Result<Outcome> {
        while let Some(Waiting { inode, file }) = self.backlog.first() {
            if !is_claimed(inode) {
                if let Some(file) = file {
                    return self.enter(file, shared);
                }
                if let Some(found) = locate(Path::new(&self.path), inode) {
                    return self.enter(Arc::new(File::open(found)?), shared);
                }
                shared.logger.warn(&format!("a rotated file of {} was removed before it could be read", self.path));
            }
            self.backlog.remove(inode);
            self.position.has_unread = false;
        }
        self.open_path(shared, is_claimed)
    }

    /// Opens the file that is now at the path.
    fn open_path(&mut self, shared: &Shared, is_claimed: &dyn Fn(Inode) -> bool) -> io::Result<Outcome> {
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
    fn enter(&mut self, mut file: Arc<File>, shared: &Shared) -> io::Result<Outcome> {
        let metadata = file.metadata()?;
        file.rewind()?;
        let mut position = Position::start(&metadata);
        position.verify(&file, &metadata)?;
        let known = shared.drained.iter().rev().find(|end| end.inode == position.inode).copied();
        if let Some(mut end) = known
            && end.verify(&file, &metadata)?
        {
            position = end;
        }
        Ok(self.begin(file, position, shared))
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
        let growing = shared.follow && !self.draining;
        let is_at_end = self.position.unterminated.is_some();
        let step = if is_at_end { Step::End } else { reader.next(growing).map_err(io::Error::other)? };
        self.position.size = self.position.size.max(file.stream_position()?);
        // The bytes may come from after a truncation that happened during the read.
        let metadata = file.metadata()?;
        if !self.position.verify(&file, &metadata)? {
            return self.restart(file, &metadata, shared);
        }
        // The reader and the decompressor have buffers, so the file's length does not tell whether records remain.
        self.position.has_unread = shared.has_checkpoints && matches!(step, Step::Chunk(_));
        if let Step::Chunk(chunk) = step {
            (self.position.cursor, self.last_record) = (chunk.end(), Instant::now());
            self.position.unterminated = chunk.unterminated().filter(|_| !shared.follow);
            return Ok(Outcome::Chunk(chunk));
        }
        let is_current = stamp.is_some_and(|(inode, ..)| Some(inode) == self.position.inode);
        if growing {
            // The watcher may have queued this file after it was opened here.
            self.position.inode.into_iter().for_each(|inode| self.backlog.remove(inode));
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
        shared.drained.push_back(self.position);
        if shared.drained.len() > MAX_DRAINED {
            shared.drained.pop_front();
        }
        Ok(Outcome::Moved)
    }

    fn restart(&mut self, mut file: Arc<File>, metadata: &Metadata, shared: &Shared) -> io::Result<Outcome> {
        shared.logger.warn(&format!("{} was truncated; reading it from the start", self.path));
        file.rewind()?;
        Ok(self.begin(file, Position::start(metadata), shared))
    }
}
