//! Cases for the sink.

use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;
use rustix::process::Signal;
use serde_json::{Value, json};
use squall_test_servers::Mysql;
use tokio::runtime::Runtime;

use super::{by_id, cure, reasons, wait_for_problem, writer};
use crate::job::{Job, with};

/// Returns the suffix of a table's name and the sink's options, for appending and for upserting by `id`.
fn modes() -> [(&'static str, Value); 2] {
    [("append", json!({})), ("upsert", by_id())]
}

fn with_checkpoints(mut job: Job) -> Job {
    job.spec.checkpoints = true;
    job.spec.durable = true;
    job
}

/// Another client, whose open transaction has locked the row 9 of a table.
struct Rival {
    runtime: Runtime,
    connection: Conn,
}

impl Rival {
    fn new(server: &Mysql, table: &str) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let connection = runtime.block_on(Conn::from_url(format!("{}?prefer_socket=false", server.url()))).unwrap();

        let mut rival = Self { runtime, connection };
        rival.run(&format!("START TRANSACTION; INSERT INTO {table} (id) VALUES (9)"));
        rival
    }

    fn run(&mut self, sql: &str) {
        self.runtime.block_on(self.connection.query_drop(sql)).unwrap();
    }
}

/// Waits until a sink has written the row 8 of a table without committing it. Returns the ID of its connection.
fn wait_for_blocked_sink(server: &Mysql, job: &Job, table: &str) -> String {
    let uncommitted =
        format!("SET TRANSACTION ISOLATION LEVEL READ UNCOMMITTED; SELECT owner FROM {table} WHERE id = 8");
    job.wait_until("the sink's transaction", |_| !server.sql(&uncommitted).is_empty());
    server.sql(&uncommitted)
}

/// Creates a table whose rows show the connection that wrote them, and which refuses the ID 2.
fn create_contested(server: &Mysql, table: &str) {
    server.sql(&format!(
        "CREATE TABLE {table} (id int PRIMARY KEY CHECK (id <> 2), owner bigint);
         CREATE TRIGGER {table} BEFORE INSERT ON {table} FOR EACH ROW SET NEW.owner = CONNECTION_ID()"
    ));
}

pub fn every_type_arrives_unchanged(server: &Mysql) {
    let fields = json!({
        "id": "int", "b": "bool", "f": "float", "s": "text", "raw": "bytes", "at": "timestamp", "zoned": "timestamp",
        "day": "date", "price": "decimal(30, 2)", "big": "decimal(20, 0)", "j": "json", "list": "date[]",
    });
    let text = "line\n return\r back\\slash \\N 'quote' nul\0 é 🌧 ";
    let full = json!({
        "id": i64::MIN, "b": true, "f": 0.1, "s": text, "raw": "AP9c", "at": "9999-12-31T23:59:59.999999Z",
        "zoned": "2026-03-04T05:06:07+02:00", "day": "0069-03-04", "price": "12345678901234567890.12",
        "big": u64::MAX.to_string(), "j": { "a": [1, "é"] }, "list": ["2026-03-04"],
    });

    for (mode, options) in modes() {
        let table = format!("types_{mode}");
        server.sql(&format!(
            "CREATE TABLE {table} (id bigint AUTO_INCREMENT PRIMARY KEY, b boolean, f double, S text, raw blob,
                 at datetime(6), zoned timestamp NULL, day date, price decimal(30, 2), big bigint unsigned, j json,
                 list json, note varchar(9) NOT NULL DEFAULT 'new') CHARACTER SET utf8mb4"
        ));
        let mut job = writer(server, &table, fields.clone(), options, &[full.clone(), json!({ "id": 0 })]);
        job.run().unwrap();
        assert_eq!(reasons(&job), [""; 0]);

        let stored = server.sql(&format!(
            "SELECT id, b, f, s, HEX(raw), at, zoned, day, price, big, JSON_UNQUOTE(JSON_EXTRACT(j, '$.a[1]')), list, note
             FROM {table} ORDER BY id"
        ));
        let expected = format!(
            "{}|1|0.1|{text}|00FF5C|9999-12-31 23:59:59.999999|2026-03-04 03:06:07|0069-03-04|12345678901234567890.12|{}|\
             é|[\"2026-03-04\"]|new\n0|{}new",
            i64::MIN,
            u64::MAX,
            "NULL|".repeat(11)
        );
        assert_eq!(stored, expected, "{mode}");
    }
}

