//! A topology with checkpoints commits each row exactly once, through failures and through planned changes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::{Command, Output};

use serde_json::{Value, json};
use squall_tests::whole::{SOON, SlotProcess, Whole, kill};
use squall_tests::{program, until};

/// The `tally` example on a cluster.
pub(super) struct Tally<'a> {
    pub cluster: &'a Whole,
    dir: PathBuf,
}

impl<'a> Tally<'a> {
    pub fn new(cluster: &'a Whole) -> Self {
        let dir = cluster.folder().join("rows");
        std::fs::create_dir(&dir).expect("the folder is writable");
        Self { cluster, dir }
    }

    fn try_submit(&self, checkpoints: bool, more: &[&str]) -> Output {
        let edit = |description: &mut Value| {
            if checkpoints {
                description["checkpoints"] = json!({ "interval": "200ms" });
            }
        };
        self.submit_edited(edit, more)
    }

    pub fn submit_edited(&self, edit: impl FnOnce(&mut Value), more: &[&str]) -> Output {
        let program = program("tally").display().to_string();
        let described = Command::new(&program).arg("--describe").output().expect("the example runs");
        let mut description: Value = serde_json::from_slice(&described.stdout).expect("it prints JSON");
        edit(&mut description);
        let file = self.cluster.folder().join("tally.json");
        std::fs::write(&file, description.to_string()).expect("the folder is writable");
        let (file, dir) = (file.display().to_string(), format!("dir={}", self.dir.display()));
        let submit = ["submit", &program, "--description", &file, "--set", &dir, "--set", "batch=1"];
        self.cluster.squall(&[&submit, more].concat())
    }

    fn submit(&self, checkpoints: bool, more: &[&str]) {
        succeeded(&self.try_submit(checkpoints, more));
    }

    fn run(&self, line: &[&str]) {
        succeeded(&self.cluster.squall(line));
    }

    /// Returns the number of committed rows if they have no gap, as between two commits.
    ///
    /// # Panics
    /// Panics if a number or a running count is there twice.
    fn rows(&self) -> Result<usize, String> {
        let (mut splits, mut keys) = (BTreeMap::<i64, BTreeSet<i64>>::new(), BTreeMap::<i64, BTreeSet<i64>>::new());
        let files = std::fs::read_dir(&self.dir).expect("the folder exists").flatten().map(|file| file.path());
        // A listing may name a file twice if a repeated commit replaces it meanwhile.
        let files: BTreeSet<_> = files.filter(|file| file.extension().is_some_and(|it| it == "rows")).collect();
        for file in files {
            for line in std::fs::read_to_string(&file).expect("commits are never removed").lines() {
                let fields: Vec<i64> = line.split(' ').map(|field| field.parse().expect("a number")).collect();
                let is_new = splits.entry(fields[0] % 4).or_default().insert(fields[0] / 4 + 1);
                assert!(is_new, "the number in {line:?} was committed again by {}", file.display());
                let is_new = keys.entry(fields[1]).or_default().insert(fields[2]);
                assert!(is_new, "the count in {line:?} was committed again by {}", file.display());
            }
        }
        for (what, sequences) in [("split", &splits), ("key", &keys)] {
            let has_gap = |all: &BTreeSet<i64>| all.last().copied() != i64::try_from(all.len()).ok();
            if let Some((name, all)) = sequences.iter().find(|(_, all)| has_gap(all)) {
                return Err(format!("{what} {name} has {} rows, up to {:?}", all.len(), all.last()));
            }
        }
        Ok(splits.values().map(BTreeSet::len).sum())
    }

    /// Waits until two more commits have added rows, so at least one is from after this call.
    pub async fn advances(&self, after: &str) {
        let mut before = 0;
        for _ in 0..3 {
            let more = || async move {
                let rows = self.rows()?;
                if rows > before { Ok(rows) } else { Err(format!("still {rows} rows")) }
            };
            before = until(&format!("exact output after {after}"), SOON, more).await;
        }
    }

    pub fn events(&self) -> String {
        self.cluster.text(&["events"])
    }

