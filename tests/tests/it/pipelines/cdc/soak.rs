//! The pgbench example on a cluster, under silent faults and kills of slots, connections and the source's server.

use squall_test_servers::Postgres;
use squall_tests::whole::kill;

use super::pgbench::{Load, NAME, await_progress, create, status, submit, verify};
use crate::pipelines::soak::field::Field;
use crate::pipelines::soak::schedule;
use crate::pipelines::soak::silent::Silent;

/// Transactions per second. An unoptimised build needs spare capacity to catch up after a fault. A backlog lengthens
/// the run and so the history, and [`LARGE`] changes a joined row for every row of the history.
const RATE: u32 = 150;

/// One transaction that is far larger than the source's queue, so that faults also fall inside one.
const LARGE: &str = "UPDATE pgbench_accounts SET abalance = abalance + 1";

#[derive(Clone, Copy, Debug)]
enum Fault {
    KillSlot,
    KillConnection,
    KillServer,
    Silent(Silent),
}

#[test]
#[ignore = "soak"]
fn the_report_continues_and_equals_the_batch_query_through_mixed_faults() {
    let mut source = Postgres::start();
    let target = Postgres::start();
    let mut field = Field::start(&[NAME], &[source.address(), target.address()], schedule::seeded());
    let urls = create(&source, &target);
    let mut load = Load::start(&source, RATE);

    // These workers may read no secrets from files.
    let inline =
        |file: &str, name, url| file.replace(&format!("{{ env = \"SQUALL_SECRET_{name}\" }}"), &format!("'{url}'"));
    submit(&field.cluster, &urls, |file| inline(&inline(file, "BANK", &urls[0]), "REPORTS", &urls[1]));

    // The first fault comes during the snapshot.
    field.settle();
    kill(field.any_slot());
    await_progress(&source, &target, || status(&field.cluster));

    let kills = [Fault::KillSlot, Fault::KillConnection, Fault::KillServer];
    let kinds = kills.into_iter().chain(Silent::ALL.map(Fault::Silent));
    for fault in schedule::faults(kinds, 2, &mut field.rng) {
        field.settle();
        await_progress(&source, &target, || status(&field.cluster));

        let is_large = field.rng.percent(25);
        field.circumstance = if is_large { " (large)" } else { "" };
        if is_large {
            source.try_psql_at(&urls[0], LARGE).unwrap();
        }

        match fault {
            Fault::Silent(silent) => {
                let component = *field.rng.pick(&["accounts.source", "accounts.source", "reports"]);
                let node = field.node_of(NAME, &[component]);
                silent.inject(&mut field, node, |cluster| await_progress(&source, &target, || status(cluster)));
                continue;
            }
            Fault::KillSlot => kill(field.any_slot()),
            Fault::KillConnection => {
                _ = source.psql("SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots");
            }
            Fault::KillServer => {
                source.restart();
                load = Load::start(&source, RATE);
            }
        }
        field.measure(fault, |field| await_progress(&source, &target, || status(&field.cluster)));
    }

    drop(load);
    verify(&source, &target, || status(&field.cluster));
}

#[test]
#[ignore = "soak"]
fn every_case_passes_on_postgres_18() {
    super::run_cases(&Postgres::start_18(), super::CASES);
}
