//! Tests network links that are disconnected, cut in one direction, slow or lossy.

use squall_tests::hosts::Spoilt;

use crate::hosts::support::{Field, MASTERS, WORKERS};

#[tokio::test]
#[ignore = "needs root"]
async fn a_disconnected_worker_is_replaced_and_fenced_when_it_returns() {
    let field = Field::start().await;
    field.cluster.hosts().unplug(WORKERS[0]);
    let slots = field
        .cluster
        .slots_that("its work on others", "oracle", |slots| {
            slots.iter().all(|slot| slot.worker != "worker-1" && slot.state == "running")
        })
        .await;
    // The slots on the other workers have not restarted.
    for slot in field.slots.iter().filter(|slot| slot.worker != "worker-1") {
        assert!(slots.contains(slot), "{slot:?} among {slots:?}");
    }
    field.oracle.makes_progress().await;
    field.worker_is("worker-1", "dead").await;
    field.cluster.hosts().plug(WORKERS[0]);
    field.worker_is("worker-1", "alive").await;
    field.oracle.makes_progress().await;
    // The slot that was cut off exits and is not restarted.
    let old = field.slots.iter().find(|slot| slot.worker == "worker-1").expect("it had one").pid;
    let gone =
        || async { if std::path::Path::new(&format!("/proc/{old}")).exists() { Err("it runs") } else { Ok(()) } };
    squall_tests::until("the end of the slot that was replaced", squall_tests::whole::SOON, gone).await;
    field.is_whole().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_cut_between_masters_and_workers_moves_nothing_one_way_or_both() {
    let field = Field::start().await;
    let hosts = field.cluster.hosts();
    for (forth, back) in [(true, true), (true, false), (false, true)] {
        for (master, worker) in MASTERS.iter().flat_map(|master| WORKERS.map(|worker| (*master, worker))) {
            if forth {
                hosts.cut(worker, master);
            }
            if back {
                hosts.cut(master, worker);
            }
        }
        field.worker_is("worker-1", "cut-off").await;
        field.worker_is("worker-3", "cut-off").await;
        field.oracle.makes_progress().await;
        hosts.reunite(&MASTERS, &WORKERS);
        field.worker_is("worker-1", "alive").await;
        field.worker_is("worker-3", "alive").await;
    }
    field.nothing_has_moved().await;
    field.is_whole().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_disconnected_leader_is_replaced_and_nothing_moves() {
    let field = Field::start().await;
    let leader = field.cluster.leader().await;
    let host = field.cluster.host_of(&leader);
    field.cluster.hosts().unplug(host);
    field.leads_without(host).await;
    for worker in ["worker-1", "worker-2", "worker-3"] {
        field.worker_is(worker, "alive").await;
    }
    field.oracle.makes_progress().await;
    field.cluster.hosts().plug(host);
    field.nothing_has_moved().await;
    field.is_whole().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn two_workers_recover_when_a_one_way_or_full_cut_heals() {
    let field = Field::start().await;
    let hosts = field.cluster.hosts();
    for (forth, back) in [(true, true), (true, false), (false, true)] {
        if forth {
            hosts.cut(WORKERS[0], WORKERS[1]);
        }
        if back {
            hosts.cut(WORKERS[1], WORKERS[0]);
        }
        field.is_concerned("SQ8021").await;
        hosts.reunite(&[WORKERS[0]], &[WORKERS[1]]);
        field.oracle.makes_progress().await;
    }
    field.nothing_has_moved().await;
    field.is_whole().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn the_cli_fails_over_between_masters() {
    let field = Field::start().await;
    for host in MASTERS {
        field.cluster.hosts().unplug(host);
        // The command retries until the remaining masters have a leader, and then succeeds.
        field.leads_without(host).await;
        let said = field.cluster.json(&["workers"]);
        assert!(said.is_ok(), "{said:?}");
        field.cluster.hosts().plug(host);
    }
    field.nothing_has_moved().await;
}

/// Milder faults than those above.
mod soak {
    use super::*;

    #[tokio::test]
    #[ignore = "soak"]
    async fn a_cut_between_the_masters_and_one_worker_moves_nothing_one_way_or_both() {
        let field = Field::start().await;
        let hosts = field.cluster.hosts();
        for (forth, back) in [(true, true), (true, false), (false, true)] {
            for master in MASTERS {
                if forth {
                    hosts.cut(WORKERS[1], master);
                }
                if back {
                    hosts.cut(master, WORKERS[1]);
                }
            }
            field.worker_is("worker-2", "cut-off").await;
            field.oracle.makes_progress().await;
            hosts.reunite(&MASTERS, &[WORKERS[1]]);
            field.worker_is("worker-2", "alive").await;
        }
        field.nothing_has_moved().await;
        field.is_whole().await;
    }

    #[tokio::test]
    #[ignore = "soak"]
    async fn slow_and_lossy_links_move_nothing() {
        let field = Field::start().await;
        let hosts = field.cluster.hosts();
        let ways = [
            Spoilt { lost_of_16: 1, kbit: None },
            Spoilt { lost_of_16: 0, kbit: Some(4_000) },
            Spoilt { lost_of_16: 1, kbit: Some(8_000) },
        ];
        for how in ways {
            WORKERS.iter().chain(&MASTERS).for_each(|host| hosts.spoil(*host, how));
            field.oracle.goes_on(5_000).await;
            WORKERS.iter().chain(&MASTERS).for_each(|host| hosts.mend(*host));
            field.oracle.makes_progress().await;
        }
        field.nothing_has_moved().await;
        field.is_whole().await;
    }
}
