//! The way in which a bolt calls Python, as far as it depends on settings outside the function's own options.

use serde::{Deserialize, Serialize};
use squall::BoltContext;
use squall_types::topology::{Checked, Execution, Grouping};

/// Adjusts a Python bolt, or a query that calls Python functions. Store it in the bolt's [`SETTING`](Self::SETTING).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct CallPolicy {
    /// Whether the bolt's `on_error` also applies to connection errors and timeouts. By default, those hold the row.
    pub has_explicit_on_error: bool,
    /// Whether a held row is rejected after `retry_for`, even if no other row succeeds.
    pub is_test: bool,
    /// The number of processes to keep busy, however few of the bolt's tasks get rows. A bolt with a key ignores it.
    pub processes: Option<u32>,
}

impl CallPolicy {
    /// The key of the component setting.
    pub const SETTING: &'static str = "squall.python";
}

/// One task's share of its bolt's processes.
#[derive(Clone, Copy)]
pub(super) struct Share {
    /// The number of processes that the task can always use.
    pub own: usize,
    /// The number of processes of the whole bolt, or 1 if its tasks do not borrow from each other.
    total: usize,
    tasks: usize,
}

impl Share {
    pub const ONE: Self = Self { own: 1, total: 1, tasks: 1 };

    /// Returns the share of a bolt with a process for each of its tasks.
    #[cfg(test)]
    pub fn spread_over(tasks: usize) -> Self {
        Self { own: 1, total: tasks, tasks }
    }

    pub fn of(context: &BoltContext<'_>, policy: &CallPolicy) -> Self {
        let Some(topology) = context.topology() else { return Self::ONE };
        let Some(index) = topology.index_of(context.component()) else { return Self::ONE };
        let bolt = topology.component(index);

        // Without a number of processes, a sender that gets few rows must not raise the concurrency of side effects.
        let depth = if policy.processes.is_some() { topology.components().len() } else { 1 };
        let fed = fed_tasks(topology, index, depth);

        // A rebalance can raise the parallelism beyond the policy's number.
        let wanted = policy.processes.unwrap_or(1).max(bolt.parallelism) as usize;
        let total = if policy.processes.is_some() { wanted } else { 1 };
        Self { own: (wanted / fed).max(1), total, tasks: context.tasks() }
    }

    /// Returns the most processes that the task can ever use.
    pub fn most(self) -> usize {
        self.own.max(self.total)
    }

    /// Returns the number of processes that may run in a slot with `tasks` of the bolt's tasks, of which `fed` have had rows.
    pub fn in_slot(self, tasks: usize, fed: usize) -> usize {
        (self.total * tasks / self.tasks).min(self.total).max(self.own * fed)
    }
}

/// Returns the most tasks of a component that can get rows, as far as `depth` steps upstream show.
///
/// The groupings that keep rows in order send all rows of a sender to one task, so the other tasks get none.
fn fed_tasks(topology: &Checked, index: usize, depth: usize) -> usize {
    let component = topology.component(index);
    let tasks = usize::from(topology.tasks_of(index).count());
    if depth == 0 || component.inputs.is_empty() {
        return tasks;
    }

    let mut fed = 0;
    for input in &component.inputs {
        let Some(sender) = topology.index_of(&input.from) else { return tasks };
        let is_chained = input.grouping == Grouping::LocalOrShuffle
            && component.execution == Execution::Sync
            && topology.component(sender).parallelism == component.parallelism;
        if !is_chained && !matches!(input.grouping, Grouping::Custom(_)) {
            return tasks;
        }

        fed += fed_tasks(topology, sender, depth - 1);
        if fed >= tasks {
            return tasks;
        }
    }
    fed
}

#[cfg(test)]
mod tests {
    use squall::{Bolt, Collector, Declarer, Next, Result, Spout, SpoutCollector, TopologyBuilder, Tuple};
    use squall_operators::Pinned;

    use super::*;

    struct Idle;

    impl Spout for Idle {
        type Id = ();

        fn declare(&self, streams: &mut Declarer) {
            streams.stream("default", ["n"]);
        }

        fn next(&mut self, _: &mut SpoutCollector<'_, ()>) -> Result<Next> {
            Ok(Next::Done)
        }
    }

    impl Bolt for Idle {
        fn declare(&self, streams: &mut Declarer) {
            streams.stream("default", ["n"]);
        }

        fn execute(&mut self, _: &Tuple<'_>, _: &mut Collector<'_>) -> Result {
            Ok(())
        }
    }

    #[test]
    fn only_as_many_tasks_get_rows_as_the_source_has() {
        let mut builder = TopologyBuilder::new("chain");
        builder.spout("source", || Idle).parallelism(2);
        builder.bolt("filter", || Idle).parallelism(6).custom("source", Pinned::default);
        builder.bolt("chained", || Idle).parallelism(6).local_or_shuffle("filter");
        builder.bolt("ordered", || Idle).parallelism(4).custom("chained", Pinned::default);
        builder.bolt("keyed", || Idle).parallelism(6).fields("source", ["n"]);
        builder.bolt("after_key", || Idle).parallelism(4).custom("keyed", Pinned::default);
        let program = builder.build().unwrap();

        let topology = program.topology();
        let fed = |name: &str, depth| fed_tasks(topology, topology.index_of_stored(name).unwrap(), depth);
        assert_eq!(fed("ordered", 6), 2);
        assert_eq!(fed("ordered", 1), 4);
        assert_eq!(fed("after_key", 6), 4);
    }
}
