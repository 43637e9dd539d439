//! Large checkpoint files go to the cluster's bucket, and survive its faults and its removal.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::ops::Range;

use serde_json::Value;
use squall_test_servers::{S3, wait_for};

use super::site::{Ran, Site, counter, run};

/// Keeps 1 KiB for each ID, and compares it with the ID's later rows.
const TEXTS: &str = r#"name = "texts"
spout.rows = { type = "file", path = "texts-in.jsonl", follow = true, shared = true, fields = { id = "int", body = "text" } }
bolt.seen.sql = "SELECT id, count(*) AS n, min(body) = max(body) AS same FROM rows GROUP BY id"
sink.out = { type = "file", input = "seen", path = "texts.jsonl", shared = true }
"#;

fn with_key(site: &Site, line: &str, secret: &str) -> Ran {
    let mut command = site.command(line);
    run(command.env("AWS_ACCESS_KEY_ID", S3::ACCESS_KEY_ID).env("AWS_SECRET_ACCESS_KEY", secret), "")
}

fn set_bucket(site: &Site, endpoint: &str) {
    let line = format!("masters bucket set s3://squall/state --endpoint {endpoint}");
    with_key(site, &line, S3::SECRET_ACCESS_KEY).expect(0, "now go to s3://squall/state");
}

fn start_texts(site: &Site) {
    site.write("texts-in.jsonl", "");
    site.write("texts.toml", TEXTS);
    site.run("apply texts.toml").expect(0, "");
}

/// Appends one row for each ID. Its text does not compress.
fn send(site: &Site, ids: Range<u64>) {
    let mut rows = String::new();
    for id in ids {
        let mut hasher = DefaultHasher::new();
        write!(rows, "{{\"id\":{id},\"body\":\"").unwrap();
        for _ in 0..64 {
            id.hash(&mut hasher);
            write!(rows, "{:016x}", hasher.finish()).unwrap();
        }
        rows += "\"}\n";
    }
    site.append("texts-in.jsonl", &rows);
}

/// Waits until the output says that each ID has had `count` rows with the same text.
#[track_caller]
fn await_count(site: &Site, ids: Range<u64>, count: u64) {
    wait_for(&format!("{count} rows of {ids:?}"), || {
        let mut latest = BTreeMap::new();
        for row in site.read("texts.jsonl").lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()) {
            assert_eq!(row["same"], true, "{row}");
            latest.insert(row["id"].as_u64().unwrap(), row["n"].as_u64().unwrap());
        }

        let wrong = ids.clone().find(|id| latest.get(id) != Some(&count));
        wrong.map_or(Ok(()), |id| Err(format!("{id} has {:?}", latest.get(&id))))
    });
}

/// Makes the pipeline read all its state from the store: its node goes, and with it the local copy.
fn lose_node_of_texts(site: &mut Site) -> u8 {
    let worker = site.slot("texts")["slot"]["worker"].as_str().unwrap().to_owned();
    let number = worker[1..].parse().unwrap();
    site.unplug(number);
    number
}

fn files(s3: &S3) -> Vec<String> {
    s3.keys("state").into_iter().filter(|key| !key.ends_with("/marker")).collect()
}

fn mentions(it: &Value, part: &str) -> bool {
    it.to_string().contains(part)
}

