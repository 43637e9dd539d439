//! Lets a source read more files than it can save positions for.
//!
//! Each file is a split of its own until those positions would outgrow their storage. All further files share a fixed
//! number of [lanes](super::lane), chosen by the hash of the ID.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use squall::{
    Discovery, Logger, Next, RecordBatch, Source, SourceCollector, SourceEvent, Split, SplitHandle, SpoutContext,
    Timestamp,
};
use squall_component::source::ReplayedSplit;

use super::lag::Lag;
use super::lane::{self, Lane, LanePosition, Listed};
use super::losses::{FileLosses, Loss, LossOption};

/// Saved positions depend on this number.
const LANES: u64 = 64;
/// The start of a lane's split ID. No normalized path starts with it.
const LANE_PREFIX: &str = "//lane/";
/// The part of the 1 MiB of positions that files with their own splits may take.
const OWN_BYTES: usize = 700 << 10;

/// The latest listing of a source in the order of the IDs, or `None` before the first.
#[derive(Clone, Default)]
pub(crate) struct Listing(Arc<Mutex<Option<Arc<[Listed]>>>>);

impl Listing {
    pub(crate) fn get(&self) -> Option<Arc<[Listed]>> {
        self.0.lock().clone()
    }

    /// Replaces the listing, and adds the growth since the last one to `lag`.
    pub(crate) fn set(&self, files: Arc<[Listed]>, lag: &Lag) {
        if let Some(before) = self.get() {
            let size_before = |id| before.binary_search_by(|it| it.id.cmp(id)).map_or(0, |index| before[index].size);
            lag.grow(files.iter().map(|file| file.size.saturating_sub(size_before(&file.id))).sum());
        }
        *self.0.lock() = Some(files);
    }
}

/// A source whose splits are files. A handle can be assigned again once its split has finished.
pub(crate) trait FileSet: Source {
    /// The most bytes that a saved position takes besides its ID.
    const POSITION_BYTES: usize;

    fn listing(&self) -> &Listing;

    /// Returns the lag of an open source.
    fn lag(&self) -> Option<&Lag>;

    /// Returns the part of an ID that all versions of a file share. One task reads all of them.
    fn name(id: &str) -> &str {
        id
    }

    /// Receives a saved position, before the first split is assigned.
    fn recall(&mut self, _id: &str, _position: &Self::Position) {}

    /// Returns the position of a file that has not been read. `has_content` tells that losing it would lose records.
    fn start(&self, has_content: bool) -> Self::Position;

    /// Returns `true` if a file with this ID would be listed if it existed.
    fn selects(&self, id: &str) -> bool;

    /// Makes the source read its files only once. Returns the first of `files` that no longer has the content before its
    /// position. It may block.
    fn find_changed<'a>(&mut self, files: &[(&'a str, &Self::Position)]) -> squall::Result<Option<&'a str>>;

    /// Asks to finish a split that is caught up, and that would otherwise keep watching its file.
    fn release(&mut self, split: SplitHandle);
}

/// The position of a split. That of a file is stored as it is without a pool.
#[derive(Clone, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Place<P> {
    Lane(LanePosition<P>),
    Own(P),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// No file is open.
    Free,
    Reading,
    /// The current file is read to its end and is being watched.
    CaughtUp,
    Releasing,
    /// The lane has nothing to read, and the runtime knows it.
    Idle,
}

/// A lane of this task.
struct Assigned<P> {
    number: u64,
    lane: Lane<P>,
    state: State,
    is_paused: bool,
}

/// The options of a pool.
#[derive(Clone, Copy)]
pub(crate) struct PoolSettings {
    pub follow: bool,
    pub has_event_time: bool,
    pub on_loss: LossOption,
}

pub(crate) struct Pool<S: FileSet> {
    source: S,
    settings: PoolSettings,
    width: usize,
    losses: Option<FileLosses>,
    /// Whether lanes may be used. That needs the saved positions.
    may_share: bool,
    is_sharing: bool,
    has_checkpoints: bool,
    logger: Option<Logger>,
    /// The files that have a position of their own, whether or not they are listed.
    own: HashSet<String>,
    /// The files that have been saved or listed as splits, and the size of their positions.
    counted: (HashSet<u64>, usize),
    /// Files that were deleted with unread records while the source was stopped, or that may have been.
    unfinished: Vec<String>,
    /// The listing that `splits` comes from, and the IDs of the files in it that have their own splits.
    splits: Option<(Arc<[Listed]>, Vec<String>)>,
    lanes: BTreeMap<SplitHandle, Assigned<S::Position>>,
    /// The listing that all lanes have received.
    distributed: Option<Arc<[Listed]>>,
}

