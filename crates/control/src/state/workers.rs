//! Tracks worker registrations, drains and quarantines. Liveness is not part of the replicated state.

use serde::{Deserialize, Serialize};
use squall_types::cluster::{Revision, UnixMillis, WorkerName};
use squall_types::nearest;

use super::topologies::{MAX_SUGGESTION_CANDIDATES, check_limit};
use super::{CommandResult, Reply, State};
use crate::command::{Registration, WorkerRecord};
use crate::registry::Daemons;
use crate::{EventKind, Limit, Refusal};

/// The maximum number of workers in a cluster.
const MAX_WORKERS: usize = 20_000;
/// The maximum number of tags on a worker.
const MAX_TAGS: usize = 64;
/// The maximum number of slots on a worker.
const MAX_SLOTS: usize = 1_024;

/// A registered worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Worker {
    /// The latest registration.
    pub registration: Registration,
    /// The time of the first registration.
    pub registered_at: UnixMillis,
    /// The administrative state.
    pub admin: Admin,
    /// The worker's quarantine, if it has one.
    pub quarantine: Option<Quarantine>,
    /// The revision of the last change.
    pub revision: Revision,
}

/// A worker's administrative state, set by operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Admin {
    /// The worker accepts work.
    Open,
    /// The worker accepts no new work, and its executors are moved elsewhere.
    Draining,
}

/// The quarantine of a faulty worker. It is not removed when it expires, so readers must check `until`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Quarantine {
    /// The end of the quarantine.
    pub until: UnixMillis,
    /// The number of consecutive quarantines.
    pub strikes: u32,
}

impl State {
    pub(super) fn register_worker(&mut self, name: &WorkerName, registration: &Registration) -> CommandResult {
        check_limit(Limit::Tags, registration.tags.len(), MAX_TAGS)?;
        check_limit(Limit::Slots, registration.slots.into(), MAX_SLOTS)?;
        let worker = match self.workers.get(name) {
            Some(known) if known.registration == *registration => return Ok((Reply::Done, Vec::new())),
            Some(known) if registration.incarnation < known.registration.incarnation => {
                let (known, given) = (known.registration.incarnation, registration.incarnation);
                return Err(Refusal::StaleWorker { name: name.clone(), known, given });
            }
            Some(known) => Worker { registration: registration.clone(), revision: self.revision, ..known.clone() },
            None => Worker {
                registration: registration.clone(),
                registered_at: self.now,
                admin: Admin::Open,
                quarantine: None,
                revision: self.revision,
            },
        };
        if !self.workers.contains_key(name) {
            check_limit(Limit::Workers, self.workers.len() + 1, MAX_WORKERS)?;
        }
        self.workers.insert(name.clone(), worker);
        let what = EventKind::WorkerRegistered { name: name.clone(), incarnation: registration.incarnation };
        Ok((Reply::Done, vec![what]))
    }

    pub(super) fn drain(&mut self, name: &WorkerName) -> CommandResult {
        self.set_admin(name, Admin::Draining, EventKind::WorkerDraining(name.clone()))
    }

    pub(super) fn undrain(&mut self, name: &WorkerName) -> CommandResult {
        self.set_admin(name, Admin::Open, EventKind::WorkerOpened(name.clone()))
    }

    fn set_admin(&mut self, name: &WorkerName, admin: Admin, what: EventKind) -> CommandResult {
        let revision = self.revision;
        let worker = self.worker_mut(name)?;
        if worker.admin == admin {
            return Ok((Reply::Done, Vec::new()));
        }
        (worker.admin, worker.revision) = (admin, revision);
        Ok((Reply::Done, vec![what]))
    }

    pub(super) fn forget_worker(&mut self, name: &WorkerName) -> CommandResult {
        self.worker_mut(name)?;
        if let Some((_, topology)) = self.slots.iter().find(|(slot, _)| slot.worker == *name) {
            return Err(Refusal::WorkerInUse { name: name.clone(), topology: topology.clone() });
        }
        self.workers.remove(name);

        let mut events = vec![EventKind::WorkerForgotten(name.clone())];
        events.extend(self.revoke_keys(name, Daemons::Worker).map(|event| EventKind::Registry(Box::new(event))));
        Ok((Reply::Done, events))
    }

    /// Emits events for all records atomically. Skips records that are not for the worker's registered incarnation.
    pub(super) fn record_workers(&mut self, records: &[WorkerRecord]) -> CommandResult {
        let mut events = Vec::new();
        for record in records {
            if self.worker_mut(&record.worker)?.registration.incarnation == record.incarnation {
                events.push(EventKind::WorkerLiveness {
                    name: record.worker.clone(),
                    liveness_change: record.liveness_change,
                });
            }
        }
        Ok((Reply::Done, events))
    }

    pub(super) fn quarantine(&mut self, name: &WorkerName, until: Option<UnixMillis>, strikes: u32) -> CommandResult {
        let revision = self.revision;
        let worker = self.worker_mut(name)?;
        let quarantine = until.map(|until| Quarantine { until, strikes });
        if worker.quarantine == quarantine {
            return Ok((Reply::Done, Vec::new()));
        }
        (worker.quarantine, worker.revision) = (quarantine, revision);
        let what = until.map_or_else(
            || EventKind::WorkerReleased(name.clone()),
            |until| EventKind::WorkerQuarantined { name: name.clone(), until },
        );
        Ok((Reply::Done, vec![what]))
    }

    fn worker_mut(&mut self, name: &WorkerName) -> Result<&mut Worker, Refusal> {
        if !self.workers.contains_key(name) {
            return Err(self.unknown_worker(name));
        }
        self.workers.get_mut(name).ok_or_else(|| Refusal::UnknownWorker { name: name.clone(), nearest: None })
    }

    /// Builds the refusal for an unknown worker, with the closest name as a suggestion.
    pub fn unknown_worker(&self, name: &WorkerName) -> Refusal {
        let known = self.workers.keys().take(MAX_SUGGESTION_CANDIDATES).map(WorkerName::as_str);
        let nearest = nearest(name.as_str(), known).and_then(|near| near.parse().ok());
        Refusal::UnknownWorker { name: name.clone(), nearest }
    }
}
