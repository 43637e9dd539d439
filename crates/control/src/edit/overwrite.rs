//! Finds the starts that would replace right totals with lower ones.
//!
//! That happens if a bolt's state lacks rows that its sink's target has counted, and the source does not read them again.

use squall_types::Code;
use squall_types::topology::Topology;
use squall_types::topology::rebuild::Writes;
use squall_types::topology::settings::PIPELINE;

use super::facts::{History, Position, Repeat, Start};
use super::plan::{Node, PLAN, Plan, Role};

/// A sink whose totals would fall, and the source whose rows they would lack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overwrite {
    /// The source's name.
    pub source: String,
    /// The sink's name.
    pub sink: String,
}

impl Overwrite {
    /// The code of a refused start.
    pub const CODE: Code = Code::new(5045);

    /// Finds totals that a run would overwrite, if it keeps no state and continues from a position on a server.
    pub fn without_state(plan: &Plan) -> Option<Self> {
        find(plan, |source, _| source.facts.position != Position::Own && source.facts.history != History::Snapshot)
    }
}

/// The reason why a restored pipeline starts only when it is named.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeldBack {
    /// The restored state lacks the rows that the original has read since the backup.
    #[error(
        "it would replace right totals in `{}` with lower ones, because its source `{}` cannot be read again",
        .0.sink, .0.source
    )]
    LostRows(Overwrite),
    /// The backup has no state.
    #[error("it would replace right totals in `{}` with lower ones, because it has no checkpoints", .0.sink)]
    NoCheckpoints(Overwrite),
    /// The pipeline has no plan.
    #[error("it may replace right totals with lower ones, and its release does not record enough to tell")]
    Unknown,
}

impl HeldBack {
    /// The code of the health issue, by which clients recognise such a pipeline.
    pub const CODE: Code = Code::new(5046);
}

/// Returns `true` if [`overwritten_after_kill`] can find anything for this new pipeline.
pub fn may_overwrite(new: &Plan) -> bool {
    find(new, |source, _| starts_midway(source)).is_some()
}

/// Finds totals that the `new` pipeline would overwrite, if it started with empty state after the `killed` one.
pub fn overwritten_after_kill(killed: &Plan, new: &Plan) -> Option<Overwrite> {
    let killed_has = |node: &Node, test: &dyn Fn(&Node) -> bool| {
        killed.nodes.iter().any(|old| old.role == node.role && node.has_recorded_target_of(old) && test(old))
    };

    find(new, |source, sink| {
        if !starts_midway(source) {
            return false;
        }

        match &source.facts.position {
            // Nothing but the target ties such a source to the killed pipeline.
            Position::Own => killed_has(sink, &|_| true),
            own => killed_has(source, &|old| old.facts.position == *own || old.facts.position == Position::Unknown),
        }
    })
}

/// Decides whether a topology from a full backup must wait until it is named. `has_checkpoint` says that the backup
/// has a checkpoint of it.
pub fn held_after_restore(topology: &Topology, has_checkpoint: bool) -> Option<HeldBack> {
    // Checkpoints in a bucket are as new as the targets.
    if topology.checkpoints.as_ref().is_some_and(|checkpoints| checkpoints.store.url().is_some()) {
        return None;
    }

    let Some(plan) = PLAN.get(&topology.config) else {
        let has_state = topology.components.iter().any(|component| !component.keeps.is_empty());
        return (PIPELINE.is_set(&topology.config) && has_state).then_some(HeldBack::Unknown);
    };
    if !plan.has_checkpoints {
        return find(&plan, |source, _| source.facts.history != History::Snapshot).map(HeldBack::NoCheckpoints);
    }

    let is_lost = |source: &Node, _: &Node| match source.facts.history {
        History::Acked | History::Live => true,
        History::Rewinds => !has_checkpoint && starts_midway(source),
        // It stops with an error if the original has read on.
        History::Snapshot => false,
    };
    find(&plan, is_lost).map(HeldBack::LostRows)
}

/// Returns `true` if a source without a saved position can skip records that an earlier pipeline has read.
fn starts_midway(source: &Node) -> bool {
    let facts = &source.facts;
    let starts_late = !source.reads_history || matches!(facts.initial.start, Some(Start::Age(_)));

    facts.history != History::Snapshot && (starts_late || facts.position != Position::Own)
}

/// Returns `true` if a sink's later rows take the place of earlier ones.
fn supersedes_rows(sink: &Node) -> bool {
    let has_keys = matches!(sink.sink.writes, Writes::Upserts | Writes::Versions | Writes::Log)
        || matches!(sink.facts.repeat, Repeat::Replaces | Repeat::Unknown);

    sink.role == Role::Sink && sink.target.is_some() && has_keys
}

/// Finds a source whose rows reach a sink through state. `is_lost` gets the source and the sink.
fn find(plan: &Plan, is_lost: impl Fn(&Node, &Node) -> bool) -> Option<Overwrite> {
    for sink in plan.nodes.iter().filter(|node| supersedes_rows(node)) {
        for bolt in plan.upstream(sink).into_iter().filter(|node| node.is_stateful && !node.is_alert()) {
            let mut sources = plan.upstream(bolt).into_iter().filter(|node| node.role == Role::Source);

            if let Some(source) = sources.find(|source| is_lost(source, sink)) {
                return Some(Overwrite { source: source.name.clone(), sink: sink.name.clone() });
            }
        }
    }
    None
}
