//! Tests how slots that hang, stop, flood or become isolated are handled and reported.

use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::{Pid, Signal};
use squall_proto::slot;
use squall_tests::until;
use squall_tests::whole::{SOON, SlotProcess, Whole};

use squall_tests::books::Oracle;
use squall_tests::program;

/// The topology that stops when no master is reachable.
struct Hermit(PathBuf);

impl Hermit {
    fn submit(cluster: &Whole) -> Self {
        let dir = cluster.folder().join("hermit");
        std::fs::create_dir_all(&dir).expect("there is room for a folder");
        let (program, setting) = (program("hermit").display().to_string(), format!("dir={}", dir.display()));
        cluster.json(&["submit", &program, "--set", &setting]).expect("it is taken");
        Self(dir)
    }

    fn tokens(&self) -> Vec<String> {
        let text = std::fs::read_to_string(self.0.join("tokens")).unwrap_or_default();
        let whole = text.rfind('\n').map_or("", |end| &text[..end]);
        whole.lines().map(str::to_owned).collect()
    }

    /// Waits until the topology has written more tokens.
    async fn goes_on(&self) {
        let before = self.tokens().len();
        let more = || async {
            let now = self.tokens().len();
            if now >= before + 20 { Ok(()) } else { Err(format!("{} more", now - before)) }
        };
        until("tokens", SOON, more).await;
    }

    /// Checks that the fencing tokens never decrease.
    fn tokens_only_grow(&self) {
        let tokens = self.tokens();
        let falls = tokens.windows(2).find(|pair| pair[1] < pair[0]);
        assert!(falls.is_none(), "{falls:?}");
    }
}

fn events(cluster: &Whole) -> String {
    cluster.text(&["events"])
}

fn is_alive(pid: i32) -> bool {
    Path::new(&format!("/proc/{pid}")).exists()
}

#[tokio::test]
async fn a_paused_slot_is_detected_by_its_silence_and_replaced() {
    let cluster = Whole::start(1, 2);
    let oracle = Oracle::submit(&cluster);
    let before = cluster.running("oracle").await;
    oracle.makes_progress().await;
    let victim = before.iter().find(|slot| slot.worker == "worker-1").expect("it has a slot").clone();
    let stopped = std::time::Instant::now();
    rustix::process::kill_process(Pid::from_raw(victim.pid).expect("a pid"), Signal::STOP).expect("it runs");
    let newer = |slot: &SlotProcess| slot.worker != "worker-1" || slot.incarnation > victim.incarnation;
    cluster
        .slots_that("another life of the slot", "oracle", |slots| {
            slots.iter().all(|slot| slot.state == "running" && newer(slot))
        })
        .await;
    assert!(stopped.elapsed() >= Duration::from_secs(2), "silence was waited for");
    assert!(!is_alive(victim.pid));
    oracle.makes_progress().await;
    oracle.is_whole().await;
    // The sinks are keyed, so the possible loss of their state is reported.
    let told = || async {
        let said = events(&cluster);
        if said.contains("state-lost") { Ok(()) } else { Err(said) }
    };
    until("an event for the state that is lost", SOON, told).await;
    let described = cluster.json(&["describe", "oracle"]).expect("it is there").to_string();
    assert!(described.contains("SQ8013") && described.contains("sink in slot worker-1/"), "{described}");
}

#[tokio::test]
async fn a_hung_call_is_reported_and_its_slot_is_restarted() {
    let cluster = Whole::start(1, 1);
    let hermit = Hermit::submit(&cluster);
    let before = cluster.running("hermit").await;
    hermit.goes_on().await;
    std::fs::write(hermit.0.join("hang"), "").expect("the folder can be written");
    let newer = |slot: &SlotProcess| before.iter().all(|old| slot.incarnation > old.incarnation);
    let slots = cluster
        .slots_that("another life", "hermit", |slots| slots.iter().all(|slot| slot.state == "running" && newer(slot)))
        .await;
    hermit.goes_on().await;
    hermit.tokens_only_grow();
    assert!(slots.iter().all(|slot| slot.worker == "worker-1"));
    let said = cluster.text(&["logs", "hermit", "--grep", "SQ8015"]);
    assert!(said.contains("a call of sink"), "{said}");
}