pub fn names_and_values_are_never_read_as_sql(server: &Mysql) {
    let table = "`my db`.`a``; --.b`";
    server.sql(&format!(
        "CREATE DATABASE `my db`; CREATE TABLE {table} (`select` varbinary(99) UNIQUE, `:c ?'` varchar(99))"
    ));

    let fields = json!({ "select": "text", ":c ?'": { "type": "text", "path": "value" } });
    for (key, value) in [(json!([]), "'); DROP TABLE t; --"), (json!(["select"]), "\\' ? :a")] {
        let rows = [json!({ "select": value, "value": value })];
        with_checkpoints(writer(server, "my db.a`; --.b", fields.clone(), json!({ "key": key }), &rows)).run().unwrap();
    }

    assert_eq!(server.sql(&format!("SELECT `:c ?'` FROM {table} ORDER BY `select`")), "'); DROP TABLE t; --\n\\' ? :a");
    assert_eq!(server.sql("SELECT count(*) FROM `my db`.squall_commits"), "2");
}

pub fn the_last_row_of_a_key_wins(server: &Mysql) {
    server.sql(
        "CREATE TABLE latest (id int PRIMARY KEY, n int CHECK (n > 0), note text); INSERT INTO latest VALUES (1, 9, 'kept');
         CREATE TABLE latest_child (id int, FOREIGN KEY (id) REFERENCES latest (id) ON DELETE CASCADE);
         INSERT INTO latest_child VALUES (1)",
    );

    // The last two rows of key 3 are bad, so the one before them stays.
    let rows = [(3, 4), (1, 1), (3, 5), (1, 2), (3, -1), (2, 3), (3, -2)].map(|(id, n)| json!({ "id": id, "n": n }));
    let rows = [&rows[..], &[json!({ "n": 6 })]].concat();
    let mut job = writer(server, "latest", json!({ "id": "int", "n": "int" }), by_id(), &rows);
    job.run().unwrap();

    assert_eq!(server.sql("SELECT * FROM latest ORDER BY id"), "1|2|kept\n2|3|NULL\n3|5|NULL");
    assert_eq!(server.sql("SELECT * FROM latest_child"), "1", "an update must not fire a cascade");
    assert_eq!((job.metric("acked"), job.metric("sink.rejected")), (Some(8), Some(3)));
    assert!(reasons(&job).iter().any(|reason| reason.contains("key column `id` is null")), "{:?}", reasons(&job));
}

pub fn setup_errors_come_with_the_statement_that_fixes_them(server: &Mysql) {
    let fields = json!({ "id": "text", "temp": "float", "at": "timestamp" });
    let columns = "id varbinary(9), temp double, at date";
    for (table, definition, cause) in [
        ("absent", None, "does not exist"),
        ("narrow", Some("id varbinary(9) PRIMARY KEY, tempe double".to_owned()), "(the nearest is `tempe`)"),
        ("unindexed", Some(columns.to_owned()), "no unique index on (`id`)"),
        (
            "tree",
            Some(format!("{columns}, up varbinary(9), PRIMARY KEY (id), FOREIGN KEY (up) REFERENCES tree (id)")),
            "which this topology also writes",
        ),
    ] {
        if let Some(definition) = definition {
            server.sql(&format!("CREATE TABLE {table} ({definition})"));
        }

        let mut job = writer(server, table, fields.clone(), by_id(), &[json!({ "id": "a", "temp": 2 })]);
        let error = job.run().unwrap_err();
        assert!(error.contains(cause), "{error}");

        server.sql(cure(&error));
        job.run().unwrap();
        assert_eq!(server.sql(&format!("SELECT id, temp FROM {table}")), "a|2");
    }
}

