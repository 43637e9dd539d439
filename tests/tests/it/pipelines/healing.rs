//! Output resumes while a fault of one machine lasts.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;

use squall_test_servers::{Postgres, wait_for};
use squall_tests::whole::{Signal, Whole};

use super::bridge::Forwarder;
use super::cdc::pgbench;
use super::isolation::await_replaced;
use super::site::Site;

const FILE: &str = r#"
name = "sales"
parallelism = 3
state = { memory = "4MiB" }
spout.rows = { type = "file", path = "INPUT", follow = true, shared = true, fields = { id = "int", note = "text" } }
bolt.counts = { sql = "SELECT id, note, count(*) AS n FROM rows GROUP BY id, note" }
sink.totals = { type = "postgres", input = "counts", url = "URL", table = "totals", key = ["id", "note"] }
"#;

/// The rows that are written at a time. Their state exceeds the memory, so each worker needs its disk.
const WAVE: u32 = 30_000;

/// Starts the pipeline on three workers, each of which has a host and a disk of its own, and sends the first wave.
///
/// The forwarders are the server's end of the bridge, and then that of each worker.
async fn start() -> (Site, [Forwarder; 4]) {
    let hosts: [&[&str]; 4] = [&["worker"], &["worker"], &["worker"], &["master"]];
    let site = Site::new(Whole::on_hosts(&hosts, &[("worker-3", 400)]));
    site.postgres.psql("CREATE TABLE totals (id bigint, note text, n bigint, PRIMARY KEY (id, note))");

    let forward = |host| Forwarder::start(&site.cluster, host, &site.postgres.address());
    let forwarders = [None, Some(1), Some(2), Some(3)].map(forward);
    wait_for("three workers", || {
        let workers = site.cluster.json(&["workers"])?;
        if workers["workers"][2]["state"] == "alive" { Ok(()) } else { Err(workers.to_string()) }
    });

    let input = site.cluster.folder().join("in.jsonl");
    fs::write(&input, "").unwrap();
    // These workers read no secret files.
    let text = FILE.replace("INPUT", input.to_str().unwrap()).replace("URL", &site.postgres.url());
    site.submit("sales", &text, &[]);
    site.await_three_workers("sales").await;
    send_wave(&site, 0);
    (site, forwarders)
}

/// Writes new rows, and waits until the table has each row so far exactly once.
fn send_wave(site: &Site, wave: u32) {
    let end = (wave + 1) * WAVE;
    let lines: String = (wave * WAVE..end).map(|id| format!("{{\"id\":{id},\"note\":\"{id:0200}\"}}\n")).collect();
    let mut input = File::options().append(true).open(site.cluster.folder().join("in.jsonl")).unwrap();
    input.write_all(lines.as_bytes()).unwrap();

    site.await_result("SELECT count(*), max(n) FROM totals", &format!("{end}|1"));
}

#[track_caller]
fn assert_avoids(site: &Site, worker: &str, cause: &str) {
    assert!(site.cluster.slots("sales").unwrap().iter().all(|slot| slot.worker != worker));

    let status = site.cluster.json(&["status"]).unwrap();
    let is_reported = |issue: String| [worker, "made no progress", cause].iter().all(|part| issue.contains(part));
    assert!(status["concerns"].as_array().unwrap().iter().map(ToString::to_string).any(is_reported), "{status}");
}

fn fill(folder: &Path) {
    let mut file = File::create(folder.join("filler")).unwrap();
    while file.write_all(&[0; 4_096]).is_ok() {}
}

