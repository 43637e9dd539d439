//! Edits and rebuilds of pipelines between real servers.

mod backlogs;
mod brokers;
mod ledger;
mod logs;
mod mysql;
mod random;
mod resets;
mod shadows;
mod tables;

use squall_test_servers::{Broker, Kafka, Mysql, Postgres, S3, wait_for};
use squall_tests::whole::Whole;

use super::cdc::{Database, Run};

/// Waits until a query returns these rows, which are separated by spaces.
#[track_caller]
fn wait_for_rows(database: &Database<'_>, run: &Run, query: &str, expected: &str) {
    wait_for(expected, || match database.psql(query).replace('\n', " ") {
        found if found == expected => Ok(()),
        found => Err(format!("{found}\n{}", run.log())),
    });
}

#[track_caller]
fn wait_for_log(run: &Run, text: &str) {
    wait_for(text, || Some(run.log()).filter(|log| !log.contains(text)).map_or(Ok(()), Err));
}

/// Applies a pipeline, and returns the command's output.
fn apply(cluster: &Whole, name: &str, text: &str, flags: &[&str]) -> Result<String, String> {
    let file = cluster.folder().join(format!("{name}.toml"));
    std::fs::write(&file, format!("name = '{name}'\ndeploy.keep_old = '1ms'\n{text}")).unwrap();

    let output = cluster.squall(&[&["apply", file.to_str().unwrap(), "-o", "table"], flags].concat());
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

/// Waits until a query over results returns `expected` in its column `v`.
#[track_caller]
fn wait_for_value(cluster: &Whole, query: &str, expected: i64) {
    wait_for(query, || match cluster.json(&["sql", "--cluster", query]) {
        Ok(row) if row["v"] == expected => Ok(()),
        other => Err(format!("{other:?} instead of {expected}\n{}", cluster.text(&["status"]))),
    });
}

/// Adds sales to a file.
fn sell(path: &std::path::Path, sales: &[(&str, i64)]) {
    let mut file = std::fs::File::options().create(true).append(true).open(path).unwrap();
    for (shop, cents) in sales {
        let line = format!("{}\n", serde_json::json!({ "shop": shop, "cents": cents }));
        std::io::Write::write_all(&mut file, line.as_bytes()).unwrap();
    }
}

/// Starts a run with its state directory and further flags.
fn resume(run: &mut Run, flags: &str) {
    run.start_with(&Vec::from_iter(["--state", "state"].into_iter().chain(flags.split_whitespace())));
}

#[test]
fn tables_are_rebuilt_and_reconciled() {
    let postgres = Postgres::start();
    let redis = Broker::redis();
    tables::new_and_changed_readers_get_all_rows(&postgres);
    tables::a_new_pipeline_finds_the_rows_that_were_deleted_meanwhile(&postgres, &redis);
    tables::keys_are_compared_as_the_target_stores_them(&postgres);
    tables::rejected_rows_prevent_a_deletion(&postgres);
    tables::a_replaced_target_is_reported_until_a_rebuild(&postgres);
    tables::stale_rows_of_tied_tables_are_deleted(&postgres);
    resets::a_redis_stream_is_read_again(&postgres, &redis);
    resets::a_jetstream_stream_is_read_again(&postgres);
    resets::an_mqtt_session_gives_only_its_queued_messages(&postgres);
    resets::a_replication_slot_takes_a_new_snapshot(&postgres);
}

#[test]
fn edits_cover_the_history_and_a_dead_target_holds_up_nothing() {
    let postgres = Postgres::start();
    let cluster = Whole::start(1, 2);

    shadows::a_total_is_rebuilt_beside_the_running_version(&cluster, &postgres);
    backlogs::other_outputs_go_on(&cluster, &postgres);
    backlogs::a_full_backlog_holds_the_sources_and_loses_nothing(&cluster, &postgres);
    ledger::run(&cluster, &postgres, 1, 2);
}

#[test]
fn topics_are_replayed_and_random_edits_leave_every_target_right() {
    let kafka = Kafka::start();
    let postgres = Postgres::start();
    logs::exactly_one_version_emits_each_window(&kafka, &postgres);
    logs::a_shortened_history_needs_since(&kafka, &postgres);
    logs::a_reopened_window_delays_a_rebuild(&kafka, &postgres);
    logs::totals_before_since_are_reported(&kafka, &postgres);
    logs::a_source_starts_at_a_time(&kafka);
    logs::a_rejected_message_is_sent_again(&kafka);
    resets::a_topic_with_a_group_is_read_again(&kafka, &postgres);

    let cluster = Whole::start(1, 3);
    random::run(&cluster, &kafka, &postgres, 1..2, 4);
    brokers::run(&cluster, &kafka);
}

#[test]
fn objects_are_replayed_unless_they_have_changed() {
    let s3 = S3::start();
    s3.put("in/1.jsonl", "{\"n\":1}\n{\"n\":2}\n");
    let text = format!(
        "name = 't'\n[spout.s]\ntype = 's3'\nurl = 's3://{}/in/*.jsonl'\nendpoint = '{}'\nfollow = true\nfields = {{ n = 'int' }}\n\
         access_key_id = {{ env = 'AWS_ACCESS_KEY_ID' }}\nsecret_access_key = {{ env = 'AWS_SECRET_ACCESS_KEY' }}\n\
         [bolt.q]\nsql = 'SELECT sum(n) AS total FROM s'\n[sink.out]\ntype = 'file'\ninput = 'q'\npath = 'out.jsonl'",
        S3::BUCKET,
        s3.endpoint()
    );
    let mut run =
        Run::new(&text, &[("AWS_ACCESS_KEY_ID", S3::ACCESS_KEY_ID), ("AWS_SECRET_ACCESS_KEY", S3::SECRET_ACCESS_KEY)]);
    let wait_for_total = |run: &Run, total: u32| {
        wait_for("the total", || {
            let output = std::fs::read_to_string(run.path("out.jsonl")).unwrap_or_default();
            output.ends_with(&format!(":{total}}}\n")).then_some(()).ok_or_else(|| output + &run.log())
        });
    };

    run.start();
    wait_for_total(&run, 3);
    run.stop();

    s3.put("in/2.jsonl", "{\"n\":4}\n");
    run.edit("sum(n)", "sum(n * 10)");
    resume(&mut run, "--rebuild");
    wait_for_total(&run, 70);
    run.stop();

    s3.put("in/1.jsonl", "{\"n\":1}\n{\"n\":5}\n");
    resume(&mut run, "--rebuild");
    run.assert_fails("1.jsonl");
    assert!(run.log().contains("from only the present files, use --reset on the source"), "{}", run.log());

    resume(&mut run, "--reset s");
    wait_for_total(&run, 100);
}

mod soak {
    use super::*;

    #[test]
    #[ignore = "soak"]
    fn mariadb_tables_follow_and_are_reconciled() {
        mysql::run_all(&Postgres::start(), &Mysql::start_mariadb());
    }

    #[test]
    #[ignore = "soak"]
    fn a_ledger_in_three_pipelines_takes_ten_edits_with_kills() {
        ledger::run(&Whole::start(3, 3), &Postgres::start(), u64::from(std::process::id()), 10);
    }

    #[test]
    #[ignore = "soak"]
    fn three_hundred_random_edits_leave_every_target_right() {
        let seed = u64::from(std::process::id());
        random::run(&Whole::start(1, 3), &Kafka::start(), &Postgres::start(), seed..seed + 3, 100);
    }

    #[test]
    #[ignore = "soak"]
    fn mysql_tables_follow_and_are_reconciled() {
        mysql::run_all(&Postgres::start(), &Mysql::start());
    }
}
