//! Cases in which the source must leave the application's writes, and objects that it did not create, alone.

use std::io::Write;
use std::process::Stdio;

use squall_test_servers::{Postgres, wait_for};

use super::Database;
use super::tables::{assert_copied, await_confirmation, copying};

/// Statements that fail if a publication lacks a part of the replica identity.
const WRITES: &str = "UPDATE t SET n = n + 1; DELETE FROM t WHERE id = 3";
const ADD_STORED: &str = "ALTER TABLE t REPLICA IDENTITY FULL, ADD twice int GENERATED ALWAYS AS (2 * n) STORED";
const ADD_VIRTUAL: &str = "ALTER TABLE t REPLICA IDENTITY FULL, ADD twice int GENERATED ALWAYS AS (2 * n)";

/// Lists the database's publications with their tables, and its permanent slots.
fn objects(database: &Database<'_>) -> Vec<String> {
    let rows = database.psql(
        "SELECT concat_ws(' ', 'publication', pubname, tablename) FROM pg_publication
         LEFT JOIN pg_publication_tables USING (pubname) UNION ALL SELECT 'slot ' || slot_name
         FROM pg_replication_slots WHERE database = current_database() AND NOT temporary ORDER BY 1",
    );
    rows.lines().map(str::to_owned).collect()
}

pub fn a_stored_generated_column_blocks_no_write(server: &Postgres) {
    let (database, mut run) = copying(server, "stored");
    database.psql(ADD_STORED);
    run.start();
    assert_copied(&database, &run, "SELECT id, n FROM t");

    database.psql(WRITES);
    assert_copied(&database, &run, "SELECT id, n FROM t");
}

pub fn a_virtual_column_is_refused_before_it_blocks_writes(server: &Postgres) {
    const FIX: &str = "ALTER TABLE public.t REPLICA IDENTITY DEFAULT;";
    let (database, mut run) = copying(server, "virtuals");
    database.psql(ADD_VIRTUAL);
    run.start();
    run.assert_fails(FIX);
    assert_eq!(objects(&database), [""; 0]);
    database.psql(WRITES);

    database.psql(FIX);
    run.start();
    assert_copied(&database, &run, "SELECT id, n FROM t");
    database.psql(WRITES);
    assert_copied(&database, &run, "SELECT id, n FROM t");

    // The source cannot refuse a later migration, but its error restores the writes.
    let unpublish = r#"ALTER PUBLICATION "squall_copy_virtuals" DROP TABLE ONLY public.t;"#;
    database.psql("ALTER TABLE t REPLICA IDENTITY FULL");
    run.assert_fails(unpublish);
    database.psql(unpublish);
    database.psql(WRITES);
}