    async fn happens(&self, kind: &str, times: usize) {
        until(kind, SOON, || async {
            let events = self.events();
            if events.matches(kind).count() >= times { Ok(()) } else { Err(events) }
        })
        .await;
    }

    /// Kills the topology, and checks that it stopped on a complete checkpoint.
    pub async fn ends(&self) {
        // A kill is refused until the leader has heard of the latest recovery.
        until("the kill", SOON, || async { self.cluster.json(&["kill", "tally"]) }).await;
        self.happens("topology-forgotten", 1).await;
        assert!(self.rows().expect("the last commit is complete") > 0);
        assert!(!self.events().contains("state-lost"));
    }
}

impl Drop for Tally<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for line in [&["status"][..], &["events"], &["logs", "tally"]] {
                eprintln!("---- {line:?}\n{}", self.cluster.text(line));
            }
        }
    }
}

pub(super) fn succeeded(output: &Output) {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[tokio::test]
async fn output_stays_exact_after_losing_slots_a_node_and_the_whole_cluster() {
    let cluster = Whole::start(1, 3);
    let tally = Tally::new(&cluster);
    tally.submit(true, &[]);
    let mut slots = cluster.running("tally").await;
    tally.advances("the start").await;
    assert_eq!(slots.len(), 3, "one slot coordinates, and two do not");
    for victim in slots.clone() {
        kill(victim.pid);
        let is_back =
            |slots: &BTreeSet<SlotProcess>| slots.iter().all(|slot| slot.state == "running" && slot.pid != victim.pid);
        slots = cluster.slots_that("the slot's next process", "tally", is_back).await;
        tally.advances(&format!("killing {victim:?}")).await;
    }
    cluster.kill_node("worker-1", &Vec::from_iter(slots));
    let has_moved = |slots: &BTreeSet<SlotProcess>| slots.iter().all(|slot| slot.worker != "worker-1");
    cluster.slots_that("failover", "tally", has_moved).await;
    tally.advances("losing a node").await;

    let daemons = ["master-1", "worker-2", "worker-3"].map(str::to_owned);
    daemons.iter().for_each(|name| cluster.kill(name));
    daemons.iter().flat_map(|name| cluster.processes_on(name)).for_each(kill);
    let _daemons = cluster.start_all_again(&daemons);
    cluster.running("tally").await;
    tally.advances("a power cut").await;
    tally.ends().await;
}

#[tokio::test]
async fn output_stays_exact_through_updates_rollbacks_and_migrations_over_tls() {
    let cluster = Whole::secured(1, 2);
    let tally = Tally::new(&cluster);
    tally.submit(false, &[]);
    until("output without checkpoints", SOON, || async { tally.rows().ok().filter(|rows| *rows > 0).ok_or("none") })
        .await;
    tally.submit(true, &["--update", "--keep-old", "0s", "--wait"]);
    tally.happens("upgrade-finished", 1).await;
    tally.happens("move-finished", 1).await;
    tally.advances("turning checkpoints on").await;

    let refused = tally.try_submit(false, &["--update"]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("SQ2922"), "{refused:?}");

    tally.run(&["rebalance", "tally", "--parallelism", "count=2"]);
    tally.happens("move-finished", 2).await;
    tally.advances("a rebalance").await;

    tally.submit(true, &["--update", "--keep-old", "1h", "--wait"]);
    tally.advances("an update").await;
    tally.run(&["rollback", "tally", "--wait"]);
    tally.happens("upgrade-finished", 2).await;
    tally.advances("a rollback behind the new version's commits").await;

    tally.submit(true, &["--update", "--set", "panics=true"]);
    tally.happens("upgrade-finished", 3).await;
    assert!(tally.events().contains("this version is broken"), "{}", tally.events());
    tally.advances("an automatic rollback").await;

    tally.run(&["drain", "worker-1"]);
    let has_moved = |slots: &BTreeSet<SlotProcess>| slots.iter().all(|slot| slot.worker != "worker-1");
    cluster.slots_that("the drain", "tally", has_moved).await;
    tally.advances("a drain").await;
    tally.ends().await;
}
