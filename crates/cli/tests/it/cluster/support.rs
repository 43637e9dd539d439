//! Test fixtures: a real master process, scripted workers, and helpers that run the CLI.

use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;
use squall_proto::v1;
use squall_proto::v1::master_message::Kind as Down;
use squall_proto::v1::worker_link_client::WorkerLinkClient;
use squall_proto::v1::worker_message::Kind as Up_;
use tempfile::TempDir;
use tokio::sync::mpsc;

/// A single-master cluster, which is stopped on drop.
pub struct Up {
    child: Child,
    pub address: String,
    pub dashboard: String,
    pub postgres: Option<String>,
    pub dir: TempDir,
}

pub fn squall() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_squall"));
    command.env_clear().env("HOME", "/nowhere").stdin(Stdio::null());
    command
}

impl Up {
    pub fn start(flags: &[&str]) -> Self {
        Self::of("up", flags)
    }

    /// Starts a master without workers.
    pub fn master(flags: &[&str]) -> Self {
        Self::of("master", flags)
    }

    fn of(verb: &str, flags: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut command = squall();
        command.args(["-o", "json", verb, "--http-listen", "127.0.0.1:0", "--name", "m-1", "--log-level", "error"]);
        command.env("SQUALL_LISTEN", "127.0.0.1:0").env("SQUALL_DATA_DIR", dir.path().join("data")).args(flags);
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let up: Value = serde_json::from_str(&line).unwrap();
        let pid = if verb == "up" { &up["pids"][0] } else { &up["pid"] };
        assert_eq!(*pid, child.id());
        let dashboard = up["dashboard"].as_str().unwrap().to_owned();
        let postgres = up["postgres"].as_str().map(str::to_owned);
        Self { address: up["grpc"].as_str().unwrap().to_owned(), dashboard, postgres, child, dir }
    }

    /// Kills the process, and returns its data directory.
    pub fn ended(mut self) -> TempDir {
        let dir = std::mem::replace(&mut self.dir, tempfile::tempdir().unwrap());
        drop(self);
        dir
    }

    /// Runs a command, and returns its exit code, stdout and stderr.
    pub fn run(&self, line: &str) -> (i32, String, String) {
        self.run_with(&[], line)
    }

    pub fn run_with(&self, before: &[&str], line: &str) -> (i32, String, String) {
        let mut command = squall();
        command.args(["--connect", &self.address]).args(before).args(line.split(' ')).current_dir(self.dir.path());
        ran(&mut command)
    }

    /// Like `run`, for arguments that contain spaces.
    pub fn output(&self, words: &[&str]) -> (i32, String, String) {
        ran(squall().args(["--connect", &self.address]).args(words).current_dir(self.dir.path()))
    }

    /// Returns a command's output without ports, ids and times, which vary between runs.
    pub fn table(&self, line: &str) -> String {
        let (code, stdout, stderr) = self.run(line);
        assert_eq!((code, stderr.as_str()), (0, ""), "{line}");
        stdout.replace(&self.address, "ADDRESS")
    }

    pub fn json(&self, line: &str) -> Value {
        let (code, stdout, stderr) = self.run(&format!("-o json {line}"));
        assert_eq!(code, 0, "{line}: {stderr}");
        serde_json::from_str(&stdout).unwrap()
    }
}

impl Drop for Up {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub fn ran(command: &mut Command) -> (i32, String, String) {
    let output = command.output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

fn report_for(slot: &v1::DesiredSlot) -> v1::SlotReport {
    v1::SlotReport {
        number: slot.number,
        topology: slot.topology.clone(),
        topology_version: slot.topology_version,
        assignment_version: slot.assignment_version,
        done_version: slot.assignment_version,
        incarnation: 1,
        state: v1::SlotState::Running.into(),
        ..v1::SlotReport::default()
    }
}

fn metrics(report: &v1::SlotReport) -> Up_ {
    let slot = Some(v1::Slot { number: report.number, ..v1::Slot::default() });
    Up_::Stats(v1::SlotStats { slot, incarnation: report.incarnation, ..v1::SlotStats::default() })
}

fn beat(slots: &[v1::SlotReport], revision: u64) -> Up_ {
    Up_::Heartbeat(v1::Heartbeat { reports: slots.to_vec(), revision, ..v1::Heartbeat::default() })
}

/// A scripted worker that registers, sends heartbeats and answers probes. It disconnects without notice on drop.
pub struct Worker {
    _runtime: tokio::runtime::Runtime,
}

impl Worker {
    /// Starts a worker whose slots reach their desired state at once, and waits until it is registered.
    pub fn compliant(address: &str, name: &str) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        runtime.block_on(Self::enter(format!("http://{address}"), name));
        Self { _runtime: runtime }
    }

    async fn enter(address: String, name: &str) {
        let worker_message = |kind| v1::WorkerMessage { kind: Some(kind) };
        let hello = v1::Hello {
            name: name.to_owned(),
            incarnation: 1,
            address: format!("{name}:7500"),
            slots: 4,
            capacity: Some(v1::Resources { cpu_percent: 800, memory_mib: 8_192 }),
            slot_level: squall_proto::slot::LEVEL,
            ..v1::Hello::default()
        };
        let (up, upward) = mpsc::channel(16);
        up.send(worker_message(Up_::Hello(hello))).await.unwrap();
        let mut client = WorkerLinkClient::connect(address).await.unwrap();
        let mut down = client.link(tokio_stream::wrappers::ReceiverStream::new(upward)).await.unwrap().into_inner();
        assert!(matches!(down.message().await.unwrap().unwrap().kind, Some(Down::Welcome(_))));
        tokio::spawn(async move {
            let mut beats = tokio::time::interval(Duration::from_millis(200));
            let (mut slots, mut revision) = (Vec::new(), 0);
            loop {
                let answer = tokio::select! {
                    _ = beats.tick() => beat(&slots, revision),
                    received = down.message() => match received {
                        Ok(Some(v1::MasterMessage { kind: Some(Down::Probe(probe)) })) => {
                            Up_::ProbeResult(v1::ProbeResult { id: probe.id, answered: false })
                        }
                        Ok(Some(v1::MasterMessage { kind: Some(Down::Desired(desired)) })) => {
                            slots = desired.slots.iter().map(report_for).collect();
                            revision = desired.revision;
                            beat(&slots, revision)
                        }
                        Ok(Some(_)) => continue,
                        Ok(None) | Err(_) => return,
                    },
                };
                for message in [answer].into_iter().chain(slots.iter().map(metrics)) {
                    if up.send(worker_message(message)).await.is_err() {
                        return;
                    }
                }
            }
        });
    }
}

/// The program of a topology: the SDK's word count.
pub fn word_count() -> PathBuf {
    squall_tests::program("word_count")
}

/// Waits until a condition holds.
pub fn until(what: &str, mut is: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while !is() {
        assert!(Instant::now() < deadline, "not in time: {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}
