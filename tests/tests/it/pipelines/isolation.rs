//! A process that is cut off from the masters keeps running beside its successor.

mod overwrites;

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::ops::Range;
use std::path::Path;

use squall_test_servers::{Broker, PgBouncer, Postgres, wait_for};
use squall_tests::whole::{SlotProcess, Whole};

use super::bridge::Forwarder;
use super::cdc::pgbench::status;

/// The first worker runs all pipelines until it is cut off.
const HOSTS: [&[&str]; 3] = [&["worker"], &["worker"], &["master"]];
const OLD: &str = "worker-1";
const NEW: &str = "worker-2";

/// Writes a pipeline file that copies the field `id`, and returns its path.
fn pipeline(cluster: &Whole, name: &str, settings: &str, source: &str, sink: &str) -> String {
    let file = cluster.folder().join(format!("{name}.toml"));
    let text = format!(
        "name = '{name}'\n{settings}\nspout.rows = {{ {source}, fields.id = 'int' }}\nsink.out = {{ {sink}, input = 'rows' }}"
    );
    fs::write(&file, text).unwrap();
    file.to_str().unwrap().to_owned()
}

/// Returns a sink that appends to a new table.
fn table(postgres: &Postgres, url: &str, name: &str) -> String {
    postgres.psql(&format!("CREATE TABLE {name} (id bigint); GRANT INSERT ON {name} TO PUBLIC"));
    format!("type = 'postgres', url = '{url}', table = '{name}'")
}

/// Submits pipelines to the first worker, and returns their processes.
async fn submit_to_old(cluster: &Whole, names: &[&str], files: &[String]) -> Vec<SlotProcess> {
    wait_for("both workers", || {
        let workers = cluster.json(&["workers"])?;
        let is_alive = |index: usize| workers["workers"][index]["state"] == "alive";
        if is_alive(0) && is_alive(1) { Ok(()) } else { Err(workers.to_string()) }
    });

    cluster.json(&["drain", NEW]).unwrap();
    for file in files {
        cluster.json(&["submit", file]).unwrap();
    }
    let slots = running_on(cluster, OLD, names).await;
    cluster.json(&["undrain", NEW]).unwrap();
    slots
}

async fn running_on(cluster: &Whole, worker: &str, names: &[&str]) -> Vec<SlotProcess> {
    let is_there = |slot: &SlotProcess| slot.worker == worker && slot.state == "running";
    let mut slots = Vec::new();
    for name in names {
        slots.extend(cluster.slots_that(worker, name, |slots| slots.iter().all(is_there)).await);
    }
    slots
}

/// Waits until a table has each of the IDs up to `end`.
#[track_caller]
fn await_ids(cluster: &Whole, postgres: &Postgres, table: &str, end: u32) {
    wait_for(&format!("{end} IDs in {table}"), || {
        let found = postgres.psql(&format!("SELECT count(DISTINCT id) FROM {table}"));
        if found == end.to_string() { Ok(()) } else { Err(format!("{found}\n{}", status(cluster))) }
    });
}

/// Returns the logs of the processes below a worker's folder.
fn logs(path: &Path) -> Vec<String> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().flat_map(|entry| logs(&entry.path())).collect(),
        Err(_) if path.to_string_lossy().contains("stderr") => Vec::from_iter(fs::read_to_string(path)),
        Err(_) => Vec::new(),
    }
}

/// Returns the number of a worker's processes that have logged that their task has another owner.
fn replaced_on(cluster: &Whole, worker: &str) -> usize {
    logs(&cluster.member(worker).data_dir).iter().filter(|log| log.contains("has taken over this task")).count()
}

#[track_caller]
pub(super) fn await_replaced(cluster: &Whole, worker: &str, processes: usize) {
    wait_for("the old processes to stop", || match replaced_on(cluster, worker) {
        found if found == processes => Ok(()),
        found => Err(format!("{found} have stopped")),
    });
}

/// A file of consecutive IDs that all workers can read.
struct Input {
    file: File,
    source: String,
    end: u32,
}

impl Input {
    fn new(cluster: &Whole) -> Self {
        let path = cluster.folder().join("in.jsonl");
        let source = format!("type = 'file', path = {path:?}, follow = true, shared = true");
        Self { file: File::create(path).unwrap(), source, end: 0 }
    }

    fn append(&mut self, count: u32) {
        self.file.write_all(lines(self.end..self.end + count).as_bytes()).unwrap();
        self.end += count;
    }
}

fn lines(ids: Range<u32>) -> String {
    ids.map(|id| format!("{{\"id\":{id}}}\n")).collect()
}

