//! Reports the topologies that wait for their activation after a restore.

use squall_control::State;
use squall_proto::v1;
use squall_types::Code;
use squall_types::cluster::TopologyName;

use crate::health::issues::amber;

/// The error code for a restored topology that has not been activated.
const NOT_ACTIVATED: Code = Code::new(6532);

/// Returns the issue of one topology, or one issue for all of them.
pub(super) fn concern(state: &State, only: Option<&TopologyName>) -> Option<v1::Concern> {
    if let Some(name) = only {
        let cause = "it was restored from a backup, and does not run until it is activated";
        let next_step = format!("once the original has stopped: squall activate {name}");
        let concern = || amber(format!("topology {name}"), NOT_ACTIVATED, cause, next_step);
        return state.topology(name)?.is_restored().then(concern);
    }

    let count = state.topologies().values().filter(|it| it.is_restored()).count();
    let cause = format!("{count} of its topologies came from a backup, and do not run until they are activated");
    let next_step = "once the original cluster has stopped: squall activate NAME, or squall activate --restored";
    (count > 0).then(|| amber("cluster".to_owned(), NOT_ACTIVATED, cause, next_step))
}