#[tokio::test]
#[ignore = "needs root"]
async fn work_leaves_a_worker_that_reaches_no_other() {
    let (site, _forwarders) = start().await;
    site.cluster.hosts().part(&[1], &[2, 3]);
    send_wave(&site, 1);
    assert_avoids(&site, "worker-1", "cannot reach");
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_worker_is_quarantined_only_while_it_fails_a_test_that_others_pass() {
    let hosts: [&[&str]; 5] = [&["worker"], &["worker"], &["worker"], &["master"], &[]];
    let site = Site::new(Whole::on_hosts(&hosts, &[]));
    site.postgres.psql("CREATE TABLE totals (id bigint, note text, n bigint, PRIMARY KEY (id, note))");

    // The database appears at the address of the fifth host.
    let server = site.postgres.address();
    let address = server.replace("127.0.0.1", &squall_tests::hosts::address(5));
    let _inner = Forwarder::start(&site.cluster, None, &server);
    let outer = Forwarder::listening_at(&site.cluster, 5, &address, &server);

    let input = site.cluster.folder().join("in.jsonl");
    fs::write(&input, "").unwrap();
    let url = site.postgres.url().replace(&server, &address);
    let text = FILE.replace("INPUT", input.to_str().unwrap()).replace("URL", &url);
    site.submit("sales", &text.replace("parallelism = 3", "parallelism = 1\nslots = 1"), &["--wait"]);

    let home = || site.cluster.slots("sales").unwrap().pop_first().unwrap().worker;
    let mut rows = 0;
    let mut send_row = || {
        rows += 1;
        writeln!(File::options().append(true).open(&input).unwrap(), r#"{{"id":{rows},"note":""}}"#).unwrap();
        site.await_result("SELECT count(*), max(n) FROM totals", &format!("{rows}|1"));
    };
    send_row();

    // A new forwarder ends the old connection, so that the sink has to open another.
    let first = home();
    drop(outer);
    wait_for("the end of the session", || {
        let sessions =
            site.postgres.psql("SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend'");
        if sessions == "1" { Ok(()) } else { Err(sessions) }
    });
    site.cluster.hosts().part(&[site.cluster.host_of(&first)], &[5]);
    let _outer = Forwarder::listening_at(&site.cluster, 5, &address, &server);
    send_row();
    site.await_output("status", "the quarantine", |it| it.contains(&format!("cannot connect to {address}")));

    site.cluster.hosts().reunite(&[site.cluster.host_of(&first)], &[5]);
    site.await_output("status", "the end of the quarantine", |it| !it.contains("quarantined"));

    let second = home();
    let folder = &site.cluster.member(&second).data_dir;
    let machine = site.cluster.hosts().machine(site.cluster.host_of(&second));
    assert!(machine.inside().args(["mount", "--bind", "-o", "ro"]).args([folder, folder]).status().unwrap().success());
    wait_for("the move", || if home() == second { Err(site.status()) } else { Ok(()) });
    send_row();

    let status = site.status();
    assert!(status.contains("its disk fails") && status.contains("Read-only file system"), "{status}");
}

#[tokio::test]
async fn a_successor_takes_the_replication_slot_from_a_process_that_is_cut_off() {
    let postgres = Postgres::start();
    let cluster = Whole::start(1, 2);
    let urls = pgbench::create(&postgres, &postgres);
    let load = pgbench::Load::start(&postgres, 20);
    pgbench::submit(&cluster, &urls, |file| format!("slots = 1\n{file}"));
    pgbench::await_progress(&postgres, &postgres, || pgbench::status(&cluster));

    // The slot's process keeps running, and keeps its session alive.
    let slot = cluster.running(pgbench::NAME).await.pop_first().unwrap();
    cluster.pause(&slot.worker);
    pgbench::await_progress(&postgres, &postgres, || pgbench::status(&cluster));

    // The old process learns of its successor, and leaves the slot alone while that one reconnects.
    await_replaced(&cluster, &slot.worker, 1);
    postgres.psql("SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots");
    pgbench::await_progress(&postgres, &postgres, || pgbench::status(&cluster));

    drop(load);
    pgbench::verify(&postgres, &postgres, || pgbench::status(&cluster));
    cluster.resume(&slot.worker);
}

#[test]
#[ignore = "needs root"]
fn a_master_with_a_nearly_full_disk_is_amber_until_it_has_room() {
    let hosts: [&[&str]; 3] = [&["master", "worker"], &["master"], &["master"]];
    let cluster = Whole::on_hosts(&hosts, &[("master-3", 400)]);
    let file = cluster.folder().join("ticks.toml");
    let text = "name = 'ticks'\ncheckpoints = {}\nspout.rows = { type = 'generator', rate = 10, fields.id.type = 'sequence' }\n\
                sink.out = { type = 'stdout', input = 'rows' }";
    fs::write(&file, text).unwrap();
    wait_for("a submission", || cluster.json(&["submit", file.to_str().unwrap()]));

    let await_status = |has_issue| {
        wait_for("the status", || {
            let status = pgbench::status(&cluster);
            let is_settled = !status.contains("SQ6520") && status.contains("SQ6531") == has_issue;
            if is_settled { Ok(()) } else { Err(status) }
        });
    };
    await_status(false);

    // Leave room for the Raft log, but less than a twentieth of the disk.
    let disk = cluster.disk_of("master-3");
    let free = rustix::fs::statvfs(&disk).map(|it| it.f_bavail * it.f_frsize).unwrap();
    fs::write(disk.join("filler"), vec![1; usize::try_from(free - (16 << 20)).unwrap()]).unwrap();
    await_status(true);
    wait_for("missing files", || {
        let masters = cluster.json(&["masters"])?;
        if masters["masters"][2]["missing_checkpoint_files"].as_u64() > Some(0) {
            Ok(())
        } else {
            Err(masters.to_string())
        }
    });

    fs::remove_file(disk.join("filler")).unwrap();
    await_status(false);
}

mod soak {
    use super::*;

    /// The test of quarantines also cuts a worker off from the database.
    #[tokio::test]
    #[ignore = "soak"]
    async fn work_leaves_a_worker_that_cannot_reach_the_database() {
        let (site, forwarders) = start().await;
        forwarders[2].signal(Signal::STOP);
        send_wave(&site, 1);

        // The server is silent, and at a loopback address, so nothing proves that the worker was at fault.
        assert!(site.cluster.slots("sales").unwrap().iter().all(|slot| slot.worker != "worker-2"));
        assert!(!site.cluster.text(&["events"]).contains("quarantined"));
    }

    /// The test of quarantines also moves work off a disk that fails.
    #[tokio::test]
    #[ignore = "soak"]
    async fn work_leaves_a_worker_whose_disk_is_full() {
        let (site, _forwarders) = start().await;
        fill(&site.cluster.disk_of("worker-3"));
        send_wave(&site, 1);
        assert_avoids(&site, "worker-3", "is full");
    }
}
