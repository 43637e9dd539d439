//! The pgbench example on a cluster, while slots, the source's connections and its server are killed.
//!
//! `SQUALL_SOAK_FAULTS` sets the number of faults.

use squall_test_servers::Postgres;
use squall_tests::whole::{Whole, kill};

use super::pgbench::{Load, NAME, await_progress, create, status, submit, verify};

const RATE: u32 = 500;

/// One transaction that is far larger than the source's queue, so that faults also fall inside one.
const LARGE: &str = "UPDATE pgbench_accounts SET abalance = abalance + 1";

#[tokio::test]
#[ignore = "soak"]
async fn the_report_equals_the_batch_query_after_many_kills() {
    let faults: usize = std::env::var("SQUALL_SOAK_FAULTS").map_or(30, |it| it.parse().unwrap());
    let (mut source, target, cluster) = (Postgres::start(), Postgres::start(), Whole::start(1, 3));
    let urls = create(&source, &target);
    let mut load = Load::start(&source, RATE);
    submit(&cluster, &urls, str::to_owned);
    for fault in 0..faults {
        // The first fault comes during the snapshot.
        let slots = cluster.running(NAME).await;
        if fault % 2 == 1 {
            source.try_psql_at(&urls[0], LARGE).unwrap();
        }
        match fault % 3 {
            0 => kill(slots.iter().cycle().nth(fault / 3).unwrap().pid),
            1 => _ = source.psql("SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots"),
            _ => {
                source.restart();
                load = Load::start(&source, RATE);
            }
        }
        await_progress(&source, &target, || status(&cluster));
    }
    drop(load);
    verify(&source, &target, || status(&cluster));
}
