//! Turns a rebalance to more executors than tasks into a new topology version, since live migration cannot add tasks.

use std::time::Duration;

use squall_control::{Deployed, Rebalance, State, Submit};
use squall_proto::v1;
use squall_types::codes;
use squall_types::topology::settings::SINGLE_TASK;

use super::upgrade::UpgradeOptions;
use super::{overrides, read};
use crate::api::fault::{Answer, Fault};

/// The options for a version that runs the same program, so that the old version needs no standby period.
pub(crate) const SAME_PROGRAM: UpgradeOptions = UpgradeOptions {
    update: true,
    in_place: false,
    start_empty: false,
    standby_period: Duration::ZERO,
    reset_parallelism: false,
};

/// Returns the options for the version with more tasks that a rebalance may need.
pub(crate) const fn upgrade_options(request: &v1::RebalanceRequest) -> UpgradeOptions {
    UpgradeOptions { in_place: request.in_place, start_empty: request.start_empty, ..SAME_PROGRAM }
}

/// Returns a version with enough tasks for a rebalance, or `None` if the current one has enough or has no program.
pub(crate) fn with_enough_tasks(state: &State, rebalance: &Rebalance) -> Answer<Option<Submit>> {
    let topology = state.topology(&rebalance.name).filter(|it| it.current().package.is_some());
    let too_few = |topology: &Deployed| {
        let mut asked = rebalance.parallelism.iter();
        asked.any(|(id, executors)| topology.tasks(id).is_some_and(|tasks| tasks < *executors))
    };
    let Some(topology) = topology.filter(|it| too_few(it)) else { return Ok(None) };

    for component in topology.shape().checked().components() {
        let grows = rebalance.parallelism.get(&component.id).is_some_and(|executors| *executors > 1);
        if grows && SINGLE_TASK.is_set(&component.config) {
            let cause = format!("`{}` runs as one task", component.id);
            let next_step = "leave it out, and give more executors to the components that read it";
            return Err(Fault::new(tonic::Code::FailedPrecondition, codes::BAD_REQUEST, cause, next_step));
        }
    }

    let next_step = "raise the component's setNumTasks or parallelism hint, and repeat `squall jar` with --update";
    super::storm_jar::refuse(topology, "have more executors than tasks", next_step)?;
    version(topology, overrides::rebalanced(topology, rebalance)?, rebalance.max_slots).map(Some)
}

/// Returns an update to the running program and settings, with another description and possibly another slot limit.
pub(super) fn version(topology: &Deployed, description: String, max_slots: Option<u32>) -> Answer<Submit> {
    let current = topology.current();
    read::topology(&description)?;
    let mut options = topology.options().clone();
    options.max_slots = max_slots.or(options.max_slots).filter(|slots| *slots > 0);
    Ok(Submit {
        name: topology.name().clone(),
        description: description.into(),
        package: current.package,
        config: current.config.clone(),
        options,
        inactive: false,
        update: true,
    })
}

#[cfg(test)]
mod tests {
    use squall_control::Command;

    use super::*;
    use crate::testing::{History, blob, topology};

    fn to(executors: u32) -> Rebalance {
        let parallelism = [("count".into(), executors)].into();
        Rebalance { name: topology("words"), parallelism, max_slots: None, evenly: false }
    }

    #[test]
    fn only_more_executors_than_tasks_create_a_version_with_one_task_each() {
        let mut history = History::new(1);
        history.stores(blob(1), &[1]);
        history.submits("words", Some(blob(1)));
        let tasks = |history: &History| history.state.topology(&topology("words")).unwrap().tasks(&"count".into());
        let grows = |history: &History, executors| with_enough_tasks(&history.state, &to(executors)).unwrap();
        assert_eq!(grows(&history, 1), None);
        let submit = grows(&history, 4).unwrap();
        history.done(Command::Submit(Box::new(submit)));
        assert_eq!(tasks(&history), Some(4));
        history.done(Command::Rebalance(to(1)));
        assert_eq!((tasks(&history), grows(&history, 4)), (Some(4), None), "tasks stay for a version's life");
        assert!(with_enough_tasks(&history.state, &to(1_000)).is_err(), "there are 128 key groups");
    }

    #[test]
    fn a_topology_without_a_program_gets_its_tasks_at_once() {
        let mut history = History::new(1);
        history.submits("words", None);
        assert!(with_enough_tasks(&history.state, &to(64)).unwrap().is_none());
    }
}
