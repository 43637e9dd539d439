//! Cases that copy the table `t` to the table `copy`.

use std::fs;
use std::process::Command;

use squall_test_servers::{Postgres, wait_for};

use super::{Database, Run};

pub(super) const SPOUT: &str = r#"
name = "copy"

[spout.t]
type = "postgres-cdc"
url = { env = "SQUALL_SECRET_DB" }
table = "t"
fields = { id = "int", n = "int" }
key = ["id"]
"#;

pub(super) const SINK: &str = r#"
[sink.copy]
type = "postgres"
input = "t"
url = { env = "SQUALL_SECRET_DB" }
table = "copy"
key = ["id"]
parallelism = 1
"#;

/// Creates a database in which `t` has three rows, and a run that has not started.
pub(super) fn copying<'a>(server: &'a Postgres, name: &str) -> (Database<'a>, Run) {
    let database = Database::create(server, name);
    database.psql(
        "CREATE TABLE t (id int PRIMARY KEY, n int); CREATE TABLE copy (LIKE t INCLUDING ALL);
         INSERT INTO t SELECT id, id FROM generate_series(1, 3) id",
    );
    let run = Run::new(&format!("{SPOUT}{SINK}"), &[("SQUALL_SECRET_DB", &database.url)]);
    (database, run)
}

/// Waits until `copy` has exactly the rows of a query.
#[track_caller]
pub(super) fn assert_copied(database: &Database<'_>, run: &Run, query: &str) {
    let rows = |query: &str| database.psql(&format!("SELECT * FROM ({query}) AS rows ORDER BY 1"));
    let expected = rows(query);
    wait_for(&format!("the rows\n{expected:.2000}\n"), || match rows("TABLE copy") {
        found if found == expected => Ok(()),
        found => Err(format!("found\n{found:.2000}\n{}", run.log())),
    });
}

/// Waits until the slot has passed the current end of the log.
#[track_caller]
pub(super) fn await_confirmation(database: &Database<'_>, run: &Run) {
    let lsn = database.psql("SELECT pg_current_wal_flush_lsn()");

    // Without rows, only 64 MiB of log cause a checkpoint. Each switch skips the rest of a segment of 16 MiB.
    for _ in 0..6 {
        database.psql("SELECT pg_logical_emit_message(true, 'filler', ''), pg_switch_wal()");
    }

    let slots = "pg_replication_slots WHERE database = current_database() AND active AND NOT temporary";
    database.wait_until(&format!("SELECT confirmed_flush_lsn >= '{lsn}' FROM {slots}"), || run.log());
}

fn drop_slot(database: &Database<'_>, slot: &str) {
    let drop = format!("SELECT pg_drop_replication_slot('{slot}')");
    wait_for("the slot to be free", || database.server.try_psql_at(&database.url, &drop));
}

/// Returns the file that `squall new` writes for `t`.
fn scaffold(database: &Database<'_>) -> String {
    let folder = tempfile::tempdir().unwrap();
    let mut new = Command::new(squall_tests::binary::squall());
    let created = new.args(["new", "t", "--from", &database.url]).current_dir(folder.path()).output().unwrap();
    assert!(created.status.success(), "{}", String::from_utf8_lossy(&created.stderr));
    fs::read_to_string(folder.path().join("t.toml")).unwrap()
}

