//! The leader's record of the files in the bucket.
//!
//! Every upload and deletion passes through the leader, so it answers listings from memory. It lists the bucket itself
//! only now and then, to find lost files and the late uploads of replaced processes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use squall_proto::v1;
use squall_types::cluster::{Epoch, Revision, TopologyName};
use squall_types::codes;
use tokio::time::Instant;

use super::keys::Object;
use crate::health::issues::amber;

/// A listing may lack an object that was written this long before it began. Some services list new objects late.
const LISTING_LAG: Duration = Duration::from_secs(30);
/// A problem is reported once it has lasted this long.
const REPORTED_AFTER: Duration = Duration::from_secs(10);
/// The loss of a running topology's file is reported for this long. Even an idle one uploads its state again sooner.
const REPAIRED_AFTER: Duration = Duration::from_secs(10 * 60);

struct Entry {
    bytes: u64,
    /// Whether it was confirmed or listed twice. Otherwise the previous leader may have been deleting it.
    is_certain: bool,
    /// The time at which this leader has confirmed the upload.
    confirmed_at: Option<Instant>,
}

/// The kind of topology that may need an object.
#[derive(Clone, Copy, Debug)]
pub(super) enum User {
    /// It uploads its state again if it misses a file.
    Running,
    /// It has only its checkpoint.
    Stopped,
}

/// The files in the bucket. Each term begins with an empty one.
#[derive(Default)]
pub(crate) struct Inventory {
    /// The revision that identifies the bucket.
    bucket: Option<Revision>,
    is_listed: bool,
    objects: BTreeMap<Object, Entry>,
    /// The objects that wait for their deletion. They are no longer in `objects`.
    discarded: BTreeSet<Object>,
    /// The objects that someone else has deleted or changed, with their right sizes and the times of their discovery.
    /// They are not in `objects`, so their topologies upload their state again.
    lost: BTreeMap<Object, (u64, Instant)>,
    /// The time since which maintenance has failed, and its latest error.
    problem: Option<(Instant, String)>,
}

/// Returns a value that precedes the objects of a lineage from `name` on.
fn start(topology: &TopologyName, lineage: u64, name: &str) -> Object {
    Object { topology: topology.clone(), lineage, name: name.to_owned(), epoch: Epoch::new(0) }
}

impl Inventory {
    /// Returns the inventory of a bucket. It starts empty if the last one was of another bucket.
    pub(crate) fn of(&mut self, bucket: Revision) -> &mut Self {
        if self.bucket != Some(bucket) {
            *self = Self { bucket: Some(bucket), ..Self::default() };
        }
        self
    }

    /// Returns `true` once a complete listing has been added.
    pub(crate) fn is_listed(&self) -> bool {
        self.is_listed
    }

    pub(super) fn is_empty(&self) -> bool {
        self.objects.is_empty()
    }

    pub(super) fn contains(&self, object: &Object) -> bool {
        self.objects.contains_key(object)
    }

    pub(super) fn confirm(&mut self, object: Object, bytes: u64, now: Instant) {
        self.discarded.remove(&object);
        self.lost.remove(&object);
        self.objects.insert(object, Entry { bytes, is_certain: true, confirmed_at: Some(now) });
    }

    /// Replaces the objects with those of a complete listing, and the ones that it may have missed.
    pub(super) fn replace(&mut self, listed: Vec<(Object, u64)>, began: Instant) {
        let mut listed = BTreeMap::from_iter(listed);
        listed.retain(|object, _| !self.discarded.contains(object));

        for (object, entry) in std::mem::take(&mut self.objects) {
            let found = listed.get(&object).copied();
            let is_recent = entry.confirmed_at.is_some_and(|at| at + LISTING_LAG >= began);
            if found == Some(entry.bytes) || (found.is_none() && is_recent) {
                self.objects.insert(object, Entry { is_certain: true, ..entry });
            } else if entry.is_certain {
                self.lost.insert(object, (entry.bytes, began));
            }
        }

        for (object, bytes) in listed {
            if self.lost.get(&object).is_none_or(|(expected, _)| *expected == bytes) {
                self.lost.remove(&object);
                self.objects.entry(object).or_insert(Entry { bytes, is_certain: false, confirmed_at: None });
            }
        }
        self.is_listed = true;
    }

    /// Forgets the losses that no longer matter. `user` returns the kind of topology that needs an object's lineage.
    pub(super) fn forget_losses(&mut self, now: Instant, user: impl Fn(&Object) -> Option<User>) {
        self.lost.retain(|object, (_, found_at)| match user(object) {
            Some(User::Running) => now < *found_at + REPAIRED_AFTER,
            Some(User::Stopped) => true,
            None => false,
        });
    }

    /// Describes the objects that someone else has deleted or changed, if there are any.
    pub(crate) fn loss(&self) -> Option<String> {
        let Object { topology, name, .. } = self.lost.keys().next()?;
        let count = self.lost.len();
        Some(format!("{count} checkpoint file(s) in the bucket were deleted or changed, such as {topology}/{name}"))
    }

    /// Iterates over a lineage's objects in the order of their names, from the name `from` on.
    pub(super) fn objects(&self, topology: &TopologyName, lineage: u64, from: &str) -> impl Iterator<Item = &Object> {
        let following = self.objects.range(start(topology, lineage, from)..).map(|(object, _)| object);
        following.take_while(move |object| object.topology == *topology && object.lineage == lineage)
    }

