//! The `changes` bolt before an `http` sink. The rows that the server gets must fold to the query's result.

pub mod recorder;
mod soak;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::path::PathBuf;

use serde::Deserialize;
use squall_test_servers::wait_for;
use tempfile::TempDir;

use self::recorder::Recorder;
use super::cdc::Run;

const PLAYERS: i64 = 60;

/// The bolts and the sink have different numbers of tasks, so that no row stays in its lane.
const PIPELINE: &str = r#"name = "positive"

[spout.scores]
type = "file"
path = "SCORES"
shared = true
follow = true
fields = { player = "int", points = "int" }

[bolt.totals]
sql = "SELECT player, sum(points) AS total FROM scores GROUP BY player HAVING sum(points) > 0"

[bolt.changed]
type = "changes"
input = "totals"
parallelism = 3

[bolt.shaped]
sql = "SELECT op, version, player, total FROM changed"
parallelism = 2

[sink.out]
type = "http"
input = "shaped"
url = "http://ADDRESS/"
batch_size = 4
parallelism = 3
"#;

/// The total of each player.
type Totals = BTreeMap<i64, i64>;

#[derive(Clone, Debug, PartialEq, Deserialize)]
struct Change {
    op: char,
    version: i64,
    player: i64,
    total: i64,
}

/// The input of the pipeline, and the server that gets its output.
struct Game {
    server: Recorder,
    totals: Totals,
    folder: TempDir,
}

impl Game {
    fn new() -> Self {
        let server = Recorder::start(|_| String::new());
        let game = Self { server, totals: Totals::new(), folder: tempfile::tempdir().unwrap() };
        File::create(game.scores()).unwrap();
        game
    }

    fn scores(&self) -> PathBuf {
        self.folder.path().join("scores.jsonl")
    }

    fn pipeline(&self) -> String {
        PIPELINE.replace("SCORES", self.scores().to_str().unwrap()).replace("ADDRESS", &self.server.address())
    }

    /// Returns the input that takes each player to a total, which is positive for about half of them.
    fn plan_round(&mut self, round: i64) -> String {
        let mut lines = String::new();
        for player in 0..PLAYERS {
            let total = (player * 7 + round * (player % 5 + 1) * 3) % 11 - 5;
            let points = total - self.totals.insert(player, total).unwrap_or(0);
            lines += &format!("{{\"player\":{player},\"points\":{points}}}\n");
        }
        lines
    }

    fn append(&self, lines: &str) {
        File::options().append(true).open(self.scores()).unwrap().write_all(lines.as_bytes()).unwrap();
    }

    fn play(&mut self, round: i64) {
        let lines = self.plan_round(round);
        self.append(&lines);
    }

    /// Plays a round, calls `crash` while its first changes are being written, and then undoes the round.
    ///
    /// If those changes had been written before their checkpoint, the replay could net them away and never undo them.
    fn crash_in_round(&mut self, round: i64, previous: i64, crash: impl FnOnce()) {
        let lines = self.plan_round(round);
        self.server.interrupt(|| self.append(&lines), crash);
        self.play(previous);
    }

    fn changes(&self) -> Vec<Change> {
        let exchanges = self.server.exchanges();
        exchanges.iter().flat_map(|it| serde_json::from_str::<Vec<Change>>(&it.request).unwrap()).collect()
    }

    /// Returns the query's result for the input so far.
    fn result(&self) -> Totals {
        let mut result = self.totals.clone();
        result.retain(|_, total| *total > 0);
        result
    }

    /// Waits until the changes fold to the query's result, both in their order and by their versions.
    fn await_result(&self, log: impl Fn() -> String) {
        let expected = self.result();

        wait_for("the result", || {
            let changes = self.changes();
            let folds = [fold(&changes), fold(&without_passed_versions(&changes))];
            if folds.iter().all(|it| *it == expected) { Ok(()) } else { Err(format!("{folds:?}\n{}", log())) }
        });
    }

    /// Asserts that each change either repeats its key's latest one exactly, or continues from it with a higher version.
    /// Returns the number of repeats.
    fn check_history(&self) -> usize {
        let mut latest = BTreeMap::new();
        let mut repeats = 0;

        for change in self.changes() {
            let before = latest.insert(change.player, change.clone());
            if before.as_ref() == Some(&change) {
                repeats += 1;
                continue;
            }

            assert!(before.as_ref().is_none_or(|it| it.version < change.version), "{before:?}, then {change:?}");
            let stored = before.as_ref().filter(|it| it.op != 'd').map(|it| it.total);
            let continues = match change.op {
                'c' => stored.is_none(),
                'u' => stored.is_some_and(|total| total != change.total),
                _ => stored == Some(change.total),
            };
            assert!(continues, "{before:?}, then {change:?}");
        }
        repeats
    }
}

fn fold(changes: &[Change]) -> Totals {
    let mut totals = Totals::new();
    for change in changes {
        if change.op == 'd' {
            totals.remove(&change.player);
        } else {
            totals.insert(change.player, change.total);
        }
    }
    totals
}

/// Returns the changes that a server with external versions applies.
fn without_passed_versions(changes: &[Change]) -> Vec<Change> {
    let mut versions = BTreeMap::new();
    let mut applied = Vec::new();

    for change in changes {
        if versions.get(&change.player) < Some(&change.version) {
            versions.insert(change.player, change.version);
            applied.push(change.clone());
        }
    }
    applied
}

#[test]
fn changes_fold_to_the_result_through_kills_and_in_a_new_lineage() {
    let mut game = Game::new();
    let mut run = Run::new(&game.pipeline(), &[]);
    run.start();

    for round in [0, 2, 4, 6] {
        game.play(round);
        game.await_result(|| run.log());
        game.crash_in_round(round + 1, round, || run.kill());

        // The versions must follow their keys to other tasks.
        if round == 2 {
            run.edit("parallelism = 3", "parallelism = 5");
        }
        run.start();
    }
    game.play(8);
    game.await_result(|| run.log());
    run.stop();
    assert!(game.check_history() >= 4, "each kill repeats a write");

    // Checkpoint numbers start again, but the server must not ignore the new rows.
    let written = game.changes().len();
    let highest = game.changes().iter().map(|change| change.version).max();
    run.start_with(&["--state", "second"]);

    wait_for("the result", || if fold(&game.changes()[written..]) == game.result() { Ok(()) } else { Err(run.log()) });
    assert!(game.changes()[written..].iter().all(|change| Some(change.version) > highest), "{highest:?}");
    game.play(9);
    game.await_result(|| run.log());
}

#[test]
fn changes_of_a_key_stay_in_order_without_checkpoints() {
    let mut game = Game::new();
    let mut run = Run::new(&game.pipeline(), &[]);
    run.start_with(&[]);

    // Each round starts while the changes of the one before are being written.
    for round in 0..10 {
        let written = game.changes().len();
        game.play(round);
        wait_for("a change", || if game.changes().len() > written { Ok(()) } else { Err(run.log()) });
    }
    game.await_result(|| run.log());
    run.stop();
    assert_eq!(game.check_history(), 0);
}
