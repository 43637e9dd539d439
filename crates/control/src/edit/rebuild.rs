//! Decides which components a rebuild computes again and how, or refuses it.

use std::collections::{BTreeMap, BTreeSet};

use squall_types::topology::rebuild::{Difference, Mode, Writes};

use super::comparison::Comparison;
use super::facts::{History, Replay};
use super::initial;
use super::plan::{Node, Output, Plan, Role, split_name};
use super::refusal::Obstacle;
use super::revised::unmatched_removals;

/// The mode of each node that takes part in a rebuild, by name.
pub(super) type Modes<'a> = BTreeMap<&'a str, Mode>;

struct Planner<'a, 'b> {
    comparison: &'b Comparison<'a>,
    has_since: bool,
    is_implied: bool,
    /// Whether the rebuild was requested without any edit, for example because a lookup table has changed.
    is_refresh: bool,
    /// The nodes whose rows can differ from those of the old version.
    edited: BTreeSet<&'a str>,
    modes: Modes<'a>,
}

/// The kind of a rebuild.
#[derive(Clone, Copy, Default)]
pub(super) struct Request {
    pub has_since: bool,
    pub from_savepoint: bool,
    /// Whether the edit implies it. It then leaves alone the outputs whose rows only append.
    pub is_implied: bool,
}

/// Plans the rebuild of the nodes that an edit affects, or of the whole pipeline without an edit.
pub(super) fn plan<'a>(comparison: &Comparison<'a>, request: Request) -> Result<Modes<'a>, Obstacle> {
    let Request { has_since, from_savepoint, is_implied } = request;
    let plan = comparison.new;
    if !(comparison.old.has_checkpoints && plan.has_checkpoints) {
        return Err(Obstacle::NoCheckpoints);
    }

    let names = |test: &dyn Fn(&Node) -> bool| -> BTreeSet<&'a str> {
        plan.nodes.iter().filter(|node| test(node)).map(|node| node.name.as_str()).collect()
    };

    // A part in which everything is new has no history, and starts as usual.
    let existing = connected(plan, names(&|node| comparison.kept(node).is_some()));

    // The slot may have moved on since a savepoint.
    let must_load =
        |node: &Node| comparison.has_new_slot(node) || from_savepoint && node.facts.history == History::Snapshot;
    let is_changed = |node: &Node| {
        !comparison.is_unchanged(node)
            || must_load(node)
            || moves_start(comparison, node)
            || unmatched_removals(comparison, node).is_some()
    };
    let changed = &names(&is_changed) & &existing;

    // If one source loads its table again, so do all that share its reader.
    let reloaded = plan.nodes.iter().filter(|node| changed.contains(node.name.as_str()));
    let readers: BTreeSet<_> = reloaded.filter_map(|node| node.reader.as_ref()).collect();
    let changed = &changed | &names(&|node| node.reader.as_ref().is_some_and(|reader| readers.contains(reader)));

    let is_refresh = changed.is_empty();
    let scope = if is_refresh {
        existing
    } else if plan.can_shadow {
        affected(plan, changed.clone())
    } else {
        connected(plan, changed.clone())
    };
    let mut planner = Planner {
        comparison,
        has_since,
        is_implied,
        is_refresh,
        edited: plan.with_downstream(changed),
        modes: Modes::new(),
    };

    for node in plan.nodes.iter().filter(|node| scope.contains(node.name.as_str())) {
        let mode = planner.mode(node)?;
        planner.modes.extend(mode.map(|mode| (node.name.as_str(), mode)));
    }

    let is_replayed_topic = |node: &Node| {
        node.facts.replay == Replay::Since && planner.modes.get(node.name.as_str()) == Some(&Mode::Replay)
    };
    if has_since && !plan.nodes.iter().any(is_replayed_topic) {
        return Err(Obstacle::NoTopic);
    }
    Ok(planner.modes)
}

/// Returns `true` if a replay would read a source from another start than before.
fn moves_start(comparison: &Comparison<'_>, node: &Node) -> bool {
    node.facts.replay == Replay::Since && initial::has_new_start(comparison, node)
}

/// Returns `true` if later rows of a node's input replace or remove earlier ones.
pub(super) fn reads_updates(comparison: &Comparison<'_>, node: &Node) -> bool {
    comparison.producers(node).iter().any(|input| input.output != Output::Appends)
}

/// Returns `true` if a node in this mode starts without its state.
pub(super) fn empties(node: &Node, mode: Mode) -> bool {
    match mode {
        Mode::Compute => true,
        Mode::Stored => false,
        Mode::Replay => node.output != Output::Appends,
        Mode::Mute | Mode::Rewrite => node.role == Role::Sink,
    }
}