/// Submits the topology with a slow sink, and returns its slot.
pub(super) async fn slow(cluster: &Whole) -> SlotProcess {
    cluster.json(&["submit", &program("slow").display().to_string()]).expect("it is taken");
    cluster.running("slow").await.pop_first().expect("it has one")
}

/// Returns the numbers in a slot's log file.
pub(super) fn numbers(log: &Path) -> Vec<u64> {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    text.lines().filter_map(|line| line.split_once(' ')?.0.parse().ok()).collect()
}

/// Waits until a slot's log file has a number greater than `number`.
pub(super) async fn is_beyond(log: &Path, number: u64) {
    let beyond = || async {
        let last = numbers(log).last().copied();
        if last.is_some_and(|it| it > number) { Ok(()) } else { Err(format!("{last:?} after {number}")) }
    };
    until("later numbers", SOON, beyond).await;
}

#[tokio::test]
async fn a_task_blocked_by_a_slow_sink_is_reported_but_not_restarted() {
    let cluster = Whole::start(1, 1);
    let before = slow(&cluster).await;
    let named = || async {
        let said = cluster.json(&["why", "slow"])?.to_string();
        if said.contains("`numbers` waits for `sink`, whose queue is full") { Ok(()) } else { Err(said) }
    };
    until("who waits", SOON, named).await;
    // Wait for three times the limit on a single call.
    let log = cluster.member("worker-1").data_dir.join("slots/0").join(slot::STDOUT);
    is_beyond(&log, numbers(&log).last().copied().unwrap_or(0) + 150).await;
    assert_eq!(cluster.running("slow").await, [before].into());
}

#[tokio::test]
async fn an_isolated_topology_stops_until_a_master_returns() {
    let cluster = Whole::start(1, 1);
    let hermit = Hermit::submit(&cluster);
    let slots = cluster.running("hermit").await;
    hermit.goes_on().await;
    cluster.kill("master-1");
    let gone = || async { if slots.iter().any(|slot| is_alive(slot.pid)) { Err("it runs on") } else { Ok(()) } };
    until("the end of its process", SOON, gone).await;
    let mut again = cluster.start_again("master-1");
    hermit.goes_on().await;
    hermit.tokens_only_grow();
    again.kill().expect("it runs");
    again.wait().expect("it has ended");
}

#[tokio::test]
async fn an_isolated_topology_stops_even_if_its_daemon_is_down() {
    let cluster = Whole::start(1, 1);
    let hermit = Hermit::submit(&cluster);
    let slots = cluster.running("hermit").await;
    hermit.goes_on().await;
    cluster.kill("worker-1");
    let gone = || async { if slots.iter().any(|slot| is_alive(slot.pid)) { Err("it runs on") } else { Ok(()) } };
    until("the end of its process", SOON, gone).await;
    hermit.tokens_only_grow();
}

#[tokio::test]
async fn a_worker_reports_a_full_disk_and_does_not_restart_slots_in_a_loop() {
    let cluster = Whole::with_worker(&[], Some(512));
    let dir = cluster.folder().join("books");
    std::fs::create_dir_all(&dir).expect("there is room for a folder");
    let setting = format!("dir={}", dir.display());
    let program = program("hermit").display().to_string();
    cluster.json(&["submit", &program, "--set", &setting]).expect("it is taken");
    let said = || async {
        let status = cluster.json(&["status"])?.to_string();
        if status.contains("SQ8007") { Ok(()) } else { Err(status) }
    };
    until("the concern for a package that can't be kept", SOON, said).await;
    // Slot reports arrive apart from the worker's problems, and each retry writes a partial file again.
    until("waiting slots and no partial package", SOON, || async {
        let described = cluster.json(&["describe", "hermit"])?;
        let mut slots = described["slots"].as_array().into_iter().flatten();
        let all_wait = slots.all(|slot| slot["state"] == "waiting" && slot["failures"] == 0);
        let kept =
            std::fs::read_dir(cluster.member("worker-1").data_dir.join("packages")).expect("it is there").count();
        if all_wait && kept == 0 { Ok(()) } else { Err(format!("{kept} files; {described}")) }
    })
    .await;
    assert!(is_alive(cluster.member("worker-1").pid));
}

