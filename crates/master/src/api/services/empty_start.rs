//! Refuses a start with empty state that the caller has not asked for.

use std::ops::Range;
use std::sync::Arc;

use squall_control::State;
use squall_control::edit::{Overwrite, PLAN, Plan, may_overwrite, overwritten_after_kill};
use squall_proto::internal::FileRange;
use squall_proto::internal::file_operation::Kind;
use squall_proto::v1;
use squall_types::Code;
use squall_types::cluster::checkpoint_files::{HEAD_KEY, SAVEPOINT_ATTACHMENT};
use squall_types::cluster::{Attachments, TopologyName};

use super::read;
use super::upgrade::UpgradeOptions;
use crate::api::fault::{Answer, Fault};
use crate::core::Core;
use crate::manifests::ReadFile;
use crate::stores::bucket::{self, Reader};

const STATE_WOULD_BE_LOST: Code = Code::new(5050);

/// Refuses a new pipeline whose empty state would overwrite the totals of a killed one.
pub(super) async fn check_new(core: &Arc<Core>, header: &v1::SubmitHeader) -> Answer<()> {
    let heads = killed_heads(&core.read());
    let Some(read_plan) = core.env.read_plan.filter(|_| !heads.is_empty()) else { return Ok(()) };
    let Some((name, plan)) = unconfirmed(header) else { return Ok(()) };
    if core.read().topology(&name).is_some() || !may_overwrite(&plan) {
        return Ok(());
    }

    for (killed, head) in heads {
        let old = read_plan(head, files_of(core, &killed)).await.map_err(|cause| {
            let cause =
                format!("cannot tell whether {name} would overwrite the totals of the killed {killed}: {cause}");
            refusal(Overwrite::CODE, cause, "try again; or pass --start-empty to skip this check")
        })?;
        let Some(Overwrite { source, sink }) = old.and_then(|old| overwritten_after_kill(&old, &plan)) else {
            continue;
        };

        let cause = format!(
            "{name} would start with empty state, but `{source}` does not read again what the killed {killed} has read, \
             so `{sink}` would replace right totals with lower ones"
        );
        let flag = if killed == name { "--resume".to_owned() } else { format!("--resume={killed}") };
        let next_step = format!(
            "to continue from its checkpoint, use `squall apply FILE {flag}`; to count from zero, pass --start-empty"
        );
        return Err(refusal(Overwrite::CODE, cause, &next_step));
    }
    Ok(())
}

/// Returns the name and the plan of a pipeline that has neither a savepoint nor `start_empty`.
fn unconfirmed(header: &v1::SubmitHeader) -> Option<(TopologyName, Plan)> {
    if header.options.as_ref().is_some_and(|options| options.start_empty) {
        return None;
    }

    // An invalid description is refused later, with a better message.
    let topology = read::topology(&header.description).ok()?;
    if Attachments::of(&header.description).ok()?.iter().any(|(name, _)| name == SAVEPOINT_ATTACHMENT) {
        return None;
    }
    Some((topology.name.parse().ok()?, PLAN.get(&topology.config)?))
}

/// Returns the lists of checkpoints of the killed topologies, newest first. That includes those that are still stopping.
fn killed_heads(state: &State) -> Vec<(TopologyName, Arc<[u8]>)> {
    let mut heads = Vec::new();
    for (name, topology) in state.topologies() {
        if matches!(topology.lifecycle(), squall_control::Lifecycle::Killed { .. })
            && let Some(cell) = state.topology_cell(name, HEAD_KEY)
        {
            heads.push((name.clone(), cell.value.clone()));
        }
    }

    heads.extend(state.killed_checkpoints().iter().rev().map(|it| (it.topology.clone(), it.head.clone())));
    heads
}

fn files_of(core: &Arc<Core>, topology: &TopologyName) -> ReadFile {
    let core = core.clone();
    let topology = topology.clone();

    Arc::new(move |name: String, range: Option<Range<u64>>| {
        let core = core.clone();
        let topology = topology.clone();
        let operation = match range {
            Some(range) => Kind::GetRange(FileRange::new(&name, &range)),
            None => Kind::Get(name),
        };

        Box::pin(async move {
            let result = bucket::access(&core, &topology, operation, Reader::Leader).await;
            result.map(|file| file.data).map_err(|fault| fault.failure().cause.clone())
        })
    })
}

/// Refuses to stop a version first if its keyed state exists only in its processes.
pub(super) fn check_in_place(state: &State, name: &TopologyName, options: UpgradeOptions) -> Answer<()> {
    if !options.update || !options.in_place || options.start_empty {
        return Ok(());
    }
    let Some(old) = state.topology(name).filter(|old| old.current().package.is_some()) else { return Ok(()) };

    let placed = old.assignment().into_iter().flat_map(|assignment| assignment.places.keys().copied());
    let unsaved = Vec::from_iter(old.shape().checked().unsaved_components(placed));
    if unsaved.is_empty() {
        return Ok(());
    }

    let cause =
        format!("{name} has no checkpoints, so a change in place would lose the keyed state of {}", unsaved.join(", "));
    let next_step = "remove --in-place or `in_place`, so that the state is transferred; or accept the loss with \
                     --start-empty, or with --discard-state in a rollback";
    Err(refusal(STATE_WOULD_BE_LOST, cause, next_step))
}

fn refusal(code: Code, cause: String, next_step: &str) -> Fault {
    Fault::new(tonic::Code::FailedPrecondition, code, cause, next_step)
}
