//! Caches the responses of `Topologies.Get`, so that the calls of a sample do not grow with the number of topologies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use squall_proto::v1;

/// The number of unchanged topologies that each sample reads again, least recently read first.
const ROTATION: usize = 2;

/// The parts of `List` and `Stats` that reveal a change of a topology or its placement.
#[derive(PartialEq)]
struct Fingerprint {
    summary: v1::TopologySummary,
    /// The reporting slots, with their incarnations.
    processes: Vec<(Option<v1::Slot>, u64)>,
}

impl Fingerprint {
    fn new(summary: &v1::TopologySummary, slots: &[v1::SlotStats]) -> Self {
        let own = slots.iter().filter(|it| it.topology == summary.name);
        Self {
            summary: v1::TopologySummary { usage: None, ..summary.clone() },
            processes: own.map(|it| (it.slot.clone(), it.incarnation)).collect(),
        }
    }
}

struct Entry {
    topology: Arc<v1::Topology>,
    fingerprint: Fingerprint,
    /// The number of the sample that read it.
    sample: u64,
}

impl Entry {
    fn is_changing(&self) -> bool {
        self.topology.moving || self.topology.slots.iter().any(|it| it.state() == v1::SlotState::Starting)
    }
}

/// The latest details of each topology.
#[derive(Default)]
pub(super) struct Details {
    /// The topologies that viewers have open. Every sample reads them.
    pub watched: BTreeSet<String>,
    entries: BTreeMap<String, Entry>,
    samples: u64,
}

impl Details {
    /// Returns the topologies that the next sample must read.
    pub fn due(&self, listed: &[v1::TopologySummary], slots: &[v1::SlotStats]) -> BTreeSet<String> {
        let mut due = BTreeSet::new();
        let mut unchanged = Vec::new();
        for summary in listed {
            let name = &summary.name;
            let cached = self.entries.get(name).filter(|it| !self.watched.contains(name) && !it.is_changing());
            match cached.filter(|it| it.fingerprint == Fingerprint::new(summary, slots)) {
                Some(entry) => unchanged.push((entry.sample, name)),
                None => _ = due.insert(name.clone()),
            }
        }

        unchanged.sort_unstable();
        due.extend(unchanged.into_iter().take(ROTATION).map(|(_, name)| name.clone()));
        due
    }

    /// Stores the topologies that were read, drops those that are not listed, and returns all.
    pub fn update(
        &mut self,
        listed: &[v1::TopologySummary],
        slots: &[v1::SlotStats],
        mut read: BTreeMap<String, v1::Topology>,
    ) -> Vec<Arc<v1::Topology>> {
        self.samples += 1;
        let mut known = std::mem::take(&mut self.entries);
        for summary in listed {
            let fresh = read.remove(&summary.name).map(|topology| Entry {
                topology: Arc::new(topology),
                fingerprint: Fingerprint::new(summary, slots),
                sample: self.samples,
            });
            let Some(mut entry) = fresh.or_else(|| known.remove(&summary.name)) else { continue };

            if let Some(cached) = &mut Arc::make_mut(&mut entry.topology).summary {
                cached.usage = summary.usage;
            }
            self.entries.insert(summary.name.clone(), entry);
        }

        self.entries.values().map(|it| it.topology.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hundred() -> Vec<v1::TopologySummary> {
        (0..100).map(|index| v1::TopologySummary { name: format!("{index:02}"), ..Default::default() }).collect()
    }

    /// Takes a sample, and returns the names that it read.
    fn sample(details: &mut Details, listed: &[v1::TopologySummary], slots: &[v1::SlotStats]) -> Vec<String> {
        let due = details.due(listed, slots);
        let get = |it: &v1::TopologySummary| v1::Topology { summary: Some(it.clone()), ..Default::default() };
        let read = listed.iter().filter(|it| due.contains(&it.name)).map(|it| (it.name.clone(), get(it)));

        let all = details.update(listed, slots, read.collect());
        assert!(all.iter().filter_map(|it| it.summary.as_ref()).eq(listed), "summaries are always current");
        due.into_iter().collect()
    }

    #[test]
    fn idle_topologies_are_read_in_turn() {
        let mut details = Details::default();
        let listed = hundred();
        let all = sample(&mut details, &listed, &[]);

        let read: Vec<_> = (0..100 / ROTATION).flat_map(|_| sample(&mut details, &listed, &[])).collect();
        assert_eq!(read, all);
    }

    #[test]
    fn changed_moved_and_watched_topologies_are_read_at_once() {
        let mut details = Details::default();
        let mut listed = hundred();
        sample(&mut details, &listed, &[]);

        listed.pop();
        listed[40].usage = Some(v1::Usage::default());
        listed[50].version = 2;
        details.watched.insert("60".to_owned());
        let slots = [v1::SlotStats { topology: "70".to_owned(), ..Default::default() }];
        assert_eq!(sample(&mut details, &listed, &slots), ["00", "01", "50", "60", "70"]);
    }
}
