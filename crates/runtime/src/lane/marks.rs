//! Merges the watermarks and barriers of a lane's senders.

use squall_component::output::Moving;
use squall_engine::marks::{Barriers, Watermarks};
use squall_types::cluster::AssignmentVersion;
use squall_types::{Mark, TaskId};

use super::chain::Chain;

/// The senders whose marks one input waits for.
#[derive(Clone, Debug, Default)]
pub struct WatermarkSources {
    /// The number of local sending lanes that existed when this lane was created. Each counts as one source of marks.
    pub lanes: usize,
    /// The remote tasks, in ascending order. Each counts as a separate source of marks, because the lane that sends for
    /// a task can change.
    pub tasks: Vec<TaskId>,
}

/// The state of the marks from one remote task.
#[derive(Debug, Default)]
struct RemoteTask {
    /// The sender that last sent a mark for the task.
    latest: Option<u16>,
    /// The latest assignment that moved the task.
    change: AssignmentVersion,
    /// Set during a migration, while rows from the old location may still arrive.
    next: Option<Next>,
}

/// The event-time mark from a task's new location, if one has arrived.
#[derive(Debug, Default)]
struct Next(Option<Mark>);

/// Whether a sender's mark for a task applies now, later or never.
enum Treatment {
    /// The mark applies. If `is_restart` is set, the task has restarted and its earlier marks are discarded.
    Counts { is_restart: bool },
    /// The mark applies once everything from the task's old location has arrived.
    Waits,
    /// The mark is ignored, because a newer sender has replaced this one.
    Late,
}

impl RemoteTask {
    fn treatment_of(&mut self, sender: u16) -> Treatment {
        if self.next.is_some() && self.latest != Some(sender) {
            return Treatment::Waits;
        }
        match self.latest {
            // Senders are numbered in order of arrival.
            Some(latest) if latest > sender => Treatment::Late,
            latest => {
                self.latest = Some(sender);
                Treatment::Counts { is_restart: latest.is_some_and(|latest| latest != sender) }
            }
        }
    }
}

/// One input's sources of marks, and their offset among all sources of the lane.
#[derive(Debug)]
struct Counted {
    first: usize,
    sources: WatermarkSources,
    /// One entry for each task in `sources`.
    remote_tasks: Vec<RemoteTask>,
}

impl Counted {
    fn source_of(&self, at: usize) -> usize {
        self.first + self.sources.lanes + at
    }
}

/// Tracks the marks that each of a lane's senders has sent.
///
/// A remote task holds the watermark back until it sends a mark, even if its slot is not connected. If it restarts
/// elsewhere, its first new mark replaces its earlier ones.
///
/// While a task migrates, both its old and its new location send, and the two streams are not ordered relative to each
/// other. The old location's watermark stays valid for the rows that it has yet to send. Marks from the new location
/// wait until those rows have arrived, because they would otherwise overtake them.
#[derive(Debug)]
pub struct Marks {
    watermarks: Watermarks,
    barriers: Barriers,
    /// One entry per input, or `None` where the edge closes a cycle.
    inputs: Vec<Option<Counted>>,
}

impl Marks {
    /// Creates the tracker from the sources of each input. `None` stands for an input that carries no marks.
    pub fn new(inputs: Vec<Option<WatermarkSources>>) -> Self {
        let mut total = 0;
        let mut count = |sources: WatermarkSources| {
            let first = total;
            total += sources.lanes + sources.tasks.len();
            Counted { first, remote_tasks: sources.tasks.iter().map(|_| RemoteTask::default()).collect(), sources }
        };
        let inputs = inputs.into_iter().map(|sources| sources.map(&mut count)).collect();
        Self { watermarks: Watermarks::new(total), barriers: Barriers::new(total), inputs }
    }

    /// Handles the mark of a batch whose sender the chain knows. Returns the mark to forward, if all sources have now
    /// reached it.
    pub fn receive(&mut self, chain: &mut Chain, (input, sender): (u16, u16), mark: Mark) -> Option<Mark> {
        // Apply migrations first: after a reroute, rows may have been sent that bypass this mark's sender.
        if let Some(moving) = chain.newly_moving() {
            self.moves(&moving);
        }

        let now_ns = chain.run.clock.now_ns();
        match mark {
            Mark::Left(task) => self.left(task, now_ns),
            _ => self.advance(input, sender, chain.senders(input, sender), mark, now_ns),
        }
    }

    /// Records that tasks are migrating, so that marks from their new locations are deferred.
    pub fn moves(&mut self, moving: &Moving) {
        for counted in self.inputs.iter_mut().flatten() {
            for (task, remote_task) in counted.sources.tasks.iter().zip(&mut counted.remote_tasks) {
                if remote_task.change < moving.change && moving.tasks.contains(task) {
                    remote_task.change = moving.change;
                    remote_task.next.get_or_insert_default();
                }
            }
        }
    }

