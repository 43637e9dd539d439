//! Records which value of a secret each topology has, while a new value replaces the previous one.
//!
//! Invariants:
//! - a topology's value changes only by a command, so a crash or a failover does not change it;
//! - a previous value is kept until every topology has passed with the latest one, unless an operator erases it.

use std::collections::BTreeMap;

use squall_types::cluster::{SecretName, TopologyName};

use super::State;
use super::registry::Applied;
use crate::Line;
use crate::registry::{NewSecret, RegistryEvent, Rollout, SecretStep, SecretSteps, SecretUse, StoredSecret, UseStage};

/// The roll-outs in progress. None of them is empty.
pub(crate) type Rollouts = BTreeMap<SecretName, Rollout>;

impl State {
    /// Returns the roll-outs in progress.
    pub fn rollouts(&self) -> &BTreeMap<SecretName, Rollout> {
        &self.rollouts
    }

    /// Returns a topology's part in each roll-out.
    pub fn secret_uses(&self, topology: &TopologyName) -> impl Iterator<Item = (&SecretName, &SecretUse)> {
        self.rollouts.iter().filter_map(move |(name, rollout)| Some((name, rollout.get(topology)?)))
    }

    /// Returns the encrypted values that a topology's new processes get.
    pub fn secret_values(&self, topology: &TopologyName) -> impl Iterator<Item = (&SecretName, &[u8])> {
        self.secrets_of(topology).map(move |(name, secret)| {
            let used = self.rollouts.get(name).and_then(|rollout| rollout.get(topology));
            match used {
                Some(used) if !used.stage.has_latest() => (name, used.previous.as_slice()),
                _ => (name, secret.sealed.as_slice()),
            }
        })
    }

    /// Returns `true` if a topology has failed with a secret's latest value, so that the others wait.
    pub fn is_rollout_paused(&self, secret: &SecretName) -> bool {
        self.rollouts.get(secret).is_some_and(|rollout| rollout.values().any(|it| it.stage.is_failed()))
    }

    pub(super) fn roll_out_secret(&mut self, secret: &NewSecret) -> Applied {
        let NewSecret { name, key, sealed, topologies, erases_previous } = secret;
        let old = self.secrets().get(name).cloned();
        let is_changed = self.store_secret(name, *key, sealed, topologies)?;

        let mut events = Vec::new();
        if is_changed {
            events.push(RegistryEvent::SecretSet(name.clone()));
        }

        let mut before = self.rollouts.remove(name).unwrap_or_default();
        let mut rollout = Rollout::new();
        for topology in topologies {
            let Some(old) = old.as_ref().filter(|old| old.topologies.contains(topology)) else {
                events.extend(self.grant_secret(name, topology));
                continue;
            };

            let used = before.remove(topology);
            let used = if old.sealed == *sealed && !erases_previous {
                used
            } else {
                self.replace_value(secret, old, topology, used, &mut events)
            };
            rollout.extend(used.map(|used| (topology.clone(), used)));
        }

        // An operator repeats a value once its server accepts it.
        if !is_changed {
            self.resume(&mut rollout);
        }
        if !is_complete(&rollout) {
            self.rollouts.insert(name.clone(), rollout);
        }
        Ok(events)
    }

    /// Returns a topology's part in the roll-out of a new value, or `None` if it needs no trial.
    fn replace_value(
        &mut self,
        new: &NewSecret,
        old: &StoredSecret,
        topology: &TopologyName,
        used: Option<SecretUse>,
        events: &mut Vec<RegistryEvent>,
    ) -> Option<SecretUse> {
        let deployed = self.topology(topology)?;
        if !deployed.needs_slots() || deployed.refers_to(&new.name) == Some(false) {
            return None;
        }

        let (running, worked) = match &used {
            Some(used) if !used.stage.has_latest() => (&used.previous, &used.previous),
            Some(used) if used.stage != UseStage::Passed => (&old.sealed, &used.previous),
            _ => (&old.sealed, &old.sealed),
        };
        if *running == new.sealed {
            return None;
        }

        // A topology that is on trial may have stopped, so it does not wait for its turn.
        let is_urgent = new.erases_previous || used.as_ref().is_some_and(|it| it.stage == UseStage::OnTrial);
        let restarts = is_urgent && deployed.restarts_for_secrets() && self.standby(topology).is_none();
        let previous = if new.erases_previous { new.sealed.clone() } else { worked.clone() };
        if !restarts {
            return Some(SecretUse { previous, stage: UseStage::Waiting, since: self.revision });
        }

        events.push(self.restart(topology, Some(new.name.clone())));
        (previous != new.sealed).then_some(SecretUse { previous, stage: UseStage::OnTrial, since: self.revision })
    }