impl<S: FileSet> Pool<S> {
    pub(crate) fn new(source: S, settings: PoolSettings) -> Self {
        let (own, counted, unfinished, lanes) = Default::default();
        let (width, may_share, is_sharing) = (source.fields().len(), false, false);
        let (losses, splits, distributed) = (None, None, None);
        Self {
            source,
            settings,
            width,
            losses,
            may_share,
            is_sharing,
            has_checkpoints: false,
            logger: None,
            own,
            counted,
            unfinished,
            splits,
            lanes,
            distributed,
        }
    }

    fn lane_of(id: &str) -> u32 {
        (lane::hash(S::name(id)) % LANES) as u32
    }

    /// Gives new files their own splits if all of them fit. Returns the IDs of the files that have one.
    fn admit(&mut self, files: &[Listed]) -> Vec<String> {
        if !self.is_sharing {
            let new: Vec<_> = files.iter().filter(|file| !self.counted.0.contains(&file.hash())).collect();
            self.counted.1 += new.iter().map(|file| lane::saved_len(&file.id) + S::POSITION_BYTES).sum::<usize>();
            self.is_sharing = self.may_share && self.counted.1 > OWN_BYTES && !new.is_empty();
            let risks_late_rows = self.is_sharing && self.settings.has_event_time && !self.settings.follow;
            if let Some(logger) = self.logger.as_ref().filter(|_| risks_late_rows) {
                logger.warn(
                    "there are too many files to save a position for each, so new files are read in order of arrival; \
                     rows are late unless `max_delay` covers the disorder between files; enable checkpoints to avoid \
                     this",
                );
            }
            for file in new.into_iter().filter(|_| !self.is_sharing) {
                self.counted.0.insert(file.hash());
                self.own.insert(file.id.clone());
            }
        }
        let is_listed = |id: &String| files.binary_search_by(|file| file.id.cmp(id)).is_ok();
        // Missing files come first, so that a loss is reported before other files are read.
        let missing = self.unfinished.iter().filter(|id| !is_listed(id));
        missing.chain(files.iter().map(|file| &file.id).filter(|id| self.own.contains(*id))).cloned().collect()
    }

    /// Hands a new listing to the lanes.
    fn distribute(&mut self) -> squall::Result {
        // Lanes get the listing that has decided which files have their own splits.
        let Some((files, _)) = self.splits.as_ref().filter(|_| !self.lanes.is_empty()) else { return Ok(()) };
        if self.distributed.as_ref().is_some_and(|distributed| Arc::ptr_eq(distributed, files)) {
            return Ok(());
        }
        let mut shares = vec![Vec::new(); LANES as usize];
        files
            .iter()
            .filter(|file| !self.own.contains(&file.id))
            .for_each(|file| shares[Self::lane_of(&file.id) as usize].push(file));
        let overlooked = |it: &Assigned<S::Position>| it.lane.overlooked(&shares[it.number as usize]);
        let overlooked: usize = self.lanes.values().filter(|_| self.distributed.is_none()).map(overlooked).sum();
        if let Some(losses) = self.losses.as_ref().filter(|_| overlooked > 0) {
            let cause = format!(
                "{overlooked} files appeared while the source was stopped, but with a time older than that of files it has read"
            );
            losses.apply(Loss::Overtaken, &cause, "write them again").map_err(std::io::Error::other)?;
        }
        for (handle, Assigned { number, lane, state, .. }) in &mut self.lanes {
            let share = &shares[*number as usize];
            if let Some((id, position)) = lane.current().filter(|_| self.distributed.is_none())
                && (share.iter().any(|file| file.id == id) || self.source.needs_unlisted(id, position))
            {
                self.source.assign(*handle, id, position.clone())?;
                *state = State::Reading;
            }
            lane.update(share, matches!(state, State::Reading | State::CaughtUp | State::Releasing));
        }
        self.distributed = Some(files.clone());
        Ok(())
    }

