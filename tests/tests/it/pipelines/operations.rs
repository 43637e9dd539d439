//! Routine operations on a topology with checkpoints lose no row and repeat none.

use std::fs;
use std::time::Duration;

use squall_test_servers::{Postgres, wait_for};
use squall_tests::whole::Whole;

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

struct Site {
    // Declared first, so that the slots stop before their server.
    cluster: Whole,
    postgres: Postgres,
}

impl Site {
    fn submit(&self, expression: &str, tables: &[&str], more: &[&str]) {
        let (file, secret) = (self.cluster.folder().join("numbers.toml"), self.cluster.folder().join("url"));
        let sink = |table: &&str| {
            let url = format!("url = {{ file = {:?} }}", secret.display().to_string());
            format!("[sink.{table}]\ntype = 'postgres'\ninput = 'checked'\ntable = '{table}'\n{url}\n")
        };
        let sinks: String = tables.iter().map(sink).collect();
        fs::write(&file, NUMBERS.replace("EXPRESSION", expression) + &sinks).unwrap();
        fs::write(&secret, self.postgres.url()).unwrap();
        self.cluster.json(&[&["submit", file.to_str().unwrap()], more].concat()).unwrap();
    }

    fn number(&self, query: &str) -> u64 {
        self.postgres.psql(query).parse().unwrap()
    }

    /// Returns the number of archived rows, and fails if one is missing or repeated.
    #[track_caller]
    fn rows(&self) -> u64 {
        let counts = self.postgres.psql("SELECT count(*), count(DISTINCT id), coalesce(max(id), 0) FROM archive");
        let counts: Vec<u64> = counts.split('|').map(|count| count.parse().unwrap()).collect();
        assert_eq!(counts, [counts[0]; 3], "rows, distinct rows and the highest ID\n{}", self.text(&["events"]));
        counts[0]
    }

    /// Waits for two more commits, so that at least one is from after this call.
    #[track_caller]
    fn advances(&self, after: &str) {
        for _ in 0..2 {
            let before = self.rows();
            wait_for(&format!("output after {after}"), || {
                (self.rows() > before).then_some(()).ok_or_else(|| self.text(&["status"]))
            });
        }
    }

    fn text(&self, line: &[&str]) -> String {
        String::from_utf8_lossy(&self.cluster.squall(line).stdout).into_owned()
    }

    #[track_caller]
    fn shows(&self, command: &str, text: &str, times: usize) {
        wait_for(text, || {
            Some(self.text(&[command])).filter(|it| it.matches(text).count() != times).map_or(Ok(()), Err)
        });
    }

    #[track_caller]
    fn commit_waits(&self) {
        let query = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
        wait_for("a waiting commit", || (self.number(query) > 0).then_some(()).ok_or_else(|| self.text(&["status"])));
    }
}

/// The cases share the server, the cluster and the topology, so each also checks the output of the earlier ones.
#[test]
fn operations_lose_no_row() {
    let site = Site { postgres: Postgres::start(), cluster: Whole::start(1, 2) };
    site.postgres.psql(SCHEMA);
    site.submit("id", &["archive"], &["--max-slots", "1"]);
    site.advances("the start");
    output_resumes_without_the_coordinators_daemon(&site);
    the_restored_version_processes_the_rows_that_a_trial_rejected(&site);
    a_rollback_keeps_the_pending_output_of_a_new_sink(&site);
    a_kill_waits_for_a_locked_table(&site);
}

fn output_resumes_without_the_coordinators_daemon(site: &Site) {
    let worker = site.cluster.slots("numbers").unwrap().pop_first().unwrap().worker;
    site.cluster.kill(&worker);
    site.shows("events", "worker-cut-off", 1);
    site.advances("killing the daemon");
    wait_for("the replaced process to stop", || match site.cluster.processes_on(&worker)[..] {
        [] => Ok(()),
        ref left => Err(format!("{left:?} still run")),
    });
}

fn the_restored_version_processes_the_rows_that_a_trial_rejected(site: &Site) {
    site.submit("id / (id - id)", &["archive"], &["--update"]);
    site.shows("events", "records were rejected", 1);
    site.advances("an automatic rollback");
}

fn a_rollback_keeps_the_pending_output_of_a_new_sink(site: &Site) {
    site.postgres.psql("INSERT INTO locked VALUES ('extra')");
    site.submit("id", &["archive", "extra"], &["--update"]);
    site.commit_waits();
    site.cluster.json(&["rollback", "numbers", "--wait"]).unwrap();
    site.advances("a rollback");
    let before = site.rows();
    site.shows("status", "SQ2948", 1);
    assert!(site.cluster.json(&["kill", "numbers"]).unwrap_err().contains("SQ2923"));

    site.postgres.psql("DELETE FROM locked");
    site.submit("id", &["archive", "extra"], &["--update", "--keep-old", "0s", "--wait"]);
    site.advances("restoring the sink");
    site.shows("status", "SQ2948", 0);
    assert!(site.number(&format!("SELECT count(*) FROM extra WHERE id < {before}")) > 0, "the kept rows have arrived");
    assert_eq!(site.number("SELECT count(*) - count(DISTINCT id) FROM extra"), 0);
}

fn a_kill_waits_for_a_locked_table(site: &Site) {
    site.postgres.psql("INSERT INTO locked VALUES ('archive')");
    site.commit_waits();
    let before = site.rows();
    site.cluster.json(&["kill", "numbers", "--after", "100ms"]).unwrap();
    // No event marks the end of the wait.
    std::thread::sleep(Duration::from_secs(1));
    site.shows("events", "topology-forgotten", 0);
    site.postgres.psql("DELETE FROM locked");
    site.shows("events", "topology-forgotten", 1);
    assert!(site.rows() > before);
    assert_eq!(site.rows(), site.number("SELECT max(id) FROM extra"), "both sinks have the last checkpoint");
}