    pub(super) fn step_secrets(&mut self, steps: &SecretSteps) -> Vec<RegistryEvent> {
        let SecretSteps { topology, seen, steps, restarts } = steps;
        let mut events = Vec::new();
        let mut changed = None;

        for (name, step) in steps {
            let Some(mut rollout) = self.rollouts.remove(name) else { continue };
            let current = rollout.get_mut(topology).filter(|used| used.since <= *seen);

            if let Some(used) = current {
                if *step == SecretStep::Skip {
                    rollout.remove(topology);
                } else if let Some(stage) = next_stage(&used.stage, step) {
                    if stage.has_latest() != used.stage.has_latest() {
                        changed = Some(name.clone());
                    }
                    if let UseStage::Failed(cause) = &stage {
                        events.push(RegistryEvent::SecretFailed(topology.clone(), name.clone(), cause.clone()));
                    }

                    let is_proved = *step == SecretStep::Pass && stage == UseStage::Passed;
                    used.stage = stage;
                    used.since = self.revision;
                    if is_proved {
                        self.resume(&mut rollout);
                    }
                }
            }

            if is_complete(&rollout) {
                events.push(RegistryEvent::SecretRolledOut(name.clone()));
            } else {
                self.rollouts.insert(name.clone(), rollout);
            }
        }

        if *restarts && changed.is_some() {
            events.push(self.restart(topology, changed));
        }
        events
    }

    /// Gives the topologies that have failed another turn.
    fn resume(&self, rollout: &mut Rollout) {
        for used in rollout.values_mut().filter(|it| it.stage.is_failed()) {
            used.stage = UseStage::Waiting;
            used.since = self.revision;
        }
    }

    /// Takes a removed topology out of all roll-outs.
    pub(super) fn forget_secret_uses(&mut self, topology: &TopologyName) {
        self.rollouts.retain(|_, rollout| {
            rollout.remove(topology);
            !is_complete(rollout)
        });
    }

    /// Returns `true` if decoded roll-outs are consistent with the rest of the state.
    pub(super) fn rollouts_are_consistent(&self) -> bool {
        self.rollouts.iter().all(|(name, rollout)| {
            let has_topologies = rollout.keys().all(|topology| self.topologies.contains_key(topology));
            !is_complete(rollout) && has_topologies && self.secrets().contains_key(name)
        })
    }
}

fn is_complete(rollout: &Rollout) -> bool {
    rollout.values().all(|used| used.stage == UseStage::Passed)
}

/// Returns the stage after a step, or `None` if the step does not apply.
fn next_stage(stage: &UseStage, step: &SecretStep) -> Option<UseStage> {
    use UseStage::{Failed, OnTrial, Passed, Returning, Unproven, Waiting};

    Some(match (stage, step) {
        (Waiting | Failed(_), SecretStep::Try) => OnTrial,
        (OnTrial | Unproven, SecretStep::Pass) => Passed,
        (OnTrial, SecretStep::Defer) => Unproven,
        (OnTrial | Unproven, SecretStep::Fail(cause)) => Failed(cause.clone()),
        (OnTrial, SecretStep::Withdraw) => Waiting,
        (Passed, SecretStep::Try) => Returning,
        (Returning, SecretStep::Pass | SecretStep::Defer) => {
            Failed(Line::lossy("its server no longer accepts the latest value"))
        }
        (Returning, SecretStep::Fail(_)) => Passed,
        _ => return None,
    })
}