pub fn only_the_default_publication_is_repaired(server: &Postgres) {
    let (database, mut run) = copying(server, "repairs");
    database.psql(&format!("{ADD_STORED}; CREATE PUBLICATION squall_copy_repairs FOR TABLE t"));
    assert!(server.try_psql_at(&database.url, WRITES).is_err());
    run.start();
    assert_copied(&database, &run, "SELECT id, n FROM t");
    database.psql(WRITES);
    assert_copied(&database, &run, "SELECT id, n FROM t");

    // Advice to add the table to this publication would block its writes.
    database.psql("CREATE PUBLICATION theirs");
    run.edit("table = \"t\"", "table = \"t\"\npublication = \"theirs\"");
    run.start();
    run.assert_fails(r#"ALTER PUBLICATION "theirs" SET (publish_generated_columns = stored);"#);
}

pub fn a_partition_that_has_lost_its_identity_is_refused(server: &Postgres) {
    let (database, mut run) = copying(server, "identities");
    database.psql(
        "ALTER TABLE t RENAME TO part; CREATE TABLE t (id int CONSTRAINT k PRIMARY KEY, n int) PARTITION BY LIST (id);
         ALTER TABLE t ATTACH PARTITION part DEFAULT; ALTER TABLE t REPLICA IDENTITY USING INDEX k;
         CREATE UNIQUE INDEX gone ON part (id); ALTER TABLE part REPLICA IDENTITY USING INDEX gone; DROP INDEX gone",
    );
    run.start();
    run.assert_fails("ALTER TABLE public.part REPLICA IDENTITY FULL;");
    assert_eq!(objects(&database), [""; 0]);
    database.psql(WRITES);
}

pub fn tables_whose_writes_are_at_risk_get_a_warning(server: &Postgres) {
    const FIX: &str = r#"ALTER PUBLICATION "squall_copy_risks" DROP TABLE ONLY unread;"#;
    let (database, mut run) = copying(server, "risks");
    database.psql(
        "ALTER TABLE t RENAME TO part; CREATE TABLE t (id int, n int) PARTITION BY LIST (id);
         ALTER TABLE t ATTACH PARTITION part DEFAULT;
         ALTER TABLE t REPLICA IDENTITY FULL; ALTER TABLE part REPLICA IDENTITY FULL;
         CREATE TABLE unread (n int); CREATE PUBLICATION squall_copy_risks FOR TABLE unread",
    );
    run.edit("key = [\"id\"]", "[bolt.rows]\nsql = \"SELECT id, max(n) AS n FROM t GROUP BY id\"");
    run.edit("input = \"t\"", "input = \"rows\"");
    run.start();
    assert_copied(&database, &run, "TABLE t");

    let log = run.stop();
    assert!(log.contains("fail on each new partition") && log.contains(FIX), "{log}");
    database.psql(FIX);
    database.psql("UPDATE unread SET n = 1");
}

pub fn a_run_without_state_has_its_own_publication(server: &Postgres) {
    let (database, mut run) = copying(server, "trials");
    database.psql("CREATE PUBLICATION squall_copy_trials");
    let before = objects(&database);
    run.start_with(&[]);
    assert_copied(&database, &run, "TABLE t");
    database.psql(WRITES);
    assert_copied(&database, &run, "TABLE t");
    let log = run.stop();
    assert_eq!(objects(&database), before, "{log}");

    // A killed run cannot drop its publication, so the next one names it.
    database.psql(WRITES);
    run.start_with(&[]);
    assert_copied(&database, &run, "TABLE t");
    run.kill();
    database.wait_until("SELECT count(*) = 1 FROM pg_stat_activity WHERE datname = 'trials'", String::new);
    let left = database.psql("SELECT pubname FROM pg_publication_tables");
    let statement = format!("DROP PUBLICATION {left};");

    database.psql(WRITES);
    run.start_with(&[]);
    assert_copied(&database, &run, "TABLE t");
    let log = run.stop();
    assert!(log.contains(&statement), "{log}");
    database.psql(&statement);
    assert_eq!(objects(&database), before, "{log}");
}

pub fn a_failed_first_start_drops_only_what_it_created(server: &Postgres) {
    let (database, mut run) = copying(server, "failures");
    // The role can publish the table and create the slot, but cannot read the snapshot.
    database.psql(
        "CREATE ROLE blind LOGIN REPLICATION PASSWORD 'secret'; GRANT CREATE ON DATABASE failures TO blind;
         GRANT ALL ON copy TO blind; GRANT ALL ON SCHEMA public TO blind;
         ALTER TABLE t OWNER TO blind; REVOKE ALL ON t FROM blind",
    );
    run.secrets[0].1 = database.url.replace("postgres@", "blind:secret@");
    run.start();
    run.assert_fails("GRANT SELECT");
    assert_eq!(objects(&database), [""; 0], "{}", run.log());

    database.psql(
        "CREATE PUBLICATION squall_copy_failures FOR TABLE copy; ALTER PUBLICATION squall_copy_failures OWNER TO blind;
         SELECT pg_create_logical_replication_slot('squall_copy_failures', 'pgoutput')",
    );
    let before = objects(&database);
    run.start();
    run.assert_fails("GRANT SELECT");
    assert_eq!(objects(&database), before, "{}", run.log());
}

pub fn a_failed_sink_leaves_the_slot_only_after_a_checkpoint(server: &Postgres) {
    let (database, mut run) = copying(server, "sinks");
    database.psql("ALTER TABLE copy RENAME TO hidden");
    run.start();
    run.assert_fails("does not exist");
    assert_eq!(objects(&database), [""; 0], "{}", run.log());

    database.psql("ALTER TABLE hidden RENAME TO copy");
    run.start();
    assert_copied(&database, &run, "TABLE t");
    await_confirmation(&database, &run);
    run.stop();

    database.psql("ALTER TABLE copy RENAME TO hidden");
    run.start();
    run.assert_fails("does not exist");
    assert_eq!(objects(&database), ["publication squall_copy_sinks t", "slot squall_copy_sinks"]);
}

/// This case holds a transaction open, which delays the slots of all databases.
pub fn a_stop_while_the_slot_is_created_leaves_nothing(server: &Postgres) {
    let (database, mut run) = copying(server, "waits");
    let mut psql = server.client("psql");
    let mut session = psql.arg(&database.url).stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    writeln!(session.stdin.as_ref().unwrap(), "BEGIN; INSERT INTO t VALUES (4, 4);").unwrap();
    database.wait_until("SELECT count(backend_xid) = 1 FROM pg_stat_activity WHERE datname = 'waits'", String::new);

    run.start();
    wait_for("the publication and the slot", || if objects(&database).len() == 2 { Ok(()) } else { Err(run.log()) });
    let log = run.stop();
    session.wait().unwrap();
    assert_eq!(objects(&database), [""; 0], "{log}");
}
