//! Merges the watermarks and barriers of a lane's senders.

use squall_engine::marks::{Barriers, Watermarks};
use squall_types::cluster::AssignmentVersion;
use squall_types::{Mark, TaskId};

use super::chain::Chain;
use crate::output::routing::Moving;

/// Whose marks count on one input.
#[derive(Clone, Debug, Default)]
pub struct WatermarkSources {
    /// Lanes of this slot that were there when the lane was made: one voice each.
    pub lanes: usize,
    /// Tasks that run elsewhere, ascending: one voice each, for who sends for which of them may change.
    pub tasks: Vec<TaskId>,
}

/// A task that runs elsewhere, as its marks come.
#[derive(Debug, Default)]
struct Speaker {
    /// Which of the senders spoke for it last.
    latest: Option<u16>,
    /// The latest change that has moved it.
    change: AssignmentVersion,
    /// What its new place has said while the old one's rows may still come.
    next: Option<Next>,
}

/// What a task's new place has said of event time, if it has.
#[derive(Debug, Default)]
struct Next(Option<Mark>);

/// What becomes of a sender's word for a task.
enum Word {
    /// It counts; what was said before may not, as the task has begun anew.
    Counts { anew: bool },
    /// It counts once all has come that the task's old place has sent.
    Waits,
    /// A later sender has followed this one.
    Late,
}

impl Speaker {
    fn word_of(&mut self, sender: u16) -> Word {
        if self.next.is_some() && self.latest != Some(sender) {
            return Word::Waits;
        }
        match self.latest {
            // Senders are numbered as they come.
            Some(latest) if latest > sender => Word::Late,
            latest => {
                self.latest = Some(sender);
                Word::Counts { anew: latest.is_some_and(|latest| latest != sender) }
            }
        }
    }
}

/// The place of an input's voices among all of the lane's.
#[derive(Debug)]
struct Counted {
    first: usize,
    sources: WatermarkSources,
    /// By the voices' tasks.
    speakers: Vec<Speaker>,
}

impl Counted {
    fn source_of(&self, at: usize) -> usize {
        self.first + self.sources.lanes + at
    }
}

/// Which of a lane's senders' marks count, and what they have sent.
///
/// A task that runs elsewhere holds the watermark until it has spoken, whether its slot is there or not. If it begins anew in another place,
/// what it said before is forgotten once it speaks again.
///
/// While a task moves, two places send for it, each in order with itself alone. Its old place says no more of event time than what holds for
/// the rows that it still has to send, and what the new one says waits until the old one's last rows are here: else it would overtake them.
#[derive(Debug)]
pub struct Marks {
    watermarks: Watermarks,
    barriers: Barriers,
    /// By input; `None` where the edge closes a cycle.
    inputs: Vec<Option<Counted>>,
}

impl Marks {
    /// Counts the voices of each input; `None` for an input that marks don't cross.
    pub fn new(inputs: Vec<Option<WatermarkSources>>) -> Self {
        let mut total = 0;
        let mut count = |sources: WatermarkSources| {
            let first = total;
            total += sources.lanes + sources.tasks.len();
            Counted { first, speakers: sources.tasks.iter().map(|_| Speaker::default()).collect(), sources }
        };
        let inputs = inputs.into_iter().map(|sources| sources.map(&mut count)).collect();
        Self { watermarks: Watermarks::new(total), barriers: Barriers::new(total), inputs }
    }

    /// A batch's mark has come, from a sender that the chain knows. Returns the mark to pass on, if all have now got so far.
    pub fn receive(&mut self, chain: &mut Chain, (input, sender): (u16, u16), mark: Mark) -> Option<Mark> {
        // Who has followed the same ways before this mark was sent may have sent rows past whoever spoke here.
        if let Some(moving) = chain.newly_moving() {
            self.moves(&moving);
        }
        match mark {
            Mark::Left(task) => self.left(task),
            _ => self.advance(input, sender, chain.senders(input, sender), mark),
        }
    }

    /// These tasks are on the move: what new places say of them waits.
    pub fn moves(&mut self, moving: &Moving) {
        for counted in self.inputs.iter_mut().flatten() {
            for (task, speaker) in counted.sources.tasks.iter().zip(&mut counted.speakers) {
                if speaker.change < moving.change && moving.tasks.contains(task) {
                    speaker.change = moving.change;
                    speaker.next.get_or_insert_default();
                }
            }
        }
    }

    /// All that a task's old place has sent is here: its new one's word counts. Returns the mark to pass on, if all have now got so far.
    pub fn left(&mut self, task: TaskId) -> Option<Mark> {
        let mut rises = None;
        for counted in self.inputs.iter_mut().flatten() {
            let Ok(at) = counted.sources.tasks.binary_search(&task) else { continue };
            let Some(Next(said)) = counted.speakers[at].next.take() else { continue };
            // What both places have said holds, so whoever speaks next for the task goes on from it.
            counted.speakers[at].latest = None;
            let source = counted.source_of(at);
            rises = said.and_then(|mark| self.watermarks.advance(source, mark)).or(rises);
        }
        rises
    }

