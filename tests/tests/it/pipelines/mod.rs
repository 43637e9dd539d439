//! Pipeline files on a cluster of three workers, between a real Kafka broker and a real PostgreSQL server.

mod bridge;
mod cdc;
mod changes;
mod cleanup;
mod contracts;
mod edits;
mod exactly_once;
mod finished;
mod healing;
mod histories;
mod idle;
mod isolation;
mod logs;
mod mistakes;
mod money;
mod operations;
mod privacy;
mod proof;
mod python;
mod recipes;
mod released;
mod results;
mod sensors;
mod site;
mod soak;
mod upserts;

use squall_tests::whole::{Whole, kill};

use self::proof::Proof;
use self::site::Site;

const WINDOWS: &str = r#"
name = "windows"
parallelism = 3

[spout.readings]
type = "kafka"
brokers = BROKERS
topic = "readings"
fields = { device = "text", temp = "float", at = "timestamp" }
event_time = { field = "at", max_delay = "1s", idle_after = "2s" }

[bolt.per_minute]
sql = """
SELECT device, window_start, count(*) AS n, avg(temp) AS temp
FROM TUMBLE(readings, at, INTERVAL '1 minute')
GROUP BY device, window_start
"""

[sink.history]
type = "postgres"
input = "per_minute"
url = POSTGRES
table = "temperatures"
key = ["device", "window_start"]
"#;

/// The rate makes the input last while processes are killed.
const STATELESS: &str = r#"
name = "stateless"
parallelism = 3
checkpoints.enabled = false

[spout.events]
type = "kafka"
brokers = BROKERS
topic = "events"
group = "stateless"
fields = { id = "int" }
rate = 2000

[bolt.doubled]
sql = "SELECT id, id * 2 AS twice FROM events"

[sink.archive]
type = "postgres"
input = "doubled"
url = POSTGRES
table = "archive"
"#;

/// The records that are sent before each failure.
const WAVE: u32 = 10_000;

fn send_wave(site: &Site, wave: u32) {
    let lines: String = (wave * WAVE..(wave + 1) * WAVE).map(|id| format!("{id}={{\"id\":{id}}}\n")).collect();
    site.produce("events", &lines);
}

fn await_start_of_wave(site: &Site, wave: u32) {
    site.await_result(&format!("SELECT count(*) > 0 FROM archive WHERE id >= {}", wave * WAVE), "t");
}

fn await_waves(site: &Site, waves: u32) {
    let query = "SELECT count(DISTINCT id), min(id), max(id), bool_and(twice = 2 * id) FROM archive";
    site.await_result(query, &format!("{}|0|{}|t", waves * WAVE, waves * WAVE - 1));
}

/// The cases share the servers and the cluster, because starting them takes longer than the cases.
#[tokio::test]
async fn kafka_to_postgres() {
    let mut site = Site::new(Whole::start(1, 3));
    recipes::kafka_to_chart(site.kafka());
    recipes::latest_value(&site.postgres);
    upserts::a_topic_follows_an_updating_result(site.kafka());
    cdc::parts::a_snapshot_reaches_kafka_once_in_parts(&site.postgres, site.kafka());
    windows_match_a_batch_query(&site).await;
    output_is_exactly_once_through_kills_and_an_update(&site).await;
    money::balances_always_add_up_to_zero(&site).await;
    cdc::pgbench::a_kill_ends_a_snapshot_and_names_the_slot(&site.cluster, &site.postgres);
    no_record_is_lost_with_a_slot_or_a_worker(&site).await;
    status_names_a_dead_server(&mut site);
}