#[test]
fn a_bucket_is_set_while_a_pipeline_runs_and_is_removed_again() {
    let mut s3 = S3::start();
    let mut site = Site::start(3);
    start_texts(&site);
    send(&site, 0..1_000);
    await_count(&site, 0..1_000, 1);

    let wrong = format!("masters bucket set s3://squall/state --endpoint {}", s3.endpoint());
    with_key(&site, &wrong, "wrong").expect(1, "SQ2951");
    site.run(&wrong).expect(2, "AWS_ACCESS_KEY_ID");
    site.run("masters bucket").expect(0, "no bucket");

    set_bucket(&site, &s3.endpoint());
    assert!(!site.run("-o json masters bucket").text.contains(S3::SECRET_ACCESS_KEY));
    site.write("in.jsonl", "{\"key\":1}\n");
    site.write("small.toml", &counter("small"));
    site.run("apply small.toml").expect(0, "");
    send(&site, 1_000..3_000);
    await_count(&site, 0..3_000, 1);
    let keys = files(&s3);
    assert!(!keys.is_empty() && keys.iter().all(|key| key.contains("/texts/")), "{keys:?}");

    lose_node_of_texts(&mut site);
    send(&site, 0..3_000);
    await_count(&site, 0..3_000, 2);

    // An outage delays only the pipeline with large files, and status names the bucket.
    s3.kill();
    send(&site, 3_000..4_000);
    let status = site.until("status", |it| mentions(it, "s3://squall/state"));
    site.append("in.jsonl", "{\"key\":1}\n");
    site.await_text("small.jsonl", "\"n\":2");
    assert!(!mentions(&site.json("workers"), "quarantined\":true"), "{status}");
    s3.restart();
    await_count(&site, 3_000..4_000, 1);

    site.run("masters bucket remove --wait").expect(0, "no longer use the bucket");
    s3.kill();
    site.run("savepoint texts --to texts.savepoint").expect(0, "");
    site.run("masters backup --full full.tar").expect(0, "2 checkpoints");
    send(&site, 0..3_000);
    await_count(&site, 0..3_000, 3);
}

/// Backs up a cluster, deletes its bucket, and continues on a new cluster. `ids` have had `count` rows.
fn restore_without_the_bucket(mut old: Site, s3: S3, ids: Range<u64>, count: u64) {
    old.run("masters backup --full full.tar").expect(0, "checkpoints");
    for number in 1..=3 {
        old.unplug(number);
    }
    drop(s3);

    let backup = old.path("full.tar");
    let key = old.path("n1/recovery.key");
    let new = Site::start_with(1, &format!("--restore {} --recovery-key {}", backup.display(), key.display()));
    new.run("masters bucket").expect(0, "no bucket");
    new.run("activate --restored --wait").expect(0, "activated");
    send(&old, ids.clone());
    await_count(&old, ids, count + 1);
}

/// Follows the advice for a bucket that is lost. The caller's later restarts and restores check the state.
fn a_forced_removal_loses_no_state_of_a_running_pipeline(site: &Site, s3: &S3, ids: Range<u64>) {
    assert!(!files(s3).is_empty());
    site.run("masters bucket remove --force").expect(0, "upload their state again");
    for key in s3.keys("state") {
        s3.delete(&format!("state/{key}"));
    }

    // The output is committed with a checkpoint, so these rows show that one has followed.
    send(site, ids.clone());
    await_count(site, 0..ids.end, 1);
}

mod soak {
    use std::io::{self, Read as _, Write as _};
    use std::net::{Shutdown, TcpListener, TcpStream};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
    use std::thread;
    use std::time::{Duration, Instant};

    use super::*;

    /// Passes requests to a service. While `every` is not 0, that share of them fails, and another is late.
    #[derive(Default)]
    struct Faults {
        every: AtomicU64,
        requests: AtomicU64,
    }

    impl Faults {
        /// Returns the endpoint.
        fn serve(self: &Arc<Self>, s3: &S3) -> String {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let endpoint = format!("http://{}", listener.local_addr().unwrap());
            let address = s3.address();
            let faults = self.clone();

            thread::spawn(move || {
                for client in listener.incoming().flatten() {
                    let Ok(server) = TcpStream::connect(&address) else { continue };
                    let faults = faults.clone();
                    thread::spawn(move || faults.relay(client, server));
                }
            });
            endpoint
        }

        fn relay(&self, mut client: TcpStream, mut server: TcpStream) -> io::Result<()> {
            let mut responses = server.try_clone()?;
            let mut back = client.try_clone()?;
            thread::spawn(move || {
                let _ = io::copy(&mut responses, &mut back);
                back.shutdown(Shutdown::Both)
            });

            let mut buffer = vec![0; 64 << 10];
            while let Ok(length @ 1..) = client.read(&mut buffer) {
                let is_request =
                    ["PUT /", "GET /", "POST /", "DELETE /"].iter().any(|it| buffer.starts_with(it.as_bytes()));
                let turn = is_request.then(|| self.requests.fetch_add(1, Relaxed));
                match turn.and_then(|turn| turn.checked_rem(self.every.load(Relaxed))) {
                    Some(0) => {
                        client
                            .write_all(b"HTTP/1.1 503 Slow Down\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")?;
                        break;
                    }
                    Some(1) => thread::sleep(Duration::from_secs(4)),
                    _ => {}
                }
                server.write_all(&buffer[..length])?;
            }
            server.shutdown(Shutdown::Both)
        }
    }

