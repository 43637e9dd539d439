//! A topology that sends events around three slots and measures their latency back in the first.

use std::process::ExitCode;
use std::time::Duration;

use squall::TopologyBuilder;
use squall_benches::flow::{PUBLISH, Pass, Sink, Source};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let cores = std::thread::available_parallelism().map_or(1, |it| u32::try_from(it.get()).unwrap_or(1));
    // CPU requests in percent of a core. The source and the sink fit on one machine, but a pass needs its own.
    let (end, pass, memory) = (30 * cores, 80 * cores, 128);
    let mut topology = TopologyBuilder::new("flow");
    topology.max_spout_pending(1_000_000).message_timeout(Duration::from_secs(600));
    topology.spout("source", Source::default).resources(end, memory);
    topology.bolt("first", || Pass).resources(pass, memory).shuffle("source").unchained();
    topology.bolt("second", || Pass).resources(pass, memory).shuffle("first").unchained();
    topology.bolt("sink", Sink::default).resources(end, memory).tick(PUBLISH).fields("second", ["key"]);
    squall::main(topology)
}
