//! `squall connectors`, `squall demo --live`, and the HTTP source's address in `squall describe`.
//!
//! Every live demo has `--live-url`, so that no test contacts Bluesky.

use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, SystemTime};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use squall_test_servers::Port;
use squall_tests::until;
use squall_tests::whole::Whole;
use tokio_tungstenite::tungstenite::{self, Message};

const SQUALL: &str = env!("CARGO_BIN_EXE_squall");

fn squall(line: &str) -> Command {
    let mut command = Command::new(SQUALL);
    command.args(line.split(' ')).env_remove("SQUALL_CONNECT").stdin(Stdio::null());
    command
}

/// Runs a command that must succeed, and returns its output.
fn stdout(command: &mut Command) -> String {
    let Output { status, stdout, stderr } = command.output().unwrap();
    assert!(status.success(), "{}", String::from_utf8_lossy(&stderr));
    String::from_utf8(stdout).unwrap()
}

#[test]
fn connectors_are_listed_as_a_table_and_as_json() {
    let list: Value = serde_json::from_str(&stdout(&mut squall("-o json connectors"))).unwrap();
    let list = list["connectors"].as_array().unwrap();
    for (kind, name) in [("source", "bluesky"), ("source", "kafka"), ("sink", "kafka"), ("table", "file")] {
        assert!(list.iter().any(|it| it["kind"] == kind && it["type"] == name), "{kind} {name}");
    }
    assert!(list.iter().all(|it| it["description"] != ""), "{list:?}");
    let table = stdout(&mut squall("connectors"));
    assert_eq!(table.lines().count(), list.len() + 1);
    assert!(table.lines().any(|line| line.contains(" websocket ") && line.ends_with("Reads a WebSocket.")), "{table}");
}

/// Starts a Jetstream server that sends the same events to every client, and returns its URL.
fn firehose() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("ws://{}/subscribe", listener.local_addr().unwrap());
    let start_us = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_micros() as u64;
    let post = |second: u64, operation: &str, text: &str| {
        let commit = json!({ "operation": operation, "collection": "app.bsky.feed.post", "record": { "text": text } });
        json!({ "time_us": start_us + second * 1_000_000, "kind": "commit", "commit": commit })
    };
    let events = [
        post(0, "create", "#Rain again"),
        json!({ "time_us": start_us, "kind": "identity" }),
        post(0, "update", "#edited"),
        post(3, "create", "This post closes the first windows."),
    ];
    std::thread::spawn(move || {
        let mut open = Vec::new();
        for mut socket in listener.incoming().filter_map(|socket| tungstenite::accept(socket.ok()?).ok()) {
            // The demo closes its first connection at once.
            let _ = events.iter().try_for_each(|event| socket.send(Message::text(event.to_string())).ok());
            open.push(socket);
        }
    });
    url
}

#[test]
fn the_live_demo_ranks_the_hashtags_of_new_posts() {
    for place in [" --local", ""] {
        let mut command = squall(&format!("demo --live --live-url {} --for 120s{place}", firehose()));
        let mut demo = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(demo.stdout.take().unwrap()).lines().map(Result::unwrap);
        assert!(lines.next().unwrap().starts_with("Trending hashtags in live posts from Bluesky"));
        let ranking = lines.find(|line| line.contains("#rain")).unwrap();
        assert!(!ranking.contains("#edited"), "{ranking}");
        kill_process(Pid::from_child(&demo), Signal::INT).unwrap();
        let summary: Vec<_> = lines.collect();
        assert!(summary.iter().any(|line| line.starts_with("posts 2,")), "{summary:?}");
        assert!(demo.wait().unwrap().success());
    }
}

#[test]
fn the_live_demo_says_why_it_cannot_connect_and_names_the_offline_demo() {
    let port = Port::reserve();
    let output = squall(&format!("demo --live --live-url ws://{}/subscribe", port.address())).output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    for part in ["error[SQ3107]", &port.address(), "Connection refused", "run `squall demo` for the offline demo"] {
        assert!(stderr.contains(part), "{stderr}");
    }
    assert_eq!((output.status.code(), output.stdout.len()), (Some(1), 0));
    assert_eq!(squall("demo --live --live-url nonsense").output().unwrap().status.code(), Some(2));
}

#[tokio::test]
async fn describe_shows_the_address_at_which_a_cluster_accepts_records() {
    let (cluster, folder) = (Whole::start_with(Path::new(SQUALL), 1, 1), tempfile::tempdir().unwrap());
    let file = "name = 'ingest'\nparallelism = 1\n\
                [spout.readings]\ntype = 'http'\nlisten = '127.0.0.1:0'\nfields = { n = 'int' }\n\
                [sink.out]\ntype = 'file'\ninput = 'readings'\npath = 'out.jsonl'\n";
    std::fs::write(folder.path().join("ingest.toml"), file).unwrap();
    let master = cluster.members().iter().find(|member| member.role == "master").unwrap();
    let run = |line: &str| {
        stdout(squall(&format!("--connect {} --timeout 120s {line}", master.address)).current_dir(folder.path()))
    };
    run("submit ingest.toml --wait");
    let address = async || {
        let described: Value = serde_json::from_str(&run("-o json describe ingest")).unwrap();
        described["listeners"][0]["url"].as_str().map(str::to_owned).ok_or(described.to_string())
    };
    let url = until("the source listens", Duration::from_secs(120), address).await;
    assert!(run("describe ingest").contains(&format!("readings  {url}")));
    let answer =
        stdout(Command::new("curl").args(["-q", "-sSf", "--noproxy", "*", "-m", "120", "-d", "{\"n\":7}", &url]));
    assert_eq!(answer, "{\"records\":1,\"rejected\":0}\n");
    let written = async || {
        let rows = std::fs::read_to_string(folder.path().join("out.jsonl")).unwrap_or_default();
        if rows == "{\"n\":7}\n" { Ok(()) } else { Err(rows) }
    };
    until("the row is written", Duration::from_secs(120), written).await;
}