pub fn tables_that_cannot_work_are_refused_at_the_start(server: &Mysql) {
    server.sql(
        "CREATE TABLE mistyped (id date); CREATE TABLE demanding (id int, owner text NOT NULL);
         CREATE TABLE private (id int); CREATE VIEW shown AS SELECT * FROM private;
         CREATE USER guest@localhost IDENTIFIED BY 'guest'; GRANT SELECT ON private TO guest@localhost",
    );

    let guest = json!({ "url": format!("mysql://guest@{}/test", server.address()), "password": "guest" });
    for (table, options, cause) in [
        ("mistyped", json!({}), "has the type date, but the input has int"),
        ("demanding", json!({}), "`owner` of `test`.`demanding` is NOT NULL without a default"),
        ("shown", json!({}), "is a view"),
        ("private", guest, "INSERT command denied"),
        ("private", json!({ "url": format!("{}_other", server.url()) }), "Unknown database 'test_other'"),
        ("private", json!({ "url": { "env": "SQUALL_TEST_UNSET" } }), "SQUALL_TEST_UNSET"),
    ] {
        let error = writer(server, table, json!({ "id": "int" }), options, &[json!({ "id": 1 })]).run().unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}

pub fn a_table_without_transactions_is_refused(server: &Mysql) {
    server.sql(
        "CREATE DATABASE old; CREATE TABLE old.t (id int) ENGINE = MyISAM;
         CREATE TABLE old.squall_commits (writer varchar(200) PRIMARY KEY, checkpoint bigint, rejected longblob,
                                          committed_at datetime(6)) ENGINE = MyISAM",
    );
    let undone = "START TRANSACTION; INSERT INTO old.t VALUES (0); ROLLBACK; SELECT * FROM old.t; DELETE FROM old.t";
    assert_eq!(server.sql(undone), "0");

    let mut job = with_checkpoints(writer(server, "old.t", json!({ "id": "int" }), json!({}), &[json!({ "id": 1 })]));
    for cause in ["`t` has the engine MyISAM", "`squall_commits` has the engine MyISAM", "`writer` of the type varchar"]
    {
        let error = job.run().unwrap_err();
        assert!(error.contains(cause), "{error}");
        server.sql(cure(&error));
    }

    job.run().unwrap();
    assert_eq!(server.sql("SELECT * FROM old.t"), "1");
}

/// `CREATE TABLE` would commit the rows before it, without their marker.
pub fn the_markers_are_created_before_the_first_transaction(server: &Mysql) {
    server.sql(
        "CREATE DATABASE fresh; CREATE TABLE fresh.t (id int) PARTITION BY RANGE (id) (PARTITION a VALUES LESS THAN (5));
         CREATE USER clerk@localhost; GRANT SELECT, INSERT ON fresh.t TO clerk@localhost",
    );
    let rows = [json!({ "id": 1 }), json!({ "id": 7 })];
    let job = |user: &str| {
        let url = json!({ "url": format!("mysql://{user}@{}/fresh", server.address()) });
        with_checkpoints(writer(server, "t", json!({ "id": "int" }), url, &rows))
    };

    let mut unprivileged = job("clerk");
    let error = unprivileged.run().unwrap_err();
    assert!(error.contains("exactly-once output needs the table"), "{error}");

    // The first transaction writes one row and then fails, which must leave only the empty table of markers.
    let mut first = job("root");
    first.start();
    wait_for_problem(&first, "add the partition");
    first.kill();
    assert_eq!(server.sql("SELECT * FROM fresh.t; SELECT * FROM fresh.squall_commits WHERE checkpoint < 0"), "");

    let advice = error.split_once("or run: ").unwrap().1.replace("USER_NAME", "clerk@localhost");
    server.sql(&format!("DROP TABLE fresh.squall_commits; ALTER TABLE fresh.t REMOVE PARTITIONING; {advice}"));
    unprivileged.run().unwrap();
    assert_eq!(server.sql("SELECT * FROM fresh.t ORDER BY id"), "1\n7");
}

pub fn values_that_the_server_cannot_store_are_rejected(server: &Mysql) {
    server.sql("CREATE TABLE limits (id int, at timestamp NULL, era datetime, f double)");
    let fields = json!({ "id": "int", "at": "timestamp", "era": { "type": "timestamp", "unit": "s" }, "f": "float" });
    let rows = [
        json!({ "id": 1, "at": "2040-01-01T00:00:00Z" }),
        json!({ "id": 2, "f": "NaN" }),
        json!({ "id": 3, "era": -100_000_000_000_i64 }),
        json!({ "id": 4, "at": "2038-01-01T00:00:00Z", "f": 1e300 }),
    ];

    let mut job = writer(server, "limits", fields, json!({}), &rows);
    job.run().unwrap();
    assert_eq!(server.sql("SELECT * FROM limits"), "4|2038-01-01 00:00:00|NULL|1e300");

    let reasons = reasons(&job);
    assert_eq!(reasons.len(), 3, "{reasons:?}");
    for (reason, cause) in reasons.iter().zip(["Incorrect datetime value", "cannot store NaN", "years 1 to 9999"]) {
        assert!(reason.contains(cause), "{reasons:?}");
    }
}

pub fn only_the_refused_rows_are_rejected(server: &Mysql) {
    server.sql("CREATE TABLE parents (id int PRIMARY KEY)");
    let bad = [
        (0, json!({ "small": 40_000 }), "Out of range"),
        (1, json!({ "short": "toolong" }), "too long"),
        (137, json!({ "short": "🌧" }), "error"),
        (138, json!({ "label": "b" }), "truncated"),
        (250, json!({ "parent": 1 }), "foreign key"),
        (251, json!({ "small": 13 }), "unlucky"),
        (499, json!({ "small": 1.5 }), "cannot store 1.5"),
    ];
    let mut rows: Vec<_> = (0..500).map(|id| json!({ "id": id })).collect();
    for (id, values, _) in &bad {
        rows[*id] = with(json!({ "id": id }), values.clone());
    }

    let fields = json!({ "id": "int", "small": "float", "short": "text", "label": "text", "parent": "int" });
    for (mode, options) in modes() {
        let table = format!("refusing_{mode}");
        server.sql(&format!(
            "CREATE TABLE {table} (id int PRIMARY KEY, small smallint, short char(3) CHARACTER SET latin1,
                                   label enum('a'), parent int, FOREIGN KEY (parent) REFERENCES parents (id));
             DELIMITER //
             CREATE TRIGGER {table} BEFORE INSERT ON {table} FOR EACH ROW
                 IF NEW.small = 13 THEN SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'unlucky'; END IF //"
        ));
        let mut job = with_checkpoints(writer(server, &table, fields.clone(), options, &rows));
        job.run().unwrap();

        let good = (0..500).filter(|id| bad.iter().all(|it| it.0 != *id)).map(|id| id.to_string());
        assert_eq!(server.sql(&format!("SELECT id FROM {table} ORDER BY id")), Vec::from_iter(good).join("\n"));

        let reasons = reasons(&job);
        assert_eq!(reasons.len(), bad.len(), "{reasons:?}");
        assert!(reasons.iter().zip(&bad).all(|(reason, bad)| reason.contains(bad.2)), "{reasons:?}");
    }
}

