//! The source for a pattern of topics. It runs the source of one topic for each that matches.
//!
//! The partitions of a deleted topic keep their positions. If a topic with that name appears again, its ID tells whether
//! to continue or to start over. A topic that an edit of the pattern has excluded keeps its positions too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use squall::{
    Discovery, Next, RecordBatch, Result, Source, SourceCollector, Split, SplitHandle, SpoutContext, Timestamp,
};
use squall_component::source::ReplayedSplit;
use xxhash_rust::xxh3::xxh3_64;

use super::KafkaSourceOptions;
use super::listing::{Listing, Pattern};
use super::position::{Position, partition_of, topic_of};
use super::replay;
use super::reporting::Reporting;
use super::task::KafkaSource;

/// The longest time between two polls, in which deleted topics are noticed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Creates the source of the topic with a name.
pub(super) type Factory = Arc<dyn Fn(&str) -> Result<KafkaSource> + Send + Sync>;

/// A partition of this task that no topic's source reads.
struct Waiting {
    id: String,
    position: Position,
    is_paused: bool,
    /// Whether the runtime has been told that the partition is gone.
    is_reported: bool,
}

pub(super) struct TopicsSource {
    options: Arc<KafkaSourceOptions>,
    pattern: Pattern,
    fields: Vec<String>,
    /// The number of values in a row.
    width: usize,
    factory: Factory,
    sources: BTreeMap<String, KafkaSource>,
    /// The topic of each partition that this task has.
    topics: BTreeMap<SplitHandle, String>,
    waiting: BTreeMap<SplitHandle, Waiting>,
    /// Set in a replay, which lists no topics, to the partitions of those that are deleted or excluded.
    skipped_by_replay: Option<Vec<Split<Position>>>,
    /// Whether the partitions that existed at the start have been listed.
    has_discovered: bool,
    /// Counts the polls, so that each topic is the first in turn.
    polls: usize,
    listing: Option<Listing>,
    reporting: Option<Reporting>,
}

/// Spreads the partitions of a topic evenly, from a task that depends on its name.
fn ordinal(id: &str) -> Option<u32> {
    let first = xxh3_64(topic_of(id).as_bytes()) as u32 >> 1;
    Some(first + u32::try_from(partition_of(id).ok()?).ok()?)
}

impl TopicsSource {
    pub(super) fn new(
        options: Arc<KafkaSourceOptions>,
        pattern: Pattern,
        fields: Vec<String>,
        width: usize,
        factory: Factory,
    ) -> Self {
        Self {
            options,
            pattern,
            fields,
            width,
            factory,
            sources: BTreeMap::new(),
            topics: BTreeMap::new(),
            waiting: BTreeMap::new(),
            skipped_by_replay: None,
            has_discovered: false,
            polls: 0,
            listing: None,
            reporting: None,
        }
    }

    fn is_bounded(&self) -> bool {
        self.options.bounded || self.skipped_by_replay.is_some()
    }

    fn source_of(&mut self, split: SplitHandle) -> Option<&mut KafkaSource> {
        self.sources.get_mut(self.topics.get(&split)?)
    }

    fn start_new_topics(&mut self, listed: BTreeSet<String>) -> Result {
        let reporting = self.reporting.as_ref().ok_or("the Kafka source is not open")?;

        for topic in listed {
            if !self.sources.contains_key(&topic) {
                let mut source = (self.factory)(&topic)?;
                source.start(reporting)?;
                self.sources.insert(topic, source);
            }
        }
        Ok(())
    }

    /// Stops the sources of deleted topics that pass `test`. A source's own request must have failed too, because one
    /// broker's list can be outdated.
    fn stop_deleted_topics(&mut self, test: impl Fn(&KafkaSource) -> bool) {
        let Some(listing) = &self.listing else { return };
        let is_deleted =
            |topic: &String, source: &mut KafkaSource| !source.is_connected() && listing.lacks(topic) && test(source);

        for (topic, source) in self.sources.extract_if(.., is_deleted) {
            if let Some(reporting) = &self.reporting {
                reporting.logger.info(&format!("the topic `{topic}` has been deleted, and is no longer read"));
            }

            for (split, stopped) in source.abandon() {
                let id = format!("{topic}/{}", stopped.number);
                let waiting =
                    Waiting { id, position: stopped.position, is_paused: stopped.is_paused, is_reported: false };
                self.waiting.insert(split, waiting);
            }
        }
    }

    /// Hands a partition to the source of its topic. Returns `false` if that has not found it.
    fn hand_over(&mut self, split: SplitHandle, waiting: &Waiting) -> Result<bool> {
        let Some(source) = self.source_of(split).filter(|source| source.has_found(&waiting.id) == Some(true)) else {
            return Ok(false);
        };

        source.assign(split, &waiting.id, waiting.position.clone())?;
        source.pause(split, waiting.is_paused);
        Ok(true)
    }

    /// Resumes the partitions that exist again, and reports those that are gone.
    fn review_waiting(&mut self, out: &mut SourceCollector<'_, Position>) -> Result {
        for split in Vec::from_iter(self.waiting.keys().copied()) {
            let Some(mut waiting) = self.waiting.remove(&split) else { continue };

            let outcome = self.hand_over(split, &waiting);
            if matches!(outcome, Ok(true)) {
                out.behind(split);
                continue;
            }

            let is_being_found = self.source_of(split).is_some_and(|source| source.has_found(&waiting.id).is_none());
            if outcome.is_ok() && !is_being_found && !waiting.is_reported {
                self.report_gone(split, &mut waiting, out);
            }
            self.waiting.insert(split, waiting);
            outcome?;
        }
        Ok(())
    }

