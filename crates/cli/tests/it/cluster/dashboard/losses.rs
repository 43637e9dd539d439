//! Every client is refused a change that would lose state or tuples.

use serde_json::{Value, json};
use squall_test_servers::{Port, Postgres};
use squall_tests::whole::Whole;

use super::http::{Api, Response};
use super::live::api;
use crate::cluster::support::{Up, ran, squall};

/// Returns a pipeline that sums a source into the table `totals`.
fn summing(source: &str, url: &str) -> String {
    format!(
        "name = 'sales'\n\
         source.sales = {{ {source}, fields = {{ shop = 'int', n = 'int' }} }}\n\
         bolt.sums.sql = 'SELECT shop, sum(n) AS total FROM sales GROUP BY shop'\n\
         sink.out = {{ type = 'postgres', input = 'sums', url = '{url}', table = 'totals', key = ['shop'] }}\n"
    )
}

#[track_caller]
fn assert_refused(response: Response, code: &str) {
    let failure = response.json(409);
    assert_eq!(failure["code"], code, "{failure}");
}

#[test]
fn a_pipeline_starts_empty_only_on_request() {
    let postgres = Postgres::start();
    postgres.psql("CREATE TABLE totals (shop int PRIMARY KEY, total bigint)");
    let port = Port::reserve();
    let text = summing(&format!("type = 'http', listen = '{}'", port.address()), &postgres.url());

    let cluster = Whole::start(1, 1);
    let api = api(&cluster, "master-1");
    let file = cluster.folder().join("sales.toml");
    std::fs::write(&file, &text).unwrap();
    cluster.json(&["apply", file.to_str().unwrap()]).unwrap();
    cluster.json(&["kill", "sales", "--wait"]).unwrap();

    for path in ["/pipelines/plan", "/pipelines/apply"] {
        assert_refused(api.post(path, &json!({ "text": text })), "SQ5045");
    }

    let unsaved = format!("{text}checkpoints.enabled = false\ndeploy.in_place = true\n");
    assert_eq!(
        api.post("/pipelines/apply", &json!({ "text": unsaved, "start_empty": true })).json(200)["action"],
        "create"
    );
    api.watch("/stream?topology=sales", "topology", |it| it["slots"][0]["state"] == "running");

    let edited = unsaved.replace("FROM sales", "FROM sales WHERE n > 0");
    for path in ["/pipelines/plan", "/pipelines/apply"] {
        assert_refused(api.post(path, &json!({ "text": edited })), "SQ5050");
    }
    let rebalance = ["rebalance", "sales", "--parallelism", "sums=100", "--in-place"];
    assert!(cluster.json(&rebalance).unwrap_err().contains("SQ5050"));
    cluster.json(&[&["plan"], &rebalance[..], &["--start-empty"]].concat()).unwrap();

    assert_eq!(api.post("/pipelines/apply", &json!({ "text": edited, "start_empty": true })).json(200)["version"], 2);
    assert!(cluster.json(&["rollback", "sales", "--in-place"]).unwrap_err().contains("SQ5050"));
    cluster.json(&["rollback", "sales", "--in-place", "--discard-state"]).unwrap();
}

#[test]
fn a_run_from_a_servers_position_needs_state_or_an_empty_start() {
    let dir = tempfile::tempdir().unwrap();
    let closed = Port::reserve();
    let run = |source: &str, flags: &[&str]| {
        let source = format!("type = 'kafka', brokers = '{}', topic = 'sales'{source}", closed.address());
        let text = summing(&source, &format!("postgres://ann@{}/shop", closed.address()));
        std::fs::write(dir.path().join("sales.toml"), text).unwrap();

        let mut command = squall();
        command.args(["run", "sales.toml", "--for", "100ms", "--drain-timeout", "100ms"]).args(flags);
        ran(command.current_dir(dir.path()))
    };

    let (code, _, stderr) = run(", group = 'shop'", &[]);
    assert!(code == 2 && ["SQ5045", "--state", "--start-empty"].iter().all(|it| stderr.contains(it)), "{stderr}");

    for (source, flags) in
        [(", group = 'shop'", &["--start-empty"][..]), (", group = 'shop'", &["--state", "state"]), ("", &[])]
    {
        let (code, _, stderr) = run(source, flags);
        assert!(code != 2 && !stderr.contains("SQ5045"), "{source} {flags:?}: {stderr}");
    }
}

#[test]
fn a_storm_jar_is_rebalanced_only_while_it_is_paused() {
    let up = Up::master(&[]);
    let mut description: Value = serde_json::from_str(&ran(squall().args(["demo", "--describe"])).1).unwrap();
    description["config"]["squall.storm_jar"] = true.into();
    std::fs::write(up.dir.path().join("jar.json"), description.to_string()).unwrap();
    up.json("submit --description jar.json");

    let api = Api::new(&up.dashboard);
    let rebalance = json!({ "action": { "action": "rebalance", "topology": "trending", "evenly": true } });
    let failure = api.post("/actions", &rebalance).json(409);
    assert!(failure["cause"].as_str().unwrap().contains("while its spouts run"), "{failure}");

    up.json("deactivate trending");
    api.post("/actions", &rebalance).json(200);
}