/// The failures strike late in a batch that has already been split, so a retry could repeat its first rows.
pub fn deadlocks_and_lost_connections_are_retried_without_repeats(server: &Mysql) {
    let rows: Vec<_> = (0..10).map(|id| json!({ "id": id })).collect();

    for table in ["deadlocked", "killed"] {
        create_contested(server, table);
        let mut rival = Rival::new(server, table);
        let mut job = writer(server, table, json!({ "id": "int" }), json!({}), &rows);
        job.start();
        let sink = wait_for_blocked_sink(server, &job, table);

        if table == "killed" {
            server.sql(&format!("KILL {sink}"));
        } else {
            // The server undoes the smaller of the two transactions.
            let more = Vec::from_iter((100..200).map(|id| format!("({id})"))).join(",");
            rival.run(&format!("INSERT INTO {table} (id) VALUES {more}; DELETE FROM {table} WHERE id = 8"));
        }
        wait_for_problem(&job, if table == "killed" { "cannot write" } else { "Deadlock found" });
        rival.run("ROLLBACK");

        job.wait().unwrap();
        assert_eq!(server.sql(&format!("SELECT GROUP_CONCAT(id ORDER BY id) FROM {table}")), "0,1,3,4,5,6,7,8,9");
        assert_eq!(job.rejected().len(), 1, "{:?}", reasons(&job));
    }
}

