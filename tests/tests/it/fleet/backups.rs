//! One command restores a full backup on empty machines.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;

use squall_test_servers::{Postgres, S3, wait_for};

use super::site::{Ran, Site, counter, run};

/// Has state, a stored secret, an attached table, and two sinks whose files stay unfinished for an hour.
const SALES: &str = r#"name = "sales"
table.shops = { type = "file", path = "shops.csv", fields = { shop = "int", city = "text" } }
spout.rows = { type = "file", path = "in.jsonl", follow = true, shared = true, fields = { id = "int", shop = "int" } }
bolt.totals.sql = "SELECT city, count(*) AS n FROM rows JOIN shops ON rows.shop = shops.shop GROUP BY city"
bolt.timed.sql = "SELECT id, TIMESTAMP '2026-01-01 00:00:00' AS at FROM rows"
sink.db = { type = "postgres", input = "totals", url = { secret = "db" }, table = "totals", key = ["city"] }
sink.log = { type = "file", input = "rows", path = "log/", format = "json", roll_interval = "1h", shared = true }

[sink.lake]
type = "file"
input = "timed"
path = "lake/"
format = "json"
partition = { field = "at", by = "day" }
roll_interval = "1h"
shared = true
"#;

fn sell(site: &Site, ids: std::ops::Range<u32>) {
    let rows: Vec<_> = ids.map(|id| format!("{{\"id\":{id},\"shop\":1}}\n")).collect();
    site.append("in.jsonl", &rows.concat());
}

#[track_caller]
fn await_result(postgres: &Postgres, query: &str, expected: &str) {
    wait_for(query, || Some(postgres.psql(query)).filter(|found| found != expected).map_or(Ok(()), Err));
}

/// Returns the IDs in the finished files of a folder.
fn finished_ids(site: &Site, folder: &str) -> BTreeSet<u64> {
    let files = fs::read_dir(site.path(folder)).unwrap().flatten();
    let finished = files.filter(|file| !file.file_name().to_string_lossy().starts_with('.'));
    let text: String = finished.map(|file| fs::read_to_string(file.path()).unwrap()).collect();
    text.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap()["id"].as_u64().unwrap()).collect()
}

#[test]
fn a_restored_cluster_touches_nothing_until_it_is_activated_and_then_misses_no_row() {
    let postgres = Postgres::start();
    postgres.psql("CREATE TABLE totals (city text PRIMARY KEY, n bigint)");
    let total = "SELECT n FROM totals";
    let sessions =
        "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()";

    let mut old = Site::start(1);
    old.write("shops.csv", "shop,city\n1,Oslo\n");
    old.write("in.jsonl", "");
    old.write("sales.toml", SALES);
    old.write("spare.toml", &counter("spare").replace("key = \"int\"", "shop = \"int\"").replace("key", "shop"));
    run(&mut old.command("secrets set db --for sales"), &postgres.url()).expect(0, "");
    old.run("apply sales.toml spare.toml").expect(0, "");
    sell(&old, 0..40);
    await_result(&postgres, total, "40");
    let covering = old.json("checkpoints sales")["checkpoints"][0]["number"].as_u64();
    old.until("checkpoints sales", |it| it["checkpoints"][0]["number"].as_u64() > covering);

    old.run("masters backup --full full.tar").expect(0, "2 topologies, 2 checkpoints");
    old.run("masters backup --full full.tar").expect(1, "exists");
    let report = old.run("masters restore full.tar --dry-run").expect(0, "sales: starts from checkpoint");
    assert!(report.contains("replaces the one with its key") && report.contains("sink log: writes"), "{report}");
    old.write("wrong.key", &squall_daemon::SealingKey::new([1; 32]).reveal());
    old.run("masters restore full.tar --dry-run --recovery-key wrong.key").expect(1, "another cluster");

    // A drill: the original still runs, and the copy takes edits.
    let backup = old.path("full.tar");
    let key = old.path("n1/recovery.key");
    let restore = format!("--restore {} --recovery-key {}", backup.display(), key.display());
    old.run(&format!("init --restore full.tar {}", old.place(2))).expect(1, "--recovery-key");
    old.run(&format!("init {restore} {}", old.place(1))).expect(2, "was not restored");
    let mut new = Site::start_with(3, &restore);
    assert_ne!(new.json("status")["cluster_id"], old.json("status")["cluster_id"]);
    assert_eq!(new.read("n1/recovery.key"), old.read("n1/recovery.key"));

    for name in ["shops.csv", "sales.toml"] {
        new.write(name, &old.read(name).replace("\"1h\"", "\"2h\""));
    }
    let base = old.path("");
    new.run(&format!("apply sales.toml --base-folder {}", base.display())).expect(0, "squall activate sales");
    new.run("deactivate sales").expect(0, "");
    new.run("kill spare --wait").expect(0, "is gone");
    new.run("describe sales").expect(0, "SQ6532");
    assert_eq!(new.json("list")["topologies"][0]["state"], "restored");
    sell(&old, 40..50);
    await_result(&postgres, total, "50");

    old.unplug(1);
    await_result(&postgres, sessions, "0");
    assert_eq!(new.json("describe sales")["slots"], serde_json::json!([]));
    assert_eq!(finished_ids(&old, "log"), BTreeSet::new());

    // The other masters must have copied the checkpoint and the packages.
    new.until("status", |it| it["concerns"].as_array().unwrap().len() == 1);
    for node in ["n2", "n3"] {
        let folder = new.path(node).join("master/checkpoints");
        let count = |folder: &std::path::Path| walk(folder).len();
        let expected = count(&new.path("n1/master/checkpoints"));
        wait_for("copies", || {
            Some(count(&folder)).filter(|it| *it < expected).map_or(Ok(()), |it| Err(it.to_string()))
        });
    }
    new.unplug(1);
    new.until("workers", |it| it["stale"] == false && it["workers"][0]["state"] != "alive");

    sell(&old, 50..60);
    new.run("activate --restored --wait").expect(0, "activated 1");
    await_result(&postgres, total, "60");
    new.run("kill sales --wait").expect(0, "");
    for folder in ["log", "lake/date=2026-01-01"] {
        assert_eq!(finished_ids(&old, folder), (0..60).collect(), "{folder}");
    }
}

