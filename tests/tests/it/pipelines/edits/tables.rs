//! Rebuilds and stale keys after `postgres-cdc`.

use squall_test_servers::{Broker, Postgres, wait_for};

use super::{Database, Run, resume, wait_for_log, wait_for_rows};

const TABLES: &str = "
    CREATE TABLE sales (id int PRIMARY KEY, shop text, cents int, note text DEFAULT 'n');
    CREATE TABLE copy (id int PRIMARY KEY, shop text, cents int, note text);
    CREATE TABLE totals (shop text PRIMARY KEY, total bigint);
    INSERT INTO sales SELECT n, 's' || n % 4, 100 FROM generate_series(1, 40) n";

const SALES: &str = r#"name = "t"
[spout.sales]
type = "postgres-cdc"
url = { env = "DB" }
table = "sales"
key = ["id"]
fields = { id = "int", shop = "text", cents = "int" }
[bolt.chosen]
sql = "SELECT * FROM sales WHERE id <= 30"
"#;

fn sink(input: &str, table: &str, key: &str) -> String {
    format!(
        "[sink.to_{table}]\ntype = 'postgres'\nurl = {{ env = 'DB' }}\ninput = '{input}'\ntable = '{table}'\nkey = ['{key}']\n"
    )
}

const COPIED: &str = "SELECT count(*), min(id), max(id) FROM copy";

fn start<'a>(server: &'a Postgres, name: &str, more: &str) -> (Database<'a>, Run) {
    let database = Database::create(server, name);
    database.psql(TABLES);

    let mut run = Run::new(&format!("{SALES}{}{more}", sink("chosen", "copy", "id")), &[("DB", &database.url)]);
    run.start();
    wait_for_rows(&database, &run, COPIED, "30|1|30");
    (database, run)
}

pub fn new_and_changed_readers_get_all_rows(server: &Postgres) {
    let (database, mut run) = start(server, "readers", "");
    assert!(!run.stop().contains("not in the result"));

    let totals = "[bolt.totals]\nsql = 'SELECT shop, sum(cents) AS total FROM sales GROUP BY shop'\n";
    run.edit("[checkpoints]", &format!("{totals}{}[checkpoints]", sink("totals", "totals", "shop")));
    resume(&mut run, "--from-now-on");
    run.assert_fails("--rebuild");

    database.psql("INSERT INTO sales VALUES (41, 's0', 5), (42, 's0', 5); DELETE FROM sales WHERE id = 40");
    run.start();
    wait_for_rows(&database, &run, "SELECT total FROM totals ORDER BY shop", "910 1000 1000 1000");

    // The sink deletes its own keys, and counts those of another writer.
    database.psql("INSERT INTO copy (id) VALUES (101), (102)");
    run.edit("id <= 30", "id > 20");
    resume(&mut run, "--rebuild");
    wait_for_log(&run, "has 2 keys that are not in the result");
    wait_for_rows(&database, &run, COPIED, "23|21|102");

    run.stop();
    run.start();
    wait_for_log(&run, "has 2 keys that are not in the result");

    // The stored rows lack the new field. The sink rejects the new row of key 25, which therefore keeps its old one.
    database.psql("ALTER TABLE copy ADD CHECK (id <> 25 OR note IS NULL)");
    run.edit("cents = \"int\"", "cents = 'int', note = 'text'");
    resume(&mut run, "--rebuild --delete-stale");
    wait_for_rows(&database, &run, "SELECT count(*), min(id), count(note) FROM copy", "21|21|20");
    wait_for_log(&run, "has refused 1 of the rebuild's rows");

    database.psql("DELETE FROM sales WHERE id = 21");
    wait_for_rows(&database, &run, "SELECT total FROM totals ORDER BY shop", "910 900 1000 1000");
}

