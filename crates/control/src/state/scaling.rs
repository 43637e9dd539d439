//! Stores each topology's autoscaling settings and recent decisions, and applies the commands that change them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use squall_types::ComponentId;
use squall_types::cluster::{Revision, TopologyName, UnixMillis};

use super::{CommandResult, Deployed, Reply, State};
use crate::scaling::{Decision, DecisionKind, Policy, Range};
use crate::{Autoscale, EventKind, Rebalance, Refusal, Scale, Step, Supported};

/// The number of decisions that a topology keeps.
const MAX_DECISIONS: usize = 10;

/// The records of all topologies that have one.
pub(crate) type Scalings = BTreeMap<TopologyName, Scaling>;

/// A topology's autoscaling record. It belongs to the topology rather than to a version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scaling {
    overrides: BTreeMap<ComponentId, Override>,
    paused: bool,
    configured: Revision,
    decisions: Vec<Decided>,
}

/// A range that an operator has set or removed. It applies until a new version declares a range that differs from
/// `declared`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Override {
    range: Option<Range>,
    declared: Option<Range>,
}

/// A decision that was applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decided {
    /// The revision of the command.
    pub revision: Revision,
    /// The cluster time of the command.
    pub at: UnixMillis,
    /// The decision.
    pub decision: Decision,
}

static NO_RECORD: Scaling =
    Scaling { overrides: BTreeMap::new(), paused: false, configured: Revision::ZERO, decisions: Vec::new() };

impl Scaling {
    /// Returns the latest decisions, oldest first.
    pub fn decisions(&self) -> &[Decided] {
        &self.decisions
    }

    /// Returns the revision at which an operator last changed the settings. Failed steps before that revision no longer
    /// delay growth.
    pub const fn configured(&self) -> Revision {
        self.configured
    }
}

/// Returns the policy that the topology declares. If its settings are invalid, returns the default policy, which does
/// not scale. Only a version that was submitted before autoscaling existed can have invalid settings.
fn declared(topology: &Deployed) -> Policy {
    Policy::declared(topology.shape.checked().topology()).unwrap_or_default()
}

impl State {
    /// Returns a topology's autoscaling record, which is empty if it has none.
    pub fn scaling(&self, name: &TopologyName) -> &Scaling {
        self.scalings.get(name).unwrap_or(&NO_RECORD)
    }

    /// Returns the policy that a version declares, with the changes that operators have made to it.
    pub fn scaling_policy(&self, topology: &Deployed) -> Policy {
        let (mut policy, record) = (declared(topology), self.scaling(&topology.name));
        for (id, it) in &record.overrides {
            if policy.ranges.get(id) == it.declared.as_ref() && topology.tasks(id).is_some() {
                match it.range {
                    Some(range) => policy.ranges.insert(id.clone(), range),
                    None => policy.ranges.remove(id),
                };
            }
        }
        Policy { paused: record.paused, ..policy }
    }

    /// Returns `true` if a rebalance sets the parallelism of a component that the leader may change too.
    pub fn overrules_autoscaling(&self, rebalance: &Rebalance) -> bool {
        let topology = self.topology(&rebalance.name).filter(|_| self.level >= Supported::AUTOSCALING);
        let policy = topology.map_or_default(|it| self.scaling_policy(it));
        policy.is_active() && rebalance.parallelism.keys().any(|id| policy.ranges.contains_key(id))
    }

    pub(super) fn autoscale(&mut self, change: &Autoscale) -> CommandResult {
        let Autoscale { name, ranges, paused } = change;
        let topology = self.require_phase(name, Step::Rebalance)?;
        for id in ranges.keys() {
            let unknown = topology.shape.checked().topology().index_of(id).err();
            if let Some(it) = unknown {
                return Err(Refusal::UnknownComponent { name: name.clone(), component: it.id, nearest: it.nearest });
            }
        }
        let mut record = self.scaling(name).clone();
        let declared = declared(topology).ranges;
        record.overrides.retain(|id, it| topology.tasks(id).is_some() && declared.get(id) == it.declared.as_ref());
        for (id, range) in ranges {
            record.overrides.insert(id.clone(), Override { range: *range, declared: declared.get(id).copied() });
        }
        (record.paused, record.configured) = (paused.unwrap_or(record.paused), self.revision);
        self.scalings.insert(name.clone(), record);
        if let Some(topology) = self.topologies.get_mut(name) {
            topology.revision = self.revision;
        }
        Ok((Reply::Done, vec![EventKind::AutoscalingChanged(Box::new(change.clone()))]))
    }

    /// Applies a decision, unless an operator or an earlier decision has changed the topology since it was made.
    pub(super) fn scale(&mut self, Scale { name, revision, assignment, decision }: &Scale) -> CommandResult {
        let topology = self.require_phase(name, Step::Rebalance)?;
        let is_hold = |it: &Decision| matches!(it.kind, DecisionKind::Hold { .. });
        let is_repeated = match is_hold(decision) {
            true => self.scaling(name).decisions.last().is_some_and(|last| is_hold(&last.decision)),
            false => decision.changes.is_empty() && topology.evenly_since.is_some(),
        };
        let is_current = (topology.revision, topology.parent()) == (*revision, *assignment)
            && topology.is_assignment_current()
            && !is_repeated;
        if !is_current {
            return Err(Refusal::ClusterChanged { name: name.clone() });
        }
        if !is_hold(decision) {
            let parallelism = decision.changes.iter().map(|(id, change)| (id.clone(), change.to)).collect();
            let evenly = decision.changes.is_empty();
            self.resize(&Rebalance { name: name.clone(), parallelism, max_slots: None, evenly })?;
        }
        let decisions = &mut self.scalings.entry(name.clone()).or_default().decisions;
        decisions.push(Decided { revision: self.revision, at: self.now, decision: decision.clone() });
        decisions.drain(..decisions.len().saturating_sub(MAX_DECISIONS));
        Ok((Reply::Done, vec![EventKind::TopologyScaled { name: name.clone(), decision: Box::new(decision.clone()) }]))
    }
}
