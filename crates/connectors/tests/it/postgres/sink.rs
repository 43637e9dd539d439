//! Cases for the sink.

use rustix::process::Signal;
use serde_json::{Value, json};
use squall_test_servers::Postgres;

use super::writer;
use crate::job::Job;

/// Returns the suffix of a table's name and the sink's options, for appending and for upserting by `id`.
fn modes() -> [(&'static str, Value); 2] {
    [("append", json!({})), ("upsert", json!({ "key": ["id"] }))]
}

fn reasons(job: &Job) -> Vec<String> {
    job.rejected().iter().map(|row| row["reason"].as_str().unwrap().to_owned()).collect()
}

pub fn every_type_arrives_unchanged(server: &Postgres) {
    let fields = json!({
        "id": "int", "b": "bool", "f": "float", "s": "text", "raw": "bytes", "at": "timestamp", "j": "json",
        "list": "json", "encoded": "text", "parsed": "text", "naive": "timestamp",
    });
    let text = "tab\t line\n return\r back\\slash \\N \"quote\" é 🌧";
    let full = json!({
        "id": i64::MIN, "b": true, "f": 0.1, "s": text, "raw": "AP9c", "at": "2026-03-04T05:06:07.123456Z",
        "j": { "$bytes": [1, "\\", null] }, "list": ["a,b", "\"\\", null, "NULL"], "encoded": "\\x",
        "parsed": "{\"a\": 1}", "naive": "2026-03-04T05:06:07+02:00",
    });
    let rows = [full, json!({ "id": 1 }), json!({ "id": 2, "s": "", "f": 1e300, "j": "text", "list": [] })];
    for (mode, options) in modes() {
        let table = format!("types_{mode}");
        server.psql(&format!(
            "CREATE TABLE {table} (id bigint PRIMARY KEY, b boolean, f float8, s text, raw bytea, at timestamptz, \
             j jsonb, list text[], encoded bytea, parsed jsonb, naive timestamp)"
        ));
        writer(server, &table, fields.clone(), options, &rows).run().unwrap();
        let stored = server.psql(&format!("SELECT json_strip_nulls(json_agg(t ORDER BY id)) FROM {table} t"));
        let full = json!({
            "id": i64::MIN, "b": true, "f": 0.1, "s": text, "raw": "\\x00ff5c",
            "at": "2026-03-04T05:06:07.123456+00:00",
            "j": { "$bytes": [1, "\\", null] }, "list": ["a,b", "\"\\", null, "NULL"], "encoded": "\\x5c78",
            "parsed": { "a": 1 }, "naive": "2026-03-04T03:06:07",
        });
        assert_eq!(serde_json::from_str::<Value>(&stored).unwrap(), json!([full, rows[1], rows[2]]), "{mode}");
    }
}

pub fn a_timestamp_is_stored_exactly_or_rejected(server: &Postgres) {
    server.psql("CREATE TABLE eras (seconds bigint, at timestamptz)");
    // The years 1, 69, 9999, 0, -1 and -1199.
    let times =
        [-62_135_596_800_i64, -59_989_334_400, 253_402_000_000, -62_167_219_200, -62_198_755_200, -100_000_000_000];
    let rows: Vec<_> = times.iter().map(|seconds| json!({ "seconds": seconds, "at": seconds })).collect();
    let fields = json!({ "seconds": "int", "at": { "type": "timestamp", "unit": "s" } });
    let mut job = writer(server, "eras", fields, json!({}), &rows);
    job.run().unwrap();
    let exact = server.psql("SELECT extract(epoch FROM at) = seconds FROM eras");
    assert_eq!((exact.as_str(), job.rejected().len()), ("t\nt\nt", 3), "{:?}", reasons(&job));
}

pub fn names_and_values_are_never_read_as_sql(server: &Postgres) {
    server.psql(r#"CREATE SCHEMA "My Schema"; CREATE TABLE "My Schema"."a"";--.b" ("select" text UNIQUE, "C1" text)"#);
    let fields = json!({ "select": "text", "C1": { "type": "text", "path": "value" } });
    for (key, value) in [(json!([]), "'); SELECT 1/0; --"), (json!(["select"]), "\\.\n$1")] {
        let rows = [json!({ "select": value, "value": value })];
        writer(server, "My Schema.a\";--.b", fields.clone(), json!({ "key": key }), &rows).run().unwrap();
    }
    let stored = server.psql(r#"SELECT "C1" FROM "My Schema"."a"";--.b" ORDER BY 1"#);
    assert_eq!(stored, "'); SELECT 1/0; --\n\\.\n$1");
}

pub fn the_last_row_of_a_key_wins(server: &Postgres) {
    server.psql("CREATE TABLE latest (id numeric PRIMARY KEY, n int CHECK (n > 0)); INSERT INTO latest VALUES (1, 9)");
    // Only the server knows that 2 and 2.0 are one key. The last row of key 3 is bad, so the one before it stays.
    let rows =
        [("1", 1), ("1", 2), ("2", 3), ("2.0", 4), ("3", 5), ("3", -1)].map(|(id, n)| json!({ "id": id, "n": n }));
    let rows = [&rows[..], &[json!({ "n": 6 })]].concat();
    let mut job = writer(server, "latest", json!({ "id": "text", "n": "int" }), json!({ "key": ["id"] }), &rows);
    job.run().unwrap();
    assert_eq!(server.psql("SELECT * FROM latest ORDER BY id"), "1|2\n2|4\n3|5");
    assert_eq!((job.metric("acked"), job.metric("sink.rejected")), (Some(7), Some(2)));
    assert!(reasons(&job).iter().any(|reason| reason.contains("key column `id` is null")), "{:?}", reasons(&job));

    server.psql("CREATE TABLE only_keys (id text PRIMARY KEY)");
    writer(server, "only_keys", json!({ "id": "text" }), json!({ "key": ["id"] }), &rows[..3]).run().unwrap();
    assert_eq!(server.psql("SELECT * FROM only_keys ORDER BY id"), "1\n2");
}

pub fn setup_errors_come_with_the_statement_that_fixes_them(server: &Postgres) {
    let fields = json!({ "id": "int", "temp": "float", "at": "timestamp" });
    for (table, setup, cause) in [
        ("absent", "", "does not exist"),
        ("narrow", "CREATE TABLE narrow (id bigint PRIMARY KEY, tempe float8)", "(the nearest is \"tempe\")"),
        (
            "deferring",
            "CREATE TABLE deferring (id int PRIMARY KEY INITIALLY DEFERRED, temp real, at date)",
            "is deferrable",
        ),
        ("unindexed", "CREATE TABLE unindexed (id bigint, temp float8, at timestamptz)", "no unique index on (\"id\")"),
    ] {
        server.psql(setup);
        let mut job = writer(server, table, fields.clone(), json!({ "key": ["id"] }), &[json!({ "id": 1, "temp": 2 })]);
        let error = job.run().unwrap_err();
        assert!(error.contains(cause), "{error}");
        server.psql(error.rsplit_once(": ").unwrap().1);
        job.run().unwrap();
        assert_eq!(server.psql(&format!("SELECT id, temp FROM {table}")), "1|2");
    }
}

pub fn columns_that_cannot_work_are_refused_at_the_start(server: &Postgres) {
    server.psql(
        "CREATE TABLE mistyped (id date); CREATE TABLE demanding (id int, owner text NOT NULL);
         CREATE TABLE private (id int); CREATE ROLE guest LOGIN PASSWORD 'guest'",
    );
    let guest = json!({ "url": format!("postgres://guest@{}/postgres", server.address()), "password": "guest" });
    for (table, options, cause) in [
        ("mistyped", json!({}), "has the type date, but the input has int"),
        ("demanding", json!({}), "\"owner\" of \"demanding\" is NOT NULL without a default"),
        ("private", guest, "permission denied"),
        ("private", json!({ "url": format!("{}_other", server.url()) }), "\"postgres_other\" does not exist"),
        ("private", json!({ "url": { "env": "SQUALL_TEST_UNSET" } }), "SQUALL_TEST_UNSET"),
    ] {
        let error = writer(server, table, json!({ "id": "int" }), options, &[json!({ "id": 1 })]).run().unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}

pub fn column_grants_are_enough(server: &Postgres) {
    server.psql(
        "CREATE TABLE granted (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, n int, secret text);
         CREATE ROLE clerk LOGIN PASSWORD 'clerk'; GRANT SELECT (id, n), INSERT (id, n), UPDATE (n) ON granted TO clerk",
    );
    let url = format!("postgres://clerk:clerk@{}/postgres", server.address());

    for (n, key) in [(1, json!([])), (2, json!(["id"]))] {
        let fields = json!({ "id": "int", "n": "int" });
        writer(server, "granted", fields, json!({ "url": url, "key": key }), &[json!({ "id": 7, "n": n })])
            .run()
            .unwrap();
        assert_eq!(server.psql("SELECT id, n FROM granted"), format!("7|{n}"));
    }
}

pub fn nul_is_rejected_unless_replaced(server: &Postgres) {
    server.psql("CREATE TABLE nul (s text, j jsonb)");
    let fields = json!({ "s": "text", "j": "json" });
    let rows = [json!({ "s": "a\0" }), json!({ "s": "fine" }), json!({ "j": { "k\0": ["\0"] } })];
    let mut job = writer(server, "nul", fields.clone(), json!({}), &rows);
    job.run().unwrap();
    let reasons = reasons(&job);
    assert!(reasons[0].contains("column `s`") && reasons[1].contains("column `j`"), "{reasons:?}");
    assert_eq!(server.psql("DELETE FROM nul RETURNING *"), "fine|");

    writer(server, "nul", fields, json!({ "replace_nul": true }), &rows).run().unwrap();
    assert_eq!(server.psql("SELECT * FROM nul"), "a\u{fffd}|\nfine|\n|{\"k\u{fffd}\": [\"\u{fffd}\"]}");
}

pub fn only_the_refused_rows_are_rejected(server: &Postgres) {
    server.psql("CREATE DOMAIN code AS varchar(3); CREATE TABLE parents (id int PRIMARY KEY)");
    let bad = [
        (0, json!({ "small": 40_000 }), "out of range"),
        (1, json!({ "short": "toolong" }), "too long"),
        (137, json!({ "code": "toolong" }), "too long"),
        (250, json!({ "parent": 1 }), "foreign key"),
        (499, json!({ "small": 1.5 }), "invalid input syntax"),
    ];
    let row = |id| {
        crate::job::with(json!({ "id": id }), bad.iter().find(|it| it.0 == id).map_or(json!({}), |it| it.1.clone()))
    };
    let rows: Vec<_> = (0..500).map(row).collect();
    let fields = json!({ "id": "int", "small": "float", "short": "text", "code": "text", "parent": "int" });
    for (mode, options) in modes() {
        let table = format!("refusing_{mode}");
        server.psql(&format!(
            "CREATE TABLE {table} (id int PRIMARY KEY, small smallint, short char(3), code code,
                                   parent int REFERENCES parents DEFERRABLE INITIALLY DEFERRED)"
        ));
        let mut job = writer(server, &table, fields.clone(), options, &rows);
        job.run().unwrap();
        let missing = server.psql(&format!("SELECT generate_series(0, 499) EXCEPT SELECT id FROM {table} ORDER BY 1"));
        assert_eq!(missing, "0\n1\n137\n250\n499", "{mode}");
        let reasons = reasons(&job);
        assert_eq!(reasons.len(), bad.len(), "{reasons:?}");
        assert!(reasons.iter().zip(&bad).all(|(reason, bad)| reason.contains(bad.2)), "{reasons:?}");
    }
}

/// The failures strike late in a batch that has already been split, so a retry could repeat its first rows.
pub fn deadlocks_and_lost_connections_are_retried_without_repeats(server: &Postgres) {
    server.psql(
        "CREATE TABLE flaky (id int CHECK (id <> 2)); CREATE SEQUENCE attempts;
         CREATE FUNCTION disturb() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
             CASE nextval('attempts')
                 WHEN 1 THEN RAISE deadlock_detected;
                 WHEN 2 THEN PERFORM pg_terminate_backend(pg_backend_pid()), pg_sleep(60);
                 ELSE NULL;
             END CASE;
             RETURN NEW;
         END $$;
         CREATE TRIGGER disturb BEFORE INSERT ON flaky FOR EACH ROW WHEN (NEW.id = 9) EXECUTE FUNCTION disturb()",
    );
    let rows: Vec<_> = (0..10).map(|id| json!({ "id": id })).collect();
    let mut job = writer(server, "flaky", json!({ "id": "int" }), json!({}), &rows);
    job.run().unwrap();
    assert_eq!(server.psql("SELECT string_agg(id::text, ' ' ORDER BY id) FROM flaky"), "0 1 3 4 5 6 7 8 9");
    assert_eq!((job.rejected().len(), server.psql("SELECT last_value FROM attempts")), (1, "3".to_owned()));
    assert!(job.log().contains("40P01"), "{}", job.log());
}

pub fn a_frozen_writer_does_not_keep_its_locks(server: &Postgres) {
    // The trigger holds the sink's transaction open until the gate has a row.
    server.psql(
        "CREATE TABLE frozen (id int PRIMARY KEY); CREATE TABLE frozen_gate ();
         CREATE FUNCTION await_gate() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
             WHILE NOT EXISTS (SELECT FROM frozen_gate) LOOP PERFORM pg_sleep(0.01); END LOOP;
             RETURN NULL;
         END $$;
         CREATE TRIGGER await_gate AFTER INSERT ON frozen FOR EACH ROW EXECUTE FUNCTION await_gate()",
    );
    let mut job = writer(server, "frozen", json!({ "id": "int" }), json!({ "key": ["id"] }), &[json!({ "id": 1 })]);
    job.start();
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND query LIKE '%frozen%'";
    job.wait_until("the sink's transaction", |_| server.psql(waiting) == "1");

    job.signal(Signal::STOP);
    server.psql("INSERT INTO frozen_gate DEFAULT VALUES");
    server.psql("SET lock_timeout = '2min'; INSERT INTO frozen VALUES (1)");

    job.signal(Signal::CONT);
    job.wait().unwrap();
    assert_eq!(server.psql("TABLE frozen"), "1");
}

pub fn a_batch_may_have_more_values_than_a_statement_has_parameters(server: &Postgres) {
    let names: Vec<_> = (1..400).map(|number| format!("v{number}")).collect();
    let fields: serde_json::Map<_, _> = names.iter().map(|name| (name.clone(), json!("int"))).collect();
    let fields = crate::job::with(fields.into(), json!({ "id": "int" }));
    let rows: Vec<_> = (0..3_000).map(|id| json!({ "id": id, "v399": 1 })).collect();
    for (mode, options) in modes() {
        server.psql(&format!("CREATE TABLE wide_{mode} (id int PRIMARY KEY, {} int)", names.join(" int, ")));
        writer(server, &format!("wide_{mode}"), fields.clone(), options, &rows).run().unwrap();
        assert_eq!(server.psql(&format!("SELECT sum(v399) FROM wide_{mode}")), "3000");
        // `xmin` identifies the transaction that wrote a row.
        let batch = format!("SELECT max(count) FROM (SELECT count(*) FROM wide_{mode} GROUP BY xmin::text) batches");
        assert!(server.psql(&batch).parse::<usize>().unwrap() * 400 > 65_535);
    }
}

pub fn numeric_is_exact_and_other_columns_keep_their_defaults(server: &Postgres) {
    let fields = json!({ "id": "int", "price": "text", "ratio": "float" });
    let rows = [json!({ "id": 9_007_199_254_740_993_i64, "price": "12345678901234567890.123456789", "ratio": 0.1 })];
    for (mode, options) in modes() {
        let table = format!("prices_{mode}");
        server.psql(&format!(
            "CREATE TABLE {table} (serial int GENERATED ALWAYS AS IDENTITY, ratio numeric, price numeric,
                                   note text NOT NULL DEFAULT 'new', id numeric UNIQUE)"
        ));
        writer(server, &table, fields.clone(), options, &rows).run().unwrap();
        let stored = server.psql(&format!("SELECT * FROM {table}"));
        assert_eq!(stored, "1|0.1|12345678901234567890.123456789|new|9007199254740993");
    }
    server.psql("UPDATE prices_upsert SET note = 'edited'");
    writer(server, "prices_upsert", fields, json!({ "key": ["id"] }), &rows).run().unwrap();
    assert_eq!(server.psql("SELECT serial, note FROM prices_upsert"), "1|edited");
}

pub fn nested_arrays_and_the_last_day_arrive_unchanged(server: &Postgres) {
    let fields = json!({ "id": "int", "grid": "json", "words": "json", "docs": "json", "until": "timestamp" });
    let row = json!({
        "id": 1, "grid": [[1, 2], [null, 4]], "words": [["a\"", "{"], ["NULL", ""]], "docs": [[1, "a"], "b", { "c": [] }],
        "until": "9999-12-31T23:59:59.999999+00:00",
    });
    let rows = [row.clone(), json!({ "id": 2, "grid": [[1], [2, 3]] })];
    for (mode, options) in modes() {
        let table = format!("nested_{mode}");
        server.psql(&format!(
            "CREATE TABLE {table} (id int PRIMARY KEY, grid int[][], words text[][], docs jsonb[], until timestamptz)"
        ));
        let mut job = writer(server, &table, fields.clone(), options, &rows);
        job.run().unwrap();
        let stored = server.psql(&format!("SELECT json_agg(t) FROM {table} t"));
        assert_eq!(serde_json::from_str::<Value>(&stored).unwrap(), json!([row]), "{:?}", reasons(&job));
        assert!(reasons(&job)[0].contains("malformed array"), "{:?}", reasons(&job));
    }
}

pub fn records_and_maps_are_written_as_jsonb(server: &Postgres) {
    server.psql("CREATE TABLE documents (l jsonb, m jsonb)");
    let fields = json!({ "l": "record(d date, p decimal(4, 2))[]", "m": "map(int)" });
    let rows = [json!({ "l": [{ "d": "2026-01-31", "p": 1.5 }], "m": { "k": "1" } })];
    writer(server, "documents", fields, json!({}), &rows).run().unwrap();

    assert_eq!(server.psql("SELECT l || m FROM documents"), r#"[{"d": "2026-01-31", "p": 1.50}, {"k": 1}]"#);
}
