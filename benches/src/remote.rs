//! Sends rows from a spout to a bolt in another slot, over one connection.

use std::hint::black_box;

use squall::{
    Bolt, Bytes, Collector, Declarer, Delivery, Next, Program, Result, Spout, SpoutCollector, Timestamp,
    TopologyBuilder, Tuple,
};

use crate::bare_grpc;
use crate::error::Error;
use crate::harness::{Figures, figures};
use crate::pair::Pair;
use crate::tally::Tally;

/// The size of each row's only value, in bytes.
const PAYLOAD: usize = 100;

/// A row of a hundred bytes.
#[derive(Tuple)]
struct Load {
    bytes: Bytes,
}

/// The borrowed form of `Load`.
#[derive(Tuple)]
struct Read<'a> {
    bytes: &'a [u8],
}

/// The number of payloads that the spout cycles through. With only one, two cores would contend for its reference
/// count.
const PAYLOADS: usize = 512;

struct Source {
    tally: Tally,
    payloads: Vec<Bytes>,
    sent: u64,
}

impl Source {
    fn new(tally: &Tally) -> Self {
        let payloads = (0..PAYLOADS).map(|_| vec![7; PAYLOAD].into()).collect();
        Self { tally: tally.clone(), payloads, sent: 0 }
    }
}

impl Spout for Source {
    type Id = u64;

    fn declare(&self, streams: &mut Declarer) {
        streams.emits::<Load>();
    }

    fn next(&mut self, out: &mut SpoutCollector<'_, u64>) -> Result<Next> {
        if self.tally.stopped() {
            self.tally.sent(std::mem::take(&mut self.sent));
            return Ok(Next::Done);
        }

        for _ in 0..out.capacity() {
            out.emit_with(self.sent, Load { bytes: self.payloads[self.sent as usize % PAYLOADS].clone() });
            self.sent += 1;
        }
        Ok(Next::More)
    }
}

struct Sink {
    tally: Tally,
    taken: u64,
}

impl Bolt for Sink {
    fn execute(&mut self, tuple: &Tuple<'_>, _: &mut Collector<'_>) -> Result {
        black_box(tuple.read::<Read<'_>>()?.bytes.len());
        self.taken += 1;
        Ok(())
    }

    fn watermark(&mut self, _: Timestamp, _: &mut Collector<'_>) -> Result {
        self.tally.taken(std::mem::take(&mut self.taken));
        Ok(())
    }
}

fn program(delivery: Delivery, tally: &Tally) -> std::result::Result<Program, Error> {
    let (sends, takes) = (tally.clone(), tally.clone());
    let mut topology = TopologyBuilder::new("remote");
    topology.delivery(delivery);
    topology.spout("const", move || Source::new(&sends));
    topology.bolt("null", move || Sink { tally: takes.clone(), taken: 0 }).global("const");
    Ok(topology.build()?)
}

/// Reports millions of rows and megabytes of payload per second between the slots, compared with plain 64 KiB messages.
///
/// # Errors
/// Fails if a row is missing.
pub fn run(delivery: Delivery, seconds: f64) -> std::result::Result<Figures, Error> {
    let tally = Tally::default();
    // One slot runs the spout's task, and the other the bolt's.
    let pair = Pair::start(|| program(delivery, &tally), [&[1], &[2]], &tally)?;
    let window = pair.measure("null", seconds / 2.0)?;
    pair.finish("rows")?;
    let bare = bare_grpc::run(seconds / 2.0)?;
    let rate = window.millions / window.seconds;
    Ok(figures([
        ("mrows_s", rate),
        ("payload_mb_s", rate * PAYLOAD as f64),
        ("payload_mb_s_base", bare.rate / 1e6),
        ("cpu_s_per_m", window.cpu_s / window.millions),
        ("cpu_s_per_m_base", bare.cost * PAYLOAD as f64 * 1e6),
    ]))
}
