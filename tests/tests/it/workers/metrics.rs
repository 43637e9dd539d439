//! The monitoring files in `deploy/`, used by a real Prometheus against a cluster with TLS.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};

use serde_json::Value;
use squall_test_servers::{Prometheus, promtool, wait_for};
use squall_tests::program;
use squall_tests::whole::Whole;

fn shipped(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/monitoring").join(name)
}

fn read(name: &str) -> String {
    fs::read_to_string(shipped(name)).expect("read a monitoring file")
}

/// Submits a topology that produces every kind of metric.
fn submit(cluster: &Whole) {
    fs::write(cluster.folder().join("mood"), "fine").expect("write the mood");
    let mood = format!("mood={}", cluster.folder().join("mood").display());
    cluster.json(&["submit", &program("moody").display().to_string(), "--set", &mood]).expect("submit");
}

/// Returns the shipped configuration, with this cluster as its only targets.
fn configuration(cluster: &Whole) -> String {
    let line = |line: &str| match ["master-1", "worker-1"].into_iter().find(|name| line.contains(name)) {
        Some(name) => format!("      - targets: [\"{}\"]\n", cluster.member(name).http),
        None => format!("{}\n", line.replace("15s", "1s")),
    };
    let text: String = read("prometheus.yml").lines().map(line).collect();
    assert!(!text.contains("example.org"), "{text}");
    text
}

#[test]
fn prometheus_scrapes_over_tls_and_every_panel_has_data() {
    let cluster = Whole::secured(1, 1);
    cluster.certs().issue("user", "prometheus", &["--role", "read"]);
    submit(&cluster);
    fs::write(cluster.folder().join("alerts.yml"), read("alerts.yml")).unwrap();
    fs::write(cluster.folder().join("prometheus.yml"), configuration(&cluster)).unwrap();
    let prometheus = Prometheus::start(&cluster.folder().join("prometheus.yml"));

    let dashboard: Value = serde_json::from_str(&read("grafana.json")).unwrap();
    let targets = dashboard["panels"].as_array().unwrap().iter().flat_map(|it| it["targets"].as_array().unwrap());
    let panels =
        targets.map(|it| it["expr"].as_str().unwrap().replace("$topology", ".*").replace("$__rate_interval", "1m"));
    let rules = read("alerts.yml");
    let names = rules.split(|it: char| !it.is_ascii_alphanumeric() && it != '_').filter(|it| it.starts_with("squall_"));
    // A healthy cluster has no series of issues.
    let names = names.filter(|name| *name != "squall_cluster_issues");
    for query in panels.chain(names.map(str::to_owned)).chain(["sum(up) == 2".to_owned()]) {
        wait_for(&format!("data for {query}"), || {
            let series = prometheus.query(&query).unwrap();
            if series.contains("=>") { Ok(()) } else { Err(prometheus.query("up").unwrap()) }
        });
    }
}

#[test]
fn promtool_accepts_the_metrics_and_the_rules_pass_their_tests() {
    promtool(&["test", "rules", shipped("alerts.test.yml").to_str().unwrap()], "").unwrap();

    let cluster = Whole::start(1, 1);
    submit(&cluster);
    for (name, series) in
        [("master-1", "squall_component_complete_latency_seconds_count"), ("worker-1", "squall_worker_slots")]
    {
        let metrics = wait_for(series, || {
            let mut stream = TcpStream::connect(&cluster.member(name).http).unwrap();
            stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
            let mut response = String::new();
            stream.read_to_string(&mut response).unwrap();
            let body = response.split_once("\r\n\r\n").unwrap().1.to_owned();
            if body.contains(series) { Ok(body) } else { Err(response) }
        });
        promtool(&["check", "metrics"], &metrics).unwrap();
    }
}
