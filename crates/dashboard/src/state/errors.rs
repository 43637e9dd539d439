//! Groups the errors and rejected records that slots report.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use squall_proto::live::REJECTION_METRIC;
use squall_proto::v1;

use crate::types::{ErrorGroup, ErrorKind};

/// The most groups per topology. The one that was seen longest ago makes room.
const MAX_GROUPS: usize = 100;
/// Longer messages are truncated.
const MAX_MESSAGE_BYTES: usize = 1 << 10;

/// A counter in a slot: the worker, the slot number, the component and the kind.
type Counter = (String, u32, String, ErrorKind);

#[derive(Default)]
struct TopologyErrors {
    /// The incarnation and value of each counter at its last report.
    counted: BTreeMap<Counter, (u64, u64)>,
    /// The groups by component, kind and fingerprint.
    groups: BTreeMap<(String, ErrorKind, String), ErrorGroup>,
}

/// The grouped errors of all topologies.
#[derive(Default)]
pub(super) struct ErrorLog(BTreeMap<String, TopologyErrors>);

/// Returns the number of records that a component has rejected or skipped.
pub(super) fn bad_records(component: &v1::ComponentStats) -> u64 {
    ["rejected", "skipped"].iter().filter_map(|name| component.counters.get(*name)).sum()
}

impl ErrorLog {
    /// Credits each counter's increase to the group of its latest message, and drops removed topologies.
    pub fn observe(&mut self, slots: &[v1::SlotStats], at_ms: u64, exists: impl Fn(&str) -> bool) {
        for (slot, component) in slots.iter().flat_map(|slot| slot.components.iter().map(move |it| (slot, it))) {
            let rejected = bad_records(component);
            let reports = [
                (ErrorKind::Error, component.errors + component.panics, Some(&component.last_error)),
                (ErrorKind::Rejected, rejected, component.texts.get(REJECTION_METRIC)),
            ];
            for (kind, total, message) in reports {
                let Some(message) = message.filter(|_| total > 0) else { continue };
                let errors = self.0.entry(slot.topology.clone()).or_default();
                let place = slot.slot.clone().unwrap_or_default();
                let counter = (place.worker, place.number, component.component.clone(), kind);
                let before = errors.counted.insert(counter, (slot.incarnation, total));
                let before = before.filter(|(incarnation, count)| *incarnation == slot.incarnation && *count <= total);
                let count = total - before.map_or(0, |(_, count)| count);
                if count > 0 {
                    errors.add(&component.component, kind, message, count, at_ms);
                }
            }
        }
        self.0.retain(|name, _| exists(name));
    }

    /// Returns a topology's groups, most recent first.
    pub fn groups(&self, topology: &str) -> Vec<ErrorGroup> {
        let mut groups: Vec<_> = self.0.get(topology).into_iter().flat_map(|it| it.groups.values()).cloned().collect();
        groups.sort_by_key(|group| Reverse(group.last_seen_ms));
        groups
    }
}

impl TopologyErrors {
    fn add(&mut self, component: &str, kind: ErrorKind, message: &str, count: u64, at_ms: u64) {
        let message = message[..message.floor_char_boundary(MAX_MESSAGE_BYTES)].to_owned();
        let key = (component.to_owned(), kind, fingerprint(&message));
        let (earlier, first_seen_ms) = self.groups.get(&key).map_or((0, at_ms), |it| (it.count, it.first_seen_ms));
        let (component, count) = (component.to_owned(), earlier + count);
        self.groups.insert(key, ErrorGroup { component, kind, message, count, first_seen_ms, last_seen_ms: at_ms });
        if self.groups.len() > MAX_GROUPS
            && let Some(oldest) = self.groups.iter().min_by_key(|(_, it)| it.last_seen_ms).map(|(key, _)| key.clone())
        {
            self.groups.remove(&oldest);
        }
    }
}

/// Removes the parts of a message that usually come from the data: text in double quotes, and words with digits.
fn fingerprint(message: &str) -> String {
    let unquoted = message.lines().next().unwrap_or_default().split('"').step_by(2);
    let words = unquoted.flat_map(|text| text.split(|letter: char| !letter.is_alphanumeric()));
    words.filter(|word| !word.is_empty() && !word.contains(char::is_numeric)).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(incarnation: u64, errors: u64, message: &str) -> [v1::SlotStats; 1] {
        let component = v1::ComponentStats { errors, last_error: message.to_owned(), ..Default::default() };
        [v1::SlotStats { topology: "t".to_owned(), incarnation, components: vec![component], ..Default::default() }]
    }

    #[test]
    fn similar_messages_share_a_group_and_each_error_counts_once() {
        let mut log = ErrorLog::default();
        log.observe(&report(1, 3, r#"row 17: invalid int "x""#), 10, |_| true);
        log.observe(&report(1, 3, r#"row 17: invalid int "x""#), 20, |_| true);
        log.observe(&[], 25, |_| true);
        log.observe(&report(1, 4, "connection refused"), 30, |_| true);
        log.observe(&report(2, 5, r#"row 2a9: invalid int "other""#), 40, |_| true);
        let groups = log.groups("t");
        let seen: Vec<_> =
            groups.iter().map(|it| (&*it.message, it.count, it.first_seen_ms, it.last_seen_ms)).collect();
        assert_eq!(seen, [(r#"row 2a9: invalid int "other""#, 8, 10, 40), ("connection refused", 1, 30, 30)]);
        log.observe(&[], 50, |_| false);
        assert!(log.groups("t").is_empty());
    }

    #[test]
    fn the_oldest_groups_make_room() {
        let mut log = ErrorLog::default();
        (1..=300).for_each(|count| log.observe(&report(1, count, &"x".repeat(count as usize)), count, |_| true));
        let groups = log.groups("t");
        assert_eq!((groups.len(), groups[0].last_seen_ms, groups[MAX_GROUPS - 1].last_seen_ms), (MAX_GROUPS, 300, 201));
    }
}
