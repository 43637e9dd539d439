//! Tables and values with which the server would merge two keys.

use serde_json::{Value, json};
use squall_test_servers::Mysql;

use super::{by_id, cure, reasons, wait_for_problem, writer};
use crate::job::Job;

/// Asserts that a job is refused for `cause`, and that it succeeds after the statement in its error.
#[track_caller]
fn refused_until_cured(server: &Mysql, job: &mut Job, cause: &str) {
    let error = job.run().unwrap_err();
    assert!(error.contains(cause), "{error}");

    server.sql(cure(&error));
    job.run().unwrap();
    assert_eq!(reasons(job), [""; 0]);
}

/// Creates a table whose key `id` has a type, and asserts that the server takes two SQL literals for one key.
#[track_caller]
fn create_merging(server: &Mysql, table: &str, sql_type: &str, [first, second]: [&str; 2]) {
    let count = server.sql(&format!(
        "CREATE TABLE {table} (id {sql_type} PRIMARY KEY);
         INSERT INTO {table} VALUES ({first}), ({second}) ON DUPLICATE KEY UPDATE id = id;
         SELECT count(*) FROM {table}; DELETE FROM {table}"
    ));
    assert_eq!(count, "1", "{sql_type}");
}

fn keyed(server: &Mysql, table: &str, field: &str, keys: &[Value]) -> Job {
    let rows: Vec<_> = keys.iter().map(|key| json!({ "id": key })).collect();
    writer(server, table, json!({ "id": field }), by_id(), &rows)
}

pub fn a_second_unique_index_is_refused(server: &Mysql) {
    let fields = json!({ "id": "int", "email": "text" });
    let rows = [json!({ "id": 1, "email": "a@b" }), json!({ "id": 2, "email": "a@b" })];

    for (table, indexes, cause) in [
        ("users", "PRIMARY KEY (id), UNIQUE mail (email)", "unique index `mail` can match a row with another key"),
        ("by_mail", "PRIMARY KEY (email)", "unique index `PRIMARY` can match"),
    ] {
        let merged = server.sql(&format!(
            "CREATE TABLE {table} (id int, email varchar(99), {indexes});
             INSERT INTO {table} VALUES (1, 'a@b'), (2, 'a@b') ON DUPLICATE KEY UPDATE email = VALUES(email);
             SELECT id FROM {table}"
        ));
        assert_eq!(merged, "1");

        refused_until_cured(server, &mut writer(server, table, fields.clone(), by_id(), &rows), cause);
        assert_eq!(server.sql(&format!("SELECT * FROM {table} ORDER BY id")), "1|a@b\n2|a@b");
    }
}

pub fn a_generated_primary_key_is_accepted_if_it_cannot_run_out(server: &Mysql) {
    server.sql("CREATE TABLE serials (n tinyint AUTO_INCREMENT PRIMARY KEY, id int UNIQUE); INSERT INTO serials VALUES (127, 1)");

    // MariaDB fails instead.
    if !server.is_mariadb() {
        let upsert = "INSERT INTO serials (id) VALUES (2) ON DUPLICATE KEY UPDATE id = id; SELECT id FROM serials";
        assert_eq!(server.sql(upsert), "1");
    }

    refused_until_cured(server, &mut keyed(server, "serials", "int", &[json!(1), json!(2)]), "can run out");
    assert_eq!(server.sql("SELECT id FROM serials ORDER BY id"), "1\n2");
}

