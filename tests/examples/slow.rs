//! A topology whose spout always outruns its sink. The sink prints a long, padded line for each number.

use std::process::ExitCode;
use std::time::Duration;

use squall::{Bolt, Collector, Declarer, Next, Result, Spout, SpoutCollector, TopologyBuilder, Tuple};

/// The duration of each call to the sink, which simulates a slow destination.
const CALL: Duration = Duration::from_millis(20);

#[derive(Default)]
struct Numbers(i64);

impl Spout for Numbers {
    type Id = ();

    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", ["number"]);
    }

    fn next(&mut self, out: &mut SpoutCollector<'_, ()>) -> Result<Next> {
        for _ in 0..out.capacity() {
            self.0 += 1;
            out.emit((self.0,));
        }
        Ok(Next::More)
    }
}

struct Sink;

impl Bolt for Sink {
    fn execute(&mut self, tuple: &Tuple<'_>, _: &mut Collector<'_>) -> Result {
        std::thread::sleep(CALL);
        println!("{:010} {:.<1000}", tuple.field::<i64>("number")?, "");
        Ok(())
    }
}

fn main() -> ExitCode {
    let mut topology = TopologyBuilder::new("slow");
    topology.stuck_after(Duration::from_secs(1));
    topology.spout("numbers", Numbers::default);
    topology.bolt("sink", || Sink).blocking().shuffle("numbers");
    squall::main(topology)
}
