//! The deadline on `cleanup`.

use std::sync::Arc;
use std::time::Duration;

use squall::{AsyncBolt, AsyncCollector, Bolt, Collector, OwnedTuple, Result, Slot, TopologyBuilder, Tuple};

use crate::common::*;

struct SlowCleanup(u64, Arc<Log<()>>);

impl AsyncBolt for SlowCleanup {
    async fn execute(&self, _: &OwnedTuple, _: &mut AsyncCollector) -> Result {
        Ok(())
    }

    async fn cleanup(&mut self) {
        pass_seconds(self.0).await;
        self.1.push(());
    }
}

impl Bolt for SlowCleanup {
    fn execute(&mut self, _: &Tuple<'_>, _: &mut Collector<'_>) -> Result {
        Ok(())
    }

    fn cleanup(&mut self) {
        std::thread::sleep(Duration::from_secs(self.0));
        self.1.push(());
    }
}

fn topology(cleanup_timeout: &str) -> TopologyBuilder {
    let mut topology = TopologyBuilder::new("t");
    topology.config("squall.cleanup_timeout", cleanup_timeout);
    topology.spout("s", count(&Fates::new(), 1));
    topology
}

#[tokio::test]
async fn a_blocking_cleanup_of_two_seconds_finishes() {
    let (mut topology, done) = (topology("30s"), Log::new());
    let log = done.clone();
    topology.bolt("b", move || SlowCleanup(2, log.clone())).blocking().shuffle("s");
    let (stats, _) = run(topology).await;
    assert_eq!((done.len(), stats.hung), (1, Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn cleanup_gets_the_longer_of_its_setting_and_the_drain_and_an_overrun_is_reported() {
    for (setting, drain, finishes) in [("50s", 1, true), ("1s", 60, true), ("39s", 10, false)] {
        let (mut topology, done) = (topology(setting), Log::new());
        let log = done.clone();
        topology.async_bolt("b", move || SlowCleanup(40, log.clone())).shuffle("s");
        let stats = start(topology, &simulated()).await.drain(Duration::from_secs(drain)).await;
        let expected = if finishes { (1, Vec::new()) } else { (0, vec!["b".into()]) };
        assert_eq!((done.len(), stats.hung), expected, "{setting}");
    }
}

#[tokio::test]
async fn an_invalid_deadline_fails_the_start() {
    let mut topology = topology("soon");
    topology.bolt("b", || Pass).shuffle("s");
    let error = Slot::start(&topology.build().unwrap(), &one_core()).await.err().unwrap();
    assert!(error.to_string().contains("squall.cleanup_timeout"), "{error}");
}