/// Waits until the masters see a worker in this state.
pub(super) async fn is(cluster: &Whole, worker: &str, state: &str) {
    let seen = || async {
        let workers = cluster.json(&["workers"])?;
        let found = workers["workers"].as_array().into_iter().flatten().find(|it| it["name"] == worker);
        if found.is_some_and(|it| it["state"] == state) { Ok(()) } else { Err(workers.to_string()) }
    };
    until(state, SOON, seen).await;
}

#[tokio::test]
async fn a_worker_that_starts_on_a_full_disk_waits_for_space_while_its_slots_run() {
    let cluster = Whole::start(1, 2);
    let oracle = Oracle::submit(&cluster);
    let before = cluster.running("oracle").await;
    oracle.makes_progress().await;
    cluster.kill("worker-1");
    // Make the worker's first write fail for lack of space.
    let first = cluster.member("worker-1").data_dir.join("memory.new");
    std::os::unix::fs::symlink("/dev/full", &first).expect("the folder can be written");
    let _again = cluster.start_all_again(&["worker-1".to_owned()]);
    is(&cluster, "worker-1", "cut-off").await;
    oracle.makes_progress().await;
    std::fs::remove_file(first).expect("it is there");
    is(&cluster, "worker-1", "alive").await;
    assert_eq!(cluster.running("oracle").await, before, "no process was started anew");
}

#[test]
fn a_worker_without_root_refuses_to_run_slots_as_another_user() {
    let folder = tempfile::tempdir().unwrap();
    // The build folder may be closed to other users.
    let binary = folder.path().join("squall");
    std::fs::copy(squall_tests::squall(), &binary).unwrap();
    let mut command = std::process::Command::new(binary);
    command.env_clear();
    if rustix::process::geteuid().is_root() {
        std::os::unix::fs::chown(folder.path(), Some(65_534), None).unwrap();
        std::os::unix::process::CommandExt::uid(&mut command, 65_534);
    }
    command.args(["worker", "--listen", "127.0.0.1:0", "--http-listen", "", "--slots-run-as", "nobody", "--data-dir"]);
    let output = command.arg(folder.path().join("data")).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("SQ8018"), "{output:?}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn slots_run_as_another_user_who_sees_nothing_of_the_worker() {
    let cluster = Whole::with_worker(&["--slots-run-as", "65534:65534"], None);
    let open = |path: &Path, mode| {
        let permissions = std::os::unix::fs::PermissionsExt::from_mode(mode);
        std::fs::set_permissions(path, permissions).expect("root may do that");
    };
    open(cluster.folder(), 0o711);
    std::fs::create_dir(cluster.folder().join("hermit")).expect("there is room for a folder");
    open(&cluster.folder().join("hermit"), 0o777);
    let hermit = Hermit::submit(&cluster);
    let slots = cluster.running("hermit").await;
    hermit.goes_on().await;
    let slot = slots.iter().next().expect("it has one");
    let status = std::fs::read_to_string(format!("/proc/{}/status", slot.pid)).expect("it runs");
    let of = |name: &str| status.lines().find_map(|line| line.strip_prefix(name)).map_or_default(str::trim);
    assert_eq!((of("Uid:"), of("Gid:")), ("65534\t65534\t65534\t65534", "65534\t65534\t65534\t65534"));
    assert_eq!(of("Groups:"), "");
    // The worker's persisted state contains secrets, and its keys are private.
    let data = &cluster.member("worker-1").data_dir;
    for (path, mode) in [("memory", 0o600), ("keys", 0o700), ("slots/0", 0o700), ("packages", 0o710)] {
        use std::os::unix::fs::PermissionsExt as _;
        let found = std::fs::metadata(data.join(path)).expect("it is there").permissions().mode() & 0o777;
        assert_eq!(found, mode, "{path}");
    }
    squall_tests::whole::kill(slot.pid);
    hermit.goes_on().await;
    hermit.tokens_only_grow();
}
