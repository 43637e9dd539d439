//! A barrier waits for the end of a source's transaction.

use std::time::Duration;

use squall::testing::{CompleteOptions, complete_topology};
use squall::{
    Bolt, Checkpoints, Collector, Declarer, Discovery, Next, RecordBatch, Result, Source, SourceCollector,
    SourceSettings, Split, SplitHandle, SpoutContext, Timestamp, TopologyBuilder, Tuple, Value,
};

/// The batches in a transaction, and in the input. A batch has two rows.
const TRANSACTION: i64 = 7;
const BATCHES: i64 = 10 * TRANSACTION;
const PAUSE: Duration = Duration::from_millis(100);

struct Transactions {
    split: Option<SplitHandle>,
    batches: i64,
    due: Timestamp,
}

impl Source for Transactions {
    type Position = i64;

    fn fields(&self) -> Vec<String> {
        vec!["batch".into()]
    }

    fn open(&mut self, _: &mut SpoutContext<'_>) -> Result {
        Ok(())
    }

    fn discover(&mut self) -> Result<Discovery<i64>> {
        Ok(Discovery::complete(vec![Split::new("log", 0)]))
    }

    fn assign(&mut self, split: SplitHandle, _: &str, batches: i64) -> Result {
        assert_eq!(batches % TRANSACTION, 0, "a checkpoint has divided a transaction");
        (self.split, self.batches) = (Some(split), batches);
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceCollector<'_, i64>) -> Result<Next> {
        if out.now() >= self.due {
            (self.batches, self.due) = (self.batches + 1, out.now() + PAUSE);
            let mut batch = RecordBatch::new(1);
            (0..2).for_each(|_| batch.push([Value::Int(self.batches)]));
            out.batch(self.split.unwrap(), self.batches, batch.transactional(self.batches % TRANSACTION == 0));
        }
        Ok(if self.batches == BATCHES { Next::Done } else { Next::WaitFor(PAUSE) })
    }
}

/// Emits the number of rows in each checkpoint.
struct PerCheckpoint(i64);

impl Bolt for PerCheckpoint {
    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", ["rows"]);
    }

    fn execute(&mut self, _: &Tuple<'_>, _: &mut Collector<'_>) -> Result {
        self.0 += 1;
        Ok(())
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        if out.is_at_barrier() {
            out.emit((std::mem::take(&mut self.0),));
        }
        Ok(())
    }
}

#[test]
fn checkpoints_hold_whole_transactions_even_under_a_rate_limit() {
    for settings in [SourceSettings::default(), SourceSettings::default().rate(9.0)] {
        let mut topology = TopologyBuilder::new("t");
        topology.checkpoints(Checkpoints::new(Duration::from_millis(250)));
        topology.source("in", settings, || Transactions { split: None, batches: 0, due: Timestamp::MIN });
        topology.bolt("count", || PerCheckpoint(0)).global("in");
        let done = complete_topology(topology, CompleteOptions::new().crash_at(Duration::from_millis(3_150))).unwrap();
        let counts = Vec::from_iter(done.rows("count", "default").iter().map(|row| row.values()[0].as_i64().unwrap()));
        assert!(counts.len() >= 8 && counts.iter().all(|rows| rows % (2 * TRANSACTION) == 0), "{counts:?}");
        assert_eq!((counts.iter().sum::<i64>(), done.rollbacks()), (2 * BATCHES, 1));
    }
}
