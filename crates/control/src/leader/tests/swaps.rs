//! Checks every way in which three topologies can be sent to each other's workers.

use squall_types::cluster::WorkerIncarnation;

use super::Cluster;
use super::history::worker;
use crate::{Command, Line};

const NAMES: [&str; 3] = ["a", "b", "c"];
const HOSTS: [&str; 3] = ["w1", "w2", "w3"];
const PERMUTATIONS: [[usize; 3]; 5] = [[1, 0, 2], [2, 1, 0], [0, 2, 1], [1, 2, 0], [2, 0, 1]];

/// Runs each topology on the worker that has its name as a tag. Bit `n` of `spare` gives worker `n` a second slot, and
/// bit `n` of `checkpoints` gives topology `n` checkpoints.
fn pinned(spare: u16, checkpoints: u8) -> Cluster {
    let mut cluster = Cluster::new(&[]);
    for (index, (name, host)) in NAMES.into_iter().zip(HOSTS).enumerate() {
        cluster.join(host, 1 + (spare >> index & 1), &[name]);
        cluster.history.submits_edited(name, None, &["counts"], |it| {
            (0..2).for_each(|component| it["components"][component]["tags"] = serde_json::json!([name]));
            if checkpoints >> index & 1 == 1 {
                it["checkpoints"] = serde_json::json!({ "interval": "1s" });
            }
        });
    }
    cluster.run_for(1);
    cluster
}

/// Moves each topology's tag to the worker that `targets` gives.
fn move_tags(cluster: &mut Cluster, targets: [usize; 3]) {
    for (name, target) in NAMES.into_iter().zip(targets) {
        let host = worker(HOSTS[target]);
        let mut registration = cluster.history.state.workers()[&host].registration.clone();
        registration.incarnation = WorkerIncarnation::new(registration.incarnation.get() + 1);
        registration.tags = [Line::lossy(name)].into();
        cluster.history.done(Command::RegisterWorker { name: host, registration });
    }
}

#[test]
fn only_topologies_with_checkpoints_ever_restart_and_one_free_slot_is_enough() {
    for targets in PERMUTATIONS {
        let in_cycle: Vec<usize> = (0..3).filter(|index| targets[*index] != *index).collect();
        for (spare, checkpoints) in (0..8).flat_map(|spare| (0..8).map(move |checkpoints| (spare, checkpoints))) {
            let case = format!("targets {targets:?}, spare slots {spare:03b}, checkpoints {checkpoints:03b}");
            let mut cluster = pinned(spare, checkpoints);
            let assignments = cluster.assignments();
            move_tags(&mut cluster, targets);
            cluster.run_for(2);
            let has_free_slot = in_cycle.iter().any(|index| spare >> index & 1 == 1);
            let may_restart = !has_free_slot && in_cycle.iter().all(|index| checkpoints >> index & 1 == 1);
            let has_moved = has_free_slot || may_restart;
            for (index, name) in NAMES.into_iter().enumerate() {
                let host = worker(HOSTS[if has_moved { targets[index] } else { index }]);
                let hosts: Vec<_> = cluster.topology(name).slots().map(|it| it.worker.clone()).collect();
                assert_eq!(hosts, [host.clone(), host], "{name}: {case}");
            }
            let restarts = cluster.assignments() - assignments;
            assert_eq!((restarts, cluster.losses()), (if may_restart { in_cycle.len() } else { 0 }, 0), "{case}");
            assert_eq!(cluster.status.blocked.len(), if has_moved { 0 } else { in_cycle.len() }, "{case}");
        }
    }
}

#[test]
fn blocked_topologies_migrate_once_a_slot_is_added() {
    let mut cluster = pinned(0, 0);
    let assignments = cluster.assignments();
    move_tags(&mut cluster, [1, 0, 2]);
    cluster.run_for(2);
    let blocked: Vec<_> = cluster.status.blocked.iter().map(|it| (it.topology.as_str(), it.holder.as_str())).collect();
    assert_eq!(blocked, [("a", "b"), ("b", "a")]);
    cluster.join("w2", 2, &["a"]);
    cluster.run_for(2);
    let slots = ["a", "b"].map(|name| cluster.slots(name).first().unwrap().to_string());
    assert_eq!(slots, ["w2/1", "w1/0"]);
    assert_eq!((cluster.assignments(), cluster.losses(), cluster.status.blocked.len()), (assignments, 0, 0));
}