#[tokio::test]
#[ignore = "needs root"]
async fn one_copy_of_an_isolated_pipeline_writes_to_postgres() {
    let postgres = Postgres::start();
    let pooler = PgBouncer::start(&postgres);
    let cluster = Whole::on_hosts(&HOSTS, &[]);
    let mut input = Input::new(&cluster);

    let names = ["direct", "pooled"];
    let mut files = Vec::new();
    let mut forwarders = Vec::new();
    for (name, url) in names.into_iter().zip([postgres.url(), pooler.url()]) {
        let address = url.split(['@', '/']).nth(3).unwrap();
        forwarders.extend([None, Some(1), Some(2)].map(|host| Forwarder::start(&cluster, host, address)));
        files.push(pipeline(
            &cluster,
            name,
            "slots = 1\nparallelism = 2\ncheckpoints.enabled = false",
            &input.source,
            &table(&postgres, &url, name),
        ));
    }
    let await_all = |input: &Input| names.iter().for_each(|name| await_ids(&cluster, &postgres, name, input.end));

    submit_to_old(&cluster, &names, &files).await;
    input.append(100);
    await_all(&input);

    cluster.hosts().part(&[1], &[2, 3]);
    running_on(&cluster, NEW, &names).await;
    wait_for("both old copies to stop", || {
        input.append(1);
        if replaced_on(&cluster, OLD) == names.len() { Ok(()) } else { Err(status(&cluster)) }
    });
    await_all(&input);

    // The old copies stay stopped when the server has lost all labels.
    let first = input.end;
    postgres.psql("SELECT pg_terminate_backend(pid, 60000) FROM pg_locks WHERE locktype = 'advisory'");
    for _ in 0..5 {
        input.append(100);
        await_all(&input);
    }
    assert!(!status(&cluster).contains("SQ8033"));

    // The old copies hold rows, for which they must neither write nor save a position when they return.
    cluster.hosts().reunite(&[1], &[2, 3]);
    wait_for("a healthy cluster", || {
        let status = cluster.json(&["status"])?;
        if status["health"] == "green" { Ok(()) } else { Err(status.to_string()) }
    });
    for name in names {
        assert_eq!(postgres.psql(&format!("SELECT count(*) FROM {name} WHERE id >= {first}")), "500");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn other_sinks_are_amber_unless_the_pipeline_stops_when_isolated() {
    let cluster = Whole::on_hosts(&HOSTS, &[]);
    let input = Input::new(&cluster);

    let names = ["continues", "stops"];
    let file = |name: &str, deploy: &str| {
        let sink = format!("type = 'file', path = '{}/{name}/', shared = true", cluster.folder().display());
        pipeline(&cluster, name, &format!("slots = 1\ncheckpoints.enabled = false\n{deploy}"), &input.source, &sink)
    };
    let files = [file(names[0], ""), file(names[1], "deploy.stop_when_isolated = '5s'")];
    let old = submit_to_old(&cluster, &names, &files).await;

    cluster.hosts().part(&[1], &[2, 3]);
    running_on(&cluster, NEW, &names).await;

    let is_alive = |slot: &SlotProcess| Path::new(&format!("/proc/{}", slot.pid)).exists();
    wait_for("the isolated process to stop", || if is_alive(&old[1]) { Err("it is running") } else { Ok(()) });
    assert!(is_alive(&old[0]));

    let warnings = || {
        let status = wait_for("the status", || cluster.json(&["status"]));
        Vec::from_iter(status["concerns"].as_array().unwrap().iter().filter(|it| it["code"] == "SQ8033").cloned())
    };
    let [warning] = &warnings()[..] else { panic!("{}", status(&cluster)) };
    for part in
        ["amber", "topology continues", "may still be writing to out", "stop_when_isolated", "nodes remove worker-1"]
    {
        assert!(warning.to_string().contains(part), "{warning}");
    }

    wait_for("the master to drop the worker's connection", || cluster.json(&["nodes", "remove", OLD]));
    assert!(warnings().is_empty());
}

#[tokio::test]
async fn labels_that_a_pooler_keeps_block_no_later_owner() {
    let postgres = Postgres::start();
    let pooler = PgBouncer::start(&postgres);
    let cluster = Whole::start(1, 2);
    let mut input = Input::new(&cluster);

    let sink = table(&postgres, &pooler.url(), "ids");
    let source = input.source.clone();
    let file = |settings: &str| {
        pipeline(&cluster, "ids", &format!("parallelism = 2\ncheckpoints.enabled = false\n{settings}"), &source, &sink)
    };
    let mut step = |command: &[&str]| {
        input.append(100);
        wait_for("the command to be accepted", || cluster.json(command));
        input.append(100);
        await_ids(&cluster, &postgres, "ids", input.end);
    };

    step(&["submit", &file("slots = 1"), "--wait"]);
    let worker = cluster.running("ids").await.pop_first().unwrap().worker;
    step(&["drain", &worker, "--wait"]);
    step(&["undrain", &worker]);
    step(&["submit", &file("slots = 2"), "--update", "--keep-old", "10m"]);
    wait_for("the switch", || {
        let events = cluster.text(&["events"]);
        if events.contains("upgrade-switched") { Ok(()) } else { Err(events) }
    });
    step(&["status"]);
    step(&["rollback", "ids", "--wait"]);
    cluster.json(&["kill", "ids", "--after", "0s", "--wait"]).unwrap();
    step(&["submit", &file("slots = 1"), "--wait"]);

    // Each of the two tasks has at most one label on each of the two server connections.
    let labels = postgres.psql("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'");
    assert!((1..=4).contains(&labels.parse().unwrap()), "{labels}");

    // A role without access to the locks still writes.
    postgres.psql("CREATE ROLE restricted LOGIN PASSWORD 'secret'; REVOKE SELECT ON pg_locks FROM PUBLIC");
    let sink = table(&postgres, &postgres.url().replace("//postgres", "//restricted:secret"), "restricted");
    cluster
        .json(&["submit", &pipeline(&cluster, "restricted", "slots = 1\ncheckpoints.enabled = false", &source, &sink)])
        .unwrap();
    await_ids(&cluster, &postgres, "restricted", input.end);
}

#[tokio::test]
async fn a_successor_ends_the_open_transaction_of_a_process_that_is_cut_off() {
    let postgres = Postgres::start();
    let cluster = Whole::start(1, 2);
    let mut input = Input::new(&cluster);

    // The first transaction locks its row and never ends. It is not idle, so no timeout applies.
    let sink = format!("{}, key = ['id'], exactly_once = false", table(&postgres, &postgres.url(), "ids"));
    postgres.psql(
        "CREATE UNIQUE INDEX ON ids (id); CREATE SEQUENCE writes;
         CREATE FUNCTION hang() RETURNS trigger LANGUAGE plpgsql AS
         'BEGIN PERFORM pg_sleep(3600) WHERE nextval(''writes'') = 1; RETURN NULL; END';
         CREATE TRIGGER hang AFTER INSERT ON ids FOR EACH ROW EXECUTE FUNCTION hang()",
    );
    let file = pipeline(&cluster, "ids", "slots = 1\nparallelism = 1\ncheckpoints = {}", &input.source, &sink);
    submit_to_old(&cluster, &["ids"], &[file]).await;

    input.append(1);
    wait_for("the transaction", || match postgres.psql("SELECT is_called FROM writes") {
        is_called if is_called == "t" => Ok(()),
        _ => Err(status(&cluster)),
    });

    cluster.pause(OLD);
    await_ids(&cluster, &postgres, "ids", 1);
    await_replaced(&cluster, OLD, 1);
    cluster.resume(OLD);
}

/// Sends a request to NATS, and waits for an answer that is not an error.
fn request(nats: &Broker, subject: &str, body: &str) {
    let mut socket = TcpStream::connect(nats.address()).unwrap();
    write!(socket, "CONNECT {{}}\r\nSUB answer 1\r\nPUB {subject} answer {}\r\n{body}\r\n", body.len()).unwrap();

    let answer = BufReader::new(socket).lines().map(Result::unwrap).find(|line| line.starts_with('{')).unwrap();
    assert!(!answer.contains("\"error\""), "{answer}");
}

#[tokio::test]
async fn a_successor_gets_all_messages_of_a_process_that_is_cut_off() {
    let postgres = Postgres::start();
    let mqtt = Broker::mosquitto("");
    let nats = Broker::nats(None);
    let redis = Broker::redis();
    let cluster = Whole::start(1, 2);
    request(&nats, "$JS.API.STREAM.CREATE.ids", r#"{"name":"ids","subjects":["ids"]}"#);

    let names = ["mqtt", "nats", "redis"];
    let sources = [
        format!("type = 'mqtt', broker = '{}', topics = ['ids'], client_id = 'reader'", mqtt.address()),
        format!("type = 'nats', servers = '{}', stream = 'ids', consumer = 'reader', ack_wait = '3s'", nats.address()),
        format!("type = 'redis', server = '{}', stream = 'ids', group = 'reader', claim_after = '3s'", redis.address()),
    ];
    let file = |(name, source): (&&str, &String)| {
        let settings = "slots = 1\nparallelism = 1\ncheckpoints = {}";
        pipeline(&cluster, name, settings, source, &table(&postgres, &postgres.url(), name))
    };
    let files = Vec::from_iter(names.iter().zip(&sources).map(file));

    // The session keeps the first messages, even if the source has not subscribed yet.
    mqtt.client("mosquitto_sub", &["-t", "ids", "-q", "1", "-c", "-i", "reader", "-E"], "");
    let mut end = 0;
    let mut publish = |count: u32| {
        for id in end..end + count {
            let json = format!("{{\"id\":{id}}}");
            mqtt.client("mosquitto_pub", &["-t", "ids", "-q", "1", "-m", &json], "");
            request(&nats, "ids", &json);
            redis.client("redis-cli", &["XADD", "ids", "*", "id", &id.to_string()], "");
        }
        end += count;
        end
    };
    let await_all = |end| names.iter().for_each(|name| await_ids(&cluster, &postgres, name, end));

    submit_to_old(&cluster, &names, &files).await;
    await_all(publish(1));

    // The old processes keep reading, but complete no checkpoint.
    cluster.pause(OLD);
    publish(5);
    running_on(&cluster, NEW, &names).await;
    await_all(publish(20));

    wait_for("the MQTT session to stay with one process", || {
        let connections = || mqtt.log().matches(" as reader ").count();
        let before = connections();
        (0..5).for_each(|_| await_all(publish(1)));
        if before > 0 && connections() == before { Ok(()) } else { Err(mqtt.log()) }
    });
    await_replaced(&cluster, OLD, 2);
    cluster.resume(OLD);
}