    /// Sends new IDs at a steady rate, and returns the next one.
    fn send_for(site: &Site, mut next: u64, time: Duration) -> u64 {
        let start = Instant::now();
        while start.elapsed() < time {
            send(site, next..next + 150);
            next += 150;
            thread::sleep(Duration::from_millis(500));
        }
        next
    }

    #[test]
    #[ignore = "soak"]
    fn output_is_exact_through_the_faults_of_a_bucket_and_a_backup_outlives_it() {
        let s3 = S3::start();
        let faults = Arc::new(Faults::default());
        let mut site = Site::start(3);
        start_texts(&site);

        let mut ids = send_for(&site, 0, Duration::from_secs(5));
        set_bucket(&site, &faults.serve(&s3));
        ids = send_for(&site, ids, Duration::from_secs(10));
        await_count(&site, 0..ids, 1);

        s3.freeze();
        ids = send_for(&site, ids, Duration::from_secs(60));
        let status = site.json("status");
        assert!(mentions(&status, "s3://squall/state") && !mentions(&status, "quarantin"), "{status}");
        s3.resume();
        await_count(&site, 0..ids, 1);

        faults.every.store(5, Relaxed);
        ids = send_for(&site, ids, Duration::from_secs(20));
        let lost = lose_node_of_texts(&mut site);
        ids = send_for(&site, ids, Duration::from_secs(20));
        send(&site, 0..ids);
        await_count(&site, 0..ids, 2);
        let status = site.json("status");
        assert!(!mentions(&status, "quarantin"), "n{lost} is down: {status}");

        faults.every.store(0, Relaxed);
        restore_without_the_bucket(site, s3, 0..ids, 2);
    }

    #[test]
    #[ignore = "soak"]
    fn a_full_backup_holds_the_files_of_the_bucket_and_a_kill_frees_them() {
        let s3 = S3::start();
        let mut site = Site::empty();
        let line = format!("init --bucket s3://squall/state --s3-endpoint {}", s3.endpoint());
        site.start_node_with(
            1,
            &line,
            &[("AWS_ACCESS_KEY_ID", S3::ACCESS_KEY_ID), ("AWS_SECRET_ACCESS_KEY", S3::SECRET_ACCESS_KEY)],
        );
        site.await_log(1, "as a worker");
        site.run("masters bucket").expect(0, "s3://squall/state");

        start_texts(&site);
        send(&site, 0..1_000);
        await_count(&site, 0..1_000, 1);
        assert!(!files(&s3).is_empty());
        with_key(&site, "masters bucket set s3://squall/other", S3::SECRET_ACCESS_KEY).expect(1, "texts");

        site.run("kill texts --wait").expect(0, "");
        site.write("regrouped.toml", &format!("key_groups = 4096\n{TEXTS}"));
        site.run("apply regrouped.toml --resume").expect(2, "key_groups = 1024");

        // A removal must not hide that an object is damaged.
        let damaged = files(&s3).remove(0);
        s3.put(&format!("state/{damaged}"), "cut");
        site.run("masters bucket remove").expect(0, "copying");
        site.until("status", |it| mentions(it, "deleted or changed"));
        site.until("masters bucket", |it| mentions(it, "remove --force"));
        s3.delete(&format!("state/{damaged}"));
        set_bucket(&site, &s3.endpoint());

        site.run("checkpoints texts --killed --delete").expect(0, "");
        wait_for("an empty bucket", || {
            Some(files(&s3)).filter(|keys| !keys.is_empty()).map_or(Ok(()), |keys| Err(keys.join(" ")))
        });

        site.write("texts.jsonl", "");
        start_texts(&site);
        send(&site, 0..900);
        await_count(&site, 0..900, 1);
        a_forced_removal_loses_no_state_of_a_running_pipeline(&site, &s3, 900..1_000);

        set_bucket(&site, &s3.endpoint());
        site.run("restart texts").expect(0, "");
        send(&site, 1_000..2_000);
        await_count(&site, 0..2_000, 1);
        restore_without_the_bucket(site, s3, 0..2_000, 1);
    }
}