    /// Passes on a report of the wrapped source.
    fn forward(
        &mut self,
        split: SplitHandle,
        event: SourceEvent<S::Position>,
        out: &mut SourceCollector<'_, Place<S::Position>>,
    ) {
        match (self.lanes.get_mut(&split), event) {
            (None, SourceEvent::Batch(position, batch)) => out.batch(split, Place::Own(position), batch),
            (Some(Assigned { lane, state, .. }), SourceEvent::Batch(position, batch)) => {
                if *state == State::CaughtUp && batch.records() > 0 {
                    *state = State::Reading;
                }
                lane.advance(position);
                out.batch(split, Place::Lane(lane.position.clone()), batch);
            }
            (None, SourceEvent::CaughtUp) => out.caught_up(split),
            (Some(Assigned { lane, state, .. }), SourceEvent::CaughtUp) if *state != State::Releasing => {
                *state = State::CaughtUp;
                if !lane.has_queued() {
                    out.caught_up(split);
                }
            }
            (None, SourceEvent::Finished) => out.finished(split),
            (Some(assigned), SourceEvent::Finished) => assigned.state = State::Free,
            (_, SourceEvent::Behind) => out.behind(split),
            (_, SourceEvent::Restarted) => out.restarted(split),
            _ => {}
        }
    }

    /// Moves each lane that has finished a file to its next one. Returns `true` if any has moved.
    fn advance_lanes(&mut self, out: &mut SourceCollector<'_, Place<S::Position>>) -> squall::Result<bool> {
        let mut has_moved = false;
        for (&split, Assigned { lane, state, is_paused, .. }) in &mut self.lanes {
            match *state {
                State::CaughtUp if lane.has_queued() => {
                    *state = State::Releasing;
                    out.behind(split);
                    self.source.release(split);
                }
                State::Free | State::Idle if *is_paused && lane.has_queued() => {}
                State::Free | State::Idle if lane.start_next(self.source.start(true)) => {
                    (*state, has_moved) = (State::Reading, true);
                    out.behind(split);
                    out.restarted(split);
                    // A checkpoint inside the file's first batch saves this position.
                    out.batch(split, Place::Lane(lane.position.clone()), RecordBatch::new(self.width));
                    if let Some((id, position)) = lane.current() {
                        self.source.assign(split, id, position.clone())?;
                    }
                }
                State::Free => {
                    *state = State::Idle;
                    if self.settings.follow { out.caught_up(split) } else { out.finished(split) }
                }
                _ => {}
            }
            if !self.settings.follow {
                out.progress(split, lane.started_bytes, lane.started_bytes + lane.queued_bytes);
            }
        }
        self.source.lag().inspect(|lag| lag.set_queued(self.lanes.values().map(|it| it.lane.queued_bytes).sum()));
        Ok(has_moved)
    }
}

impl<S: FileSet> Source for Pool<S> {
    type Position = Place<S::Position>;