    /// Applies a task's deferred mark, once everything from its old location has arrived. Returns the mark to forward,
    /// if all sources have now reached it.
    pub fn left(&mut self, task: TaskId, now_ns: u64) -> Option<Mark> {
        let mut rises = None;
        for counted in self.inputs.iter_mut().flatten() {
            let Ok(at) = counted.sources.tasks.binary_search(&task) else { continue };
            let Some(Next(reported)) = counted.remote_tasks[at].next.take() else { continue };
            // The marks of both locations remain valid, so the next sender must not count as a restart.
            counted.remote_tasks[at].latest = None;
            let source = counted.source_of(at);
            rises = reported.and_then(|mark| self.watermarks.advance(source, mark, now_ns)).or(rises);
        }
        rises
    }

    /// Applies a mark that `sender` sent on behalf of `tasks`. Returns the mark to forward, if all sources have now
    /// reached it.
    pub fn advance(&mut self, input: u16, sender: u16, tasks: &[TaskId], mark: Mark, now_ns: u64) -> Option<Mark> {
        let counted = self.inputs[usize::from(input)].as_mut()?;
        if usize::from(sender) < counted.sources.lanes {
            let source = counted.first + usize::from(sender);
            return match mark {
                Mark::Watermark(_) | Mark::Idle(_) | Mark::Paused { .. } | Mark::Floor(_) | Mark::Rewind(_) => {
                    self.watermarks.advance(source, mark, now_ns)
                }
                Mark::Barrier(number) => self.barriers.arrive(source, number).then_some(mark),
                Mark::Ended(_) | Mark::Left(_) => None,
            };
        }
        let mut sources = Vec::with_capacity(tasks.len());
        for at in tasks.iter().filter_map(|task| counted.sources.tasks.binary_search(task).ok()) {
            let source = counted.source_of(at);
            match (counted.remote_tasks[at].treatment_of(sender), mark) {
                (Treatment::Counts { is_restart }, _) => {
                    if is_restart {
                        self.watermarks.restart(source);
                    }
                    sources.push(source);
                }
                (Treatment::Waits, _) if mark.is_event_time() => {
                    let reported = counted.remote_tasks[at].next.get_or_insert_default();
                    reported.0 = Some(mark.after(reported.0));
                }
                (Treatment::Waits, Mark::Rewind(to)) => {
                    counted.remote_tasks[at]
                        .next
                        .iter_mut()
                        .for_each(|reported| reported.0 = reported.0.map(|it| it.rewound(to)));
                    sources.push(source);
                }
                (Treatment::Waits, _) => sources.push(source),
                (Treatment::Late, _) => {}
            }
        }
        match mark {
            Mark::Watermark(_) | Mark::Idle(_) | Mark::Paused { .. } | Mark::Floor(_) | Mark::Rewind(_) => {
                self.watermarks.advance_all(sources, mark, now_ns)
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

    /// Returns a tracker with two inputs. The first closes a cycle, and the second has a local lane and the remote
    /// tasks 3 and 4.
    fn marks() -> Marks {
        Marks::new(vec![None, Some(WatermarkSources { lanes: 1, tasks: vec![task(3), task(4)] })])
    }

    #[test]
    fn remote_tasks_hold_the_watermark_until_each_has_sent_one() {
        let mut marks = marks();
        assert_eq!(marks.advance(0, 0, &[task(9)], watermark(1), 0), None);
        assert_eq!(marks.advance(1, 0, &[task(2)], watermark(10), 0), None);
        assert_eq!(marks.advance(1, 1, &[task(3)], watermark(20), 0), None);
        assert_eq!(marks.advance(1, 2, &[task(4)], watermark(5), 0), Some(watermark(5)));
        assert_eq!(marks.advance(1, 2, &[task(4)], watermark(30), 0), Some(watermark(10)));
    }

    #[test]
    fn a_restarted_task_holds_the_watermark_from_its_first_mark() {
        let mut marks = marks();
        marks.advance(1, 0, &[task(2)], watermark(100), 0);
        assert_eq!(marks.advance(1, 1, &[task(3), task(4)], watermark(20), 0), Some(watermark(20)));
        assert_eq!(marks.advance(1, 2, &[task(3)], watermark(2), 0), None);
        assert_eq!(marks.advance(1, 1, &[task(4)], watermark(50), 0), None);
        assert_eq!(marks.advance(1, 2, &[task(3)], watermark(40), 0), Some(watermark(40)));
    }

    #[test]
    fn a_barrier_is_passed_on_once_lanes_and_tasks_have_all_sent_it() {
        let (mut marks, barrier) = (marks(), Mark::Barrier(1));
        assert_eq!(marks.advance(1, 1, &[task(3), task(4)], barrier, 0), None);
        assert_eq!(marks.advance(1, 0, &[task(2)], barrier, 0), Some(barrier));
    }

    fn moving(change: u64, tasks: &[u16]) -> Moving {
        Moving { change: AssignmentVersion::new(change), tasks: tasks.iter().copied().map(task).collect() }
    }

    #[test]
    fn marks_from_a_new_location_wait_until_the_old_one_has_finished() {
        let mut marks = marks();
        marks.advance(1, 0, &[task(2)], watermark(100), 0);
        assert_eq!(marks.advance(1, 1, &[task(3), task(4)], watermark(10), 0), Some(watermark(10)));
        marks.moves(&moving(7, &[3]));
        assert_eq!(
            marks.advance(1, 2, &[task(4)], watermark(60), 0),
            None,
            "the old lane, in the name of what it keeps"
        );
        assert_eq!(marks.advance(1, 3, &[task(3)], watermark(50), 0), None);
        assert_eq!(marks.left(task(4), 0), None, "it doesn't move");
        assert_eq!(marks.left(task(3), 0), Some(watermark(50)));
        marks.moves(&moving(7, &[3]));
        assert_eq!(marks.advance(1, 3, &[task(3)], watermark(70), 0), Some(watermark(60)), "once a change");
    }

    #[test]
    fn senders_that_appear_out_of_order_do_not_stall_the_watermark() {
        let mut marks = marks();
        marks.advance(1, 0, &[task(2)], watermark(100), 0);
        marks.advance(1, 1, &[task(4)], watermark(90), 0);
        marks.moves(&moving(7, &[3]));
        assert_eq!(marks.advance(1, 2, &[task(3)], watermark(50), 0), None, "the new place is met first");
        assert_eq!(marks.advance(1, 3, &[task(3)], watermark(5), 0), None, "the old one's word was on its way");
        assert_eq!(marks.left(task(3), 0), Some(watermark(50)));
        assert_eq!(marks.advance(1, 2, &[task(3)], watermark(80), 0), Some(watermark(80)));
    }

    /// A model of a receiver of tasks 3 and 4, which share a lane until 3 moves to another. No mark may overtake a row.
    #[derive(Default)]
    struct Move {
        /// The messages in flight from the old lane and from the new one.
        routing: [VecDeque<Message>; 2],
        /// The latest watermark that each lane has sent.
        reported: [i64; 2],
        /// The old lane's watermark when it began to send marks for task 4 only.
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
        /// Executes one step of a random history.
        fn step(&mut self, marks: &mut Marks, what: u8, by: i64) -> Result<(), TestCaseError> {
            let moved = self.until.unwrap_or(self.reported[0]);
            match what {
                0 if !self.left => self.routing[0].push_back(Message::Row(moved + by)),
                1 => self.routing[0].push_back(Message::Row(self.reported[0] + by)),
                2 => {
                    self.reported[0] += by;
                    let name = if self.until.is_some() { "old, for 4" } else { "old, for both" };
                    self.routing[0].push_back(Message::Mark(name, self.reported[0]));
                }
                3 => _ = self.until.get_or_insert(self.reported[0]),
                4 if self.until.is_some() => self.routing[1].push_back(Message::Row(moved.max(self.reported[1]) + by)),
                5 if self.until.is_some() => {
                    self.reported[1] += by;
                    self.routing[1].push_back(Message::Mark("new, for 3", self.reported[1]));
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
            // Receivers learn of a migration before any sender reroutes. Learning of it early is harmless.
            if self.until.is_some() {
                marks.moves(&moving(1, &[3]));
            }
            let rises = match message {
                Message::Row(at) => {
                    prop_assert!(at >= self.watermark, "a row of {} comes behind {}", at, self.watermark);
                    None
                }
                Message::Left => marks.left(task(3), 0),
                Message::Mark(name, at) => {
                    let known = self.numbers.iter().position(|it| *it == name).unwrap_or(self.numbers.len());
                    self.numbers.extend((known == self.numbers.len()).then_some(name));
                    let tasks: &[u16] = match name {
                        "old, for both" => &[3, 4],
                        "old, for 4" => &[4],
                        _ => &[3],
                    };
                    let tasks: Vec<_> = tasks.iter().copied().map(task).collect();
                    marks.advance(0, u16::try_from(known).unwrap(), &tasks, watermark(at), 0)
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
        fn no_mark_overtakes_the_rows_of_a_migrating_task(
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
            let moved = history.until.unwrap_or_default().max(history.reported[1]);
            prop_assert_eq!(history.watermark, moved.min(history.reported[0]), "all have spoken, and nothing holds it");
        }
    }
}
