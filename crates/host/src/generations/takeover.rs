//! Turns the keyed state of a version without checkpoints into the first checkpoint of its successor.
//!
//! The checkpoint is committed before the upgrade switches, so no later failure can lose that state. It has no source
//! positions; sources continue from the cells that the old version wrote when it closed.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use squall_component::checkpoint::CheckpointError;
use squall_component::checkpoint::format::{Manifest, SectionKind, SectionWriter, TaskEntry};
use squall_component::checkpoint::storage::ClaimError;
use squall_component::clock::Clock;
use squall_engine::groups::KeyGroups;
use squall_runtime::FAILED_SNAPSHOT;
use squall_runtime::transport::{Ask, Transport};
use squall_types::KeyGroup;
use squall_types::cluster::{AssignmentVersion, Revision, SlotId};
use squall_types::topology::Keying;

use super::Context;
use super::status::Failure;

/// The pause before an old slot or the store is asked again.
const RETRY: Duration = Duration::from_millis(100);

/// Copies the state from the old version's slots, one task at a time, and commits it under a new lineage.
pub(super) async fn run(
    context: &Context,
    version: AssignmentVersion,
    step: Revision,
    source_slots: &[(SlotId, String)],
) -> Result<(), Failure> {
    let Context { setup, storage, .. } = context;
    let topology = setup.program.topology();
    // Use the lowest fencing token of this assignment, so that any later claim or retry can succeed.
    let token = u128::from(version.get()) << 64;
    let mut claim = retry(async || storage.claim_fresh(topology, token).await).await?;
    let (id, mut entries) = (claim.next_id(), Vec::new());
    let components = 0..topology.components().len();
    for component in components.filter(|index| !matches!(topology.keying(*index), Keying::No(_))) {
        let (name, tasks) = (&topology.component(component).id, topology.tasks_of(component));
        for (index, task) in (0..).zip(tasks.iter()) {
            let mut writer = SectionWriter::new(id, task, SectionKind::State);
            for (slot, address) in source_slots {
                let groups = KeyGroups::new(topology.topology().key_groups, tasks.count()).groups_of(index);
                let (hello, place) = (setup.membership.hello(version, slot), (index, tasks.count()));
                let ask = Ask { hello, step, component: name.clone(), place, groups };
                for (group, bytes) in copy(&*setup.membership.transport, address, &ask).await {
                    if let Some(error) = bytes.strip_prefix(FAILED_SNAPSHOT) {
                        return Err(Failure::in_slot(slot, &String::from_utf8_lossy(error)));
                    }
                    writer.push(group, &bytes);
                }
            }
            let (state, parts) = writer.finish();
            for part in parts {
                retry(async || Ok(part.upload(&**storage.store()).await?)).await?;
            }
            let stored_name = topology.component(component).stored_name().to_owned();
            entries.push(TaskEntry { component: stored_name, index, state, ..TaskEntry::default() });
        }
    }
    let mut manifest = Manifest::new(id, topology, entries);
    manifest.topology_version = setup.version.get();
    manifest.taken_at_ms = u64::try_from(Clock::system().now().micros() / 1_000).unwrap_or(0);
    retry(async || claim.commit(&manifest).await).await
}

/// Returns the key groups that one old slot holds for one task. Asks again until the answer is complete.
async fn copy(transport: &dyn Transport, address: &str, ask: &Ask) -> impl Iterator<Item = (KeyGroup, Bytes)> + use<> {
    let attempt = async || {
        let mut taking = transport.take(address, ask).await.ok()?;
        let mut groups = BTreeMap::<_, BytesMut>::new();
        while let Some(part) = taking.next().await.ok()? {
            groups.entry((part.group, part.task)).or_default().extend_from_slice(&part.bytes);
        }
        Some(groups)
    };
    loop {
        if let Some(groups) = attempt().await {
            return groups.into_iter().map(|((group, _), bytes)| (group, bytes.freeze()));
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Repeats a store operation until it succeeds or fails permanently.
pub(super) async fn retry<T>(mut operation: impl AsyncFnMut() -> Result<T, ClaimError>) -> Result<T, Failure> {
    loop {
        match operation().await {
            Err(error) if !error.is_permanent() => tokio::time::sleep(RETRY).await,
            result => return result.map_err(|error| CheckpointError::from(error).into()),
        }
    }
}
