//! Tests `up`, `node`, `doctor` and `debug bundle` with real processes.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::Value;
use squall_test_servers::Port;

use super::support::{Up, ran, squall, until};

fn is_running(pid: u64) -> bool {
    // A zombie process has no command line.
    std::fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| !line.is_empty())
}

fn ready(child: &mut Child) -> Value {
    let mut line = String::new();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
    serde_json::from_str(&line).unwrap_or_else(|_| panic!("{line:?}"))
}

#[test]
fn the_processes_of_a_cluster_end_with_the_one_that_started_them_however_it_ends() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = squall();
    command.args(["-o", "json", "up", "--masters", "1", "--workers", "2", "--log-level", "error"]);
    command.args(["--listen", "127.0.0.1:0"]);
    let mut up = command.arg("--data-dir").arg(dir.path()).stdout(Stdio::piped()).spawn().unwrap();
    let printed = ready(&mut up);
    let processes = printed["processes"].as_array().unwrap();
    let roles: Vec<_> = processes.iter().map(|it| it["role"].as_str().unwrap()).collect();
    assert_eq!(roles, ["master", "worker", "worker"]);
    assert!(processes.iter().all(|it| it["grpc"].is_string() && it["http"].is_string() && it["data_dir"].is_string()));
    let pids: Vec<_> = processes.iter().map(|it| it["pid"].as_u64().unwrap()).collect();
    assert!(pids.iter().all(|pid| is_running(*pid)));
    // SIGKILL gives the process no chance to notify its children.
    up.kill().unwrap();
    up.wait().unwrap();
    until("all of them have ended", || !pids.iter().any(|pid| is_running(*pid)));
}

#[test]
fn the_processes_of_a_cluster_print_errors_in_the_requested_format() {
    // Only the master's process finds that its folder is a file.
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("master-1"), "").unwrap();

    for (format, start) in [("table", "error[SQ"), ("json", "{\"error\"")] {
        let mut command = squall();
        command.args(["-o", format, "up", "--masters", "1", "--listen", "127.0.0.1:0", "--data-dir"]).arg(dir.path());

        let stderr = String::from_utf8(command.output().unwrap().stderr).unwrap();
        let is_reported = stderr.lines().any(|line| line.starts_with(start) && line.contains("SQ6305"));
        assert!(is_reported, "{stderr}");
    }
}

/// Three nodes whose configuration files differ only in their addresses.
struct Nodes {
    dir: tempfile::TempDir,
    ports: Vec<u16>,
    running: Vec<Option<Child>>,
}

impl Nodes {
    fn start() -> Self {
        let ports = (0..3).map(|_| Port::reserve_until_exit().port()).collect();
        let mut nodes = Self { dir: tempfile::tempdir().unwrap(), ports, running: Vec::new() };
        for number in 0..3 {
            let node = nodes.spawn(number);
            nodes.running.push(Some(node));
        }
        nodes
    }

    fn spawn(&self, number: usize) -> Child {
        let masters: Vec<_> = self.ports.iter().map(|port| format!("\"127.0.0.1:{port}\"")).collect();
        let data = self.dir.path().join(format!("node-{number}"));
        let config = format!(
            "masters = [{}]\ndata_dir = {data:?}\n[http]\nlisten = \"\"\n[log]\nlevel = \"error\"\n[master]\nname = \"m-{number}\"\n\
             listen = \"127.0.0.1:{}\"\n[worker]\nname = \"w-{number}\"\nlisten = \"127.0.0.1:0\"\n",
            masters.join(", "),
            self.ports[number],
        );
        let file = self.dir.path().join(format!("{number}.toml"));
        std::fs::write(&file, config).unwrap();
        let mut command = squall();
        command.args(["-o", "json", "node", "--config"]).arg(file);
        command.stdout(Stdio::piped()).spawn().unwrap()
    }

