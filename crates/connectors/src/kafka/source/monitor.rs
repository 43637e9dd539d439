//! The blocking requests of a source task: finding partitions, measuring lag and committing offsets.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::KafkaResult;
use rdkafka::{Offset, TopicPartitionList};
use squall::Clock;

use super::Start;
use super::position::Position;
use super::task::{Found, Shared, Topic};
use crate::kafka::link::{Link, kind_of, offsets};
use crate::outage::{Fault, SLOW};

const INTERVAL: Duration = Duration::from_secs(1);

/// The settings of the [probe](Monitor::probe). They replace the user's.
pub(super) const PROBE_SETTINGS: &[(&str, &str)] = &[("isolation.level", "read_uncommitted"), ("debug", "topic")];

/// Offsets by partition number.
pub(super) type Offsets = BTreeMap<i32, i64>;

/// Looks up the beginning, the end or a time in milliseconds. A partition without a message from that time on is left out.
pub(super) fn find_offsets(
    client: &BaseConsumer<Link>,
    topic: &str,
    numbers: impl IntoIterator<Item = i32>,
    which: Offset,
) -> Result<Offsets, Fault> {
    let mut list = TopicPartitionList::new();
    let added = numbers.into_iter().try_for_each(|number| list.add_partition_offset(topic, number, which));

    let found = added.and_then(|()| offsets(&client.offsets_for_times(list, SLOW)?));
    found.map_err(|error| client.context().fault(topic, error.rdkafka_error_code()))
}

/// A task's consumer, with the requests that its threads share.
#[derive(Clone, Copy)]
pub(super) struct Monitor<'a> {
    pub consumer: &'a BaseConsumer<Link>,
    /// A client that fetches nothing. It sees the topic's ID and leader epochs, and the offsets beyond an open transaction.
    pub probe: &'a BaseConsumer<Link>,
    pub shared: &'a Shared,
}

