//! Routine operations on a topology with checkpoints lose no row and repeat none.

use std::time::Duration;

use squall_test_servers::wait_for;
use squall_tests::whole::Whole;

use super::site::Site;

const NUMBERS: &str = r#"
name = "numbers"

[checkpoints]
interval = "200ms"

[spout.ids]
type = "generator"
rate = 200
fields = { id = { type = "sequence" } }

[bolt.checked]
sql = "SELECT EXPRESSION AS id FROM ids"
"#;

/// An insert into a table that is listed in `locked` waits without an error, as it would for a lock.
const SCHEMA: &str = "
CREATE TABLE archive (id bigint); CREATE TABLE extra (id bigint); CREATE TABLE locked (name text);
CREATE FUNCTION wait() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  WHILE EXISTS (SELECT FROM locked WHERE name = TG_TABLE_NAME) LOOP PERFORM pg_sleep(0.05); END LOOP; RETURN NEW;
END $$;
CREATE TRIGGER wait BEFORE INSERT ON archive FOR EACH ROW EXECUTE FUNCTION wait();
CREATE TRIGGER wait BEFORE INSERT ON extra FOR EACH ROW EXECUTE FUNCTION wait();";

fn submit(site: &Site, expression: &str, tables: &[&str], flags: &[&str]) {
    let mut text = NUMBERS.replace("EXPRESSION", expression);
    for table in tables {
        text += &format!("[sink.{table}]\ntype = 'postgres'\ninput = 'checked'\ntable = '{table}'\nurl = POSTGRES\n");
    }
    site.submit("numbers", &text, flags);
}

fn number(site: &Site, query: &str) -> u64 {
    site.postgres.psql(query).parse().unwrap()
}

/// Returns the number of archived rows, and fails if one is missing or repeated.
#[track_caller]
fn rows(site: &Site) -> u64 {
    let counts = site.postgres.psql("SELECT count(*), count(DISTINCT id), coalesce(max(id), 0) FROM archive");
    let counts: Vec<u64> = counts.split('|').map(|count| count.parse().unwrap()).collect();
    assert_eq!(counts, [counts[0]; 3], "rows, distinct rows and the highest ID\n{}", site.cluster.text(&["events"]));
    counts[0]
}

/// Waits for two more commits, so that at least one is from after this call.
#[track_caller]
fn advances(site: &Site, after: &str) {
    for _ in 0..2 {
        let before = rows(site);
        wait_for(&format!("output after {after}"), || if rows(site) > before { Ok(()) } else { Err(site.status()) });
    }
}

#[track_caller]
fn shows(site: &Site, command: &str, text: &str, times: usize) {
    site.await_output(command, text, |output| output.matches(text).count() == times);
}

#[track_caller]
fn commit_waits(site: &Site) {
    site.await_result("SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'PgSleep'", "t");
}

/// The cases share the server, the cluster and the topology, so each also checks the output of the earlier ones.
#[test]
fn operations_lose_no_row() {
    let site = Site::new(Whole::start(1, 2));
    site.postgres.psql(SCHEMA);
    submit(&site, "id", &["archive"], &["--max-slots", "1"]);
    advances(&site, "the start");
    output_resumes_without_the_coordinators_daemon(&site);
    the_restored_version_processes_the_rows_that_a_trial_rejected(&site);
    a_rollback_keeps_the_pending_output_of_a_new_sink(&site);
    a_kill_waits_for_a_locked_table(&site);
}

fn output_resumes_without_the_coordinators_daemon(site: &Site) {
    let worker = site.cluster.slots("numbers").unwrap().pop_first().unwrap().worker;
    site.cluster.kill(&worker);
    shows(site, "events", "worker-cut-off", 1);
    advances(site, "killing the daemon");
    wait_for("the replaced process to stop", || match site.cluster.processes_on(&worker)[..] {
        [] => Ok(()),
        ref left => Err(format!("{left:?} still run")),
    });
}

fn the_restored_version_processes_the_rows_that_a_trial_rejected(site: &Site) {
    submit(site, "id / (id - id)", &["archive"], &["--update"]);
    shows(site, "events", "records were rejected", 1);
    advances(site, "an automatic rollback");
}

fn a_rollback_keeps_the_pending_output_of_a_new_sink(site: &Site) {
    site.postgres.psql("INSERT INTO locked VALUES ('extra')");
    submit(site, "id", &["archive", "extra"], &["--update"]);
    commit_waits(site);
    site.cluster.json(&["rollback", "numbers", "--wait"]).unwrap();
    advances(site, "a rollback");
    let before = rows(site);
    shows(site, "status", "SQ2948", 1);
    assert!(site.cluster.json(&["kill", "numbers"]).unwrap_err().contains("SQ2923"));

    site.postgres.psql("DELETE FROM locked");
    submit(site, "id", &["archive", "extra"], &["--update", "--keep-old", "0s", "--wait"]);
    advances(site, "restoring the sink");
    shows(site, "status", "SQ2948", 0);
    assert!(number(site, &format!("SELECT count(*) FROM extra WHERE id < {before}")) > 0, "the kept rows have arrived");
    assert_eq!(number(site, "SELECT count(*) - count(DISTINCT id) FROM extra"), 0);
}

fn a_kill_waits_for_a_locked_table(site: &Site) {
    site.postgres.psql("INSERT INTO locked VALUES ('archive')");
    commit_waits(site);
    let before = rows(site);
    site.cluster.json(&["kill", "numbers", "--after", "100ms"]).unwrap();
    // No event marks the end of the wait.
    std::thread::sleep(Duration::from_secs(1));
    shows(site, "events", "topology-forgotten", 0);
    site.postgres.psql("DELETE FROM locked");
    shows(site, "events", "topology-forgotten", 1);
    assert!(rows(site) > before);
    assert_eq!(rows(site), number(site, "SELECT max(id) FROM extra"), "both sinks have the last checkpoint");
}
