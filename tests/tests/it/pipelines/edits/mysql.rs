//! Deletions, large commits and stale keys in MySQL.

use std::fs;

use squall_test_servers::{Mysql, Postgres, wait_for};

use super::{Database, Run, resume, wait_for_log};

const SOURCE: &str = r#"name = "t"
[spout.t]
type = "postgres-cdc"
url = { env = "DB" }
table = "t"
"#;

fn sink(input: &str, table: &str, key: &str) -> String {
    format!(
        "[sink.to_{table}]\ntype = 'mysql'\nurl = {{ env = 'MYSQL' }}\ninput = '{input}'\ntable = '{table}'\nkey = [{key}]\n"
    )
}

fn start(database: &Database<'_>, mysql: &Mysql, text: &str) -> Run {
    let mut run = Run::new(&format!("{SOURCE}{text}"), &[("DB", &database.url), ("MYSQL", &mysql.url())]);
    run.start();
    run
}

/// Waits until a query returns these rows, which are separated by spaces.
#[track_caller]
fn wait_for_rows(mysql: &Mysql, run: &Run, query: &str, expected: &str) {
    wait_for(expected, || match mysql.sql(query).replace('\n', " ") {
        found if found == expected => Ok(()),
        found => Err(format!("{found}\n{}", run.log())),
    });
}

pub fn run_all(postgres: &Postgres, mysql: &Mysql) {
    stale_keys_are_counted_and_deleted(postgres, mysql);
    a_deletion_finds_only_its_own_key(postgres, mysql);
    a_snapshot_in_parts_is_one_transaction(postgres, mysql);
    early_windows_are_kept(mysql);
    tables_with_a_foreign_key_between_them_are_refused(mysql);
}

fn stale_keys_are_counted_and_deleted(postgres: &Postgres, mysql: &Mysql) {
    const COPIED: &str = "SELECT count(*), min(id), max(id) FROM copy";

    let database = Database::create(postgres, "mysql_stale");
    database
        .psql("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t SELECT n, n FROM generate_series(1, 40) n");
    mysql.sql("CREATE TABLE copy (id int PRIMARY KEY, n tinyint)");

    let text =
        "key = ['id']\nfields = { id = 'int', n = 'int' }\n[bolt.chosen]\nsql = 'SELECT * FROM t WHERE id <= 30'\n";
    let mut run = start(&database, mysql, &format!("{text}{}parallelism = 2\n", sink("chosen", "copy", "'id'")));
    wait_for_rows(mysql, &run, COPIED, "30|1|30");

    // The source's table has accepted the value, so the copy is at fault.
    database.psql("UPDATE t SET n = 1000 WHERE id = 1");
    wait_for_log(&run, "the rows are held until you set `on_error`");
    mysql.sql("ALTER TABLE copy MODIFY n int");
    wait_for_rows(mysql, &run, "SELECT n FROM copy WHERE id = 1", "1000");

    // The sink deletes its own keys, and counts those of another writer.
    mysql.sql("INSERT INTO copy (id) VALUES (101), (102)");
    run.edit("id <= 30", "id > 20");
    resume(&mut run, "--rebuild");
    wait_for_log(&run, "has 2 keys that are not in the result");
    wait_for_rows(mysql, &run, COPIED, "22|21|102");

    run.stop();
    resume(&mut run, "--rebuild --delete-stale");
    wait_for_rows(mysql, &run, COPIED, "20|21|40");
    run.stop();

    // An empty result has no commit, so the comparison deletes its keys afterwards.
    database.psql("DELETE FROM t");
    run.start_with(&["--state", "second", "--delete-stale"]);
    wait_for_rows(mysql, &run, COPIED, "0|NULL|NULL");
}

/// As floats, the two values of `n` and of `d` are equal.
fn a_deletion_finds_only_its_own_key(postgres: &Postgres, mysql: &Mysql) {
    let database = Database::create(postgres, "mysql_keys");
    database.psql(
        r"CREATE TABLE t (id int PRIMARY KEY, n bigint, d numeric(30, 2), s text, b bytea, at timestamptz);
          INSERT INTO t VALUES (1, 9007199254740992, 12345678901234567890.01, 'a', '\xfe', '2026-03-04 10:00:00.000001Z'),
                               (2, 9007199254740993, 12345678901234567890.02, 'a ', '\xff', '2026-03-04 10:00:00.000002Z')",
    );

    let mut text = "key = ['id']\nfields = { id = 'int', n = 'int', d = 'decimal(30, 2)', s = 'text', b = 'bytes', at = 'timestamp' }\n"
        .to_owned();
    let exact = if mysql.is_mariadb() { "utf8mb4_nopad_bin" } else { "utf8mb4_0900_bin" };
    let exact_text = format!("varchar(9) COLLATE {exact}");
    let keys =
        [("n", "varchar(20)"), ("d", "decimal(30, 2)"), ("s", &exact_text), ("b", "binary(1)"), ("at", "datetime(6)")];

    let mut selects = Vec::new();
    for (column, sql_type) in keys {
        mysql.sql(&format!("CREATE TABLE by_{column} (k {sql_type}, one int, id int, PRIMARY KEY (k, one))"));
        text += &format!(
            "[bolt.{column}s]\nsql = 'SELECT \"{column}\" AS k, id * 0 AS one, min(id) AS id FROM t GROUP BY 1, 2'\n{}",
            sink(&format!("{column}s"), &format!("by_{column}"), "'k', 'one'")
        );
        selects.push(format!("SELECT id FROM by_{column} ORDER BY id;"));
    }

    let run = start(&database, mysql, &text);
    wait_for_rows(mysql, &run, &selects.concat(), &["1 2"; 5].join(" "));
    database.psql("DELETE FROM t WHERE id = 2");
    wait_for_rows(mysql, &run, &selects.concat(), &["1"; 5].join(" "));
}