    fn fields(&self) -> Vec<String> {
        self.source.fields()
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> squall::Result {
        self.losses = Some(FileLosses::new(self.settings.on_loss, context));
        (self.has_checkpoints, self.logger) = (context.has_checkpoints(), Some(context.logger()));
        self.source.open(context)
    }

    fn needs_saved_positions(&self) -> bool {
        true
    }

    fn saved_positions(&mut self, positions: Vec<(String, Self::Position)>, is_durable: bool) {
        // Only separate splits let a bounded read keep name order, and hold the watermark for every unread file. Only a
        // checkpoint has room for any number of them.
        self.may_share = self.settings.follow || is_durable && !(self.settings.has_event_time && self.has_checkpoints);
        for (id, place) in positions {
            let position = match place {
                Place::Own(position) => position,
                Place::Lane(lane) => {
                    self.is_sharing = true;
                    lane.files().for_each(|(id, position)| self.source.recall(id, position));
                    continue;
                }
            };
            self.source.recall(&id, &position);
            if self.source.needs_unlisted(&id, &position) {
                self.unfinished.push(id.clone());
            }

            // The position of a deleted file is kept for a while, and takes room too.
            if self.counted.0.insert(lane::hash(&id)) {
                self.counted.1 += lane::saved_len(&id) + S::POSITION_BYTES;
            }
            self.own.insert(id);
        }
    }

    fn discover(&mut self) -> squall::Result<Discovery<Self::Position>> {
        let Some(files) = self.source.listing().get() else { return Ok(Discovery::pending()) };
        if !self.splits.as_ref().is_some_and(|(known, _)| Arc::ptr_eq(known, &files)) {
            let ids = self.admit(&files);
            self.splits = Some((files, ids));
        }
        // One task must decide whether a file has its own split or is in a lane, so both have the same ordinal.
        let own = |id: &String| Split::new(id, Place::Own(self.source.start(false))).ordinal(Self::lane_of(id));
        let lane =
            |number| Split::new(format!("{LANE_PREFIX}{number}"), Place::Lane(LanePosition::default())).ordinal(number);
        let lanes = (0..LANES as u32).filter(|_| self.is_sharing).map(lane);
        let splits = self.splits.iter().flat_map(|(_, ids)| ids).map(own).chain(lanes).collect();
        Ok(if self.settings.follow { Discovery::open(splits) } else { Discovery::complete(splits) })
    }

    fn assign(&mut self, split: SplitHandle, id: &str, from: Self::Position) -> squall::Result {
        match from {
            Place::Own(position) => self.source.assign(split, id, position),
            Place::Lane(position) => {
                let number =
                    id.strip_prefix(LANE_PREFIX).and_then(|number| number.parse().ok()).filter(|it| *it < LANES);
                let number = number.ok_or_else(|| std::io::Error::other(format!("{id:?} is not a lane")))?;
                self.lanes.insert(
                    split,
                    Assigned { number, lane: Lane::new(position), state: State::Free, is_paused: false },
                );
                Ok(())
            }
        }
    }

    fn poll(&mut self, out: &mut SourceCollector<'_, Self::Position>) -> squall::Result<Next> {
        self.distribute()?;
        let (next, events) = out.poll_wrapped(&mut self.source);
        events.into_iter().for_each(|(split, event)| self.forward(split, event, out));
        let next = next?;
        Ok(if self.advance_lanes(out)? { Next::More } else { next })
    }

    fn pause(&mut self, split: SplitHandle, paused: bool) {
        self.lanes.entry(split).and_modify(|lane| lane.is_paused = paused);
        self.source.pause(split, paused);
    }

    fn needs_unlisted(&self, id: &str, position: &Self::Position) -> bool {
        // The discovery has the missing files among the saved positions.
        matches!(position, Place::Own(position) if !self.own.contains(id) && self.source.needs_unlisted(id, position))
    }

    fn extends_history(&self, id: &str, before: Option<&Self::Position>, after: &Self::Position) -> bool {
        match (before, after) {
            (None, Place::Own(after)) => self.source.extends_history(id, None, after),
            (Some(Place::Own(before)), Place::Own(after)) => self.source.extends_history(id, Some(before), after),
            // A lane does not remember all its files.
            _ => false,
        }
    }

    fn prepare_replay(&mut self, splits: &mut [ReplayedSplit<Self::Position>], _: Option<Timestamp>) -> squall::Result {
        const RESET: &str = "to compute the results from only the present files, use --reset on the source, with \
                             new or emptied targets";
        let refuse = |cause: String| Err(format!("{cause}; {RESET}").into());

        let mut files = Vec::new();
        for ReplayedSplit { id, start, end, records, .. } in splits.iter() {
            match (start, end) {
                (_, Place::Lane(_)) => return refuse("the source has read too many files to remember each".to_owned()),
                (None, _) => {
                    let name = S::name(id);
                    return refuse(format!(
                        "{name} was rotated or rewritten, or was read without checkpoints or before release 0.4"
                    ));
                }
                _ if *records > 0 && !self.source.selects(id) => {
                    return refuse(format!(
                        "{} is part of the history, but the source's pattern leaves it out",
                        S::name(id)
                    ));
                }
                (Some(_), Place::Own(end)) => files.extend((*records > 0).then_some((id.as_str(), end))),
            }
        }

        self.settings.follow = false;
        match self.source.find_changed(&files)? {
            Some(id) => refuse(format!("{} has been changed, moved or deleted since it was read", S::name(id))),
            None => Ok(()),
        }
    }

    fn close(&mut self) {
        self.source.close();
    }
}
