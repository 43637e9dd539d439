//! The blocking requests of a source task: finding partitions, measuring lag and committing offsets.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::KafkaResult;
use rdkafka::{Offset, TopicPartitionList};

use super::Start;
use super::task::{Found, Shared};
use crate::kafka::link::{Link, lock};
use crate::outage::{Fault, SLOW};

const INTERVAL: Duration = Duration::from_secs(1);

/// Offsets by partition number.
pub(super) type Offsets = BTreeMap<i32, i64>;

/// A task's consumer, with the requests that its threads share.
#[derive(Clone, Copy)]
pub(super) struct Monitor<'a> {
    pub consumer: &'a BaseConsumer<Link>,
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

    fn find_partitions(&self) -> Result<(), Fault> {
        let options = &self.shared.options;
        let count = self.link().count_partitions(self.consumer.client(), self.topic())?;
        let known = lock(&self.shared.found).len();
        if count <= known || (options.bounded && known > 0) {
            return Ok(());
        }
        let new = known as i32..count as i32;
        let committed = match options.group {
            Some(ref group) => self.committed(group, new.clone())?,
            None => Offsets::new(),
        };
        let (lows, ends) = (self.query(new.clone(), Offset::Beginning)?, self.query(new, Offset::End)?);
        // If the group has offsets, a partition without one was added since.
        let skips_old = options.start == Start::Latest && known == 0 && committed.is_empty();
        lock(&self.shared.found).extend(lows.into_iter().zip(ends.into_values()).map(|((number, low), end)| {
            let beginning = committed.get(&number).copied().unwrap_or(low);
            Found { start: if skips_old { end } else { beginning }, beginning, end }
        }));
        Ok(())
    }

    fn measure_ends(&self) -> Result<(), Fault> {
        let numbers: Vec<i32> = lock(&self.shared.assigned).keys().copied().collect();
        for (number, end) in self.query(numbers, Offset::End)? {
            lock(&self.shared.assigned).entry(number).and_modify(|partition| partition.end = end);
        }
        Ok(())
    }

    /// Returns the first or the end offset of each of the partitions.
    pub(super) fn query(&self, numbers: impl IntoIterator<Item = i32>, which: Offset) -> Result<Offsets, Fault> {
        let query = || {
            let list = self.list(numbers.into_iter().map(|number| (number, which)))?;
            let count = list.count();
            let answer = if count == 0 { list } else { self.consumer.offsets_for_times(list, SLOW)? };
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
        committed.map_err(|error| Fault::outage(format!("cannot read the offsets of the group `{group}`: {error}")))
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
                lock(&self.shared.assigned).iter().map(|(number, it)| (*number, Offset::Offset(it.acked))).collect();
            if acked.is_empty() || !self.shared.connected.load(Ordering::Relaxed) {
                continue;
            }
            match self.list(acked).and_then(|list| self.consumer.commit(&list, CommitMode::Sync)) {
                Ok(()) => self.shared.commit_health.clear(),
                Err(error) => self.shared.commit_health.problem(&format!(
                    "cannot commit offsets to the group `{group}`: {error}; check that no other consumer uses the group"
                )),
            }
        }
    }
}

/// Returns the offsets in an answer. A partition without one is left out.
pub(super) fn offsets(answer: &TopicPartitionList) -> KafkaResult<Offsets> {
    let mut offsets = Offsets::new();
    for partition in answer.elements() {
        partition.error()?;
        if let Offset::Offset(offset) = partition.offset() {
            offsets.insert(partition.partition(), offset);
        }
    }
    Ok(offsets)
}