fn a_snapshot_in_parts_is_one_transaction(postgres: &Postgres, mysql: &Mysql) {
    // The rows take 36 MB, and the sink holds 24 MiB.
    let database = Database::create(postgres, "mysql_parts");
    database.psql(
        "CREATE TABLE t (id int PRIMARY KEY, text text);
         INSERT INTO t SELECT id, repeat('x', 45000) FROM generate_series(1, 800) id",
    );
    mysql.sql(
        "CREATE TABLE parts (id int PRIMARY KEY, text mediumtext, CHECK (id <> 790))
         PARTITION BY RANGE (id) (PARTITION a VALUES LESS THAN (800))",
    );

    let text = "key = ['id']\nfields = { id = 'int', text = 'text' }\n[bolt.ids]\nsql = 'SELECT left(record, 12) AS start FROM to_parts.rejected'\n\
                [sink.bad]\ntype = 'file'\ninput = 'ids'\npath = 'bad.jsonl'\n";
    let mut run = start(&database, mysql, &format!("{text}{}parallelism = 1\n", sink("t", "parts", "'id'")));
    wait_for_log(&run, "add the partition");
    assert_eq!(mysql.sql("SELECT count(*) FROM parts"), "0");

    // The next run reads the parts from its restored checkpoint.
    run.kill();
    mysql.sql("ALTER TABLE parts ADD PARTITION (PARTITION b VALUES LESS THAN MAXVALUE)");
    run.start();
    wait_for_rows(mysql, &run, "SELECT count(*), sum(length(text) = 45000) FROM parts", "799|799");

    wait_for("the rejected row", || match fs::read_to_string(run.path("bad.jsonl")).unwrap_or_default() {
        rejected if rejected.contains("790") && rejected.lines().count() == 1 => Ok(()),
        rejected => Err(rejected + &run.log()),
    });
}

/// Creates a pipeline that follows the file `in.jsonl`.
fn following_file(mysql: &Mysql, text: &str, lines: &str) -> Run {
    let source = "name = 't'\n[spout.s]\ntype = 'file'\npath = 'in.jsonl'\nfollow = true\nfields = { id = 'int', at = 'timestamp' }\n\
                  event_time = { field = 'at', max_delay = '0s' }\n";
    let run = Run::new(&format!("{source}{text}"), &[("MYSQL", &mysql.url())]);
    fs::write(run.path("in.jsonl"), lines).unwrap();
    run
}

fn early_windows_are_kept(mysql: &Mysql) {
    const WINDOWS: &str = "SELECT hour(window_start), id FROM hours ORDER BY 1, 2";

    mysql.sql(
        "CREATE TABLE hours (id int, window_start datetime, n int, PRIMARY KEY (id, window_start));
         INSERT INTO hours VALUES (2, '2026-03-04 08:00:00', 1)",
    );
    let query =
        "SELECT id, window_start, count(*) AS n FROM TUMBLE(s, at, INTERVAL '1 hour') WHERE id < 3 GROUP BY 1, 2";
    let text = format!("[bolt.q]\nsql = \"{query}\"\n{}", sink("q", "hours", "'id', 'window_start'"));
    let line = |(id, hour)| format!("{{\"id\":{id},\"at\":\"2026-03-04T{hour}:30:00Z\"}}\n");

    let mut run = following_file(mysql, &text, &[(1, 10), (2, 10), (1, 12)].map(line).concat());
    run.start();
    wait_for_rows(mysql, &run, WINDOWS, "8|2 10|1 10|2");
    run.stop();

    run.edit("id < 3", "id < 2");
    resume(&mut run, "--rebuild --delete-stale");
    wait_for_rows(mysql, &run, WINDOWS, "8|2 10|1");
}

fn tables_with_a_foreign_key_between_them_are_refused(mysql: &Mysql) {
    mysql.sql(
        "CREATE TABLE carts (id int PRIMARY KEY, at datetime);
         CREATE TABLE items (id int PRIMARY KEY, at datetime, CONSTRAINT cart FOREIGN KEY (id) REFERENCES carts (id))",
    );

    let mut run = following_file(mysql, &(sink("s", "carts", "'id'") + &sink("s", "items", "'id'")), "");
    run.start();
    run.assert_fails("DROP FOREIGN KEY");
}
