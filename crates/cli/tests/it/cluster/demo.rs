//! Tests the demo on an existing cluster.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use super::support::{Up, ran, squall, until};

#[test]
fn the_demo_runs_on_an_existing_cluster_and_removes_its_topology() {
    let up = Up::start(&[]);
    let mut command = squall();
    command.args(["--connect", &up.address, "demo", "--for", "2s", "--rate", "2000"]);
    let (code, stdout, stderr) = ran(&mut command);
    assert!(stdout.contains("Over all posts\n") && stdout.contains("#music"), "{stdout}");
    let summary = stdout.lines().last().unwrap();
    let emitted = summary.split(": ").nth(1).and_then(|summary| summary.split(" emitted").next()).unwrap();
    let whole = format!(": {emitted} emitted, {emitted} acked, 0 failed, 0 timed out, 0 lost, 0 left");
    assert!(summary.starts_with("ended after ") && summary.ends_with(&whole) && emitted != "0", "{summary}");
    assert!(!stderr.contains("started a demo cluster"), "{stderr}");
    assert_eq!(code, 0);
    let none = "no topologies; add one with `squall apply FILE` or `squall submit BINARY`\n";
    until("it is gone", || up.table("topologies") == none);
}

/// Finds a slot's process by its working directory.
fn slot(up: &Up) -> Option<String> {
    let works_here = |pid: &String| {
        std::fs::read_link(format!("/proc/{pid}/cwd")).is_ok_and(|folder| folder.starts_with(up.dir.path()))
    };
    let processes = std::fs::read_dir("/proc").unwrap().flatten();
    processes.filter_map(|entry| entry.file_name().into_string().ok()).find(works_here)
}

#[test]
fn the_demos_totals_and_timer_continue_when_its_process_is_killed() {
    let up = Up::start(&[]);
    let mut demo = squall();
    demo.args(["--connect", &up.address, "demo", "--for", "8s", "--rate", "2000"]);
    let mut demo = demo.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let (mut acked, mut killed, mut overall, mut last) = (0, None, false, String::new());
    for line in BufReader::new(demo.stdout.take().unwrap()).lines().map(Result::unwrap) {
        let count = |what: &str| -> Option<u64> {
            let (before, _) = line.split_once(what)?;
            before.rsplit(' ').next()?.replace(',', "").parse().ok()
        };
        if let Some(now) = count(" acked") {
            assert!(now >= acked, "{acked} were acked before: {line}");
            acked = now;
        }
        if acked > 0 && killed.is_none() {
            let pid = slot(&up).unwrap();
            assert!(Command::new("kill").args(["-KILL", &pid]).status().unwrap().success());
            killed = Some(acked);
        }
        overall |= line == "Over all posts";
        last = line;
    }
    let code = demo.wait().unwrap().code();
    assert!(killed.is_some_and(|before| acked > before), "it went on: {last}");
    assert!(overall && last.starts_with("ended after "), "the new process knew its time: {last}");
    assert!(last.contains(" 0 lost, 0 left"), "rolled-back posts are not lost: {last}");
    assert_eq!(code, Some(0), "{last}");
}

#[test]
fn the_demos_metrics_are_shown_by_component_and_edge() {
    let up = Up::start(&[]);
    let mut demo = squall();
    demo.args(["--connect", &up.address, "demo", "--rate", "2000"]).stdout(Stdio::null());
    let mut demo = demo.stderr(Stdio::null()).spawn().unwrap();
    let deadline = Instant::now() + Duration::from_secs(120);
    let (posts, edges) = loop {
        let (code, stdout, _) = up.run("-o json top trending --once");
        let top: serde_json::Value = serde_json::from_str(&stdout).unwrap_or_default();
        let topology = &top["topologies"][0];
        let source = &topology["components"][0];

        // A spout publishes its latencies after its counts, so a report can have acks and no latency yet.
        let has_acks = source["acked_per_s"].as_f64().is_some_and(|rate| rate > 0.0);
        let has_latencies = source["complete_ns"]["count"].as_u64().is_some_and(|count| count > 0);
        if code == 0 && has_acks && has_latencies {
            break (source.clone(), topology["edges"].clone());
        }
        assert!(Instant::now() < deadline, "{stdout}");
    };
    assert_eq!((posts["component"].as_str(), &posts["is_spout"]), (Some("posts"), &true.into()));
    assert!(posts["complete_ns"]["p99"].as_u64().unwrap() >= posts["complete_ns"]["p50"].as_u64().unwrap());
    let named = |from: &str, to: &str| edges.as_array().unwrap().iter().any(|it| it["from"] == from && it["to"] == to);
    assert!(named("posts", "hashtags") && named("hashtags", "count") && named("count", "merge"), "{edges}");
    demo.kill().unwrap();
    demo.wait().unwrap();
}
