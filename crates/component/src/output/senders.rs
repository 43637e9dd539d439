//! Assigns a number to each local or remote lane that sends to an input.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use squall_types::TaskId;
use squall_types::cluster::{SlotId, SlotIncarnation};

/// Identifies a lane within a slot's process. Numbers are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LaneNumber(pub u16);

impl LaneNumber {
    const MARKS: u16 = 1 << 15;

    /// Converts a lane's index. A process creates fewer lanes than there are numbers.
    pub fn of(index: usize) -> Self {
        let number = u16::try_from(index).ok().filter(|number| number & Self::MARKS == 0);
        Self(number.expect("a process's threads and memory end long before its lanes are 32,768"))
    }

    /// Returns the number under which a lane sends marks after some of its tasks have left. The lane's rows keep the
    /// original number, because they refer to its tasks by index.
    #[must_use]
    pub const fn for_marks(self) -> Self {
        Self(self.0 | Self::MARKS)
    }

    /// Returns `true` if this number is used only for marks.
    pub const fn is_for_marks(self) -> bool {
        self.0 & Self::MARKS != 0
    }

    /// Returns the lane's original number.
    #[must_use]
    pub const fn lane(self) -> Self {
        Self(self.0 & !Self::MARKS)
    }
}

struct Sender {
    /// The sender's slot and its incarnation, or `None` for a lane of this slot.
    slot: Option<(SlotId, SlotIncarnation)>,
    lane: LaneNumber,
    tasks: Arc<[TaskId]>,
}

/// The lanes that send to one input of a lane. A number always means the same lane with the same tasks. The receiving
/// lane looks up unknown numbers here.
pub struct Senders {
    known: Mutex<Vec<Sender>>,
}

impl Senders {
    /// Registers the lanes of this slot, numbered from 0.
    pub fn new(here: impl IntoIterator<Item = (LaneNumber, Arc<[TaskId]>)>) -> Self {
        let known = here.into_iter().map(|(lane, tasks)| Sender { slot: None, lane, tasks }).collect();
        Self { known: Mutex::new(known) }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Sender>> {
        // No code under the lock can panic.
        self.known.lock()
    }

    /// Returns the number of a local or remote lane with these tasks, and assigns one if it is new. Returns `None` if
    /// no number is left.
    pub fn number(&self, slot: Option<(&SlotId, SlotIncarnation)>, lane: LaneNumber, tasks: &[TaskId]) -> Option<u16> {
        let mut known = self.lock();
        let same = |sender: &Sender| {
            let from = sender.slot.as_ref().map(|(slot, incarnation)| (slot, *incarnation));
            sender.lane == lane && from == slot && *sender.tasks == *tasks
        };
        let at = known.iter().position(same).unwrap_or_else(|| {
            let slot = slot.map(|(slot, incarnation)| (slot.clone(), incarnation));
            known.push(Sender { slot, lane, tasks: tasks.into() });
            known.len() - 1
        });
        u16::try_from(at).ok()
    }

    /// Returns the tasks of each sender, starting with number `first`.
    pub fn tasks_from(&self, first: usize) -> Vec<Arc<[TaskId]>> {
        self.lock().iter().skip(first).map(|sender| sender.tasks.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lane_keeps_its_number_and_gets_a_new_one_with_other_tasks() {
        let task = TaskId::new;
        let (one, two) =
            (SlotId { worker: "w".parse().unwrap(), number: 1 }, SlotId { worker: "w".parse().unwrap(), number: 2 });
        let incarnation = SlotIncarnation::new;
        let senders = Senders::new([(LaneNumber(0), [task(1)].into()), (LaneNumber(4), [task(2)].into())]);
        assert_eq!(senders.number(None, LaneNumber(4), &[task(2)]), Some(1));
        assert_eq!(senders.number(Some((&one, incarnation(1))), LaneNumber(4), &[task(3)]), Some(2));
        assert_eq!(senders.number(Some((&two, incarnation(1))), LaneNumber(4), &[task(3)]), Some(3));
        assert_eq!(senders.number(Some((&one, incarnation(1))), LaneNumber(4), &[task(3), task(4)]), Some(4));
        assert_eq!(senders.number(Some((&one, incarnation(2))), LaneNumber(4), &[task(3)]), Some(5), "another life");
        assert_eq!(senders.number(Some((&one, incarnation(1))), LaneNumber(4), &[task(3)]), Some(2));
        assert_eq!(senders.tasks_from(4), [Arc::from([task(3), task(4)]), Arc::from([task(3)])]);
    }
}