/// Returns `names`, and all nodes that streams or shared readers connect to them.
pub(super) fn connected<'a>(plan: &'a Plan, mut names: BTreeSet<&'a str>) -> BTreeSet<&'a str> {
    let mut neighbours = BTreeMap::<&str, Vec<&str>>::new();
    for node in &plan.nodes {
        for other in node.inputs.iter().chain(&node.reader).map(|name| split_name(name).0) {
            neighbours.entry(&node.name).or_default().push(other);
            neighbours.entry(other).or_default().push(&node.name);
        }
    }

    let mut queue = Vec::from_iter(names.clone());
    while let Some(name) = queue.pop() {
        queue.extend(neighbours.get(name).into_iter().flatten().copied().filter(|other| names.insert(other)));
    }
    names
}

/// Returns the nodes whose rows or state a rebuild of the `changed` ones replaces, and those that feed them.
///
/// The other readers of a source or of a bolt without state keep running.
fn affected<'a>(plan: &'a Plan, changed: BTreeSet<&'a str>) -> BTreeSet<&'a str> {
    let mut replaced = changed;

    loop {
        let mut scope = plan.with_downstream(replaced.clone());
        for node in plan.nodes.iter().rev() {
            if scope.contains(node.name.as_str()) {
                scope.extend(node.inputs.iter().map(|input| split_name(input).0));
            }
        }

        let in_scope = Vec::from_iter(plan.nodes.iter().filter(|node| scope.contains(node.name.as_str())));
        let has_state = |node: &&&Node| node.is_stateful || node.waits.is_some() || !node.state_versions.is_empty();
        let count = replaced.len();
        replaced
            .extend(in_scope.iter().filter(|it| it.role != Role::Source).filter(has_state).map(|it| it.name.as_str()));

        if replaced.len() == count {
            // A shared reader must wait for the stored rows of any of its sources.
            let readers = BTreeSet::from_iter(in_scope.iter().filter_map(|node| node.reader.as_ref()));
            let sharing = plan.nodes.iter().filter(|node| node.reader.as_ref().is_some_and(|it| readers.contains(it)));
            scope.extend(sharing.map(|node| node.name.as_str()));
            return scope;
        }
    }
}

/// Lists the waits for the watermark before a node. They decide which of its rows were still pending at a checkpoint.
fn waits<'a>(plan: &'a Plan, node: &'a Node) -> BTreeSet<&'a String> {
    plan.upstream(node).into_iter().filter_map(|it| it.waits.as_ref()).collect()
}

impl Planner<'_, '_> {
    fn is_edited(&self, node: &Node) -> bool {
        self.edited.contains(node.name.as_str())
    }

    /// Returns `true` if a stream repeats its history. Those of alerts and sinks do not.
    fn repeats(&self, stream: &str) -> bool {
        let (name, suffix) = split_name(stream);
        let is_sink = self.comparison.new_node(name).is_some_and(|node| node.role == Role::Sink);

        match self.modes.get(name) {
            Some(Mode::Compute | Mode::Replay) => !is_sink,
            Some(Mode::Stored) => suffix.is_empty(),
            Some(Mode::Mute | Mode::Rewrite) | None => false,
        }
    }

    /// Returns `None` for a node that the history does not reach, and that keeps its state.
    fn mode(&self, node: &Node) -> Result<Option<Mode>, Obstacle> {
        let name = node.name.clone();
        if node.role != Role::Source && !node.inputs.is_empty() && !node.inputs.iter().any(|it| self.repeats(it)) {
            return Ok(None);
        }

        let matters = |input: &&String| node.is_stateful || node.role != Role::View && split_name(input).1.is_empty();
        if let Some(input) = node.inputs.iter().filter(matters).find(|input| !self.repeats(input)) {
            return Err(Obstacle::Mixed { name, input: input.clone() });
        }
        if let Some(feature) = node.clock.clone() {
            return Err(Obstacle::Clock { name, feature });
        }

        let has_windows =
            || self.comparison.new.upstream(node).into_iter().chain([node]).any(|it| !it.windows.is_empty());
        if self.has_since && node.ranks_windows && !has_windows() {
            return Err(Obstacle::Ranks { name });
        }

        Ok(Some(match node.role {
            Role::Source => self.source(node)?,
            Role::Sink => self.sink(node)?,
            Role::Bolt if node.is_alert() => self.alert(node)?,
            Role::Bolt | Role::View => Mode::Compute,
        }))
    }

    fn source(&self, node: &Node) -> Result<Mode, Obstacle> {
        let name = node.name.clone();
        let old = self.comparison.kept(node).filter(|_| !self.comparison.is_reset(node));

        match old {
            _ if node.output != Output::Appends && !self.is_edited(node) => Ok(Mode::Stored),
            _ if node.facts.history == History::Snapshot => Ok(Mode::Compute),
            None => Err(Obstacle::NewSource { name }),
            Some(_) if node.facts.replay == Replay::Never => {
                Err(Obstacle::Unreplayable { name, kind: node.kind.clone() })
            }
            Some(old) if old.framing != node.framing || old.output != node.output => Err(Obstacle::Framing { name }),
            Some(_) if self.has_since && node.output != Output::Appends => Err(Obstacle::PartialTable { name }),
            Some(old)
                if !self.has_since && moves_start(self.comparison, node) && !initial::may_start_earlier(old, node) =>
            {
                Err(Obstacle::LaterStart { name })
            }
            Some(_) => Ok(Mode::Replay),
        }
    }

