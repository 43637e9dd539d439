use std::sync::Arc;

use serde_json::json;
use squall_types::rejected::{Change, Content, Edit, Entry, EntryId, FileId, LossKind, Retry, Stamp};
use squall_types::topology::{Checked, Topology};

use super::log::Operation;
use super::worker::{Outcome, outcome};
use super::{Log, Resumption};
use crate::store::{MemoryStore, Store};

fn topology() -> Checked {
    let spout = json!({
        "id": "in", "kind": "spout", "execution": "sync", "parallelism": 1, "tasks": 1, "tags": [], "config": {},
        "streams": [{"id": "default", "fields": ["n"], "direct": false}], "inputs": [],
        "resources": {"cpu_percent": 10, "memory_mib": 64},
    });
    let description = json!({
        "name": "p", "delivery": "at-least-once", "key_groups": 128, "message_timeout": "30s",
        "max_spout_pending": 1000, "config": {}, "components": [spout],
    });
    serde_json::from_value::<Topology>(description).unwrap().validate().unwrap()
}

fn id(at: i64) -> EntryId {
    EntryId { at, serial: 1 }
}

fn add(at: i64, bytes: usize) -> Edit {
    Edit::Add(Box::new(Entry {
        id: id(at),
        record: "x".repeat(bytes),
        position: String::new(),
        reason: String::new(),
        content: Content::Derived,
        retry: Retry::Never,
        answered: 0,
        obstacle: None,
    }))
}

fn changes(edits: impl IntoIterator<Item = Edit>) -> Vec<Change> {
    edits.into_iter().map(|edit| Change { stored_name: "in".to_owned(), edit }).collect()
}

async fn apply(log: &mut Log, edits: impl IntoIterator<Item = Edit>) {
    log.update(Operation::Apply(&changes(edits), &topology(), 0)).await.unwrap();
}

async fn times(log: &Log) -> Vec<i64> {
    let mut times = Vec::new();
    for page in log.index().shelves.values().flat_map(|shelf| &shelf.pages) {
        times.extend(log.entries(page).await.unwrap().unwrap().iter().map(|entry| entry.id.at));
    }
    times
}

fn stamp(generation: u64, checkpoint: u64) -> Stamp {
    Stamp { lineage: 7, generation, checkpoint }
}

#[tokio::test]
async fn many_small_writes_leave_few_files() {
    let store = Arc::new(MemoryStore::default());
    let mut log = Log::open(store.clone()).await.unwrap();
    for at in 0..400 {
        apply(&mut log, [add(at, 10_000)]).await;
    }
    apply(&mut log, [add(400, 5 << 20), Edit::Remove(id(3)), Edit::Remove(id(399))]).await;

    assert_eq!(times(&log).await, Vec::from_iter((0..=400).filter(|at| ![3, 399].contains(at))));
    let files = store.list_files().await.unwrap();
    assert!(files.len() < 15, "{files:?}");
    assert_eq!(files.len(), log.index().files().flat_map(FileId::names).count());
}

#[tokio::test]
async fn two_writers_lose_nothing_of_each_other() {
    let store = Arc::new(MemoryStore::default());
    let mut first = Log::open(store.clone()).await.unwrap();
    let mut second = Log::open(store.clone()).await.unwrap();
    for at in 0..5 {
        apply(&mut first, [add(2 * at, 10)]).await;
        apply(&mut second, [add(2 * at + 1, 10)]).await;
    }

    assert_eq!(times(&second).await, Vec::from_iter(0..10));
    assert!(second.index().shelves["in"].losses.is_empty());
}

#[tokio::test]
async fn staged_changes_are_applied_once() {
    let store = Arc::new(MemoryStore::default());
    let mut first = Log::open(store.clone()).await.unwrap();
    first.update(Operation::Stage(stamp(1, 1), &changes([add(1, 10)]))).await.unwrap();
    assert!(times(&first).await.is_empty());

    let staged = first.index().staged[0];
    let mut second = Log::open(store).await.unwrap();
    for log in [&mut first, &mut second] {
        log.update(Operation::Commit(staged, &topology(), 0)).await.unwrap();
        assert_eq!(times(log).await, [1]);
        assert!(log.index().staged.is_empty() && log.index().shelves.len() == 1);
    }
}

#[tokio::test]
async fn a_rebuild_replaces_only_the_entries_that_it_has_read_again() {
    let mut log = Log::open(Arc::new(MemoryStore::default())).await.unwrap();
    apply(&mut log, [add(1, 10), add(5, 10)]).await;

    apply(&mut log, [Edit::Replace { rebuild: 0, since: None }]).await;
    assert_eq!(times(&log).await, [1, 5]);
    apply(&mut log, [Edit::Replace { rebuild: 1, since: Some(3) }, add(9, 10)]).await;
    assert_eq!(times(&log).await, [1, 9]);
}

#[tokio::test]
async fn a_missing_file_counts_as_a_loss() {
    let store = Arc::new(MemoryStore::default());
    let mut log = Log::open(store.clone()).await.unwrap();
    apply(&mut log, [add(1, 10), add(2, 10)]).await;
    store.delete_files(&store.list_files().await.unwrap()).await.unwrap();

    apply(&mut log, [add(3, 10)]).await;
    assert_eq!(times(&log).await, [3]);
    assert_eq!(log.index().shelves["in"].losses[&LossKind::NotKept].records, 2);
}

#[test]
fn only_the_restored_checkpoint_commits_the_changes_of_earlier_generations() {
    let resumption = Resumption { own: stamp(5, 9), restored: Some(stamp(3, 9)), rebuilt: None };
    for (staged, expected) in [
        (stamp(3, 9), Outcome::Committed),
        (stamp(3, 10), Outcome::Undone),
        // A replaced process has staged these after its generation had ended.
        (stamp(2, 8), Outcome::Undone),
        (stamp(4, 10), Outcome::Undone),
        (Stamp { lineage: 1, ..stamp(3, 9) }, Outcome::Undone),
        (stamp(5, 10), Outcome::Open),
        (stamp(6, 10), Outcome::Open),
    ] {
        assert_eq!(outcome(staged, Some(&resumption)), expected, "{staged:?}");
    }
}
