//! The position of a JetStream task, and the positions that it takes over when a run starts.

use serde::{Deserialize, Serialize};

use super::retention::Progress;
use super::unacked::Settled;

/// The consumer as the task last saw it. Times are in nanoseconds since 1970.
#[derive(Serialize, Deserialize)]
pub(super) struct Cursor {
    /// The names of the stream and the consumer.
    pub name: String,
    pub created: u64,
    pub progress: Progress,
    /// The time at which the newest message that the task has read was stored.
    pub newest: Option<u64>,
    /// Releases before 0.5 did not store it.
    #[serde(default)]
    pub settled: Option<Settled>,
    /// See [`Limits::oldest`](super::retention::Limits::oldest). It applies to the messages that are not settled.
    #[serde(default)]
    pub oldest: Option<u64>,
    /// The redeliveries that the task has received since `progress`.
    #[serde(default)]
    pub repeats: u64,
    /// Whether no message after `settled` is acknowledged until a later position is saved. Such a message is then lost
    /// if it is gone, even from a stream that removes acknowledged messages.
    #[serde(default)]
    pub covers_acks: bool,
    /// The number of tasks in the run, or 0 before release 0.5.
    #[serde(default)]
    pub tasks: usize,
}

/// The earlier tasks whose unprocessed messages a task must account for.
pub(super) struct Predecessors {
    /// Their cursors. `None` stands for a task that has saved none.
    pub cursors: Vec<Option<Cursor>>,
    /// Whether several tasks may have used the consumer.
    pub were_several: bool,
}

impl Predecessors {
    /// Returns the predecessors of the task `index` among `tasks`. `saved` has the cursors of all tasks by index.
    ///
    /// A task succeeds the one with its index, and the first also succeeds those that a rescale has removed. Their
    /// cursors can outlive later runs, so the first cursor tells which tasks the last run had. If no task has saved a
    /// cursor, the first accounts for all.
    pub(super) fn select(mut saved: Vec<Option<Cursor>>, index: usize, tasks: usize) -> Self {
        let last_run = saved.iter().flatten().next().map_or(0, |cursor| cursor.tasks);
        let were_several = if last_run == 0 { saved.len().max(tasks) > 1 } else { last_run > 1 };

        let mut cursors = Vec::new();
        for earlier in 0..last_run.max(1) {
            let successor = if earlier < tasks { earlier } else { 0 };
            if successor == index {
                cursors.push(saved.get_mut(earlier).and_then(Option::take));
            }
        }
        Self { cursors, were_several }
    }

    /// Returns the point up to which each has settled its messages, if that is known.
    pub(super) fn settled(&self) -> impl Iterator<Item = Option<Settled>> {
        self.cursors.iter().map(|cursor| cursor.as_ref()?.settled)
    }

    /// Returns the earliest [`Cursor::oldest`].
    pub(super) fn oldest(&self) -> Option<u64> {
        self.cursors.iter().flatten().filter_map(|cursor| cursor.oldest).min()
    }

    /// Returns `true` if [`Cursor::covers_acks`] holds for all.
    pub(super) fn cover_acks(&self) -> bool {
        self.cursors.iter().all(|cursor| cursor.as_ref().is_some_and(|cursor| cursor.covers_acks))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A cursor as release 0.4.0 stores it.
    const RELEASED: &str =
        r#"{"name":"a.b","created":0,"progress":{"sequence":5,"deliveries":5,"pending":0},"newest":null}"#;

    /// Returns the indexes of each task's predecessors. `runs` has the number of tasks in each saved cursor.
    fn select(runs: &[Option<usize>], tasks: usize) -> Vec<Vec<Option<u64>>> {
        let cursor = |created, tasks| Cursor { created, tasks, ..serde_json::from_str(RELEASED).unwrap() };
        let saved = || (0..).zip(runs).map(|(index, run)| run.map(|tasks| cursor(index, tasks))).collect();

        let selected = (0..tasks).map(|index| Predecessors::select(saved(), index, tasks).cursors);
        selected.map(|cursors| cursors.into_iter().map(|cursor| Some(cursor?.created)).collect()).collect()
    }

    #[test]
    fn every_task_of_the_last_run_has_one_successor() {
        assert_eq!(select(&[Some(3), Some(3), Some(3)], 2), [vec![Some(0), Some(2)], vec![Some(1)]]);
        assert_eq!(select(&[None, Some(2)], 1), [vec![None, Some(1)]]);
        assert_eq!(select(&[], 2), [vec![None], vec![]]);
    }

    #[test]
    fn the_cursors_of_older_runs_are_ignored() {
        assert_eq!(select(&[Some(1), Some(2)], 1), [vec![Some(0)]]);
        assert_eq!(select(&[Some(1), Some(2)], 2), [vec![Some(0)], vec![]]);
    }
}
