//! Converts a pipeline's kept records to the messages of the `Rejected` service. The CLI does the same for a state folder.

use std::collections::BTreeMap;

use squall_types::rejected::{Cause, Causes, Entry, Index, LossKind, Shelf};

use crate::v1;

/// Longer records and reasons are cut off in a message.
const MAX_TEXT_BYTES: usize = 1 << 20;

/// Returns `true` if a request for the component `wanted` covers a shelf. An empty name covers all.
pub fn is_selected(shelf: &Shelf, wanted: &str) -> bool {
    wanted.is_empty() || shelf.name() == wanted
}

/// Describes the selected components. `causes` has the counts of their entries, by [name](Shelf::name).
pub fn components(index: &Index, wanted: &str, mut causes: BTreeMap<String, Causes>) -> Vec<v1::RejectedComponent> {
    let mut components = BTreeMap::<&str, v1::RejectedComponent>::new();

    for shelf in index.shelves.values().filter(|shelf| is_selected(shelf, wanted)) {
        let component = components.entry(shelf.name()).or_insert_with(|| v1::RejectedComponent {
            component: shelf.name().to_owned(),
            causes: causes.remove(shelf.name()).unwrap_or_default().into_sorted().into_iter().map(cause).collect(),
            ..v1::RejectedComponent::default()
        });

        component.records += shelf.records();
        component.awaited += shelf.awaited();
        component.is_resending |= shelf.is_resending();
        component.not_kept += shelf.losses.get(&LossKind::NotKept).map_or(0, |loss| loss.records);
        if let Some(loss) = shelf.losses.get(&LossKind::Input) {
            *component.lost_input.get_or_insert(0) += loss.records;
        }
    }
    components.into_values().collect()
}

/// Converts an entry of the component with this name.
pub fn record(component: &str, entry: Entry) -> v1::RejectedRecord {
    let Entry { id, mut record, position, mut reason, obstacle, .. } = entry;
    let is_truncated = record.len().max(reason.len()) > MAX_TEXT_BYTES;
    record.truncate(record.floor_char_boundary(MAX_TEXT_BYTES));
    reason.truncate(reason.floor_char_boundary(MAX_TEXT_BYTES));

    v1::RejectedRecord {
        component: component.to_owned(),
        at_ms: millis(id.at),
        record,
        position,
        reason,
        is_truncated,
        obstacle: obstacle.unwrap_or_default(),
    }
}

fn cause(cause: Cause) -> v1::RejectedCause {
    v1::RejectedCause {
        cause: cause.cause,
        records: cause.records,
        awaited: cause.awaited,
        first_at_ms: millis(cause.oldest),
        last_at_ms: millis(cause.newest),
        obstacle: cause.obstacle.unwrap_or_default(),
    }
}

fn millis(micros: i64) -> u64 {
    u64::try_from(micros / 1_000).unwrap_or(0)
}