async fn windows_match_a_batch_query(site: &Site) {
    site.kafka().create_topic("readings", 3);
    site.postgres.psql(
        "CREATE TABLE readings AS
         SELECT 'device-' || n % 7 AS device, (n * 37 % 101)::float8 AS temp,
                timestamptz '2020-01-01 00:00Z' + n * interval '100 ms' AS at
         FROM generate_series(0, 2999) n",
    );
    site.produce("readings", &site.postgres.psql("SELECT device || '=' || to_json(r) FROM readings r ORDER BY at"));
    site.submit("windows", WINDOWS, &[]);
    site.await_three_workers("windows").await;

    // The table does not exist yet. Creating it is enough for the sink to start.
    site.await_output("status", "the missing table", |status| {
        status.contains("history") && status.contains("CREATE TABLE")
    });
    site.postgres.psql(
        "CREATE TABLE temperatures (device text, window_start timestamptz, n bigint, temp float8,
                                    PRIMARY KEY (device, window_start))",
    );
    // The last window closes because the source is idle.
    let expected = site.postgres.psql(
        "SELECT device, date_trunc('minute', at), count(*), round(avg(temp)::numeric, 6)
         FROM readings GROUP BY 1, 2 ORDER BY 1, 2",
    );
    assert_eq!(expected.lines().count(), 7 * 5);
    let stored = "SELECT device, window_start, n, round(temp::numeric, 6) FROM temperatures ORDER BY 1, 2";
    site.await_result(stored, &expected);
    site.await_output("status", "recovery", |status| !status.contains("CREATE TABLE"));
    site.cluster.json(&["kill", "windows"]).unwrap();
}

async fn output_is_exactly_once_through_kills_and_an_update(site: &Site) {
    let cluster = &site.cluster;
    let mut proof = Proof::start(cluster, site.kafka(), &site.postgres);
    // One of the three slots is the coordinator's.
    for number in 0..3 {
        proof.send_wave(cluster);
        kill(cluster.running(proof::NAME).await.iter().cycle().nth(number).unwrap().pid);
    }
    proof.send_wave(cluster);

    let refusal = cluster.json(&["plan", "submit", &proof.file("sum(id)", "max(id)"), "--update"]).unwrap_err();
    assert!(refusal.contains("SQ5031") && refusal.contains("windows"), "{refusal}");
    let edited = proof.file("id >= 0", "id > -1");
    let plan = cluster.json(&["plan", "submit", &edited, "--update"]).unwrap();
    let levels: Vec<_> = plan["guarantees"].as_object().unwrap().values().map(|it| &it["level"]).collect();
    assert_eq!(levels, ["exactly once"; 5]);
    cluster.json(&["submit", &edited, "--update"]).unwrap();
    proof.send_wave(cluster);
    site.await_output("events", "the update", |events| events.contains("upgrade-switched"));
    proof.send_wave(cluster);
    proof.verify(cluster);
    cluster.json(&["kill", proof::NAME]).unwrap();
}

async fn no_record_is_lost_with_a_slot_or_a_worker(site: &Site) {
    site.kafka().create_topic("events", 3);
    site.postgres.psql("CREATE TABLE archive (id bigint, twice bigint)");
    site.submit("stateless", STATELESS, &[]);
    let slots = site.await_three_workers("stateless").await;

    send_wave(site, 0);
    await_start_of_wave(site, 0);
    kill(slots[0].pid);
    await_waves(site, 1);

    let slots: Vec<_> = site.cluster.running("stateless").await.into_iter().collect();
    send_wave(site, 1);
    await_start_of_wave(site, 1);
    site.cluster.kill_node(&slots[1].worker, &slots);
    await_waves(site, 2);
}

fn status_names_a_dead_server(site: &mut Site) {
    let database = format!("PostgreSQL at {}", site.postgres.address());
    site.postgres.kill();
    send_wave(site, 2);
    site.await_output("status", "the dead database", |status| status.contains("archive") && status.contains(&database));
    site.postgres.restart();
    await_waves(site, 3);
    site.await_output("status", "recovery", |status| !status.contains(&database));

    let broker = format!("Kafka at {}", site.kafka().brokers());
    site.kill_kafka();
    site.await_output("status", "the dead broker", |status| status.contains("events") && status.contains(&broker));
}