    fn report_gone(&self, split: SplitHandle, waiting: &mut Waiting, out: &mut SourceCollector<'_, Position>) {
        let Some(reporting) = &self.reporting else { return };
        waiting.is_reported = true;
        if !self.pattern.matches(topic_of(&waiting.id)) {
            return out.finished(split);
        }

        let cause = format!("the topic `{}` was deleted, and may have had unread messages", topic_of(&waiting.id));
        if !waiting.position.is_final && !reporting.losses.report(&cause, 0) {
            return;
        }

        waiting.position.is_final = true;
        out.batch(split, waiting.position.clone(), RecordBatch::new(self.width));
        if self.is_bounded() { out.finished(split) } else { out.gone(split) }
    }
}

impl Source for TopicsSource {
    type Position = Position;

    fn fields(&self) -> Vec<String> {
        self.fields.clone()
    }

    fn open(&mut self, context: &mut SpoutContext<'_>) -> Result {
        let reporting = Reporting::new(self.options.on_loss, context);

        for source in self.sources.values_mut() {
            source.check_start(context)?;
            source.start(&reporting)?;
        }
        if self.skipped_by_replay.is_none() {
            self.listing = Some(Listing::start(self.options.clone(), self.pattern.clone(), &reporting)?);
        }

        self.reporting = Some(reporting);
        Ok(())
    }

    fn discover(&mut self) -> Result<Discovery<Position>> {
        if let Some(listing) = &self.listing {
            let Some(listed) = listing.topics() else { return Ok(Discovery::pending()) };
            self.start_new_topics(listed)?;
        }
        // A task without partitions is not polled.
        self.stop_deleted_topics(KafkaSource::has_no_partitions);

        let mut splits = self.skipped_by_replay.clone().unwrap_or_default();
        for source in self.sources.values_mut() {
            let found = source.discover()?;
            // A partition that is missing from the first list would count as added later, and ignore `start`.
            if found.pending && !self.has_discovered {
                return Ok(Discovery::pending());
            }

            splits.extend(found.splits);
        }

        for split in &mut splits {
            split.ordinal = ordinal(&split.id);
        }

        self.has_discovered = true;
        Ok(if self.is_bounded() { Discovery::complete(splits) } else { Discovery::open(splits) })
    }

    fn assign(&mut self, split: SplitHandle, id: &str, from: Position) -> Result {
        self.topics.insert(split, topic_of(id).to_owned());

        let waiting = Waiting { id: id.to_owned(), position: from, is_paused: false, is_reported: false };
        if !self.hand_over(split, &waiting)? {
            self.waiting.insert(split, waiting);
        }
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceCollector<'_, Position>) -> Result<Next> {
        self.polls += 1;
        let first = self.polls % self.sources.len().max(1);
        for source in self.sources.values_mut().skip(first) {
            source.poll(out)?;
        }
        for source in self.sources.values_mut().take(first) {
            source.poll(out)?;
        }
        if !out.has_capacity() {
            return Ok(Next::More);
        }

        // Every source has handed over all that it had decoded.
        self.stop_deleted_topics(|_| true);
        self.review_waiting(out)?;
        Ok(Next::WaitFor(POLL_INTERVAL))
    }

    fn pause(&mut self, split: SplitHandle, paused: bool) {
        if let Some(waiting) = self.waiting.get_mut(&split) {
            waiting.is_paused = paused;
        } else if let Some(source) = self.source_of(split) {
            source.pause(split, paused);
        }
    }

    fn commit(&mut self, split: SplitHandle, upto: &Position) {
        if let Some(source) = self.source_of(split) {
            source.commit(split, upto);
        }
    }

    fn position_in_batch(&self, split: SplitHandle, end: &Position, records: usize) -> Option<Position> {
        self.sources.get(self.topics.get(&split)?)?.position_in_batch(split, end, records)
    }

    fn needs_unlisted(&self, _: &str, _: &Position) -> bool {
        true
    }

    fn unlisted_ordinal(&self, id: &str) -> Option<u32> {
        ordinal(id)
    }

    fn extends_history(&self, id: &str, before: Option<&Position>, after: &Position) -> bool {
        match self.sources.get(topic_of(id)) {
            Some(source) => source.extends_history(id, before, after),
            None => before.is_some(),
        }
    }

    fn prepare_replay(&mut self, splits: &mut [ReplayedSplit<Position>], since: Option<Timestamp>) -> Result {
        let group = |split: &ReplayedSplit<Position>| (split.end.is_final, topic_of(&split.id).to_owned());
        splits.sort_by_key(group);

        let mut skipped = Vec::new();
        for splits in splits.chunk_by_mut(|a, b| group(a) == group(b)) {
            let (is_deleted, topic) = group(&splits[0]);
            let is_excluded = !self.pattern.matches(&topic);

            if is_deleted || is_excluded {
                for split in splits {
                    if !is_excluded {
                        replay::check_deleted(split, since)?;
                    }
                    replay::skip(split);
                    skipped.push(Split::new(&split.id, split.end.clone()));
                }
            } else {
                let mut source = (self.factory)(&topic)?;
                source.prepare_replay(splits, since)?;
                self.sources.insert(topic, source);
            }
        }

        self.skipped_by_replay = Some(skipped);
        Ok(())
    }

    fn close(&mut self) {
        self.listing = None;

        // Each source waits for its last commit, so all must have been asked first.
        self.sources.values_mut().for_each(KafkaSource::request_stop);
        self.sources.values_mut().for_each(KafkaSource::close);
    }
}