/// A copy of the frozen process's state stands for its successor on another worker.
pub fn a_frozen_writer_does_not_keep_its_locks(server: &Mysql) {
    create_contested(server, "frozen");
    let mut rival = Rival::new(server, "frozen");
    let rows = [json!({ "id": 8 }), json!({ "id": 9 })];
    let mut job = with_checkpoints(writer(server, "frozen", json!({ "id": "int" }), json!({}), &rows));
    job.start();
    let frozen = wait_for_blocked_sink(server, &job, "frozen");

    job.signal(Signal::STOP);
    rival.run("ROLLBACK");

    let mut successor = with_checkpoints(Job::writing(json!({}), job.spec.sink.clone()));
    successor.spec.source = job.spec.source.clone();
    std::os::unix::fs::symlink(job.path("in.json"), successor.path("link")).unwrap();
    std::fs::rename(successor.path("link"), successor.path("in.json")).unwrap();
    let copied =
        std::process::Command::new("cp").arg("-r").arg(job.path("state")).arg(successor.path("state")).status();
    assert!(copied.unwrap().success());
    successor.run().unwrap();

    // A second write of either row would be rejected as a duplicate.
    job.signal(Signal::CONT);
    if let Err(error) = job.wait() {
        assert!(error.contains("SQ9011"), "{error}");
    }
    assert_eq!(server.sql(&format!("SELECT id, owner = {frozen} FROM frozen ORDER BY id")), "8|0\n9|0");
    assert_eq!((job.rejected(), successor.rejected()), (vec![], vec![]));
}

pub fn a_batch_may_exceed_the_limits_of_a_statement(server: &Mysql) {
    let names: Vec<_> = (1..400).map(|number| format!("v{number}")).collect();
    let fields: serde_json::Map<_, _> = names.iter().map(|name| (name.clone(), json!("int"))).collect();
    let fields = with(fields.into(), json!({ "id": "int" }));
    let rows: Vec<_> = (0..1_000).map(|id| json!({ "id": id, "v399": 1 })).collect();

    server.sql(&format!("CREATE TABLE wide (id int PRIMARY KEY, {} int)", names.join(" int, ")));
    with_checkpoints(writer(server, "wide", fields, by_id(), &rows)).run().unwrap();
    assert_eq!(server.sql("SELECT sum(v399) FROM wide"), "1000");
}

/// Lowers a limit of the whole server.
pub fn a_row_that_exceeds_a_packet_is_rejected(server: &Mysql) {
    server.sql("CREATE TABLE large (id int, text longtext); SET GLOBAL max_allowed_packet = 65536");
    let sizes = [40_000, 40_000, 70_000, 65_000];
    let rows: Vec<_> = sizes.iter().map(|size| json!({ "id": size, "text": "x".repeat(*size) })).collect();

    let mut job = writer(server, "large", json!({ "id": "int", "text": "text" }), json!({}), &rows);
    job.run().unwrap();
    assert_eq!(server.sql("SELECT LENGTH(text) FROM large ORDER BY id"), "40000\n40000\n65000");
    assert!(matches!(&reasons(&job)[..], [only] if only.contains("max_allowed_packet")), "{:?}", reasons(&job));
}
