//! With default settings, keyed state behind a plain spout has every acked row, whatever happens to its slots.

use std::collections::BTreeSet;
use std::path::Path;

use squall_tests::whole::{SOON, Whole, kill};
use squall_tests::{program, until};

use super::checkpoints::succeeded;

fn read(dir: &Path, name: &str) -> String {
    std::fs::read_to_string(dir.join(name)).unwrap_or_default()
}

/// Returns the number below which all rows are acked.
fn acked(dir: &Path) -> i64 {
    read(dir, "acked").parse().unwrap_or(0)
}

/// Returns the spout's calls of `open` and `close`, each with its process.
fn calls(dir: &Path) -> Vec<(String, i32)> {
    let parse = |line: &str| line.split_once(' ').map(|(call, pid)| (call.to_owned(), pid.parse().expect("a pid")));
    read(dir, "calls").lines().filter_map(parse).collect()
}

/// Waits until more rows are acked than could have been in flight, and the keyed state has all of them.
async fn advances(dir: &Path, after: &str) {
    let wanted = acked(dir) + 150;
    until(&format!("complete state after {after}"), SOON, || async {
        let acked = acked(dir);
        let of_task = |name| serde_json::from_str::<Vec<i64>>(&read(dir, name)).unwrap_or_default();
        let seen: BTreeSet<i64> = ["seen-0", "seen-1"].into_iter().flat_map(of_task).collect();

        match (0..wanted).find(|number| !seen.contains(number)) {
            None if acked >= wanted => Ok(()),
            missing => Err(format!("{acked} of {wanted} rows are acked, and the state lacks {missing:?}")),
        }
    })
    .await;
}

#[tokio::test]
async fn keyed_state_behind_a_plain_spout_survives_kills_a_rebalance_and_an_update() {
    let cluster = Whole::start(1, 3);
    let dir = cluster.folder().join("meter");
    std::fs::create_dir(&dir).unwrap();
    let (program, setting) = (program("meter").display().to_string(), format!("dir={}", dir.display()));
    let submit = |more: &[&str]| succeeded(&cluster.squall(&[&["submit", &program, "--set", &setting], more].concat()));

    submit(&[]);
    let slots = cluster.running("meter").await;
    advances(&dir, "the start").await;

    let spout = calls(&dir)[0].1;
    kill(slots.iter().find(|slot| slot.pid != spout).expect("a slot has only a bolt").pid);
    advances(&dir, "killing a bolt's slot").await;
    assert_eq!(calls(&dir).len(), 1, "the spout's instance survives");

    kill(spout);
    advances(&dir, "killing the spout's slot").await;
    assert_eq!(calls(&dir).len(), 2);

    succeeded(&cluster.squall(&["rebalance", "meter", "--parallelism", "seen=1", "--wait"]));
    advances(&dir, "a rebalance").await;
    submit(&["--update", "--keep-old", "0s", "--wait"]);
    advances(&dir, "an update").await;

    until("the kill", SOON, || async { cluster.json(&["kill", "meter"]) }).await;
    until("the last close", SOON, || async {
        let calls = calls(&dir);
        // Every instance but the killed one has closed before the next opened.
        let alternates = calls[1..].chunks(2).all(|pair| {
            matches!(pair, [(first, opener), (second, closer)] if first == "open" && second == "close" && opener == closer)
        });
        if alternates { Ok(()) } else { Err(format!("{calls:?}")) }
    })
    .await;
    assert!(!cluster.text(&["events"]).contains("state-lost"));
}
