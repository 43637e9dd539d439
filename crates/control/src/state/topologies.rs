//! Applies the commands that submit, change and remove topologies.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use squall_types::cluster::{TopologyName, TopologyVersion, UserName};
use squall_types::nearest;

use super::{CommandResult, Deployed, MAX_RETAINED_VERSIONS, Reply, State, Version};
use crate::command::{Autoscale, Options, Rebalance, Submit};
use crate::{EventKind, Lifecycle, Limit, Refusal, Spread, Step, Supported};

/// The maximum size of a topology's description, in bytes.
const MAX_DESCRIPTION_BYTES: usize = 1 << 20;
/// The maximum total size of the descriptions of all retained versions, in bytes.
const MAX_TOTAL_DESCRIPTION_BYTES: usize = 256 << 20;
/// The maximum size of a topology's settings, in bytes.
const MAX_CONFIG_BYTES: usize = 256 << 10;
/// The maximum number of topologies in a cluster.
const MAX_TOPOLOGIES: usize = 10_000;
/// The maximum length of an anti-affinity list.
const MAX_ANTI_AFFINITY: usize = 256;
/// The maximum number of names to search for a "did you mean" suggestion.
pub(super) const MAX_SUGGESTION_CANDIDATES: usize = 10_000;

impl State {
    pub(super) fn submit(&mut self, submit: &Submit, by: Option<&UserName>) -> CommandResult {
        self.check_submission(submit)?;
        if self.topologies.contains_key(&submit.name) { self.update(submit, by) } else { self.submit_new(submit, by) }
    }

    /// Checks that a submission is within the limits, and that its package and attachments are stored.
    pub(super) fn check_submission(&self, submit: &Submit) -> Result<(), Refusal> {
        within_limits(submit)?;
        let kept: usize = self.topologies.values().flat_map(Deployed::versions).map(|it| it.description.len()).sum();
        check_limit(Limit::AllDescriptions, kept + submit.description.len(), MAX_TOTAL_DESCRIPTION_BYTES)?;
        self.check_attachments(&submit.name, &submit.description)?;
        match submit.package.filter(|package| !self.blobs.contains_key(package)) {
            Some(package) => Err(Refusal::UnknownBlob(package)),
            None => Ok(()),
        }
    }

    fn submit_new(&mut self, submit: &Submit, by: Option<&UserName>) -> CommandResult {
        check_limit(Limit::Topologies, self.topologies.len() + 1, MAX_TOPOLOGIES)?;
        let name = submit.name.clone();
        let version = self.version(submit, TopologyVersion::new(1), by);
        let deployed = Deployed {
            shape: Arc::new(version.shape(&name, &BTreeMap::new())?),
            lifecycle: if submit.inactive { Lifecycle::Inactive } else { Lifecycle::Active },
            revision: self.revision,
            earlier: Vec::new(),
            options: version.options.clone(),
            current: version,
            parallelism: BTreeMap::new(),
            evenly_since: None,
            base_assignment: self.retired,
            assignment: None,
            name: name.clone(),
        };
        self.add_blob_references(&name, &deployed.current);
        self.topologies.insert(name.clone(), deployed);
        Ok(submitted(name, TopologyVersion::new(1), None))
    }

    fn update(&mut self, submit: &Submit, by: Option<&UserName>) -> CommandResult {
        if !submit.update {
            return Err(Refusal::NameTaken(submit.name.clone()));
        }
        let step = if submit.inactive { Step::UpdateInactive } else { Step::Update };
        let deployed = self.require_phase(&submit.name, step)?;
        self.require_no_upgrade(&submit.name)?;
        let next = self.next_version(deployed);
        let version = self.version(submit, next, by);
        let lifecycle = submit.inactive.then_some(deployed.lifecycle.deactivated());
        self.replace(&submit.name, version, lifecycle)?;
        Ok(submitted(submit.name.clone(), next, None))
    }

    pub(super) fn roll_back(
        &mut self,
        name: &TopologyName,
        to: Option<TopologyVersion>,
        by: Option<&UserName>,
    ) -> CommandResult {
        let deployed = self.require_phase(name, Step::Update)?;
        self.require_no_upgrade(name)?;
        let earlier = deployed.earlier_version(to)?;
        let (back_to, next) = (earlier.version, self.next_version(deployed));
        let version = Version {
            version: next,
            revision: self.revision,
            submitted_at: self.now,
            submitted_by: by.cloned(),
            ..earlier.clone()
        };
        self.replace(name, version, None)?;
        Ok(submitted(name.clone(), next, Some(back_to)))
    }

