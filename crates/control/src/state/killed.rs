//! Keeps the list of checkpoints of a killed topology, so that the masters keep its files.

use serde::Deserialize;
use squall_types::cluster::checkpoint_files::HEAD_KEY;

use super::{Deployed, State};
use crate::Supported;
use crate::registry::{Deletion, KilledCheckpoint, RegistryEvent};

/// Beyond either limit, the oldest checkpoint is deleted.
const MAX_KILLED: usize = 1_000;
const MAX_HEAD_BYTES: usize = 16 << 20;

/// The bytes around the JSON of a head: a magic number and a format before it, and a checksum after it.
const HEAD_PREFIX: usize = 6;
const HEAD_SUFFIX: usize = 8;

/// The part of a topology's list of checkpoints that masters read.
#[derive(Deserialize)]
pub struct HeadSummary {
    /// The history that the checkpoints belong to. The names of their files begin with it.
    pub lineage: u64,
    latest: Option<serde::de::IgnoredAny>,
}

impl HeadSummary {
    /// Reads the value of a head's cell. Returns `None` if it has another format.
    pub fn of(head: &[u8]) -> Option<Self> {
        let json = head.get(HEAD_PREFIX..head.len().checked_sub(HEAD_SUFFIX)?)?;
        serde_json::from_slice(json).ok()
    }

    /// Returns the format of a head's latest checkpoint. Heads record it only if it is above 5.
    pub fn latest_format(head: &[u8]) -> Option<u64> {
        let json = head.get(HEAD_PREFIX..head.len().checked_sub(HEAD_SUFFIX)?)?;
        serde_json::from_slice::<serde_json::Value>(json).ok()?["latest"]["format"].as_u64()
    }
}

impl State {
    /// Returns the checkpoints of killed topologies, oldest first.
    pub fn killed_checkpoints(&self) -> &[KilledCheckpoint] {
        &self.registry.killed
    }

    /// Keeps the checkpoints of a topology that is being removed. Call it before its cells are deleted.
    pub(super) fn keep_checkpoint(&mut self, gone: &Deployed) -> Vec<RegistryEvent> {
        if self.level < Supported::REGISTRY || !gone.has_checkpoints() {
            return Vec::new();
        }
        let Some(head) = self.topology_cell(gone.name(), HEAD_KEY).map(|cell| cell.value.clone()) else {
            return Vec::new();
        };
        let Some(summary) = HeadSummary::of(&head).filter(|summary| summary.latest.is_some()) else {
            return Vec::new();
        };

        let topology = gone.name().clone();
        let mut events = vec![RegistryEvent::CheckpointKept(topology.clone())];
        let killed = &mut self.registry.killed;
        killed.push(KilledCheckpoint { topology, lineage: summary.lineage, killed_at: self.now, head });

        while killed.len() > MAX_KILLED || killed.iter().map(|it| it.head.len()).sum::<usize>() > MAX_HEAD_BYTES {
            events.push(RegistryEvent::CheckpointDeleted(killed.remove(0).topology, Deletion::NoRoom));
        }
        events
    }

    pub(super) fn delete_killed_checkpoint(&mut self, lineage: u64, reason: Deletion) -> Vec<RegistryEvent> {
        let deleted = self.registry.killed.extract_if(.., |it| it.lineage == lineage);
        deleted.map(|it| RegistryEvent::CheckpointDeleted(it.topology, reason)).collect()
    }
}
