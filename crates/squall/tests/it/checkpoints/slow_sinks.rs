//! Sources follow the rate of at-least-once sinks, so that barriers do not wait behind long queues.

use std::sync::Arc;
use std::time::Duration;

use squall::testing::{CompleteOptions, complete_topology};
use squall::{Batching, Checkpoints, OnError, SourceSettings, TopologyBuilder};

use crate::common::*;
use crate::connectors::memory::{Table, Topic, reading, row};

/// Returns a table that commits four rows at a time.
fn table(latency: Duration) -> Table {
    let table = Table::default();
    table.state().batching = Batching::new(4, 1 << 20, Duration::from_millis(100));
    table.state().latency = latency;
    table
}

/// Returns a topology that writes every `nth` row, through a bolt in a lane of its own.
fn sampling(topic: &Topic, nth: i64, table: &Table) -> TopologyBuilder {
    let mut topology = reading(topic, SourceSettings::default());
    let sample = each(&Arc::new(()), ONE, move |_, event, out| {
        event.n().into_iter().filter(|n| n % nth == 0).for_each(|n| out.emit((n,)));
        Ok(())
    });
    topology.checkpoints(Checkpoints::default()).bolt("sample", sample).fields("in", ["n"]);
    topology.sink("out", OnError::Reject, table.sink()).global("sample");
    topology
}

#[test]
fn a_crash_behind_a_slow_sink_repeats_only_a_few_seconds_of_output() {
    for nth in [1, 20] {
        let (topic, table) = (Topic::of((0..400 * nth).map(row)), table(Duration::from_millis(500)));
        let options = CompleteOptions::new().crash_at(Duration::from_secs(30)).limit(Duration::from_secs(120));
        let done = complete_topology(sampling(&topic, nth, &table), options).unwrap();
        assert_eq!(done.rollbacks(), 1);
        assert_eq!(table.last_copies(), Vec::from_iter((0..400).map(|n| n * nth)));
        let repeated = table.numbers().len() - 400;
        assert!(repeated <= 32, "{repeated} rows were written twice");
    }
}

#[test]
fn a_sink_that_keeps_up_does_not_slow_the_source() {
    let (topic, table) = (Topic::of((0..20_000).map(row)), table(Duration::ZERO));
    let done = complete_topology(sampling(&topic, 10, &table), CompleteOptions::new().linger(Duration::ZERO)).unwrap();
    assert_eq!(table.numbers().len(), 2_000);
    assert!(done.elapsed() < Duration::from_secs(1), "{:?} of simulated time", done.elapsed());
}
