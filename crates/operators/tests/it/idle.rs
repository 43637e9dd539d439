//! Idle inputs do not make the results of earlier windows late.

use std::time::Duration;

use squall::testing::{CompleteOptions, assert_same_rows, complete_topology};
use squall::{Declarer, Next, Result, Spout, SpoutCollector, TopologyBuilder};

use crate::common::{FIELDS, Pipeline, event, rejected, rows, second};

/// Emits one row and a watermark, and ends after a minute.
#[derive(Clone)]
struct OneRow {
    at: i64,
    goes_idle: bool,
    has_emitted: bool,
}

impl Spout for OneRow {
    type Id = ();

    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", FIELDS);
    }

    fn next(&mut self, out: &mut SpoutCollector<'_, ()>) -> Result<Next> {
        if std::mem::replace(&mut self.has_emitted, true) {
            return Ok(Next::Done);
        }
        out.emit(event("k", 1, self.at));
        out.watermark(second(self.at));
        if self.goes_idle {
            out.idle();
        }
        Ok(Next::WaitFor(Duration::from_secs(60)))
    }
}

#[test]
fn a_window_that_holds_a_result_keeps_a_later_window_open() {
    let mut builder = TopologyBuilder::new("idle");
    builder.spout("a", || OneRow { at: 1, goes_idle: true, has_emitted: false });
    builder.spout("b", || OneRow { at: 1_000, goes_idle: false, has_emitted: false });
    let count = |from| format!("SELECT window_time, count(*) AS n FROM TUMBLE({from}, at, '10s') GROUP BY window_time");
    let pipeline = Pipeline { builder, ..Pipeline::new(1, 1) }
        .query("per_a", &count("a"))
        .query("per_b", &count("b"))
        .query("merged", "SELECT window_time, n FROM per_a UNION ALL SELECT window_time, n FROM per_b")
        .query("q", "SELECT window_start, sum(n) AS n FROM TUMBLE(merged, window_time, '100s') GROUP BY window_start");
    let done = complete_topology(pipeline.builder, CompleteOptions::new()).expect("it runs");
    assert_eq!(rejected(&done), []);
    assert_same_rows(rows(&done, "q"), [(second(0), 1), (second(1_000), 1)]);
}