pub fn text_keys_need_an_exact_collation(server: &Mysql) {
    let keys = ["a", "A", "á", "a "].map(Value::from);
    let stored = |table: &str| server.sql(&format!("SELECT HEX(id) FROM {table} ORDER BY 1"));

    for (table, sql_type, merged) in [
        ("folding", "varchar(9) CHARACTER SET utf8mb4", ["'A'", "'á'"]),
        ("padding", "varchar(9) COLLATE utf8mb4_bin", ["'a'", "'a '"]),
        ("fixed", "binary(9)", ["'a'", "'a\\0'"]),
    ] {
        create_merging(server, table, sql_type, merged);
        refused_until_cured(server, &mut keyed(server, table, "text", &keys), "different text values as equal");
        assert_eq!(stored(table), "41\n61\n6120\nC3A1");
    }

    server.sql("CREATE TABLE prefixed (id varbinary(9), UNIQUE (id(1)))");
    refused_until_cured(server, &mut keyed(server, "prefixed", "text", &keys), "no unique index on (`id`)");
    assert_eq!(stored("prefixed"), "41\n61\n6120\nC3A1");
}

pub fn types_that_merge_keys_are_refused(server: &Mysql) {
    for (table, sql_type, field, keys) in [
        ("parsed", "int", "text", ["1", "01"]),
        ("single", "float", "float", ["16777216", "16777217"]),
        ("doubled", "double", "int", ["9007199254740992", "9007199254740993"]),
        ("cents", "decimal(5, 2)", "decimal(5, 3)", ["1.239", "1.241"]),
    ] {
        create_merging(server, table, sql_type, keys);
        refused_until_cured(server, &mut keyed(server, table, field, &keys.map(Value::from)), "values as equal");
        assert_eq!(server.sql(&format!("SELECT count(*) FROM {table}")), "2", "{table}");
    }
}

pub fn keys_that_would_be_rounded_wait_for_a_finer_column(server: &Mysql) {
    // MySQL rounds the fraction of a second up to the next day, and MariaDB cuts it off.
    let late = "2026-03-04 23:59:59.6";
    let whole = if server.is_mariadb() { "2026-03-04 23:59:59" } else { "2026-03-05 00:00:00" };

    for (table, sql_type, field, [exact, rounded]) in
        [("seconds", "datetime", "timestamp", [whole, late]), ("rounded", "decimal(5, 2)", "float", ["1.24", "1.239"])]
    {
        create_merging(server, table, sql_type, [&format!("'{exact}'"), &format!("'{rounded}'")]);
        keyed(server, table, field, &[exact.into()]).run().unwrap();

        let mut job = keyed(server, table, field, &[rounded.into()]);
        job.start();
        server.sql(cure(&wait_for_problem(&job, "would change the key")));
        job.wait().unwrap();

        let found = server.sql(&format!("SELECT id = '{rounded}' FROM {table} ORDER BY 1"));
        assert_eq!((found.as_str(), job.rejected()), ("0\n1", vec![]), "{table}");
    }
}

pub fn keys_are_never_cut_short(server: &Mysql) {
    let collation = if server.is_mariadb() { "utf8mb4_nopad_bin" } else { "utf8mb4_0900_bin" };
    create_merging(server, "trimmed", &format!("varchar(2) COLLATE {collation}"), ["'éé'", "'éé '"]);

    let mut job = keyed(server, "trimmed", "text", &["éé ".into(), "ab".into(), "öö".into()]);
    job.run().unwrap();
    assert_eq!(server.sql("SELECT id FROM trimmed ORDER BY id"), "ab\nöö");
    assert!(matches!(&reasons(&job)[..], [only] if only.contains("too short for the key")), "{:?}", reasons(&job));
}

/// The server would otherwise move the key to the current time.
pub fn an_update_leaves_the_key_unchanged(server: &Mysql) {
    server.sql("CREATE TABLE stamped (id datetime ON UPDATE CURRENT_TIMESTAMP PRIMARY KEY, n int)");

    for n in [1, 2] {
        let rows = [json!({ "id": "2026-03-04T00:00:00Z", "n": n })];
        writer(server, "stamped", json!({ "id": "timestamp", "n": "int" }), by_id(), &rows).run().unwrap();
    }
    assert_eq!(server.sql("SELECT * FROM stamped"), "2026-03-04 00:00:00|2");
}
