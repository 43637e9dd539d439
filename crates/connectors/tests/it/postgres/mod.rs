//! The PostgreSQL sink and lookup tables, against a real server.

mod certificates;
mod changes;
mod routing;
mod sink;
mod table;
mod tls;

use serde_json::{Value, json};
use squall_test_servers::Postgres;

use crate::failing;
use crate::job::{Job, run_cases, with};

/// Returns a job that writes `rows` to `table`.
fn writer(server: &Postgres, table: &str, fields: Value, more: Value, rows: &[Value]) -> Job {
    let job = Job::writing(fields, with(json!({ "type": "postgres", "url": server.url(), "table": table }), more));
    job.feed(&rows.iter().map(|row| format!("{row}\n")).collect::<String>());
    job
}

fn failing_sinks(server: &Postgres) {
    let sink = json!({ "type": "postgres", "url": server.url() });
    let database = failing::Database { sink, sql: &|sql| server.psql(sql), widen: "ALTER n TYPE bigint" };
    run_cases!(&database;
        failing::a_sink_that_fails_continues_with_its_row,
        failing::a_refusal_in_the_marker_is_tried_again,
    );
}

#[test]
fn sink_and_tables() {
    let server = Postgres::start();
    run_cases!(&server;
        sink::every_type_arrives_unchanged,
        sink::records_and_maps_are_written_as_jsonb,
        sink::a_timestamp_is_stored_exactly_or_rejected,
        sink::names_and_values_are_never_read_as_sql,
        sink::the_last_row_of_a_key_wins,
        sink::setup_errors_come_with_the_statement_that_fixes_them,
        sink::columns_that_cannot_work_are_refused_at_the_start,
        sink::column_grants_are_enough,
        sink::nul_is_rejected_unless_replaced,
        sink::only_the_refused_rows_are_rejected,
        sink::deadlocks_and_lost_connections_are_retried_without_repeats,
        sink::a_batch_may_have_more_values_than_a_statement_has_parameters,
        sink::numeric_is_exact_and_other_columns_keep_their_defaults,
        table::loads_every_type,
        table::decimals_dates_and_lists_are_written_and_loaded,
        table::errors_name_their_cause,
        table::a_load_that_is_cut_off_releases_its_locks,
    );
    tls::urls_mean_the_same_as_in_psql(&server);
    tls::sslmode_decides_what_is_verified(&server);
}

#[test]
fn changing_tables_and_routing() {
    let server = Postgres::start();
    run_cases!(&server;
        changes::a_changed_column_type_applies_to_the_next_batch,
        changes::rows_are_held_while_the_table_is_at_fault,
        changes::rows_wait_for_a_policy_or_a_grant,
        changes::a_wild_date_is_rejected_but_a_new_day_waits_for_its_partition,
        changes::staged_values_follow_a_renamed_column,
        changes::staged_values_of_a_dropped_column_wait_for_a_place,
        failing_sinks,
        sink::a_frozen_writer_does_not_keep_its_locks,
        sink::nested_arrays_and_the_last_day_arrive_unchanged,
        routing::sinks_and_tables_work_through_a_transaction_pooler,
        routing::target_session_attrs_selects_a_server_by_role,
    );
    certificates::certificates_are_judged_as_psql_does(&server);
}
