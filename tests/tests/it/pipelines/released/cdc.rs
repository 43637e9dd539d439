//! Resumes the position and the stored rows of `postgres-cdc`.

use std::fs;
use std::path::Path;

use squall_test_servers::{Postgres, wait_for};
use squall_tests::Daemon;

use super::files::copy;
use super::rows::{Files, compare, read_expected, read_output};
use super::{released, resume_command};

const SLOT: &str = "squall_cdc_postgres";

/// Starts a server that continues the one which the release has read. Its slot `frozen` is at the recorded position.
fn start_server(case: &Path) -> Postgres {
    let read = |name: &str| fs::read_to_string(case.join(name)).unwrap();
    let recorded = read("server.txt");
    let (system, lsn) = recorded.trim_end().split_once('|').unwrap();

    let server = Postgres::start_with_system_identifier(system.parse().unwrap());
    server.psql(&read("schema.sql"));
    server.psql(&read("before.sql"));

    // This precedes the slot, so the output shows it only if the source discards its position and takes a snapshot.
    server.psql("UPDATE accounts SET owner = 'reloaded' WHERE id = 1; INSERT INTO accounts VALUES (9, 'reloaded')");
    server.psql("SELECT pg_create_logical_replication_slot('frozen', 'pgoutput')");

    while server.psql(&format!("SELECT pg_current_wal_flush_lsn() > '{lsn}'")) == "f" {
        server.psql("SELECT pg_logical_emit_message(false, '', ''); SELECT pg_switch_wal()");
    }

    assert_eq!(server.psql(&format!("SELECT end_lsn FROM pg_replication_slot_advance('frozen', '{lsn}')")), lsn);
    server.psql(&read("after.sql"));

    server
}

#[test]
fn the_source_continues_from_its_position_and_retracts_stored_rows() {
    let case = released("cdc");
    let server = start_server(&case);

    for (stored, parallelism) in [("state", 4), ("savepoint", 1), ("killed/state", 2), ("killed/savepoint", 3)] {
        server.psql(&format!("SELECT pg_copy_logical_replication_slot('frozen', '{SLOT}')"));

        let folder = tempfile::tempdir().unwrap();
        let out = folder.path().join("out");
        let mut command = resume_command(&case, stored, folder.path());
        command.env("SQUALL_SECRET_DB", server.url());
        command.arg(format!("--param=parallelism={parallelism}"));
        if stored == "killed/state" {
            copy(&case.join("killed/out"), &out);
        }

        let run = Daemon::start(&mut command, &folder.path().join("log")).unwrap();
        let expected = read_expected(&case, stored);
        wait_for(&format!("the changes after {stored}"), || {
            compare(&read_output(&out, Files::Finished), &expected).map_err(|rows| format!("{rows}\n{}", run.said(20)))
        });
        run.kill().unwrap();

        // The log has only the key of this row, and the server had another owner.
        let rows = read_output(&out, Files::Finished);
        let deletion = rows.iter().find(|(_, change)| change["op"] == "d" && change["before"]["id"] == 1);
        assert_eq!(deletion.unwrap().1["before"]["owner"], "ada");

        wait_for("the slot to be free", || server.try_psql(&format!("SELECT pg_drop_replication_slot('{SLOT}')")));
    }
}
