//! Keyed state of awkward types in migrations and upgrades: it arrives, or the failure is reported.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use serde::{Deserialize, Serialize, Serializer};
use serde_json::json;
use squall::{Bolt, BoltContext, Collector, Declarer, Result, StateHandle, TopologyBuilder, Tuple};
use squall_types::cluster::Revision;

use crate::common::*;
use crate::slots::cluster::*;

/// A JSON value that fails to serialize once its flag is set.
#[derive(Deserialize)]
#[serde(transparent)]
struct Document {
    json: serde_json::Value,
    #[serde(skip)]
    broken: Arc<AtomicBool>,
}

impl Serialize for Document {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.broken.load(SeqCst) {
            Err(serde::ser::Error::custom("broken"))
        } else {
            self.json.serialize(serializer)
        }
    }
}

#[derive(Clone, Default)]
struct Store {
    table: Option<StateHandle<i64, Document>>,
    broken: Arc<AtomicBool>,
    intact: Arc<AtomicUsize>,
}

impl Bolt for Store {
    fn declare(&self, streams: &mut Declarer) {
        streams.keyed_state::<i64, Document>("documents");
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.table = Some(context.keyed_state("documents")?);
        Ok(())
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let n: i64 = tuple.get(0)?;
        out.state(&self.table.expect("prepared"))
            .insert(n, Document { json: json!({"n": [n]}), broken: self.broken.clone() });
        Ok(())
    }

    fn tick(&mut self, out: &mut Collector<'_>) -> Result {
        let table = self.table.expect("prepared");
        let entries = out.state_groups(&table).flat_map(|group| group.iter());
        self.intact.store(entries.filter(|(n, it)| it.json == json!({"n": [n]})).count(), SeqCst);
        Ok(())
    }
}

impl Store {
    fn topology(&self) -> TopologyBuilder {
        let (mut topology, store) = (TopologyBuilder::new("t"), self.clone());
        topology.spout("s", count(&Fates::new(), 100));
        topology.bolt("store", move || store.clone()).fields("s", ["n"]).tick(Duration::from_millis(100));
        topology
    }

    async fn filled() -> (Self, Cluster) {
        let store = Self::default();
        let cluster = Cluster::start(store.topology(), &simulated(), 2, &by_component(&[("s", 0), ("store", 1)])).await;
        assert_eq!(store.keys().await, 100);
        (store, cluster)
    }

    async fn keys(&self) -> usize {
        self.intact.store(0, SeqCst);
        pass_seconds(1).await;
        self.intact.load(SeqCst)
    }
}

#[track_caller]
fn assert_issue(slot: &squall::Slot, code: u16) {
    let issues = slot.issues();
    assert!(
        matches!(&*issues, [it] if it.code.number() == code && it.cause.contains("broken (component store)")),
        "{issues:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn json_values_survive_a_migration() {
    let (store, mut cluster) = Store::filled().await;
    cluster.change(&spread(1), None).await;
    assert_eq!((store.keys().await, cluster.slots[&0].issues()), (100, Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn state_that_cannot_be_serialized_blocks_the_migration_and_stays() {
    let (store, mut cluster) = Store::filled().await;
    store.broken.store(true, SeqCst);
    cluster.begin_change(&spread(1), None);
    cluster.apply_all().await;
    pass_seconds(30).await;
    assert!(cluster.slots[&1].done() < cluster.placement.version);
    assert_issue(&cluster.slots[&1], 2312);
    cluster.end_change().await;
    assert_eq!(store.keys().await, 100);
}

#[tokio::test(start_paused = true)]
async fn a_failure_after_the_switch_is_reported_by_the_destination() {
    let (store, mut cluster) = Store::filled().await;
    cluster.begin_change(&spread(1), None);
    cluster.apply_all().await;
    cluster.all_done().await;
    store.broken.store(true, SeqCst);
    cluster.switch_change();
    cluster.apply_all().await;
    cluster.all_done().await;
    cluster.end_change().await;
    assert_issue(&cluster.slots[&0], 2313);
}

#[tokio::test(start_paused = true)]
async fn a_failed_snapshot_fails_the_upgrade() {
    let (store, old) = Store::filled().await;
    let new = old.beside(store.topology(), &by_component(&[("s", 2), ("store", 2)])).await;
    store.broken.store(true, SeqCst);
    let step = Revision::new(1);
    old.slots[&1].keep(step);
    let error = new.slots[&2].inherit(step, vec![(slot_id(1), address(1))]).await.unwrap_err();
    assert!(error.to_string().starts_with("SQ2308"), "{error}");
    old.slots[&1].reopen();
    assert_eq!(store.keys().await, 100);
}

/// Sets a gauge in its first task only.
struct Gauged;

impl Bolt for Gauged {
    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        let gauge = context.gauge("level");
        if context.task_index() == 0 {
            gauge.set(7);
        }
        Ok(())
    }

    fn execute(&mut self, _: &Tuple<'_>, _: &mut Collector<'_>) -> Result {
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_gauge_is_counted_once_after_its_task_moves() {
    let mut topology = TopologyBuilder::new("t");
    topology.spout("s", count(&Fates::new(), 1));
    topology.bolt("b", || Gauged).parallelism(2).fields("s", ["n"]);
    let mut cluster = Cluster::start(topology, &simulated(), 1, &spread(1)).await;
    let place: Place = Arc::new(|component, executor| Some(usize::from((component, executor) == ("b", 0))));
    cluster.change(&place, None).await;
    let level = |slot| cluster.slots[&slot].metrics().component("b").unwrap().user.gauges["level"];
    assert_eq!([level(0), level(1)], [0, 7]);
}

/// Reports one fatal error from the start, and another when it is cleaned up.
#[derive(Default)]
struct Lossy(Option<squall::HealthReporter>);

impl Bolt for Lossy {
    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        self.0 = Some(context.health());
        context.health().fatal("wrong password");
        Ok(())
    }

    fn execute(&mut self, _: &Tuple<'_>, _: &mut Collector<'_>) -> Result {
        Ok(())
    }

    fn cleanup(&mut self) {
        self.0.iter().for_each(|health| health.fatal("3 rows were not written"));
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_fatal_error_from_the_release_is_reported_by_the_destination() {
    let mut topology = TopologyBuilder::new("t");
    topology.spout("s", count(&Fates::new(), 1));
    topology.bolt("b", Lossy::default).fields("s", ["n"]);
    let mut cluster = Cluster::start(topology, &simulated(), 2, &by_component(&[("s", 0), ("b", 1)])).await;
    cluster.change(&spread(1), None).await;
    pass_seconds(1).await;
    let issues: Vec<_> =
        cluster.slots[&0].issues().into_iter().map(|it| format!("{}: {}", it.code, it.cause)).collect();
    assert_eq!(issues, ["SQ2703: task 2 of component b failed while it moved: 3 rows were not written"]);
    assert!(!cluster.slots.contains_key(&1), "the source slot has exited");
}