pub fn every_type_and_change_arrives(server: &Postgres) {
    let database = Database::create(server, "types");
    // The large value is stored out of line, so an update of another column omits it.
    let insert = |ids: &str| {
        format!(
            r#"INSERT INTO t SELECT id, id, repeat(md5(id::text), 200), E'a\t"b"\\\n\\Né', true, 1e-7, 12.50,
               '2026-01-31 12:00:00.000001+02', '2026-01-31 12:00', '2026-01-31', '\x00ff', '{{"a": [1, null]}}',
               '{{1,NULL}}', ARRAY['NULL', NULL, 'a,"b"\', ''], md5('')::uuid FROM unnest(ARRAY[{ids}]) id;"#
        )
    };
    database.psql(&format!(
        r#"CREATE TABLE t (id bigint PRIMARY KEY, n numeric(5), large text, "odd name" varchar(20), yes boolean,
           f float8, d numeric(12,2), at timestamptz, naive timestamp, day date, b bytea, j jsonb, ints int[],
           texts text[], u uuid);
           ALTER TABLE t ALTER large SET STORAGE EXTERNAL;
           CREATE TABLE copy (LIKE t INCLUDING ALL); ALTER TABLE copy RENAME "odd name" TO odd_name;
           {} INSERT INTO t VALUES (9)"#,
        insert("1, 2, 3")
    ));

    // This takes each alternative to `text` that the file names.
    let file = scaffold(&database).replace("\"text\" # or ", "").replace(", which cannot", " #");
    assert!(file.contains(r#"d = "decimal(12"#) && !file.contains(&server.address()), "{file}");
    let mut run = Run::new(&(file + SINK), &[("SQUALL_SECRET_DB", &database.url)]);
    run.start();
    assert_copied(&database, &run, "TABLE t");

    let changes = "UPDATE t SET n = n + 1; UPDATE t SET id = 10 WHERE id = 1; DELETE FROM t WHERE id = 2;";
    database.psql(&(insert("4, 5") + changes));
    assert_copied(&database, &run, "TABLE t");

    // A version that does not fit is held back. The change that cures it omits the large value that it has brought.
    let row = "SELECT n, md5(large) FROM copy WHERE id = 3";
    let last_valid = database.psql(row);
    database.psql("UPDATE t SET n = 'NaN', large = reverse(large) WHERE id = 3; DELETE FROM t WHERE id = 4");
    database.wait_until("SELECT count(*) = 0 FROM copy WHERE id = 4", || run.log());
    assert_eq!(database.psql(row), last_valid);

    run.start();
    wait_for("the issue", || if run.log().contains("SQ9020") { Ok(()) } else { Err(run.log()) });
    database.psql("UPDATE t SET n = 0 WHERE id = 3; ALTER TABLE t REPLICA IDENTITY FULL; UPDATE t SET id = -id");
    assert_copied(&database, &run, "TABLE t");

    database.psql(&format!("BEGIN; TRUNCATE t; {} COMMIT", insert("6")));
    assert_copied(&database, &run, "TABLE t");
}

pub fn setup_errors_name_the_statement_that_fixes_them(server: &Postgres) {
    let (database, mut run) = copying(server, "setup");
    database.psql(
        "CREATE ROLE reader LOGIN PASSWORD 'secret'; GRANT ALL ON copy TO reader; GRANT ALL ON SCHEMA public TO reader;
         ALTER TABLE t DROP CONSTRAINT t_pkey",
    );
    run.secrets[0].1 = database.url.replace("postgres@", "reader:secret@") + "?channel_binding=require";
    let mut fix = |statement: &str| {
        run.start();
        run.assert_fails(statement);
        database.psql(statement);
    };
    fix(r#"ALTER ROLE "reader" REPLICATION;"#);
    fix("ALTER TABLE public.t REPLICA IDENTITY FULL;");
    database.psql("ALTER TABLE t ADD PRIMARY KEY (id)");
    fix(r#"CREATE PUBLICATION "squall_copy_setup" FOR TABLE ONLY public.t"#);
    fix("GRANT SELECT ON public.t TO reader;");

    // Without a state directory, the slot ends with the run. This role has to use the existing publication.
    run.start_with(&[]);
    assert_copied(&database, &run, "TABLE t");
    run.kill();
    database.wait_until("SELECT count(*) = 0 FROM pg_replication_slots WHERE database = 'setup'", || run.log());
}

pub fn extreme_values_survive_with_the_chosen_fields(server: &Postgres) {
    const COLUMNS: &[(&str, [&str; 4])] = &[
        ("timestamptz", ["infinity", "-infinity", "4713-01-01 BC", "294276-12-31 23:59:59.999999"]),
        ("timestamp", ["infinity", "-infinity", "0001-12-31 BC", "10000-01-01"]),
        ("date", ["infinity", "-infinity", "0044-03-15 BC", "5874897-12-31"]),
        ("time", ["24:00", "00:00", "23:59:59.999999", "12:00"]),
        ("timetz", ["24:00-15:59", "00:00+15:59", "12:00+05:30", "12:00Z"]),
        ("interval", ["178000000 years", "-1 mon +1 day -1 us", "36 hours", "0"]),
        ("numeric", ["NaN", "1e400", "-1e-400", "1.500"]),
        ("numeric(12,2)", ["NaN", "0", "-9999999999.99", "1.5"]),
        ("float8", ["NaN", "-Infinity", "5e-324", "1.7976931348623157e308"]),
        ("float4", ["-0", "Infinity", "1e-45", "3.4028235e38"]),
        ("bigint", ["-9223372036854775808", "9223372036854775807", "0", "-1"]),
        ("money", ["-92233720368547758.08", "0", "1000.5", "1"]),
        ("json", ["null", r#"{"b": 1,  "b": 1e999}"#, r#""\u0000""#, r#""null""#]),
        ("jsonb", ["null", "1.10", "[123456789012345678901234567890123456789012.5]", r#""a""#]),
        ("int[]", ["{{1},{2}}", "[0:1]={5,NULL}", "{}", "{1}"]),
        ("text[]", [r#"{{"NULL"},{NULL}}"#, r#"[-1:-1]={""}"#, "{}", r#"{"\\"}"#]),
        ("bytea[]", [r#"{{"\\x00"}}"#, "{NULL}", "{}", "{a}"]),
        ("bytea", ["", r"\x00", r"\\x", r"\xffffffffffffffffffffffffffffffffff"]),
        ("char(3)", ["", " a", r"\N", "é"]),
        ("bit(3)", ["000", "101", "111", "001"]),
        ("daterange", ["empty", "(,)", "[-infinity,infinity]", "[2026-01-01,)"]),
        ("moment", ["infinity", "-infinity", "epoch", "10000-01-01"]),
    ];
    let database = Database::create(server, "extremes");
    let insert = |ids: std::ops::Range<usize>| {
        let values = |id: usize| Vec::from_iter(COLUMNS.iter().map(|(_, values)| values[id % 4])).join("', '");
        let rows = Vec::from_iter(ids.map(|id| format!("({id}, '{}')", values(id))));
        database.psql(&format!("INSERT INTO t VALUES {}", rows.join(", ")));
    };
    let columns = Vec::from_iter(COLUMNS.iter().enumerate().map(|(number, (name, _))| format!("c{number} {name}")));
    database.psql(&format!(
        "CREATE DOMAIN moment AS timestamptz; CREATE TABLE t (id int PRIMARY KEY, {});
         CREATE TABLE copy (LIKE t INCLUDING ALL)",
        columns.join(", ")
    ));

    insert(0..4);
    let mut run = Run::new(&(scaffold(&database) + SINK), &[("SQUALL_SECRET_DB", &database.url)]);
    run.start();
    assert_copied(&database, &run, "TABLE t");

    insert(4..8);
    database.psql("UPDATE t SET c0 = 'infinity' WHERE id = 3");
    assert_copied(&database, &run, "TABLE t");
}

pub fn limits_of_a_role_or_a_publication_are_named(server: &Postgres) {
    let (database, mut run) = copying(server, "limits");
    database.psql(
        "CREATE ROLE limited LOGIN REPLICATION PASSWORD 'secret'; GRANT SELECT (id) ON t TO limited;
         ALTER ROLE limited SET default_transaction_read_only = on; ALTER ROLE limited SET quote_all_identifiers = on;
         ALTER TABLE t ADD hidden text, ENABLE ROW LEVEL SECURITY, DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (id) DEFERRABLE",
    );
    let limited = Database { server, url: database.url.replace("postgres@", "limited:secret@") };
    run.secrets.push(("SQUALL_SECRET_LIMITED", limited.url.clone()));
    run.edit("SQUALL_SECRET_DB", "SQUALL_SECRET_LIMITED");

    let grant = r#"GRANT SELECT ("id", "n") ON public.t TO limited;"#;
    for (cause, fix) in [
        ("key of public.t is deferrable", "ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (id)"),
        ("run as their owner: CREATE PUBLICATION", "CREATE PUBLICATION squall_copy_limits FOR TABLE t (id)"),
        ("omits `n` of public.t", "ALTER PUBLICATION squall_copy_limits SET TABLE t (id, n)"),
        ("row-level security on public.t", "ALTER ROLE limited BYPASSRLS"),
        (grant, grant),
    ] {
        run.start();
        run.assert_fails(cause);
        database.psql(fix);
    }

    run.start();
    assert_copied(&database, &run, "SELECT id, n FROM t");
    database.psql("UPDATE t SET n = 7");
    assert_copied(&database, &run, "SELECT id, n FROM t");
    assert!(scaffold(&limited).contains("\"hidden\" is left out"));
}

pub fn a_snapshot_outlasts_the_timeouts_of_its_role(server: &Postgres) {
    let (database, mut run) = copying(server, "timeouts");
    // The rows exceed the buffers, so the rate keeps the snapshot's transaction open.
    database.psql(
        "CREATE ROLE hurried LOGIN SUPERUSER PASSWORD 'secret'; ALTER ROLE hurried SET transaction_timeout = '500ms';
         ALTER ROLE hurried SET idle_session_timeout = '500ms'; INSERT INTO t SELECT generate_series(4, 60000)",
    );
    run.secrets.push(("SQUALL_SECRET_HURRIED", database.url.replace("postgres@", "hurried:secret@")));
    run.edit("SQUALL_SECRET_DB", "SQUALL_SECRET_HURRIED");
    run.edit("table = \"t\"", "table = \"t\"\nrate = 15000");
    run.start();

    database.wait_until("SELECT count(*) = 60000 FROM copy", || run.log());
    assert_eq!(run.log().matches("rows of public.t").count(), 1, "{}", run.log());
}

pub fn no_change_after_a_dropped_key_is_committed(server: &Postgres) {
    let (database, mut run) = copying(server, "keys");
    database.psql("ALTER TABLE t REPLICA IDENTITY FULL");
    run.start();
    assert_copied(&database, &run, "TABLE t");
    let before = database.psql("TABLE copy ORDER BY 1");
    database.psql("ALTER TABLE t DROP CONSTRAINT t_pkey; INSERT INTO t VALUES (1, 9)");
    run.assert_fails("public.t has no primary key");
    assert_eq!(database.psql("TABLE copy ORDER BY 1"), before);

    // By its key, the log's deletion of the duplicate would also delete the original.
    database.psql("DELETE FROM t WHERE n = 9; ALTER TABLE t ADD PRIMARY KEY (id); INSERT INTO t VALUES (4, 4)");
    run.start();
    assert_copied(&database, &run, "TABLE t");

    database.psql("ALTER TABLE t ALTER n TYPE int USING n * 2; INSERT INTO t VALUES (5, 5)");
    assert_copied(&database, &run, "TABLE t");
}

pub fn a_gap_in_the_log_is_an_error(server: &Postgres) {
    let (database, mut run) = copying(server, "gaps");
    let copy_state = |run: &Run, from: &str, to: &str| {
        let _ = fs::remove_dir_all(run.path(to));
        assert!(Command::new("cp").arg("-a").args([run.path(from), run.path(to)]).status().unwrap().success());
    };
    // The sink would refuse an older checkpoint first.
    run.edit("parallelism = 1", "exactly_once = false");
    run.start();
    assert_copied(&database, &run, "TABLE t");
    run.kill();
    copy_state(&run, "state", "old");

    // The slot advances although `t` is idle.
    database.psql("CREATE TABLE other AS SELECT generate_series(1, 1000)");
    run.start();
    await_confirmation(&database, &run);
    run.kill();
    copy_state(&run, "old", "state");
    run.start();
    run.assert_fails("the checkpoint or savepoint is older");

    // A reload would leave the rows in the targets that were written after the checkpoint.
    run.edit("table = \"t\"", "table = \"t\"\nslot = \"after_gap\"");
    run.start();
    run.assert_fails("to rebuild the targets");
    run.edit("\nslot = \"after_gap\"", "");

    drop_slot(&database, "squall_copy_gaps");
    run.start();
    run.assert_fails("`squall_copy_gaps` no longer exists");
}

pub fn a_table_that_may_have_missed_changes_is_loaded_again(server: &Postgres) {
    let (database, mut run) = copying(server, "reloads");
    run.start();
    assert_copied(&database, &run, "TABLE t");
    database.psql(
        "BEGIN; DROP TABLE t; CREATE TABLE t (LIKE copy INCLUDING ALL); INSERT INTO t VALUES (3, 0), (4, 4); COMMIT",
    );
    assert_copied(&database, &run, "TABLE t");
    run.kill();
    database.psql(
        "ALTER PUBLICATION squall_copy_reloads DROP TABLE t; DELETE FROM t WHERE id = 3;
         ALTER PUBLICATION squall_copy_reloads ADD TABLE t",
    );
    run.start();
    assert_copied(&database, &run, "TABLE t");
}

pub fn a_renamed_value_of_an_enum_reaches_the_old_rows(server: &Postgres) {
    let (database, mut run) = copying(server, "enums");
    database.psql(
        "CREATE TYPE size AS ENUM ('s'); ALTER TABLE t ALTER n TYPE size USING 's'; ALTER TABLE copy ALTER n TYPE text",
    );
    run.edit(r#"n = "int""#, r#"n = "text""#);
    run.start();
    assert_copied(&database, &run, "TABLE t");
    await_confirmation(&database, &run);
    run.kill();
    database.psql("ALTER TYPE size RENAME VALUE 's' TO 'small'");
    run.start();
    assert_copied(&database, &run, "TABLE t");
}

pub fn a_partitioned_table_is_followed(server: &Postgres) {
    let (database, mut run) = copying(server, "partitions");
    // `high` has two levels, and its partition has the columns in another order.
    database.psql(
        "ALTER TABLE t RENAME TO low; CREATE TABLE t (LIKE low INCLUDING ALL) PARTITION BY RANGE (id);
         ALTER TABLE t ATTACH PARTITION low FOR VALUES FROM (0) TO (10);
         CREATE TABLE high PARTITION OF t FOR VALUES FROM (10) TO (20) PARTITION BY LIST (id);
         CREATE TABLE rest (n int, id int NOT NULL); ALTER TABLE high ATTACH PARTITION rest DEFAULT;
         INSERT INTO t VALUES (11, 1); CREATE PUBLICATION squall_copy_partitions FOR TABLE t",
    );
    run.start();
    assert_copied(&database, &run, "TABLE t");
    run.kill();

    // A new, empty partition needs no reload.
    database.psql(
        "UPDATE t SET id = 12 WHERE id = 1; UPDATE t SET n = 7 WHERE id = 11; DELETE FROM t WHERE id = 2;
         CREATE TABLE next PARTITION OF t FOR VALUES FROM (20) TO (30)",
    );
    run.start();
    assert_copied(&database, &run, "TABLE t");
    database.psql("INSERT INTO t VALUES (21, 0)");
    assert_copied(&database, &run, "TABLE t");
    assert!(!run.log().contains("reloading"), "{}", run.log());

    for unlogged_change in [
        "TRUNCATE low",
        "ALTER TABLE t DETACH PARTITION next; UPDATE next SET n = 5;
         ALTER TABLE t ATTACH PARTITION next FOR VALUES FROM (20) TO (30)",
        "CREATE TABLE brief PARTITION OF t DEFAULT; INSERT INTO t VALUES (99, 0), (5, 5); DROP TABLE brief",
    ] {
        run.kill();
        database.psql(unlogged_change);
        run.start();
        assert_copied(&database, &run, "TABLE t");
    }
    database.psql("DROP TABLE high");
    assert_copied(&database, &run, "TABLE t");

    run.kill();
    run.edit("table = \"t\"", "table = \"low\"");
    run.start();
    run.assert_fails("`t` must load its table again");
    run.start_with(&["--state", "state", "--reset", "t"]);
    run.assert_fails("has the changes of public.low as those of public.t");

    database.psql("CREATE TABLE log (LIKE t) PARTITION BY RANGE (id); CREATE TABLE log1 PARTITION OF log DEFAULT");
    run.edit("table = \"low\"", "table = \"log\"");
    run.start_with(&["--state", "state", "--reset", "t"]);
    run.assert_fails("ALTER TABLE public.log1 REPLICA IDENTITY FULL;");
}

pub fn the_summary_counts_the_rows_of_each_spout(server: &Postgres) {
    let (database, mut run) = copying(server, "summary");
    database.psql(
        "CREATE TABLE u (LIKE t INCLUDING ALL) PARTITION BY RANGE (id); CREATE TABLE u1 PARTITION OF u DEFAULT;
         INSERT INTO u VALUES (4, 4), (5, 5)",
    );
    let second = SPOUT.replace("name = \"copy\"", "").replace("spout.t", "spout.u").replace("\"t\"", "\"u\"");
    let sink = "[sink.log]\ntype = 'stdout'\ninput = 'u'\nformat = 'debezium-json'\n[checkpoints]";
    run.edit("[checkpoints]", &(second + sink));
    run.start();
    assert_copied(&database, &run, "TABLE t");
    let log = run.stop();
    let read = |spout: &str| log.lines().find_map(|line| line.strip_prefix(spout)).map(str::trim);
    assert_eq!([read("  t "), read("  u ")], [Some("3 read"), Some("2 read")], "{log}");
}

pub fn a_crash_during_the_snapshot_commits_none_of_it(server: &Postgres) {
    let (database, mut run) = copying(server, "crashes");
    database.psql("INSERT INTO t SELECT id, id FROM generate_series(4, 3000) id");
    run.edit("table = \"t\"", "table = \"t\"\nrate = 10");
    run.start();
    let streams = "SELECT count(*) > 0 FROM pg_stat_activity WHERE datname = 'crashes' AND query LIKE 'START_REPL%'";
    database.wait_until(streams, || run.log());
    database.psql("DELETE FROM t WHERE id % 2 = 0");
    run.kill();
    assert_eq!(database.psql("SELECT count(*) FROM copy"), "0");
    run.edit("rate = 10", "");
    run.start();
    assert_copied(&database, &run, "TABLE t");
}

pub fn a_snapshot_that_is_staged_in_parts_is_one_transaction(server: &Postgres) {
    let (database, mut run) = copying(server, "parts");
    // The rows take 36 MB, so they spill on their way to the sink, and arrive in pieces. The target refuses two.
    database.psql(
        "ALTER TABLE t ADD text text; ALTER TABLE copy ADD text text CHECK (id NOT IN (4, 803));
         INSERT INTO t SELECT id, id, repeat('x', 45000) FROM generate_series(4, 803) id",
    );
    run.edit("n = \"int\"", "n = \"int\", text = \"text\"");
    let rejected = "[bolt.ids]\nsql = 'SELECT left(record, 9) AS start FROM copy.rejected'\n\
                    [sink.bad]\ntype = 'file'\ninput = 'ids'\npath = 'bad.json'\n[checkpoints]";
    run.edit("[checkpoints]", rejected);
    // The first run cannot commit, so the second reads the parts from its restored checkpoint.
    database.psql(
        "CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS
                   'BEGIN IF NEW.id = 800 THEN RAISE query_canceled; END IF; RETURN NEW; END';
                   CREATE TRIGGER fail BEFORE INSERT ON copy FOR EACH ROW EXECUTE FUNCTION fail()",
    );
    run.start();
    wait_for("the commit to fail", || if run.log().contains("57014") { Ok(()) } else { Err(run.log()) });
    run.kill();
    assert_eq!(database.psql("DROP TRIGGER fail ON copy; SELECT count(*) FROM copy"), "0");
    run.start();
    database.wait_until("SELECT count(*) = 801 FROM copy", || run.log());
    wait_for("the rejected rows", || match fs::read_to_string(run.path("bad.json")).unwrap_or_default() {
        rows if rows.lines().count() == 2 && rows.contains(":4,") && rows.contains(":803") => Ok(()),
        rows => Err(format!("{rows}\n{}", run.log())),
    });
}