    /// Returns each topology and lineage that has objects.
    pub(super) fn lineages(&self) -> Vec<(TopologyName, u64)> {
        let mut lineages = Vec::new();
        let mut next = self.objects.keys().next();
        while let Some(Object { topology, lineage, .. }) = next {
            lineages.push((topology.clone(), *lineage));
            // No name has this character.
            next = self.objects.range(start(topology, *lineage, "~")..).next().map(|(object, _)| object);
        }
        lineages
    }

    /// Queues objects for deletion.
    pub(super) fn discard(&mut self, objects: Vec<Object>) {
        for object in objects {
            self.objects.remove(&object);
            self.discarded.insert(object);
        }
    }

    /// Returns the next objects to delete.
    pub(super) fn discarded(&self, limit: usize) -> Vec<Object> {
        self.discarded.iter().take(limit).cloned().collect()
    }

    pub(super) fn record_deleted(&mut self, object: &Object) {
        self.discarded.remove(object);
    }

    /// Sums up the files of each topology. `is_protected` selects the epochs whose files are never deleted.
    pub(crate) fn usage(&self, is_protected: impl Fn(Epoch) -> bool) -> Vec<v1::BucketUsage> {
        let mut usage: BTreeMap<_, v1::BucketUsage> = BTreeMap::new();
        for (object, entry) in &self.objects {
            let total = usage.entry(&object.topology).or_default();
            total.files += 1;
            total.bytes += entry.bytes;
            if is_protected(object.epoch) {
                total.protected_bytes += entry.bytes;
            }
        }
        usage.into_iter().map(|(topology, total)| v1::BucketUsage { topology: topology.to_string(), ..total }).collect()
    }

    /// Records the result of a round of maintenance that began at `began`.
    pub(super) fn record_problem(&mut self, cause: Option<String>, began: Instant) {
        let since = self.problem.as_ref().map_or(began, |(since, _)| *since);
        self.problem = cause.map(|cause| (since, cause));
    }

    /// Returns the latest error of maintenance, unless that has succeeded since.
    pub(crate) fn problem(&self) -> Option<&str> {
        self.problem.as_ref().map(|(_, cause)| cause.as_str())
    }

    /// Returns a health issue if files are lost, or maintenance keeps failing.
    pub(crate) fn issue(&self, now: Instant) -> Option<v1::Concern> {
        if let Some(cause) = self.loss() {
            let next_step = "remove any rule that expires the objects, and put them back if you can; running topologies \
                             upload their state again, so do not restart them meanwhile";
            return Some(amber("bucket".to_owned(), codes::BUCKET_FAILED, cause, next_step));
        }

        let (_, cause) = self.problem.as_ref().filter(|(since, _)| now >= *since + REPORTED_AFTER)?;
        let next_step =
            "check the service, and see `squall masters bucket`; checkpoints with large files may wait meanwhile";
        Some(amber("bucket".to_owned(), codes::BUCKET_FAILED, cause.clone(), next_step))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::topology;

    fn object(name: &str, lineage: u64, number: u64) -> Object {
        Object::new(&topology(name), &format!("{lineage:016x}-{number}-1-run1n1-0"), Epoch::new(1)).unwrap()
    }

    #[test]
    fn a_listing_loses_neither_a_recent_upload_nor_a_pending_deletion() {
        let start = Instant::now();
        let began = start + 2 * LISTING_LAG;
        let [lost, recent, discarded, orphan] = [1, 2, 3, 4].map(|number| object("a", 1, number));

        let mut inventory = Inventory::default();
        inventory.confirm(lost, 1, start);
        inventory.confirm(discarded.clone(), 1, start);
        inventory.confirm(recent.clone(), 1, began);
        inventory.discard(vec![discarded.clone()]);
        inventory.replace(vec![(discarded.clone(), 1), (orphan.clone(), 1)], began);

        assert_eq!(Vec::from_iter(inventory.objects(&topology("a"), 1, "")), [&recent, &orphan]);
        assert_eq!(inventory.discarded(10), [discarded]);
    }

    #[test]
    fn an_object_that_someone_deletes_or_cuts_is_lost_until_it_returns() {
        let start = Instant::now();
        let began = start + 2 * LISTING_LAG;
        let [deleted, cut] = [1, 2].map(|number| object("a", 1, number));
        let mut inventory = Inventory::default();
        inventory.confirm(deleted.clone(), 10, start);
        inventory.confirm(cut.clone(), 10, began);

        for _ in 0..2 {
            inventory.replace(vec![(cut.clone(), 5)], began);
            assert!(inventory.is_empty() && inventory.issue(began).unwrap().cause.starts_with("2 checkpoint"));
        }

        inventory.replace(vec![(cut.clone(), 10)], began);
        inventory.forget_losses(began + REPAIRED_AFTER, |_| Some(User::Stopped));
        assert!(inventory.contains(&cut) && inventory.loss().unwrap().contains(&deleted.name));

        inventory.forget_losses(began + REPAIRED_AFTER, |_| Some(User::Running));
        assert_eq!(inventory.issue(began), None);
    }

    #[test]
    fn lineages_are_kept_apart_and_another_bucket_starts_unlisted() {
        let objects = [object("a", 1, 1), object("a", 1, 2), object("a", 2, 1), object("b", 1, 1)];
        let mut inventory = Inventory::default();
        inventory.of(Revision::new(1)).replace(objects.map(|object| (object, 1)).into(), Instant::now());

        assert_eq!(inventory.lineages(), [(topology("a"), 1), (topology("a"), 2), (topology("b"), 1)]);
        assert_eq!(inventory.objects(&topology("a"), 2, "").count(), 1);
        assert!(inventory.of(Revision::new(1)).is_listed());
        assert!(!inventory.of(Revision::new(2)).is_listed() && inventory.is_empty());
    }
}