impl Monitor<'_> {
    pub(super) fn topic(&self) -> &str {
        &self.shared.options.client.topic
    }

    fn link(&self) -> &Link {
        self.consumer.context()
    }

    /// Finds partitions and measures their ends until the task stops. This also detects a broker that hangs.
    pub(super) fn watch(self) {
        loop {
            self.shared.report(self.find_partitions().and_then(|()| self.measure_ends()));
            if !self.shared.sleep(INTERVAL) {
                return;
            }
        }
    }

    /// Handles the probe's events, which would otherwise pile up.
    fn drain_probe(&self) {
        self.probe.context().drain(self.probe);
    }

    /// Updates the topic's ID, leader epochs and number of partitions, and returns that number.
    pub(super) fn identify(&self) -> Result<usize, Fault> {
        // The lock keeps another thread from handling the log line with the ID after this one has read it.
        let _identifying = self.shared.identifying.lock();
        let link = self.probe.context();
        self.drain_probe();
        let counted = link.count_partitions(self.probe.client(), self.topic());
        self.drain_probe();
        let found = Topic { id: link.topic_id(), partitions: counted?, epochs: link.leader_epochs() };
        if std::mem::replace(&mut *self.shared.topic.lock(), found.clone()) != found {
            self.shared.changed.store(true, Ordering::Release);
        }
        Ok(found.partitions)
    }

    fn find_partitions(&self) -> Result<(), Fault> {
        let options = &self.shared.options;
        // The consumer's own request comes first, since only its errors arrive while the request is waiting.
        self.link().count_partitions(self.consumer.client(), self.topic()).inspect_err(|_| self.drain_probe())?;
        let count = self.identify()?;
        let known = self.shared.found.lock().len();
        if count <= known || (options.bounded && known > 0) {
            return Ok(());
        }
        let new = known as i32..count as i32;
        let committed = match options.group {
            Some(ref group) => self.committed(group, new.clone())?,
            None => Offsets::new(),
        };
        let lows = self.query(new.clone(), Offset::Beginning)?;
        let ends = self.query(new.clone(), Offset::End)?;

        // If the group has offsets, a partition without one was added since.
        let skips_old =
            (options.start == Start::Latest || options.start_at.is_some()) && known == 0 && committed.is_empty();
        let firsts = match crate::start::time(options.start_at, Clock::system().now()).filter(|_| skips_old) {
            Some(time) => find_offsets(self.consumer, self.topic(), new, Offset::Offset(time.millis()))?,
            None => Offsets::new(),
        };

        self.shared.found.lock().extend(lows.into_iter().zip(ends.into_values()).map(|((number, low), end)| {
            let beginning = committed.get(&number).copied().unwrap_or(low);
            let start = if skips_old { firsts.get(&number).map_or(end, |first| end.min(*first)) } else { beginning };
            Found { start, beginning, end, is_from_group: committed.get(&number).is_some_and(|offset| *offset > 0) }
        }));
        Ok(())
    }

    fn measure_ends(&self) -> Result<(), Fault> {
        let numbers: Vec<i32> = self.shared.assigned.lock().keys().copied().collect();
        // A recreated topic can have fewer partitions.
        let count = self.shared.topic.lock().partitions;
        let existing = || numbers.iter().copied().filter(|number| (*number as usize) < count);
        let (ends, highs) = (self.query(existing(), Offset::End)?, self.high_watermarks(existing())?);
        let mut assigned = self.shared.assigned.lock();
        for number in &numbers {
            let Some(partition) = assigned.get_mut(number) else { continue };
            partition.end = ends.get(number).copied().unwrap_or_default();
            partition.high = Some(highs.get(number).copied().unwrap_or_default());
        }
        self.shared.report_lag(&assigned);
        Ok(())
    }

    /// Returns the first offset of each of the partitions, or the end of what the consumer may read.
    pub(super) fn query(&self, numbers: impl IntoIterator<Item = i32>, which: Offset) -> Result<Offsets, Fault> {
        self.query_with(self.consumer, numbers, which)
    }

    /// Returns the end of each of the partitions, including its open transactions.
    pub(super) fn high_watermarks(&self, numbers: impl IntoIterator<Item = i32>) -> Result<Offsets, Fault> {
        self.query_with(self.probe, numbers, Offset::End)
    }

    /// Returns the range of offsets that a partition holds, including its open transactions.
    pub(super) fn extent(&self, number: i32) -> Result<Range<i64>, Fault> {
        let only = |offsets: Offsets| offsets.get(&number).copied().unwrap_or_default();
        Ok(only(self.query([number], Offset::Beginning)?)..only(self.high_watermarks([number])?))
    }

    /// Returns the offset of a partition's first message that is newer than all that were read, if it has one. After a
    /// truncation, that estimates where the logs diverge.
    pub(super) fn first_unread(&self, number: i32, position: &Position) -> Result<Option<i64>, Fault> {
        let Some(read) = position.horizon() else { return Ok(None) };
        let found =
            find_offsets(self.probe, self.topic(), [number], Offset::Offset(read.newest.saturating_add(1).max(0)))?;
        Ok(found.get(&number).copied().filter(|offset| *offset >= read.first))
    }

    fn query_with(
        &self,
        client: &BaseConsumer<Link>,
        numbers: impl IntoIterator<Item = i32>,
        which: Offset,
    ) -> Result<Offsets, Fault> {
        let query = || {
            let list = self.list(numbers.into_iter().map(|number| (number, which)))?;
            let count = list.count();
            let answer = if count == 0 { list } else { client.offsets_for_times(list, SLOW)? };
            offsets(&answer).map(|offsets| (offsets.len() == count).then_some(offsets))
        };
        match query() {
            Ok(offsets) => offsets.ok_or_else(|| self.link().unreachable()),
            Err(error) => Err(self.link().fault(self.topic(), error.rdkafka_error_code())),
        }
    }

    fn committed(&self, group: &str, numbers: impl Iterator<Item = i32>) -> Result<Offsets, Fault> {
        let list = self.list(numbers.map(|number| (number, Offset::Invalid)));
        let committed = list.and_then(|list| offsets(&self.consumer.committed_offsets(list, SLOW)?));
        committed.map_err(|error| {
            let message = format!("cannot read the offsets of the group `{group}`: {error}");
            Fault::new(kind_of(error.rdkafka_error_code()), message)
        })
    }

    pub(super) fn list(&self, offsets: impl IntoIterator<Item = (i32, Offset)>) -> KafkaResult<TopicPartitionList> {
        let mut list = TopicPartitionList::new();
        for (number, offset) in offsets {
            list.add_partition_offset(self.topic(), number, offset)?;
        }
        Ok(list)
    }

    /// Commits the acked offsets until the task stops, and then once more.
    ///
    /// Unchanged offsets are committed too, because Kafka expires those of a group without members.
    pub(super) fn commit(self, group: &str) {
        let mut running = true;
        while running {
            running = self.shared.sleep(INTERVAL);
            let acked: Vec<_> =
                self.shared.assigned.lock().iter().map(|(number, it)| (*number, Offset::Offset(it.acked))).collect();
            if acked.is_empty() || !self.shared.connected.load(Ordering::Relaxed) {
                continue;
            }
            match self.list(acked).and_then(|list| self.consumer.commit(&list, CommitMode::Sync)) {
                Ok(()) => self.shared.commit_health.clear(),
                Err(error) => {
                    let advice = "check that no other consumer uses the group";
                    let message = format!("cannot commit offsets to the group `{group}`: {error}; {advice}");
                    self.shared.commit_health.problem_of(kind_of(error.rdkafka_error_code()), &message);
                }
            }
        }
    }
}
