//! Tests a cluster while all its masters are down.

use std::time::Duration;

use squall_tests::whole::SlotProcess;

use crate::hosts::support::Field;

const MASTERS: [&str; 3] = ["master-1", "master-2", "master-3"];

/// Returns the length of the outage. `SQUALL_OUTAGE_S=60` makes it a minute.
fn outage() -> Duration {
    let seconds = std::env::var("SQUALL_OUTAGE_S").map_or(8, |text| text.parse().expect("a number of seconds"));
    Duration::from_secs(seconds)
}

#[tokio::test]
#[ignore = "needs root"]
async fn all_masters_may_die_twice_while_the_topology_keeps_running() {
    let mut field = Field::start().await;
    // A measuring run prints the rates. They depend on the machine, so nothing asserts them.
    let is_measured = std::env::var_os("SQUALL_OUTAGE_S").is_some();
    if is_measured {
        // Measure the machine's own variation in rate first.
        let calm = field.watch.now();
        tokio::time::sleep(outage()).await;
        println!("while all is well: {}", field.worst(calm));
    }
    let (began, lost) = (field.watch.now(), field.streams_lost().await);
    for _ in 0..2 {
        println!("killed at {:?}", field.watch.now());
        MASTERS.iter().for_each(|name| field.cluster.kill_and_wait(name));
        // The outage outlasts every liveness timeout.
        tokio::time::sleep(outage()).await;
        field.oracle.makes_progress().await;
        println!("back at {:?}", field.watch.now());
        MASTERS.iter().for_each(|name| field.cluster.revive(name));
        for worker in ["worker-1", "worker-2", "worker-3"] {
            field.worker_is(worker, "alive").await;
        }
    }
    field.nothing_has_moved().await;
    assert_eq!(field.streams_lost().await, lost);
    println!("without masters: {}", field.worst(began));
    field.is_whole().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn the_cluster_recovers_from_a_power_cut_even_on_the_leaders_host() {
    let mut field = Field::start_in_threes().await;
    let leader = field.cluster.leader().await;
    let host = field.cluster.host_of(&leader);
    field.cluster.power_off(host);
    let moved = |slot: &SlotProcess| slot.state == "running" && field.cluster.host_of(&slot.worker) != host;
    field.cluster.slots_that("all slots on other hosts", "oracle", |slots| slots.iter().all(moved)).await;
    field.oracle.makes_progress().await;
    field.cluster.power_on(host);
    for worker in ["worker-1", "worker-2", "worker-3"] {
        field.worker_is(worker, "alive").await;
    }
    field.oracle.makes_progress().await;
    field.is_whole().await;
}