    fn alert(&self, node: &Node) -> Result<Mode, Obstacle> {
        let old = self.comparison.kept(node).filter(|_| !self.comparison.is_reset(node));
        if old.is_some_and(|old| old.state_versions != node.state_versions) {
            return Err(Obstacle::Alert { name: node.name.clone() });
        }

        let reads_changes = reads_updates(self.comparison, node);
        // Each later total of a key is right, so an alert need not delay the other outputs to see the earlier ones.
        let is_rewritten = reads_changes && (!self.is_implied || node.can_hold_changes());
        Ok(if is_rewritten { Mode::Rewrite } else { Mode::Mute })
    }

    fn sink(&self, node: &Node) -> Result<Mode, Obstacle> {
        let name = node.name.clone();
        let old = self.comparison.kept(node).filter(|_| !self.comparison.is_reset(node));
        let differs = self.is_edited(node) || self.has_since;
        let may_differ = differs || self.is_refresh;

        // The old result of a log can mix the queries of several versions, so even an unchanged one may give another.
        let follows_log = || {
            self.comparison.new.upstream(node).iter().any(|it| self.modes.get(it.name.as_str()) == Some(&Mode::Replay))
        };

        // The bolts forget the values that they have given to rows, so later changes would not match the logged ones.
        let mut upstream = self.comparison.new.upstream(node).into_iter();
        let varying = upstream.find_map(|it| Some((it.name.clone(), it.varies_by.clone()?)));

        let is_muted = self.is_implied && !reads_updates(self.comparison, node);

        match (node.sink.writes, old) {
            (Writes::Upserts | Writes::Appends, Some(old)) if is_muted => self.mute(node, old),
            (Writes::Upserts | Writes::Appends, None) if is_muted => Ok(Mode::Mute),
            (Writes::Upserts | Writes::Versions, _) => Ok(Mode::Rewrite),
            (Writes::Final, _) | (_, None) => Ok(Mode::Compute),
            (Writes::Log, _) if differs || follows_log() => Err(Obstacle::Log { name }),
            (Writes::Log, _) if let Some((bolt, feature)) = varying => {
                Err(Obstacle::LoggedValues { name, bolt, feature })
            }
            // A lookup table may have changed, and a muted sink would miss the corrections.
            _ if may_differ && node.gets_change_rows() => Err(Obstacle::Log { name }),
            // Muting would hide the rows that only the new version rejects.
            _ if may_differ && self.gets_only_dropped_rows(node) => Ok(Mode::Compute),
            (_, Some(old)) => self.mute(node, old),
        }
    }

    fn mute(&self, sink: &Node, old: &Node) -> Result<Mode, Obstacle> {
        if waits(self.comparison.old, old) == waits(self.comparison.new, sink) {
            Ok(Mode::Mute)
        } else {
            Err(Obstacle::Windows { name: sink.name.clone() })
        }
    }

    /// Returns `true` if every path to a sink passes a stream of rejected or late rows.
    fn gets_only_dropped_rows(&self, sink: &Node) -> bool {
        let mut names: BTreeSet<_> = sink.inputs.iter().collect();

        for node in self.comparison.new.nodes.iter().rev() {
            match names.contains(&node.name) {
                true if node.role == Role::Source => return false,
                true => names.extend(&node.inputs),
                false => {}
            }
        }
        true
    }
}

/// Describes a rebuild's effect on one node, if users need to know it.
pub(super) fn note(plan: &Plan, node: &Node) -> Option<String> {
    let has_since = plan.rebuild.since.is_some();
    let is_shortened = || has_since && plan.upstream(node).iter().any(|it| it.facts.replay == Replay::Since);

    let effect = match (node.role, node.mode?) {
        (Role::Source, Mode::Compute) => "loads its table again",
        (Role::Source, Mode::Replay) => "reads its history again",
        (Role::Sink, Mode::Mute) => "keeps the rows that it has written, and gets only later ones",
        (Role::Sink, Mode::Compute) if node.reset_before.is_some() => "writes the rows of the whole history again",
        (Role::Sink, Mode::Rewrite) if node.difference != Difference::Ignored => {
            "gets the new rows, and deletes the keys that it has written and the new result lacks"
        }
        (Role::Sink, Mode::Rewrite) if has_since || node.sink.reconciles.is_none() => {
            "gets the new row of each key; keys that the new result lacks stay in its target"
        }
        (Role::Bolt, Mode::Compute) if let Some(feature) = &node.varies_by => {
            return Some(format!("`{}` uses {feature}, which gives the whole history today's values", node.name));
        }
        (Role::Bolt, Mode::Mute) => "keeps its alerts, and sees only later rows",
        (Role::Bolt, Mode::Rewrite) => "fires and resolves alerts to match the new result",
        (Role::Bolt, Mode::Compute) if node.is_stateful && is_shortened() => {
            "starts again from --since, without earlier rows"
        }
        _ => return None,
    };
    Some(format!("`{}` {effect}", node.name))
}