    /// Makes `version` the current version of an existing topology.
    fn replace(&mut self, name: &TopologyName, version: Version, lifecycle: Option<Lifecycle>) -> Result<(), Refusal> {
        let shape = version.shape(name, &BTreeMap::new())?;
        let deployed = self.topologies.get_mut(name).ok_or_else(|| unknown(name, None))?;
        let (current, asked) = (deployed.shape.checked().topology().key_groups, shape.checked().topology().key_groups);
        if current != asked {
            return Err(Refusal::KeyGroupsChanged { name: name.clone(), current, asked });
        }
        deployed.shape = Arc::new(shape);
        deployed.options = version.options.clone();
        deployed.parallelism.clear();
        deployed.lifecycle = lifecycle.unwrap_or(deployed.lifecycle);
        deployed.revision = self.revision;
        deployed.earlier.push(std::mem::replace(&mut deployed.current, version.clone()));
        let surplus = deployed.earlier.len().saturating_sub(MAX_RETAINED_VERSIONS - 1);
        let dropped: Vec<_> = deployed.earlier.drain(..surplus).collect();
        self.add_blob_references(name, &version);
        self.drop_migration(name);
        for version in &dropped {
            self.remove_blob_references(name, version);
        }
        Ok(())
    }

    pub(super) fn version(&self, submit: &Submit, version: TopologyVersion, by: Option<&UserName>) -> Version {
        Version {
            version,
            revision: self.revision,
            submitted_at: self.now,
            submitted_by: by.cloned(),
            description: submit.description.clone(),
            package: submit.package,
            config: submit.config.clone(),
            options: normalize_slot_limit(submit.options.clone()),
        }
    }

    pub(super) fn activate(&mut self, name: &TopologyName) -> CommandResult {
        self.switch(name, Step::Activate, Lifecycle::Active, EventKind::TopologyActivated(name.clone()))
    }

    pub(super) fn deactivate(&mut self, name: &TopologyName) -> CommandResult {
        let to = self.require_phase(name, Step::Deactivate)?.lifecycle.deactivated();
        self.switch(name, Step::Deactivate, to, EventKind::TopologyDeactivated(name.clone()))
    }

    fn switch(&mut self, name: &TopologyName, step: Step, to: Lifecycle, what: EventKind) -> CommandResult {
        if self.require_phase(name, step)?.lifecycle == to {
            return Ok((Reply::Done, Vec::new()));
        }
        let deployed = self.topologies.get_mut(name).ok_or_else(|| unknown(name, None))?;
        deployed.lifecycle = to;
        deployed.revision = self.revision;
        // Update the standby too, because either version may end up running.
        if let Some(standby) = self.upgrades.standbys.get_mut(name) {
            standby.other.lifecycle = to;
        }
        Ok((Reply::Done, vec![what]))
    }

    /// Applies an operator's rebalance. Pauses autoscaling if the autoscaler would otherwise revert the rebalance.
    pub(super) fn rebalance(&mut self, rebalance: &Rebalance) -> CommandResult {
        let name = &rebalance.name;
        self.resize(rebalance)?;
        self.topologies.get_mut(name).ok_or_else(|| unknown(name, None))?.revision = self.revision;
        let mut events = vec![EventKind::TopologyRebalanced { name: name.clone(), evenly: rebalance.evenly }];
        if self.overrules_autoscaling(rebalance) {
            let pause = Autoscale { name: name.clone(), ranges: BTreeMap::new(), paused: Some(true) };
            events.extend(self.autoscale(&pause)?.1);
        }
        Ok((Reply::Done, events))
    }

    /// Changes a topology's parallelism or placement, for an operator or for the autoscaler.
    pub(super) fn resize(&mut self, rebalance: &Rebalance) -> Result<(), Refusal> {
        let name = &rebalance.name;
        let deployed = self.require_phase(name, Step::Rebalance)?;
        self.require_no_migration(name)?;
        self.require_no_upgrade(name)?;
        let mut parallelism = deployed.parallelism.clone();
        for (component, executors) in &rebalance.parallelism {
            let tasks = deployed.tasks(component).filter(|_| self.level >= Supported::TASKS_STAY);
            let spread = Spread { executors: *executors, tasks: tasks.map(|tasks| tasks.max(*executors)) };
            parallelism.insert(component.clone(), spread);
        }
        let shape = deployed.current.shape(name, &parallelism)?;
        let deployed = self.topologies.get_mut(name).ok_or_else(|| unknown(name, None))?;
        deployed.shape = Arc::new(shape);
        deployed.parallelism = parallelism;
        if let Some(slots) = rebalance.max_slots {
            deployed.options.max_slots = (slots > 0).then_some(slots);
        }
        if rebalance.evenly {
            deployed.evenly_since = Some(self.revision);
        }
        Ok(())
    }