    /// A sender's mark has come; these are the tasks in whose name it is. Returns the mark to pass on, if all have now got so far.
    pub fn advance(&mut self, input: u16, sender: u16, tasks: &[TaskId], mark: Mark) -> Option<Mark> {
        let counted = self.inputs[usize::from(input)].as_mut()?;
        if usize::from(sender) < counted.sources.lanes {
            let source = counted.first + usize::from(sender);
            return match mark {
                Mark::Watermark(_) | Mark::Idle(_) | Mark::Floor(_) | Mark::Rewind(_) => {
                    self.watermarks.advance(source, mark)
                }
                Mark::Barrier(number) => self.barriers.arrive(source, number).then_some(mark),
                Mark::Ended(_) | Mark::Left(_) => None,
            };
        }
        let mut sources = Vec::with_capacity(tasks.len());
        for at in tasks.iter().filter_map(|task| counted.sources.tasks.binary_search(task).ok()) {
            let source = counted.source_of(at);
            match (counted.speakers[at].word_of(sender), mark) {
                (Word::Counts { anew }, _) => {
                    if anew {
                        self.watermarks.restart(source);
                    }
                    sources.push(source);
                }
                (Word::Waits, Mark::Watermark(_) | Mark::Idle(_)) => {
                    let said = counted.speakers[at].next.get_or_insert_default();
                    said.0 = Some(mark.after(said.0));
                }
                (Word::Waits, Mark::Rewind(to)) => {
                    counted.speakers[at].next.iter_mut().for_each(|said| said.0 = said.0.map(|it| it.rewound(to)));
                    sources.push(source);
                }
                (Word::Waits, _) => sources.push(source),
                (Word::Late, _) => {}
            }
        }
        match mark {
            Mark::Watermark(_) | Mark::Idle(_) | Mark::Floor(_) | Mark::Rewind(_) => {
                self.watermarks.advance_all(sources, mark)
            }
            Mark::Barrier(number) => {
                let passes =
                    sources.into_iter().map(|source| self.barriers.arrive(source, number)).fold(false, |a, b| a | b);
                passes.then_some(mark)
            }
            Mark::Ended(_) | Mark::Left(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use proptest::prelude::*;
    use squall_types::Timestamp;

    use super::*;

    fn watermark(micros: i64) -> Mark {
        Mark::Watermark(Timestamp::from_micros(micros))
    }

    fn task(number: u16) -> TaskId {
        TaskId::new(number)
    }

    /// A lane here, and tasks 3 and 4 elsewhere, on the second of two inputs; the first closes a cycle.
    fn marks() -> Marks {
        Marks::new(vec![None, Some(WatermarkSources { lanes: 1, tasks: vec![task(3), task(4)] })])
    }

    #[test]
    fn tasks_that_run_elsewhere_hold_the_watermark_until_all_have_spoken() {
        let mut marks = marks();
        assert_eq!(marks.advance(0, 0, &[task(9)], watermark(1)), None);
        assert_eq!(marks.advance(1, 0, &[task(2)], watermark(10)), None);
        assert_eq!(marks.advance(1, 1, &[task(3)], watermark(20)), None);
        assert_eq!(marks.advance(1, 2, &[task(4)], watermark(5)), Some(watermark(5)));
        assert_eq!(marks.advance(1, 2, &[task(4)], watermark(30)), Some(watermark(10)));
    }

    #[test]
    fn a_task_that_begins_anew_elsewhere_holds_it_from_its_first_word() {
        let mut marks = marks();
        marks.advance(1, 0, &[task(2)], watermark(100));
        assert_eq!(marks.advance(1, 1, &[task(3), task(4)], watermark(20)), Some(watermark(20)));
        assert_eq!(marks.advance(1, 2, &[task(3)], watermark(2)), None);
        assert_eq!(marks.advance(1, 1, &[task(4)], watermark(50)), None);
        assert_eq!(marks.advance(1, 2, &[task(3)], watermark(40)), Some(watermark(40)));
    }

    #[test]
    fn a_barrier_is_passed_on_once_lanes_and_tasks_have_all_sent_it() {
        let (mut marks, barrier) = (marks(), Mark::Barrier(1));
        assert_eq!(marks.advance(1, 1, &[task(3), task(4)], barrier), None);
        assert_eq!(marks.advance(1, 0, &[task(2)], barrier), Some(barrier));
    }

    fn moving(change: u64, tasks: &[u16]) -> Moving {
        Moving { change: AssignmentVersion::new(change), tasks: tasks.iter().copied().map(task).collect() }
    }

    #[test]
    fn what_a_new_place_says_waits_until_the_old_one_has_sent_its_last() {
        let mut marks = marks();
        marks.advance(1, 0, &[task(2)], watermark(100));
        assert_eq!(marks.advance(1, 1, &[task(3), task(4)], watermark(10)), Some(watermark(10)));
        marks.moves(&moving(7, &[3]));
        assert_eq!(marks.advance(1, 2, &[task(4)], watermark(60)), None, "the old lane, in the name of what it keeps");
        assert_eq!(marks.advance(1, 3, &[task(3)], watermark(50)), None);
        assert_eq!(marks.left(task(4)), None, "it doesn't move");
        assert_eq!(marks.left(task(3)), Some(watermark(50)));
        marks.moves(&moving(7, &[3]));
        assert_eq!(marks.advance(1, 3, &[task(3)], watermark(70)), Some(watermark(60)), "once a change");
    }

    #[test]
    fn whoever_is_met_late_and_in_whatever_order_holds_nobody_up_for_good() {
        let mut marks = marks();
        marks.advance(1, 0, &[task(2)], watermark(100));
        marks.advance(1, 1, &[task(4)], watermark(90));
        marks.moves(&moving(7, &[3]));
        assert_eq!(marks.advance(1, 2, &[task(3)], watermark(50)), None, "the new place is met first");
        assert_eq!(marks.advance(1, 3, &[task(3)], watermark(5)), None, "the old one's word was on its way");
        assert_eq!(marks.left(task(3)), Some(watermark(50)));
        assert_eq!(marks.advance(1, 2, &[task(3)], watermark(80)), Some(watermark(80)));
    }

    /// A receiver of tasks 3 and 4. Both run in one lane, until 3 goes to another: that its rows of before are behind no mark is what holds.
    #[derive(Default)]
    struct Move {
        /// What is on its way from the old lane, and from the new one.
        routing: [VecDeque<Message>; 2],
        /// The marks that the two have sent.
        said: [i64; 2],
        /// What the old lane had said when it began to speak for 4 alone.
        until: Option<i64>,
        left: bool,
        numbers: Vec<&'static str>,
        watermark: i64,
    }

    enum Message {
        Row(i64),
        Mark(&'static str, i64),
        Left,
    }

    impl Move {
        /// Does a step of a random history.
        fn step(&mut self, marks: &mut Marks, what: u8, by: i64) -> Result<(), TestCaseError> {
            let moved = self.until.unwrap_or(self.said[0]);
            match what {
                0 if !self.left => self.routing[0].push_back(Message::Row(moved + by)),
                1 => self.routing[0].push_back(Message::Row(self.said[0] + by)),
                2 => {
                    self.said[0] += by;
                    let name = if self.until.is_some() { "old, for 4" } else { "old, for both" };
                    self.routing[0].push_back(Message::Mark(name, self.said[0]));
                }
                3 => _ = self.until.get_or_insert(self.said[0]),
                4 if self.until.is_some() => self.routing[1].push_back(Message::Row(moved.max(self.said[1]) + by)),
                5 if self.until.is_some() => {
                    self.said[1] += by;
                    self.routing[1].push_back(Message::Mark("new, for 3", self.said[1]));
                }
                6 if self.until.is_some() && !self.left => {
                    self.left = true;
                    self.routing[0].push_back(Message::Left);
                }
                7 | 8 => return self.arrives(marks, usize::from(what - 7)),
                _ => {}
            }
            Ok(())
        }

        fn arrives(&mut self, marks: &mut Marks, way: usize) -> Result<(), TestCaseError> {
            let Some(message) = self.routing[way].pop_front() else { return Ok(()) };
            // Whoever moves tasks has everybody know before it sends by other ways; that the receiver knows early does no harm.
            if self.until.is_some() {
                marks.moves(&moving(1, &[3]));
            }
            let rises = match message {
                Message::Row(at) => {
                    prop_assert!(at >= self.watermark, "a row of {} comes behind {}", at, self.watermark);
                    None
                }
                Message::Left => marks.left(task(3)),
                Message::Mark(name, at) => {
                    let known = self.numbers.iter().position(|it| *it == name).unwrap_or(self.numbers.len());
                    self.numbers.extend((known == self.numbers.len()).then_some(name));
                    let tasks: &[u16] = match name {
                        "old, for both" => &[3, 4],
                        "old, for 4" => &[4],
                        _ => &[3],
                    };
                    let tasks: Vec<_> = tasks.iter().copied().map(task).collect();
                    marks.advance(0, u16::try_from(known).unwrap(), &tasks, watermark(at))
                }
            };
            if let Some(Mark::Watermark(to)) = rises {
                prop_assert!(to.micros() > self.watermark);
                self.watermark = to.micros();
            }
            Ok(())
        }
    }

    proptest! {
        #[test]
        fn no_row_of_a_task_that_moves_is_overtaken_by_a_mark_of_either_place(
            steps in prop::collection::vec((0..9u8, 1..5i64), 0..120),
            last in 0..2usize,
        ) {
            let mut marks = Marks::new(vec![Some(WatermarkSources { lanes: 0, tasks: vec![task(3), task(4)] })]);
            let mut history = Move::default();
            for (what, by) in steps {
                history.step(&mut marks, what, by)?;
            }
            for (what, by) in [(3, 1), (6, 1), (2, 1), (5, 1)] {
                history.step(&mut marks, what, by)?;
            }
            for way in [last, 1 - last] {
                while !history.routing[way].is_empty() {
                    history.arrives(&mut marks, way)?;
                }
            }
            let moved = history.until.unwrap_or_default().max(history.said[1]);
            prop_assert_eq!(history.watermark, moved.min(history.said[0]), "all have spoken, and nothing holds it");
        }
    }
}
