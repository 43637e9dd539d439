//! Tests that rows waiting for a replay are not lost when their spout migrates.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::SeqCst};
use std::time::Duration;

use squall::{
    Bolt, Collector, Declarer, Next, Replay, ReplayPolicy, Result, Slot, Spout, SpoutCollector, TopologyBuilder, Tuple,
};

use crate::common::*;
use crate::slots::cluster::*;

/// Nobody waits for this in a test.
const LATER: Duration = Duration::from_secs(600);
/// One row in so many fails at first.
const FAILS: i64 = 7;

/// Emits each number below the limit once, whichever instance is open; what becomes of it is for who replays it.
#[derive(Default)]
struct Source {
    next: AtomicI64,
    limit: AtomicI64,
    acked: Log<i64>,
    letters: Log<i64>,
    seen: Log<i64>,
    /// Those that fail do so each time.
    stubborn: AtomicBool,
}

struct Numbers(Arc<Source>);

impl Spout for Numbers {
    type Id = i64;

    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", ["n"]);
    }

    fn next(&mut self, out: &mut SpoutCollector<'_, i64>) -> Result<Next> {
        while out.capacity() > 0 && self.0.next.load(SeqCst) < self.0.limit.load(SeqCst) {
            let n = self.0.next.fetch_add(1, SeqCst);
            out.emit_with(n, (n,));
        }
        Ok(Next::WaitFor(Duration::from_millis(1)))
    }

    fn ack(&mut self, n: i64) {
        self.0.acked.push(n);
    }
}

struct Picky(Arc<Source>);

impl Bolt for Picky {
    fn execute(&mut self, tuple: &Tuple<'_>, _: &mut Collector<'_>) -> Result {
        let n = tuple.get::<i64>(0)?;
        let is_new = !self.0.seen.all().contains(&n);
        self.0.seen.push(n);
        if (is_new || self.0.stubborn.load(SeqCst)) && n % FAILS == 0 { Err("not yet".into()) } else { Ok(()) }
    }
}

fn topology(source: &Arc<Source>, blocking: bool) -> TopologyBuilder {
    let mut topology = TopologyBuilder::new("t");
    topology.message_timeout(LATER);
    let policy = ReplayPolicy { base: LATER, max: LATER, ..ReplayPolicy::default() };
    let own = source.clone();
    let replay = move || {
        let (inner, letters) = (own.clone(), own.clone());
        Replay::new(move || Numbers(inner.clone()), policy)
            .dead_letters(move |letter| letters.letters.push(letter.row.view().get(0).expect("a number")))
    };
    let spout = topology.spout("s", replay);
    if blocking {
        spout.blocking();
    }
    let own = source.clone();
    topology.bolt("b", move || Picky(own.clone())).shuffle("s");
    topology
}

/// Has so many more rows emitted, and waits until they have been seen: then some wait for longer than anybody does.
async fn emits(source: &Source, more: i64) -> i64 {
    let limit = source.limit.fetch_add(more, SeqCst) + more;
    until("all have been seen", || counted(source.seen.all()).len() as i64 == limit).await;
    limit
}

async fn all_are_acked(source: &Source, limit: i64) {
    until("all are acked", || counted(source.acked.all()).len() as i64 == limit).await;
    assert!(source.letters.all().is_empty(), "none is given up");
}

async fn move_on(blocking: bool) {
    let source = Arc::new(Source::default());
    let place = |s: usize| -> Place { Arc::new(move |component, _| Some(if component == "s" { s } else { 0 })) };
    let mut cluster = Cluster::start(topology(&source, blocking), &two_cores(), 2, &place(1)).await;
    let limit = emits(&source, 500).await;
    assert!((source.acked.len() as i64) < limit, "some wait");
    cluster.change(&place(0), None).await;
    all_are_acked(&source, limit).await;
    // The next instance goes on.
    emits(&source, 500).await;
}

#[tokio::test]
async fn a_replay_that_moves_emits_again_what_has_failed_first() {
    move_on(false).await;
}

#[tokio::test]
async fn so_does_one_that_blocks() {
    move_on(true).await;
}

#[tokio::test]
async fn one_that_goes_on_where_it_was_after_all_emits_what_is_new() {
    for blocking in [false, true] {
        let source = Arc::new(Source::default());
        let cluster = Cluster::start(topology(&source, blocking), &two_cores(), 2, &spread(2)).await;
        source.stubborn.store(true, SeqCst);
        emits(&source, 500).await;
        cluster.slots.values().for_each(|slot| drop(slot.close_spouts()));
        until("some have failed again", || source.seen.len() > 500).await;
        cluster.slots.values().for_each(Slot::reopen);
        emits(&source, 500).await;
    }
}
