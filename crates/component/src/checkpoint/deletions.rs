//! Keeps a faulty edit from emptying a target.
//!
//! The key of a row that was rejected before a sink is unknown, so any key that a rebuild deletes could be one.

use squall_types::topology::rebuild::PART;
use squall_types::topology::{Checked, Component};

use super::CheckpointError;
use super::format::{Manifest, TaskEntry, upstream};

/// Marks the tasks that have rejected rows in the `earlier` generations of a rebuild.
pub fn carry_rejections(entries: &mut [TaskEntry], earlier: &Manifest) {
    for entry in entries {
        entry.has_rejected |= earlier.tasks_of(&entry.component).iter().any(|task| task.has_rejected);
    }
}

/// Checks the keys that a rebuild has deleted in a checkpoint, or would delete after a complete round.
///
/// # Errors
/// Fails if a sink has such keys, and a component that the edit affects has rejected rows before it.
pub fn check_deletions(manifest: &Manifest, topology: &Checked) -> Result<(), CheckpointError> {
    let has_rejected = |it: &&Component| {
        PART.get(&it.config).is_some_and(|part| part.follows_edit)
            && manifest.tasks_of(it.stored_name()).iter().any(|task| task.has_rejected)
    };

    for sink in topology.components() {
        let outboxes = manifest.tasks_of(sink.stored_name()).iter().filter_map(|task| task.outbox.as_deref());
        let keys = outboxes.map(|it| if manifest.shadow.is_some() { it.deletions } else { it.deleted }).sum();

        if keys > 0
            && let Some(rejecter) = upstream(topology, &sink.id).into_iter().find(has_rejected)
        {
            return Err(CheckpointError::DoubtfulDeletion { rejecter: name_of(rejecter), sink: name_of(sink), keys });
        }
    }
    Ok(())
}

/// Returns the name that a component has in its pipeline's file.
fn name_of(component: &Component) -> String {
    component.id.as_str().split('.').next().unwrap_or_default().to_owned()
}
