//! Metrics, taps and views on a cluster that loses its leader and a worker.

use serde_json::{Value, json};
use squall_tests::whole::Whole;

use super::http::Api;

const FILE: &str = r#"
name = "letters"
parallelism = 2

[spout.source]
type = "generator"
rate = 200
fields = { letter = { type = "choice", values = ["<b>"] } }

[bolt.counts]
sql = "SELECT letter, count(*) AS n FROM source GROUP BY letter"

[bolt.broken]
sql = "SELECT CAST(letter AS int) AS n FROM source"

[view.totals]
type = "table"
input = "counts"
"#;

pub(super) fn api(cluster: &Whole, master: &str) -> Api {
    let ports: Value =
        serde_json::from_slice(&std::fs::read(cluster.folder().join("data/ports.json")).unwrap()).unwrap();
    Api::new(&format!("http://127.0.0.1:{}", ports[format!("{master}-http")]))
}

fn find<'v>(list: &'v Value, key: &str, value: &str) -> &'v Value {
    list.as_array().and_then(|list| list.iter().find(|it| it[key] == value)).unwrap_or(&Value::Null)
}

#[tokio::test]
async fn a_follower_serves_live_data_through_failures() {
    let cluster = Whole::start(3, 2);
    let file = cluster.folder().join("letters.toml");
    std::fs::write(&file, FILE).unwrap();
    cluster.json(&["submit", file.to_str().unwrap(), "--max-slots", "2", "--wait", "--timeout", "60s"]).unwrap();
    let leader = cluster.leader().await;
    let api = api(&cluster, if leader == "master-1" { "master-2" } else { "master-1" });
    let (state, views) = ("/stream?topology=letters", "/topologies/letters/views");

    let topology = api.watch(state, "topology", |it| {
        let rate = &find(&it["metrics"]["components"], "component", "source")["emitted_per_s"];
        rate.as_f64() > Some(0.0) && find(&it["errors"], "component", "broken")["kind"] == "rejected"
    });
    let view = api.watch(views, "view", |it| it["received"].as_u64() > Some(1));
    assert_eq!((&view["columns"], &view["rows"][0][0]), (&json!(["letter", "n"]), &json!("<b>")), "{view}");
    assert_eq!(view["rows"].as_array().unwrap().len(), 1, "an update replaces the row of its key");
    let tap = "/topologies/letters/tap?component=source&rate=2";
    api.watch(tap, "tap", |it| it["rows"][0]["values"] == json!(["<b>"]) && it["skipped"].as_u64() > Some(0));
    // A component has room for 16 taps, so this passes only if a tap closes when its viewer leaves.
    for _ in 0..20 {
        api.watch("/topologies/letters/tap?component=counts", "tap", |it| it["fields"][0] == "letter");
    }
    let rejected = cluster.json(&["tap", "letters", "broken", "--stream", "rejected", "-n", "1"]).unwrap();
    assert!(rejected["row"]["record"].as_str().unwrap().contains("<b>"), "{rejected}");
    let samples = "/topologies/letters/tap?component=broken&stream=__samples";
    api.watch(samples, "tap", |it| it["rows"][0]["values"][1].as_str().is_some_and(|record| record.contains("<b>")));
    api.watch("/topologies/letters/logs?grep=rejected", "logs", |it| it["lines"][0].is_string());

    cluster.kill(&leader);
    api.watch(state, "cluster", |it| it["status"]["leader"].as_str().is_some_and(|new| !["", &leader].contains(&new)));
    let mut open = api.get(views);
    while open.find("view", |_| true).is_err() {
        open = api.get(views);
    }
    let home = find(&topology["executors"], "component", "totals")["slot"]["worker"].as_str().unwrap();
    let slots = cluster.running("letters").await;
    cluster.kill_node(home, &Vec::from_iter(slots));
    let moved = api.watch(state, "topology", |it| {
        find(&it["executors"], "component", "totals")["slot"]["worker"].as_str().is_some_and(|worker| worker != home)
    });
    let is_newer = |it: &Value| it["updated_ms"].as_u64() > moved["at_ms"].as_u64();
    // A loaded machine can hold another election, which ends the stream.
    open.find("view", is_newer).unwrap_or_else(|_| api.watch(views, "view", is_newer));
    api.watch(state, "cluster", |it| it["topologies"][0]["sparkline"].as_array().unwrap().iter().any(Value::is_number));
    squall_test_servers::wait_for("a point in the history", || {
        let history = api.get("/topologies/letters/history?component=source").json(200);
        if history["emitted_per_s"].as_array().unwrap().iter().any(Value::is_number) { Ok(()) } else { Err(history) }
    });
}
