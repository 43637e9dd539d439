//! Keeps room for an update and for the loss of one worker when a pipeline is added.

use std::collections::BTreeSet;

use squall_control::plan::WorkerStatus;
use squall_control::{Admin, State};
use squall_types::Code;

use crate::api::fault::{Answer, Fault};
use crate::soft_state::View;

const NO_SPARE_ROOM: Code = Code::new(5042);

/// Checks that a new pipeline with this slot limit leaves the spare slots free, after `planned` more are taken.
/// Returns a warning if memory is short.
pub(crate) fn admit(state: &State, view: &View, slot_limit: Option<u32>, planned: u32) -> Answer<Option<String>> {
    let mut available = Vec::new();
    let mut lost = 0;
    for (name, worker) in state.workers() {
        let slots = usize::from(worker.registration.slots);
        let is_up =
            view.workers.get(name).is_none_or(|it| it.status.keeps_executors() && it.status != WorkerStatus::Draining);
        if is_up && worker.admin == Admin::Open {
            available.push(slots);
        } else {
            lost += slots;
        }
    }

    // A standby version ends by itself, and a topology that waits for a slot will take one.
    let running = state.topologies().values().filter(|it| !it.is_finished());
    let used: usize = running.map(|it| it.slots().collect::<BTreeSet<_>>().len().max(1)).sum();
    let used = used + planned as usize;
    let needed = slot_limit.map_or(usize::MAX, |limit| limit as usize).min(available.len());
    let total: usize = available.iter().sum();
    let spare = spare_slots(&available, lost, needed);

    if used > 0 && needed > 0 && used + needed + spare > total {
        let cause = format!(
            "the pipeline needs {needed} of the cluster's {total} slots, but {used} are taken and {spare} are kept for \
             updates and for the loss of a worker"
        );
        let next_step = "add a worker, or raise `slots.count` on the workers";
        return Err(Fault::new(tonic::Code::FailedPrecondition, NO_SPARE_ROOM, cause, next_step));
    }
    Ok(memory_warning(view))
}

/// Returns the slots that must stay free. A worker that is already lost has used up its part of them.
fn spare_slots(available: &[usize], lost: usize, standby: usize) -> usize {
    let largest = available.iter().copied().max().filter(|_| available.len() > 1).unwrap_or(0);
    largest.saturating_sub(lost) + standby
}

fn memory_warning(view: &View) -> Option<String> {
    let measured = || view.daemons.iter().filter_map(|(name, it)| Some((name, it.usage.as_ref()?)));
    let available: u128 = measured().map(|(_, it)| u128::from(it.memory_available_bytes)).sum();

    let (name, _) = measured().filter(|_| measured().count() > 1).find(|(_, it)| {
        u128::from(it.total.unwrap_or_default().memory_bytes) > available - u128::from(it.memory_available_bytes)
    })?;
    Some(format!("the other workers lack the memory to take over from {name}; add a worker"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_worker_and_one_update_are_kept_spare() {
        assert_eq!(spare_slots(&[64, 128, 64], 0, 1), 129);
        assert_eq!(spare_slots(&[64, 64], 64, 1), 1);
        assert_eq!(spare_slots(&[64], 0, 1), 1);
    }
}
