//! Saving positions and resuming from them.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use squall::store::{Bytes, Cell, DirectoryStore, MemoryStore, Store, StoreError, StoreFuture, Swap};
use squall::{EventTime, OnLate, Outcome, RunError, Runner, Slot, SourceSettings, TopologyBuilder};

use super::memory::*;
use crate::common::*;

/// A store that can be switched off.
#[derive(Default)]
struct Unreliable {
    cells: MemoryStore,
    down: AtomicBool,
}

impl Store for Unreliable {
    fn get<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Option<Cell>> {
        self.cells.get(key)
    }

    fn swap<'a>(&'a self, key: &'a str, expected: Option<u64>, value: Bytes) -> StoreFuture<'a, Swap> {
        if self.down.load(SeqCst) {
            return Box::pin(async { Err(StoreError::unavailable("no quorum")) });
        }
        self.cells.swap(key, expected, value)
    }
}

impl Unreliable {
    async fn start(self: &Arc<Self>, topology: TopologyBuilder) -> Slot {
        Slot::start(&topology.build().unwrap().with_store(self.clone()), &simulated()).await.unwrap()
    }

    async fn position(&self) -> serde_json::Value {
        let cell = self.get("positions/in").await.unwrap().unwrap();
        serde_json::from_slice::<serde_json::Value>(&cell.value).unwrap()["splits"]["0"]["position"].clone()
    }
}

fn run_in(directory: &Path, topology: TopologyBuilder) -> Result<Outcome, RunError> {
    Runner::new(topology.build().unwrap()).without_signals().run_for(LONG).state_dir(directory).run()
}

#[test]
fn a_run_with_other_tasks_resumes_with_the_saved_positions_and_event_times() {
    let (directory, topic, table) =
        (tempfile::tempdir().unwrap(), Topic::bounded([0..500, 500..900]), Table::default());
    let settings = SourceSettings::default().event_time(EventTime::new("at", Duration::ZERO).on_late(OnLate::Divert));
    assert!(run_in(directory.path(), copying(&topic, settings.clone(), &table)).unwrap().is_success());
    topic.append(1, [row(7), row(900)]);
    let mut topology = copying(&topic, settings, &table);
    topology.set_parallelism("in", 3).unwrap();
    let outcome = run_in(directory.path(), topology).unwrap();
    assert_eq!(table.sorted(), up_to(901));
    assert_eq!([counter(&outcome.last, "in", "records"), counter(&outcome.last, "in", "late")], [2, 1]);
}

#[tokio::test(start_paused = true)]
async fn event_time_that_followed_the_clock_does_not_go_back_in_a_restart() {
    let (store, topic, table) = (Arc::new(Unreliable::default()), Topic::live([100..101, 0..0]), Table::default());
    let settings =
        SourceSettings::default().event_time(EventTime::new("at", Duration::from_secs(5)).on_late(OnLate::Divert));
    let slot = store.start(copying(&topic, settings.clone(), &table)).await;
    pass_seconds(90).await;
    drain(slot).await;
    topic.append(0, [row(101), row(200)]);
    topic.append(1, [row(102)]);
    let slot = store.start(copying(&topic, settings, &table)).await;
    pass_seconds(5).await;
    let (_, metrics) = drain(slot).await;
    assert_eq!((table.sorted(), counter(&metrics, "in", "late")), (vec![100, 200], 2));
}

#[test]
fn a_locked_or_damaged_state_directory_stops_the_run_before_any_row() {
    let (directory, topic, table) = (tempfile::tempdir().unwrap(), Topic::of([row(0)]), Table::default());
    let run = || run_in(directory.path(), copying(&topic, SourceSettings::default(), &table));
    let lock = DirectoryStore::open(directory.path()).unwrap();
    assert!(run().unwrap_err().to_string().contains("in use by another run"));
    drop(lock);
    std::fs::write(directory.path().join("positions+in.cell"), "garbage").unwrap();
    assert!(run().unwrap().fatal().unwrap().contains("positions+in.cell is damaged"));
    assert!(table.numbers().is_empty());
}

#[tokio::test(start_paused = true)]
async fn latest_is_resolved_once_and_later_splits_are_read_in_full() {
    let (store, topic, table) = (Arc::new(Unreliable::default()), Topic::live([-9..0, -9..0]), Table::default());
    topic.state().latest = true;
    for (partition, n) in [(0, 0), (2, 1), (1, 2)] {
        let slot = store.start(copying(&topic, SourceSettings::default(), &table)).await;
        pass_seconds(1).await;
        drain(slot).await;
        topic.append(partition, [row(n)]);
    }
    let slot = store.start(copying(&topic, SourceSettings::default(), &table)).await;
    pass_seconds(1).await;
    topic.append(3, [row(3)]);
    pass_seconds(1).await;
    drain(slot).await;
    assert_eq!(table.numbers(), up_to(4));
}

#[tokio::test(start_paused = true)]
async fn the_first_row_waits_for_the_store_but_later_rows_do_not() {
    let (store, topic, table) = (Arc::new(Unreliable::default()), Topic::live([0..10, 0..0]), Table::default());
    store.down.store(true, SeqCst);
    let slot = store.start(copying(&topic, SourceSettings::default(), &table)).await;
    pass_seconds(60).await;
    assert_eq!(topic.state().read, 0);
    store.down.store(false, SeqCst);
    pass_seconds(7).await;
    assert_eq!(store.position().await, 10);
    store.down.store(true, SeqCst);
    topic.append(0, [row(10)]);
    pass_seconds(60).await;
    assert_eq!((table.numbers(), store.position().await), (up_to(11), 10.into()));
    let (_, metrics) = drain(slot).await;
    let texts = &metrics.component("in").unwrap().user.texts;
    assert!(texts.values().any(|text| text.contains("final positions were not saved")), "{texts:?}");
}

#[tokio::test(start_paused = true)]
async fn only_acked_positions_are_saved() {
    let (store, topic, table) = (Arc::new(Unreliable::default()), Topic::live([0..10, 0..0]), Table::default());
    let slot = store.start(copying(&topic, SourceSettings::default(), &table)).await;
    pass_seconds(1).await;
    table.state().mode = Mode::Down;
    topic.append(0, [row(10)]);
    pass_seconds(20).await;
    assert!(!slot.drain(Duration::from_secs(1)).await.is_drained());
    assert_eq!(store.position().await, 10);
}

#[tokio::test(start_paused = true)]
async fn a_rate_limited_source_repeats_nothing_after_a_drain() {
    let (store, topic, table) = (Arc::new(Unreliable::default()), Topic::live([0..900, 0..0]), Table::default());
    for _ in 0..2 {
        let slot = store.start(copying(&topic, SourceSettings::default().rate(10.0), &table)).await;
        pass_seconds(3).await;
        drain(slot).await;
    }
    assert_eq!(table.numbers(), up_to(200));
}
