//! Keeps the last two reports of each slot, from which rates are computed.

use std::collections::BTreeMap;

use squall_proto::v1;

/// Identifies one incarnation of a slot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Incarnation {
    /// The topology's name.
    pub topology: String,
    /// The worker's name.
    pub worker: String,
    /// The slot's number on the worker.
    pub number: u32,
    incarnation: u64,
}

/// A slot's two most recent reports.
#[derive(Clone, Debug)]
pub struct Reports {
    /// The latest report.
    pub now: v1::SlotStats,
    /// The previous report, if two have been received.
    before: Option<v1::SlotStats>,
}

impl Reports {
    /// Returns the previous report, or empty counters for the start of the process if there is none.
    pub fn before(&self) -> v1::SlotStats {
        self.before.clone().unwrap_or_default()
    }

    /// Returns the seconds between the two reports.
    pub fn seconds(&self) -> f64 {
        let before = self.before.as_ref().map_or(0, |before| before.at_ns);
        (self.now.at_ns.saturating_sub(before)).max(1) as f64 / 1e9
    }
}

/// The reports of all slots.
#[derive(Clone, Debug, Default)]
pub struct History {
    slots: BTreeMap<Incarnation, Reports>,
    /// Slots that have stopped reporting, each with the number of polls since. Most report again once a new leader or
    /// daemon has taken over.
    silent: BTreeMap<Incarnation, (Reports, u32)>,
    /// Whether any report has been received. After that, a long-running process that appears for the first time has
    /// only been silent, so its totals do not count as recent activity.
    began: bool,
}

/// If a process is younger than this, in nanoseconds, its totals count as recent activity.
const YOUNG_NS: u64 = 3_000_000_000;

/// The number of polls for which a silent slot is remembered.
const REMEMBERED: u32 = 600;

impl History {
    /// Records the current reports. A silent slot has no metrics. When it reports again, its metrics cover the whole
    /// gap.
    pub fn take(&mut self, slots: Vec<v1::SlotStats>) {
        let mut known = std::mem::take(&mut self.slots);
        for now in slots {
            let slot = now.slot.clone().unwrap_or_default();
            let (topology, incarnation) = (now.topology.clone(), now.incarnation);
            let id = Incarnation { topology, worker: slot.worker, number: slot.number, incarnation };
            let reports = match known.remove(&id).or_else(|| self.silent.remove(&id).map(|(reports, _)| reports)) {
                // The masters repeat a slot's report until it sends a new one.
                Some(reports) if reports.now.at_ns >= now.at_ns => reports,
                Some(reports) => Reports { now, before: Some(reports.now) },
                None if self.began && now.at_ns > YOUNG_NS => Reports { before: Some(now.clone()), now },
                None => Reports { now, before: None },
            };
            self.slots.insert(id, reports);
        }
        self.silent.extend(known.into_iter().map(|(id, reports)| (id, (reports, 0))));
        self.silent.retain(|_, (_, looks)| {
            *looks += 1;
            *looks < REMEMBERED
        });
        self.began |= !self.slots.is_empty();
    }

    /// Returns `true` if every slot has reported twice, so that all rates are current.
    pub fn is_complete(&self) -> bool {
        self.slots.values().all(|reports| reports.before.is_some())
    }

    /// Iterates over the slots' reports, ordered by topology.
    pub fn slots(&self) -> impl Iterator<Item = (&Incarnation, &Reports)> {
        self.slots.iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reports(number: u32, incarnation: u64, at_ns: u64) -> v1::SlotStats {
        let slot = Some(v1::Slot { worker: "w".to_owned(), number });
        v1::SlotStats { slot, incarnation, topology: "t".to_owned(), at_ns, ..v1::SlotStats::default() }
    }

    fn seconds(history: &History) -> Vec<f64> {
        history.slots().map(|(_, reports)| reports.seconds()).collect()
    }

    #[test]
    fn rates_cover_the_time_between_the_last_two_reports() {
        let mut history = History::default();
        history.take(vec![reports(0, 1, 4_000_000_000), reports(1, 1, 9_000_000_000)]);
        assert_eq!((seconds(&history), history.is_complete()), (vec![4.0, 9.0], false));
        history.take(vec![reports(0, 1, 5_000_000_000), reports(1, 1, 9_000_000_000)]);
        assert_eq!((seconds(&history), history.is_complete()), (vec![1.0, 9.0], false));
        history.take(vec![reports(0, 1, 5_000_000_000), reports(1, 1, 11_000_000_000)]);
        assert_eq!((seconds(&history), history.is_complete()), (vec![1.0, 2.0], true));
    }

    #[test]
    fn a_returning_slots_rates_cover_the_gap() {
        let mut history = History::default();
        history.take(vec![reports(0, 1, 90_000_000_000)]);
        history.take(Vec::new());
        assert_eq!(history.slots().count(), 0);
        history.take(vec![reports(0, 1, 93_000_000_000)]);
        assert_eq!(seconds(&history), [3.0]);
    }

    #[test]
    fn lifetime_totals_are_not_shown_as_current_rates() {
        let mut history = History::default();
        history.take(vec![reports(0, 1, 90_000_000_000)]);
        (0..REMEMBERED).for_each(|_| history.take(Vec::new()));
        history.take(vec![reports(0, 1, 95_000_000_000)]);
        assert_eq!(history.slots().next().unwrap().1.before().at_ns, 95_000_000_000);
        history.take(vec![reports(0, 1, 96_000_000_000)]);
        assert_eq!(seconds(&history), [1.0]);
    }

    #[test]
    fn a_restarted_process_starts_at_zero_and_a_removed_one_is_forgotten() {
        let mut history = History::default();
        history.take(vec![reports(0, 1, 90_000_000_000), reports(1, 1, 1)]);
        history.take(vec![reports(0, 2, 500_000_000)]);
        assert_eq!(seconds(&history), [0.5]);
        assert_eq!(history.slots().next().unwrap().1.before().at_ns, 0);
    }
}
