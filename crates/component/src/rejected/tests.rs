use std::sync::Arc;

use serde_json::json;
use squall_types::rejected::{Change, Content, Edit, Entry, EntryId, FileId, LossKind, Retry, Stamp};
use squall_types::topology::{Checked, Topology};

use super::log::Operation;
use super::worker::{Outcome, outcome};
use super::{Export, Log, Resumption, import, verify};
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
        stamp: None,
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
    let resumption = Resumption { own: stamp(5, 9), restored: Some(stamp(3, 9)), rebuilt: None, replayed: None };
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

/// Returns a store with records of the checkpoints 1 to 4, whose times are those numbers. The last two are only staged.
async fn store_with_four_checkpoints() -> Arc<dyn Store> {
    let stamped = |checkpoint: u64| {
        let Edit::Add(entry) = add(checkpoint.cast_signed(), 9) else { unreachable!() };
        Edit::Add(Box::new(Entry { stamp: Some(stamp(1, checkpoint)), ..*entry }))
    };
    let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
    let mut log = Log::open(store.clone()).await.unwrap();

    apply(&mut log, [stamped(1), stamped(2), Edit::Lose { kind: LossKind::Input, records: 5, at: 0 }]).await;
    log.update(Operation::Stage(stamp(1, 3), &changes([stamped(3), Edit::Remove(id(1))]))).await.unwrap();
    log.update(Operation::Stage(stamp(1, 4), &changes([stamped(4)]))).await.unwrap();
    store
}

async fn copy_of(store: &Arc<dyn Store>, checkpoint: Option<Stamp>) -> Vec<u8> {
    let mut bytes = Vec::new();
    Export::open(store.clone(), checkpoint).await.unwrap().unwrap().write(&mut bytes).await.unwrap();
    bytes
}

#[tokio::test]
async fn a_copy_has_the_records_of_its_checkpoint_once() {
    let original = store_with_four_checkpoints().await;

    for (checkpoint, expected) in [(Some(1), vec![1]), (Some(3), vec![2, 3]), (None, vec![1, 2, 3, 4])] {
        let bytes = copy_of(&original, checkpoint.map(|number| stamp(1, number))).await;
        let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
        for _ in 0..2 {
            import(store.clone(), Box::new(std::io::Cursor::new(bytes.clone()))).await.unwrap();
        }

        let log = Log::open(store).await.unwrap();
        assert_eq!(times(&log).await, expected, "{checkpoint:?}");
        assert_eq!(log.index().shelves["in"].losses[&LossKind::Input].records, 5);
    }
}

#[tokio::test]
async fn any_damage_to_a_copy_is_found() {
    let bytes = copy_of(&store_with_four_checkpoints().await, None).await;
    verify(&bytes[..]).unwrap();
    assert!(verify(&[&bytes[..], &[0]].concat()[..]).is_err());

    for at in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[at] ^= 0x40;
        assert!(verify(&bytes[..at]).is_err() && verify(&changed[..]).is_err(), "{at}");
    }
}