/// Returns the files in the subfolders of a folder.
fn walk(folder: &std::path::Path) -> Vec<fs::DirEntry> {
    let folders = fs::read_dir(folder).into_iter().flatten().flatten();
    folders.filter_map(|folder| fs::read_dir(folder.path()).ok()).flatten().flatten().collect()
}

#[test]
fn a_backup_in_s3_is_verified_and_restored_to_a_master() {
    let s3 = S3::start();
    let site = Site::start(1);
    let with_keys = |line: &str| -> Ran {
        let mut command = site.command(line);
        command.env("AWS_ACCESS_KEY_ID", S3::ACCESS_KEY_ID).env("AWS_SECRET_ACCESS_KEY", S3::SECRET_ACCESS_KEY);
        run(command.env("AWS_ENDPOINT_URL", s3.endpoint()), "")
    };
    site.write("in.jsonl", "{\"key\":1}\n");
    site.write("sales.toml", &counter("sales"));
    site.run("apply sales.toml").expect(0, "");
    site.await_text("sales.jsonl", "\"n\":1");

    site.run("masters backup --full s3://squall/b/1.tar").expect(1, "AWS_ACCESS_KEY_ID");
    with_keys("masters backup --full s3://squall/b/1.tar").expect(0, "1 checkpoints");
    with_keys("masters backup --full s3://squall/b/1.tar").expect(1, "exists");
    with_keys("masters restore s3://squall/b/2.tar --dry-run").expect(1, "not found");
    with_keys("masters restore s3://squall/b/1.tar --data-dir restored").expect(0, "created cluster");
    assert!(!walk(&site.path("restored/checkpoints")).is_empty());

    s3.download("b", &site.path("copy"));
    let mut bytes = fs::read(site.path("copy/1.tar")).unwrap();
    let middle = bytes.len() / 2;
    fs::write(site.path("short.tar"), &bytes[..middle]).unwrap();
    bytes[middle] ^= 1;
    fs::write(site.path("changed.tar"), bytes).unwrap();
    for name in ["short.tar", "changed.tar"] {
        site.run(&format!("masters restore {name} --data-dir damaged")).expect(1, "SQ6523");
        assert!(!site.path("damaged").exists());
    }
}

/// Returns the endpoint of a service that ignores `If-None-Match`. It renames that header, and passes requests to `s3`.
fn ignoring_conditions(s3: &S3) -> String {
    const HEADER: &[u8] = b"if-none-match";
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let address = s3.address();

    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let mut server = TcpStream::connect(&address).unwrap();
            let mut responses = server.try_clone().unwrap();
            let mut back = client.try_clone().unwrap();
            thread::spawn(move || io::copy(&mut responses, &mut back));

            thread::spawn(move || {
                let mut buffer = vec![0; 64 << 10];
                while let Ok(length @ 1..) = client.read(&mut buffer) {
                    if let Some(at) = buffer[..length].windows(HEADER.len()).position(|bytes| bytes == HEADER) {
                        buffer[at] = b'x';
                    }
                    server.write_all(&buffer[..length]).unwrap();
                }
                server.shutdown(Shutdown::Both)
            });
        }
    });
    endpoint
}

#[test]
fn a_key_that_may_only_write_replaces_no_backup() {
    let s3 = S3::start();
    let site = Site::start(1);
    let back_up = |endpoint: &str, arguments: &str| -> Ran {
        let mut command = site.command(&format!("masters backup --s3-endpoint {endpoint} {arguments}"));
        command.env("AWS_ACCESS_KEY_ID", S3::WRITER_KEY_ID).env("AWS_SECRET_ACCESS_KEY", S3::SECRET_ACCESS_KEY);
        run(&mut command, "")
    };
    // The pipeline's package makes a full backup large enough for several parts.
    site.write("in.jsonl", "{\"key\":1}\n");
    site.write("sales.toml", &counter("sales"));
    site.run("apply sales.toml").expect(0, "");
    site.await_text("sales.jsonl", "\"n\":1");
    s3.put("b/old", "the old backup");

    back_up(&s3.endpoint(), "s3://squall/b/old").expect(1, "b/old already exists");
    back_up(&s3.endpoint(), "--full s3://squall/b/old").expect(1, "b/old already exists");
    back_up(&ignoring_conditions(&s3), "s3://squall/b/old").expect(1, "ignores conditional writes");
    back_up(&s3.endpoint(), "s3://squall/b/new").expect(0, "wrote backup");

    assert_eq!(s3.download("b", &site.path("copy")), ["new", "old"]);
    assert_eq!(site.read("copy/old"), "the old backup");
    site.run("masters restore copy/new --data-dir restored").expect(0, "");
}
