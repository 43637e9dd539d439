//! Reports the topologies that wait for their activation after a restore.

use squall_control::State;
use squall_control::edit::{HeldBack, held_after_restore};
use squall_proto::v1;
use squall_types::Code;
use squall_types::cluster::TopologyName;
use squall_types::cluster::checkpoint_files::HEAD_KEY;

use crate::health::issues::amber;

/// The error code for a restored topology that has not been activated.
const NOT_ACTIVATED: Code = Code::new(6532);

/// Returns the issues of one topology, or one issue for all of them.
pub(super) fn concern(state: &State, only: Option<&TopologyName>) -> Vec<v1::Concern> {
    match only {
        Some(name) => of_topology(state, name),
        None => Vec::from_iter(of_cluster(state)),
    }
}

fn of_topology(state: &State, name: &TopologyName) -> Vec<v1::Concern> {
    let Some(topology) = state.topology(name).filter(|it| it.is_restored()) else { return Vec::new() };
    let subject = format!("topology {name}");

    let cause = "it was restored from a backup, and does not run until it is activated";
    let next_step = format!("once the original has stopped: squall activate {name}");
    let mut concerns = vec![amber(subject.clone(), NOT_ACTIVATED, cause, next_step)];

    let has_checkpoint = state.topology_cell(name, HEAD_KEY).is_some();
    if let Some(reason) = held_after_restore(topology.shape().checked().topology(), has_checkpoint)
        && !topology.is_finished()
    {
        let next_step = format!("copy its targets or apply new ones, and then run `squall activate {name}`");
        concerns.push(amber(subject, HeldBack::CODE, reason.to_string(), next_step));
    }
    concerns
}

fn of_cluster(state: &State) -> Option<v1::Concern> {
    let count = state.topologies().values().filter(|it| it.is_restored()).count();
    let cause = format!("{count} of its topologies came from a backup, and do not run until they are activated");
    let next_step = "once the original cluster has stopped: squall activate NAME, or squall activate --restored";
    (count > 0).then(|| amber("cluster".to_owned(), NOT_ACTIVATED, cause, next_step))
}