    pub(super) fn kill(&mut self, name: &TopologyName, wait: Option<Duration>) -> CommandResult {
        let (now, revision) = (self.now, self.revision);
        let deployed = self.require_phase(name, Step::Kill)?;
        let wait = wait.unwrap_or(deployed.shape.checked().topology().message_timeout);
        let is_restored = deployed.is_restored();
        let stops_at = match deployed.lifecycle {
            Lifecycle::Restored => now,
            Lifecycle::Killed { stops_at } if stops_at <= now.plus(wait) => {
                return Ok((Reply::StopsAt(stops_at), Vec::new()));
            }
            Lifecycle::Active | Lifecycle::Inactive | Lifecycle::Killed { .. } => now.plus(wait),
        };
        let mut event_kinds = self.end_upgrade(name);
        let deployed = self.topologies.get_mut(name).ok_or_else(|| unknown(name, None))?;
        deployed.lifecycle = Lifecycle::Killed { stops_at };
        deployed.revision = revision;
        event_kinds.push(EventKind::TopologyKilled { name: name.clone(), stops_at });

        // A killed topology gets slots for its last checkpoint, and a restored one must not start.
        if is_restored {
            event_kinds.extend(self.finish_kill(name)?.1);
        }
        Ok((Reply::StopsAt(stops_at), event_kinds))
    }

    pub(super) fn finish_kill(&mut self, name: &TopologyName) -> CommandResult {
        let now = self.now;
        match self.require_phase(name, Step::Finish)?.lifecycle {
            Lifecycle::Killed { stops_at } if now < stops_at => {
                return Err(Refusal::WaitNotOver { name: name.clone(), stops_at, now });
            }
            Lifecycle::Active | Lifecycle::Inactive | Lifecycle::Killed { .. } | Lifecycle::Restored => {}
        }
        let gone = self.topologies.remove(name).ok_or_else(|| unknown(name, None))?;
        let kept = self.keep_checkpoint(&gone).into_iter().map(|event| EventKind::Registry(Box::new(event)));
        self.retired = self.retired.max(gone.parent());
        self.changes.remove(name);
        self.slot_history.forget(name);
        self.cells.remove(name);
        self.scalings.remove(name);
        self.registry.controls.remove(name);
        self.forget_secret_uses(name);
        self.forget_upgrades(name);
        self.release_slots(name);
        for version in gone.versions() {
            self.remove_blob_references(name, version);
        }
        Ok((Reply::Done, [EventKind::TopologyForgotten(name.clone())].into_iter().chain(kept).collect()))
    }

    /// Returns the topology if its lifecycle phase allows `step`.
    pub(super) fn require_phase(&self, name: &TopologyName, step: Step) -> Result<&Deployed, Refusal> {
        let deployed = self.topologies.get(name).ok_or_else(|| self.unknown_topology(name))?;
        let phase = deployed.lifecycle.phase();
        match phase.after(step) {
            Some(_) => Ok(deployed),
            None => Err(Refusal::NotAllowedInPhase { name: name.clone(), phase, step }),
        }
    }

    /// Builds the refusal for an unknown topology, with the closest name as a suggestion.
    pub fn unknown_topology(&self, name: &TopologyName) -> Refusal {
        let known = self.topologies.keys().take(MAX_SUGGESTION_CANDIDATES).map(TopologyName::as_str);
        unknown(name, nearest(name.as_str(), known))
    }
}

fn unknown(name: &TopologyName, nearest: Option<&str>) -> Refusal {
    Refusal::UnknownTopology { name: name.clone(), nearest: nearest.and_then(|name| name.parse().ok()) }
}

fn submitted(
    name: TopologyName,
    version: TopologyVersion,
    rolled_back_to: Option<TopologyVersion>,
) -> (Reply, Vec<EventKind>) {
    (Reply::Version(version), vec![EventKind::TopologySubmitted { name, version, rolled_back_to }])
}

/// Normalises a slot limit of zero to `None`, which means no limit.
fn normalize_slot_limit(options: Options) -> Options {
    Options { max_slots: options.max_slots.filter(|slots| *slots > 0), ..options }
}

fn within_limits(submit: &Submit) -> Result<(), Refusal> {
    let settings = submit.config.iter().map(|(key, value)| key.len() + value.len()).sum();
    check_limit(Limit::Description, submit.description.len(), MAX_DESCRIPTION_BYTES)?;
    check_limit(Limit::Config, settings, MAX_CONFIG_BYTES)?;
    check_limit(Limit::AntiAffinity, submit.options.anti_affinity.len(), MAX_ANTI_AFFINITY)
}

/// Fails if `amount` exceeds the limit.
pub(super) fn check_limit(what: Limit, amount: usize, most: usize) -> Result<(), Refusal> {
    if amount <= most { Ok(()) } else { Err(Refusal::LimitExceeded { what, most: most as u64 }) }
}