    fn status(&self) -> Value {
        let connect: Vec<_> = self.ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let (_, stdout, _) = ran(squall().args(["-o", "json", "--connect", &connect.join(","), "status"]));
        serde_json::from_str(&stdout).unwrap_or_default()
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for child in self.running.iter_mut().flatten() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

#[test]
fn three_nodes_are_three_masters_and_three_workers_and_two_go_on_when_one_is_killed() {
    let mut nodes = Nodes::start();
    for (number, child) in nodes.running.iter_mut().flatten().enumerate() {
        let printed = ready(child);
        let names: Vec<_> = printed["processes"].as_array().unwrap().iter().map(|it| it["name"].clone()).collect();
        assert_eq!(names, [format!("m-{number}"), format!("w-{number}")]);
        assert_eq!(printed["pids"].as_array().unwrap().len(), 1, "one process");
    }
    let alive = |status: &Value, of: &str| status[format!("{of}_alive")].as_u64();
    let all = |nodes: &Nodes, count| {
        let status = nodes.status();
        (alive(&status, "masters"), alive(&status, "workers")) == (Some(count), Some(count))
    };
    until("all are alive", || all(&nodes, 3));
    let mut killed = nodes.running[0].take().unwrap();
    killed.kill().unwrap();
    killed.wait().unwrap();
    until("two are alive", || all(&nodes, 2));
    let mut again = nodes.spawn(0);
    ready(&mut again);
    nodes.running[0] = Some(again);
    until("all are alive again", || all(&nodes, 3));
    // A graceful stop, in which the node's worker leaves the cluster.
    let pid = nodes.running[1].as_ref().unwrap().id().to_string();
    assert!(Command::new("kill").args(["-TERM", &pid]).status().unwrap().success());
    assert_eq!(nodes.running[1].take().unwrap().wait().unwrap().code(), Some(0));
    until("it has left", || all(&nodes, 2));
}

#[test]
fn the_doctor_checks_the_machine_and_each_master() {
    let up = Up::start(&[]);
    let (code, stdout, stderr) = up.run("-o json doctor");
    let found: Value = serde_json::from_str(&stdout).unwrap_or_else(|_| panic!("{stderr}"));
    let of = |what: &str| {
        let findings = found["findings"].as_array().unwrap();
        findings
            .iter()
            .find(|it| it["what"].as_str().unwrap().starts_with(what))
            .unwrap_or_else(|| panic!("{found}"))
            .clone()
    };
    assert_eq!((code, &of("clock against 127.0.0.1:")["health"]), (0, &"green".into()));
    assert_eq!(of("release of 127.0.0.1:")["found"], env!("CARGO_PKG_VERSION"));
    assert!(of("open files")["found"].is_string());
    // A running master holds its own ports. A missing master is named, with a fix.
    let config = up.dir.path().join("m.toml");
    std::fs::write(&config, format!("listen = {:?}\ndata_dir = {:?}\n", up.address, up.dir.path().join("data")))
        .unwrap();
    let mut command = squall();
    command.args(["--connect", "127.0.0.1:1", "doctor", "--check", "--config"]).arg(&config);
    let (code, stdout, stderr) = ran(&mut command);
    assert!(stdout.contains("master's listen") && stdout.contains("accepting connections"), "{stdout}{stderr}");
    assert!(stdout.contains("fsync") && stdout.contains("free disk space for "), "{stdout}");
    assert!(stdout.contains("red: master 127.0.0.1:1\n  next: start the master"), "{stdout}");
    assert_eq!(code, 7);
}

fn unpacked(file: &Path) -> String {
    let output = Command::new("tar").arg("xzOf").arg(file).output().unwrap();
    assert!(output.status.success());
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn a_bundle_has_status_configuration_logs_and_metrics_but_no_secrets() {
    let up = Up::start(&[]);
    let dir = up.dir.path();
    let (code, _, stderr) = {
        let mut demo = squall();
        demo.args(["--connect", &up.address, "demo", "--for", "1ms", "--rate", "100"]);
        ran(&mut demo)
    };
    assert_eq!(code, 0, "{stderr}");
    let (code, secret, _) = up.run("tokens create ann --role admin");
    assert_eq!(code, 0);
    let secret = secret.trim();
    std::fs::write(dir.join("m.toml"), "listen = \"127.0.0.1:1\"\n# token = \"hunter-three\"\n").unwrap();
    std::fs::create_dir_all(dir.join("logs/slots/0")).unwrap();
    std::fs::write(dir.join("logs/slots/0/stderr.log"), format!("it broke at amqp://me:hunter-four@host, {secret}\n"))
        .unwrap();
    let words = [
        "--token",
        secret,
        "debug",
        "bundle",
        "b.tar.gz",
        "--config",
        "m.toml",
        "--data-dir",
        "logs",
        "--include-rows",
    ];
    let (code, stdout, stderr) = up.output(&words);
    assert!(code == 0 && stdout.starts_with("wrote b.tar.gz: "), "{stdout}{stderr}");
    let text = unpacked(&dir.join("b.tar.gz"));
    for there in [
        "\"health\": \"green\"",
        "worker-1",
        "topology-submitted",
        "listen = \"127.0.0.1:1\"",
        "it broke at",
        "findings",
    ] {
        assert!(text.contains(there), "{there} is missing");
    }
    assert!(!text.contains("hunter") && !text.contains(&secret[4..]), "a secret came through");
    let (code, _, stderr) = up.output(&words);
    assert!(code == 1 && stderr.contains("will not be overwritten"), "{stderr}");
}

#[test]
fn a_bundle_has_the_values_of_settings_only_on_request() {
    let up = Up::master(&[]);
    let description = serde_json::json!({
        "name": "t", "delivery": "at-least-once", "key_groups": 128, "message_timeout": "30s", "max_spout_pending": 1,
        "config": { "motto": "plain-1", "odbc": "Uid=me;Pwd=hunter;" },
        "components": [{
            "id": "s", "kind": "spout", "execution": "sync", "parallelism": 1, "tasks": 1, "streams": [], "inputs": [],
            "config": { "phrase": "plain-2" }, "resources": { "cpu_percent": 10, "memory_mib": 64 }, "tags": [],
        }],
    });
    std::fs::write(up.dir.path().join("t.json"), description.to_string()).unwrap();
    up.json("submit --description t.json --set other=plain-3 --set bus=nats://hunter@host");
    for (file, flags, values) in [("a.tar.gz", "", 0), ("b.tar.gz", " --include-settings", 3)] {
        up.json(&format!("debug bundle {file}{flags}"));
        let text = unpacked(&up.dir.path().join(file));
        assert!(text.contains("motto") && text.contains("phrase") && !text.contains("hunter"), "{text}");
        assert_eq!(text.matches("plain-").count(), values, "{text}");
    }
}
