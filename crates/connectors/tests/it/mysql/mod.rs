//! The MySQL sink and lookup tables, against a real server.

mod changes;
mod keys;
mod sink;
mod table;
mod tls;

use serde_json::{Value, json};
use squall_test_servers::Mysql;

use crate::failing;
use crate::job::{Job, run_cases, with};

/// Returns a job that writes `rows` to `table`.
fn writer(server: &Mysql, table: &str, fields: Value, more: Value, rows: &[Value]) -> Job {
    let job = Job::writing(fields, with(json!({ "type": "mysql", "url": server.url(), "table": table }), more));
    job.feed(&rows.iter().map(|row| format!("{row}\n")).collect::<String>());
    job
}

fn by_id() -> Value {
    json!({ "key": ["id"] })
}

fn reasons(job: &Job) -> Vec<String> {
    job.rejected().iter().map(|row| row["reason"].as_str().unwrap().to_owned()).collect()
}

/// Waits until the sink reports a problem with this cause, and returns the report.
#[track_caller]
fn wait_for_problem(job: &Job, cause: &str) -> String {
    let report = || job.log().lines().rfind(|line| line.contains(cause)).map(str::to_owned);
    job.wait_until(cause, |job| job.problem("sink").is_some() && report().is_some());
    report().unwrap()
}

/// Returns the statement that a message suggests.
#[track_caller]
fn cure(message: &str) -> &str {
    let start = message.find("ALTER TABLE `").or(message.find("CREATE TABLE ")).unwrap_or_else(|| panic!("{message}"));
    message[start..].split_once(';').unwrap().0
}

fn failing_sinks(server: &Mysql) {
    server.sql("CREATE DATABASE failing");
    let sink = json!({ "type": "mysql", "url": format!("mysql://root@{}/failing", server.address()) });
    let sql = |sql: &str| server.sql(&format!("USE failing; {sql}"));
    let database = failing::Database { sink, sql: &sql, widen: "MODIFY n bigint" };
    run_cases!(&database;
        failing::a_sink_that_fails_continues_with_its_row,
        failing::a_refusal_in_the_marker_is_tried_again,
    );
}

fn run_all(server: &Mysql) {
    run_cases!(server;
        failing_sinks,
        sink::a_frozen_writer_does_not_keep_its_locks,
        sink::every_type_arrives_unchanged,
        sink::names_and_values_are_never_read_as_sql,
        sink::the_last_row_of_a_key_wins,
        sink::setup_errors_come_with_the_statement_that_fixes_them,
        sink::tables_that_cannot_work_are_refused_at_the_start,
        sink::a_table_without_transactions_is_refused,
        sink::the_markers_are_created_before_the_first_transaction,
        sink::values_that_the_server_cannot_store_are_rejected,
        sink::only_the_refused_rows_are_rejected,
        sink::deadlocks_and_lost_connections_are_retried_without_repeats,
        sink::a_batch_may_exceed_the_limits_of_a_statement,
    );
    run_cases!(server;
        keys::a_second_unique_index_is_refused,
        keys::a_generated_primary_key_is_accepted_if_it_cannot_run_out,
        keys::text_keys_need_an_exact_collation,
        keys::types_that_merge_keys_are_refused,
        keys::keys_that_would_be_rounded_wait_for_a_finer_column,
        keys::keys_are_never_cut_short,
        keys::an_update_leaves_the_key_unchanged,
        changes::a_new_unique_index_holds_the_next_batch,
        changes::rows_are_held_while_the_table_is_at_fault,
        changes::staged_values_of_a_dropped_column_wait_for_a_place,
        changes::a_closed_idle_connection_is_replaced_silently,
        table::loads_every_type,
        table::errors_name_their_cause,
        tls::ssl_mode_decides_what_is_verified,
    );

    #[cfg(feature = "default")]
    crate::problems::mysql_refuses_a_password_or_a_table(server);
    sink::a_row_that_exceeds_a_packet_is_rejected(server);
}

#[test]
fn sink_and_tables() {
    run_all(&Mysql::start());
}

mod soak {
    use super::*;

    #[test]
    #[ignore = "soak"]
    fn sink_and_tables_on_mariadb() {
        run_all(&Mysql::start_mariadb());
    }
}