pub fn a_new_pipeline_finds_the_rows_that_were_deleted_meanwhile(server: &Postgres, redis: &Broker) {
    let common = format!("type = 'redis'\nserver = '{}'\ninput = 'chosen'\n", redis.address());
    let sinks = format!(
        "[sink.hashes]\n{common}hash = 's*'\nkey = ['id']\n[sink.set]\n{common}sorted_set = 'z'\nmember = 'id'\nscore = 'cents'\n"
    );
    let sizes = || redis.client("redis-cli", &[], "DBSIZE\nZCARD z").split_whitespace().collect::<Vec<_>>().join(" ");

    // This key would match the sink's name as a pattern.
    redis.client("redis-cli", &[], "HSET sale:1 a b");
    let (database, mut run) = start(server, "again", &sinks);
    run.stop();

    database.psql("DELETE FROM sales WHERE id <= 2");
    run.start_with(&["--state", "second"]);
    wait_for("three reports", || {
        Some(run.log()).filter(|log| log.matches("has 2 keys").count() < 3).map_or(Ok(()), Err)
    });
    run.stop();
    assert_eq!((database.psql(COPIED).as_str(), sizes().as_str()), ("30|1|30", "32 30"));

    run.start_with(&["--state", "third", "--delete-stale"]);
    wait_for_rows(&database, &run, COPIED, "28|3|30");
    assert!(!run.stop().contains("SQ9041"), "{}", run.log());
    assert_eq!(sizes(), "30 28");

    // An empty result is complete too.
    database.psql("DELETE FROM sales");
    run.start_with(&["--state", "fourth", "--delete-stale"]);
    wait_for_rows(&database, &run, COPIED, "0||");
}

pub fn rejected_rows_prevent_a_deletion(server: &Postgres) {
    let (database, mut run) = start(server, "rejected", "");
    run.edit("id <= 30", "id <= 30 AND 1 / (id % 2) = 1");
    run.start();
    run.assert_fails("`chosen` rejects rows of the history after the edit, and `to_copy` would delete 15 keys");
    assert_eq!(database.psql(COPIED), "30|1|30");

    // The sink does not know these keys.
    run.start_with(&["--state", "second", "--delete-stale"]);
    wait_for_log(&run, "15 keys that are not in the result, perhaps because `chosen` has rejected rows");
    assert_eq!(database.psql(COPIED), "30|1|30");
    run.stop();

    run.edit("[bolt.chosen]", "[bolt.chosen]\non_error = 'skip'");
    run.start_with(&["--state", "third", "--delete-stale"]);
    wait_for_rows(&database, &run, COPIED, "15|1|29");
}

pub fn a_replaced_target_is_reported_until_a_rebuild(server: &Postgres) {
    let (database, mut run) = start(server, "replaced", "");
    run.stop();

    database.psql("ALTER TABLE copy RENAME TO old; CREATE TABLE copy (LIKE old INCLUDING ALL)");
    run.start();
    wait_for_log(&run, "may lack earlier rows");

    resume(&mut run, "--rebuild");
    wait_for_rows(&database, &run, COPIED, "30|1|30");
    assert!(!run.stop().contains("SQ9041"));
}

pub fn stale_rows_of_tied_tables_are_deleted(server: &Postgres) {
    let totals = "[bolt.totals]\nsql = 'SELECT shop, sum(cents) AS total FROM chosen GROUP BY shop'\n";
    let (database, mut run) = start(server, "tied", &format!("{totals}{}", sink("totals", "totals", "shop")));
    run.stop();

    database.psql("ALTER TABLE copy ADD FOREIGN KEY (shop) REFERENCES totals");
    run.edit("id <= 30", "id IN (1, 2, 33)");
    resume(&mut run, "--rebuild --delete-stale");
    wait_for_rows(&database, &run, "SELECT * FROM totals ORDER BY shop", "s1|200 s2|100");
    wait_for_rows(&database, &run, COPIED, "3|1|33");
}

pub fn keys_are_compared_as_the_target_stores_them(server: &Postgres) {
    let (database, mut run) = start(server, "keys", "");
    database.psql(
        "CREATE TABLE pairs (a numeric(2,1), b text, n int, UNIQUE NULLS NOT DISTINCT (a, b));
         INSERT INTO pairs VALUES (1, NULL, 0), (7, NULL, 0), (7, 'x', 0)",
    );

    // The column cannot hold 30.
    let pairs = "[bolt.pairs]\nsql = \"SELECT id AS a, nullif(shop, 's1') AS b, count(*) AS n FROM sales WHERE id IN (1, 2, 30) GROUP BY 1, 2\"\n";
    run.edit(
        "[checkpoints]",
        &format!("{pairs}{}on_error = 'reject'\n[checkpoints]", sink("pairs", "pairs", "a', 'b")),
    );
    resume(&mut run, "--rebuild --delete-stale");
    wait_for_rows(&database, &run, "SELECT * FROM pairs ORDER BY a", "1.0||1 2.0|s2|1");
}
