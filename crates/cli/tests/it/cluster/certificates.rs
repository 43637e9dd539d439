//! Tests certificate expiry and renewal with real daemons.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::support::{ran, squall, until};

/// A daemon whose certificate, data and log are named after its role. It is killed on drop.
struct Daemon {
    child: Child,
    ready: Value,
}

impl Daemon {
    fn start(dir: &Path, role: &str, flags: &str) -> Self {
        let line = format!(
            "-o json {role} --name {role} --listen 127.0.0.1:0 --http-listen 127.0.0.1:0 --data-dir {role} \
             --tls-ca certs/ca.crt --tls-cert certs/{role}.crt --tls-key certs/{role}.key {flags}"
        );
        let log = dir.join(format!("{role}.log"));
        let mut command = squall();
        command.args(line.split_whitespace()).current_dir(dir).stderr(File::create(&log).unwrap());
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut ready = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut ready).unwrap();
        let ready = serde_json::from_str(&ready).unwrap_or_else(|_| panic!("{:?}", std::fs::read_to_string(log)));
        Self { child, ready }
    }

    /// Returns the expiry that `/metrics` exports for the daemon's certificate.
    fn expiry(&self, dir: &Path) -> u64 {
        let mut openssl = Command::new("openssl");
        openssl.args("s_client -quiet -cert certs/ann.crt -key certs/ann.key -connect".split(' '));
        openssl.arg(self.ready["http"].as_str().unwrap()).current_dir(dir);
        let mut child = openssl.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
        let text = String::from_utf8(child.wait_with_output().unwrap().stdout).unwrap();
        let series = "squall_certificate_expiry_timestamp_seconds{kind=\"certificate\"} ";
        text.lines().find_map(|line| line.strip_prefix(series)?.parse().ok()).unwrap_or_else(|| panic!("{text}"))
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn run(dir: &Path, line: &str) -> (String, String) {
    let (code, stdout, stderr) = ran(squall().args(line.split_whitespace()).current_dir(dir));
    assert_eq!(code, 0, "{line}: {stdout}{stderr}");
    (stdout, stderr)
}

fn issue(dir: &Path, role: &str, days: u32) {
    for extension in ["crt", "key"] {
        let _ = std::fs::remove_file(dir.join(format!("certs/{role}.{extension}")));
    }
    run(dir, &format!("certs issue {role} --name {role} --host 127.0.0.1 --days {days}"));
}

#[test]
fn expiring_certificates_turn_status_amber_and_are_renewed_without_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path();
    run(dir, "certs init");
    run(dir, "certs issue user --name ann --days 2");
    ["master", "worker"].into_iter().for_each(|role| issue(dir, role, 10));
    let master = Daemon::start(dir, "master", "");
    let address = master.ready["grpc"].as_str().unwrap().to_owned();
    let mut daemons = [("master", master), ("worker", Daemon::start(dir, "worker", &format!("--masters {address}")))];
    let status =
        format!("--connect {address} --ca certs/ca.crt --cert certs/ann.crt --key certs/ann.key -o json status");
    let certificate_issues = || {
        let status: Value = serde_json::from_str(&run(dir, &status).0).unwrap();
        let issues = status["concerns"].as_array().unwrap().iter();
        let issues = issues.filter(|it| it["code"].as_str().unwrap().starts_with("SQ61"));
        issues
            .map(|it| format!("{} {} {}", it["health"], it["code"], it["subject"]).replace('"', ""))
            .collect::<Vec<_>>()
    };
    until("both are amber", || certificate_issues() == ["amber SQ6112 master master", "amber SQ6112 worker worker"]);
    assert!(run(dir, &status).1.starts_with("warning: SQ6112: the client certificate expires at "));

    for (role, daemon) in &mut daemons {
        kill_process(Pid::from_child(&daemon.child), Signal::HUP).unwrap();
        let log = || std::fs::read_to_string(dir.join(format!("{role}.log"))).unwrap();
        until("SIGHUP reloads the unchanged files", || log().contains("reloaded certificate"));
        let before = daemon.expiry(dir);
        issue(dir, role, 100);
        until("the new expiry is exported", || daemon.expiry(dir) >= before + 90 * 86_400);
        assert_eq!(daemon.child.try_wait().unwrap(), None, "{}", log());
    }
    until("the issues are gone", || certificate_issues().is_empty());
}

#[test]
fn a_master_without_tls_survives_sighup() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = squall();
    command.args(["master", "--listen", "127.0.0.1:0", "--http-listen=", "--data-dir"]).arg(dir.path().join("data"));
    let log = dir.path().join("log");
    let child = command.stdout(Stdio::piped()).stderr(File::create(&log).unwrap()).spawn().unwrap();
    let mut master = Daemon { child, ready: Value::Null };
    let mut stdout = BufReader::new(master.child.stdout.take().unwrap());
    stdout.read_line(&mut String::new()).unwrap();
    kill_process(Pid::from_child(&master.child), Signal::HUP).unwrap();
    until("it logs the signal", || std::fs::read_to_string(&log).unwrap().contains("ignoring SIGHUP"));
    assert_eq!(master.child.try_wait().unwrap(), None);
}
