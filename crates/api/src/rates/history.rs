//! Keeps the last two reports of each slot, from which rates are computed.

use std::collections::BTreeMap;

use squall_proto::v1;

/// Identifies one incarnation of a slot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Incarnation {
    /// Which topology it runs.
    pub topology: String,
    /// Where.
    pub worker: String,
    /// Which of the worker's slots.
    pub number: u32,
    incarnation: u64,
}

/// A slot's two most recent reports.
#[derive(Clone, Debug)]
pub struct Reports {
    /// The last.
    pub now: v1::SlotStats,
    /// The one before; none yet for a slot that has said one thing since it is watched.
    before: Option<v1::SlotStats>,
}

impl Reports {
    /// What it had said before; nothing at the start of its process, if nothing has been heard before.
    pub fn before(&self) -> v1::SlotStats {
        self.before.clone().unwrap_or_default()
    }

    /// The seconds between.
    pub fn seconds(&self) -> f64 {
        let before = self.before.as_ref().map_or(0, |before| before.at_ns);
        (self.now.at_ns.saturating_sub(before)).max(1) as f64 / 1e9
    }
}

/// All slots that are heard.
#[derive(Clone, Debug, Default)]
pub struct History {
    slots: BTreeMap<Incarnation, Reports>,
    /// Those that have fallen silent, and for how many looks they have been: most are heard again, by the next leader or daemon.
    silent: BTreeMap<Incarnation, (Reports, u32)>,
    /// Some were heard before: who is new and old already was silent, or its leader new. What it did in all its life isn't of now.
    began: bool,
}

/// A process that runs for less than this, in nanoseconds, has done all that it has counted just now.
const YOUNG_NS: u64 = 3_000_000_000;

/// For how many looks a slot that is silent is remembered.
const REMEMBERED: u32 = 600;

impl History {
    /// What slots say now. Those that say nothing have no figures, and when they are heard again, those of the time between.
    pub fn take(&mut self, slots: Vec<v1::SlotStats>) {
        let mut known = std::mem::take(&mut self.slots);
        for now in slots {
            let slot = now.slot.clone().unwrap_or_default();
            let (topology, incarnation) = (now.topology.clone(), now.incarnation);
            let id = Incarnation { topology, worker: slot.worker, number: slot.number, incarnation };
            let reports = match known.remove(&id).or_else(|| self.silent.remove(&id).map(|(reports, _)| reports)) {
                // Masters tell it again until it has said something new.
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

    /// Whether every slot has spoken twice, so that all figures are of now.
    pub fn is_complete(&self) -> bool {
        self.slots.values().all(|reports| reports.before.is_some())
    }

    /// What each slot has said, by topology.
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
    fn figures_are_of_the_time_between_what_a_slot_said_last_and_before_that() {
        let mut history = History::default();
        history.take(vec![reports(0, 1, 4_000_000_000), reports(1, 1, 9_000_000_000)]);
        assert_eq!((seconds(&history), history.is_complete()), (vec![4.0, 9.0], false));
        history.take(vec![reports(0, 1, 5_000_000_000), reports(1, 1, 9_000_000_000)]);
        assert_eq!((seconds(&history), history.is_complete()), (vec![1.0, 9.0], false));
        history.take(vec![reports(0, 1, 5_000_000_000), reports(1, 1, 11_000_000_000)]);
        assert_eq!((seconds(&history), history.is_complete()), (vec![1.0, 2.0], true));
    }

    #[test]
    fn a_slot_that_is_heard_again_has_the_figures_of_its_silence() {
        let mut history = History::default();
        history.take(vec![reports(0, 1, 90_000_000_000)]);
        history.take(Vec::new());
        assert_eq!(history.slots().count(), 0);
        history.take(vec![reports(0, 1, 93_000_000_000)]);
        assert_eq!(seconds(&history), [3.0]);
    }

    #[test]
    fn what_a_slot_did_in_all_its_life_is_not_taken_for_what_it_does_now() {
        let mut history = History::default();
        history.take(vec![reports(0, 1, 90_000_000_000)]);
        (0..REMEMBERED).for_each(|_| history.take(Vec::new()));
        history.take(vec![reports(0, 1, 95_000_000_000)]);
        assert_eq!(history.slots().next().unwrap().1.before().at_ns, 95_000_000_000);
        history.take(vec![reports(0, 1, 96_000_000_000)]);
        assert_eq!(seconds(&history), [1.0]);
    }

    #[test]
    fn a_process_that_was_started_anew_begins_at_nothing_and_one_that_is_gone_is_forgotten() {
        let mut history = History::default();
        history.take(vec![reports(0, 1, 90_000_000_000), reports(1, 1, 1)]);
        history.take(vec![reports(0, 2, 500_000_000)]);
        assert_eq!(seconds(&history), [0.5]);
        assert_eq!(history.slots().next().unwrap().1.before().at_ns, 0);
    }
}
