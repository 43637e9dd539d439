//! Stored secrets reach their pipelines, and no disk or backup in plain text.

use std::path::Path;
use std::process::Command;

use squall_test_servers::{Kafka, Postgres, wait_for};

use super::site::{Site, counter, run};
use crate::processes::python;

const COPY: &str = r#"name = "copy"
checkpoints = {}
spout.rows = { type = "file", path = "in.jsonl", follow = true, fields = { id = "int" } }
sink.db = { type = "postgres", input = "rows", url = { secret = "db" }, table = "ids", key = ["id"] }
"#;

#[track_caller]
fn await_result(postgres: &Postgres, query: &str, expected: &str) {
    wait_for(query, || Some(postgres.psql(query)).filter(|found| found != expected).map_or(Ok(()), Err));
}

#[test]
fn the_manuals_script_runs_the_readmes_pipeline_which_survives_its_node() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let read = |name: &str| std::fs::read_to_string(root.join(name)).unwrap();
    assert!(read("docs/api.md").contains(&read("examples/grpc/apply.py")));
    let readme = read("README.md");
    let pipeline = readme.split_once("```toml\n").unwrap().1.split_once("```").unwrap().0;

    let (python, generated) = python::client();
    let kafka = Kafka::start();
    let postgres = Postgres::start();
    postgres.psql("CREATE TABLE temperatures (device text, window_start timestamptz, temp float8, PRIMARY KEY (device, window_start))");
    kafka.create_topic("readings", 1);
    let send = |time: &str, temp: u32| {
        let reading = format!("{{\"device\":\"a\",\"temp\":{temp},\"at\":\"2026-01-01T00:{time}Z\"}}\n");
        kafka.kcat(&["-P", "-t", "readings"], &reading);
    };

    let mut site = Site::start(3);
    site.write("plant.toml", &pipeline.replace("localhost:9092", &kafka.brokers()));
    let mut script = Command::new(python);
    script
        .arg(root.join("examples/grpc/apply.py"))
        .env("PYTHONPATH", generated.path())
        .env("no_grpc_proxy", site.host(1));
    script.args([site.path("n1/client.toml"), site.path("plant.toml")]).arg("plant-db");
    let printed = run(&mut script, &postgres.url()).expect(0, "plant works");
    assert!((1..=3).all(|number| printed.contains(&format!("n{number}: heartbeat"))), "{printed}");

    let query = "SELECT string_agg(temp::text, ' ' ORDER BY window_start) FROM temperatures WHERE temp < 99";
    send("00:00", 10);
    send("01:10", 20);
    await_result(&postgres, query, "10");

    let slot = site.slot("plant").to_string();
    site.unplug((1..=3).find(|number| slot.contains(&format!("\"n{number}"))).unwrap());
    send("01:20", 40);
    send("02:10", 99);
    await_result(&postgres, query, "10 30");
}

#[test]
fn waiting_fails_until_the_secret_and_the_table_exist_and_a_restore_needs_the_key() {
    let postgres = Postgres::start();
    let mut site = Site::start(1);
    site.write("in.jsonl", "");
    site.write("copy.toml", COPY);
    let acked = COPY.replace("\"copy\"\ncheckpoints = {}", "\"acked\"\ncheckpoints.enabled = false");
    site.write("acked.toml", &acked.replace("\"ids\"", "\"others\""));
    let failed = site.run("apply copy.toml").expect(4, "is not set for this topology");
    assert!(failed.contains("0 created, 0 updated, 0 removed, 0 unchanged, 1 failed or timed out"), "{failed}");

    let url =
        format!("{}{}application_name=canary", postgres.url(), if postgres.url().contains('?') { '&' } else { '?' });
    let set = |site: &Site, flags: &str, value: &str| run(&mut site.command(&format!("secrets set db{flags}")), value);
    set(&site, "", &url).expect(1, "--for");
    set(&site, " --for copy", &format!("{url}\n")).expect(0, "restarting copy");
    site.run("apply copy.toml").expect(4, "does not exist");
    site.run("submit acked.toml --wait").expect(4, "is not set for this topology");

    // An edit repairs a pipeline that has never worked.
    postgres.psql("CREATE TABLE numbers (id bigint PRIMARY KEY)");
    site.edit("copy.toml", "\"ids\"", "\"numbers\"");
    site.run("apply copy.toml").expect(0, "1 updated");
    site.append("in.jsonl", "{\"id\":1}\n");
    await_result(&postgres, "TABLE numbers", "1");

    assert!(!set(&site, "", &url).expect(0, "is set").contains("restarting"));
    set(&site, "", &format!("{url}2")).expect(0, "restarting copy");
    site.append("in.jsonl", "{\"id\":2}\n");
    await_result(&postgres, "SELECT sum(id) FROM numbers", "3");
    site.run("apply copy.toml").expect(0, "1 unchanged");
    site.run("secrets delete db").expect(1, "refers to secret db");

    site.run("masters backup backup").expect(0, "");

    // The exit code of grep is of no use, because checkpoint files vanish while it runs.
    site.write("plain", &url);
    let found = run(Command::new("grep").args(["-rls", "-D", "skip", "name=canary"]).arg(site.path("")), "");
    assert_eq!(found.stdout.lines().map(Path::new).collect::<Vec<_>>(), [site.path("plain")]);

    site.unplug(1);
    std::fs::remove_dir_all(site.path("n1/master")).unwrap();
    site.run("masters restore backup --config n1/node.toml").expect(1, "recovery key");
    site.run("masters restore backup --config n1/node.toml --recovery-key n1/recovery.key").expect(0, "");
    site.start_node(1, "init");
    site.until("secrets", |it| it["secrets"][0]["name"] == "db");

    // Only the restored key can tell that the value is the same.
    assert!(!set(&site, "", &format!("{url}2")).expect(0, "is set").contains("restarting"));
}

#[test]
fn a_secret_that_restarts_nothing_leaves_the_previous_version_on_standby() {
    let site = Site::start(1);
    site.write("in.jsonl", "");
    site.write("a.toml", &(counter("a") + "[deploy]\nkeep_old = '1h'\n"));
    site.run("apply a.toml").expect(0, "1 created");
    site.edit("a.toml", "< 100", "< 50");
    site.run("apply a.toml --from-now-on").expect(0, "1 updated");

    run(&mut site.command("secrets set unused --for a"), "value").expect(0, "is set");
    site.run("describe a").expect(0, "standby");
}
