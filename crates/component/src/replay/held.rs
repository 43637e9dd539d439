//! Holds watermarks back until the rows before them have settled.

use std::collections::VecDeque;

use squall_types::Timestamp;

/// Holds watermarks back until every earlier row has settled, so that a replayed row is never late.
///
/// The rows between two watermarks form an epoch. Every epoch but the last has a watermark, and consecutive watermarks
/// without rows between them are merged.
#[derive(Debug)]
pub struct HeldMarks {
    /// The number of the first epoch that is kept.
    first: u64,
    epochs: VecDeque<Epoch>,
}

#[derive(Debug, Default)]
struct Epoch {
    /// The number of unsettled rows.
    rows: usize,
    mark: Option<Timestamp>,
}

impl Default for HeldMarks {
    fn default() -> Self {
        Self { first: 0, epochs: VecDeque::from([Epoch::default()]) }
    }
}

impl HeldMarks {
    fn last(&mut self) -> &mut Epoch {
        self.epochs.back_mut().expect("the last epoch is never taken")
    }

    /// Records an emitted row. Returns its epoch, for [`settled`](Self::settled).
    pub fn row(&mut self) -> u64 {
        self.last().rows += 1;
        self.first + self.epochs.len() as u64 - 1
    }

    /// Records a watermark after the rows so far.
    pub fn mark(&mut self, to: Timestamp) {
        let last = self.epochs.len() - 1;
        if self.epochs[last].rows == 0 && last > 0 {
            let before = &mut self.epochs[last - 1].mark;
            *before = (*before).max(Some(to));
        } else {
            self.last().mark = Some(to);
            self.epochs.push_back(Epoch::default());
        }
    }

    /// Records that a row of this epoch was acked or abandoned.
    pub fn settled(&mut self, epoch: u64) {
        let place = epoch.checked_sub(self.first).and_then(|place| usize::try_from(place).ok());
        if let Some(epoch) = place.and_then(|place| self.epochs.get_mut(place)) {
            epoch.rows -= 1;
        }
    }

    /// Returns `true` if [`take`](Self::take) has a watermark.
    pub fn is_free(&self) -> bool {
        self.epochs.front().is_some_and(|epoch| epoch.rows == 0 && epoch.mark.is_some())
    }

    /// Takes the latest watermark that no row holds back.
    pub fn take(&mut self) -> Option<Timestamp> {
        let mut taken = None;
        while self.is_free() {
            let epoch = self.epochs.pop_front()?;
            self.first += 1;
            taken = taken.max(epoch.mark);
        }
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_micros(seconds * 1_000_000)
    }

    #[test]
    fn a_watermark_waits_only_for_earlier_rows() {
        let mut held = HeldMarks::default();
        let before = held.row();
        held.mark(at(1));
        let behind = held.row();
        assert_eq!(held.take(), None);
        held.settled(before);
        assert_eq!(held.take(), Some(at(1)));
        held.mark(at(2));
        assert_eq!(held.take(), None);
        held.settled(behind);
        assert_eq!((held.take(), held.take()), (Some(at(2)), None));
    }

    #[test]
    fn an_early_row_holds_back_later_watermarks_and_only_the_latest_is_sent() {
        let mut held = HeldMarks::default();
        let early = held.row();
        held.mark(at(1));
        let late = held.row();
        held.mark(at(2));
        held.settled(late);
        assert_eq!(held.take(), None);
        held.settled(early);
        assert_eq!(held.take(), Some(at(2)));
    }

    #[test]
    fn consecutive_watermarks_are_merged() {
        let mut held = HeldMarks::default();
        let row = held.row();
        (1..=1_000).for_each(|second| held.mark(at(second)));
        assert_eq!(held.epochs.len(), 2);
        held.settled(row);
        assert_eq!(held.take(), Some(at(1_000)));
    }

    #[test]
    fn without_pending_rows_a_watermark_is_sent_at_once() {
        let mut held = HeldMarks::default();
        held.mark(at(1));
        assert_eq!(held.take(), Some(at(1)));
    }
}
