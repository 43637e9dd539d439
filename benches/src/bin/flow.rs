//! The topology of the cluster benchmarks: a fixed-rate spout, a pass-through bolt and a sink that counts by key.

use std::process::ExitCode;
use std::time::Duration;

use squall::TopologyBuilder;
use squall_benches::flow::{PUBLISH, Pass, Sink, Source};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // Request more than half a machine, so that no two executors share one under hard CPU limits.
    let cores = std::thread::available_parallelism().map_or(1, |it| u32::try_from(it.get()).unwrap_or(1));
    let (cpu, memory) = (60 * cores, 128);
    let mut topology = TopologyBuilder::new("flow");
    topology.without_checkpoints().max_spout_pending(1_000_000).message_timeout(Duration::from_secs(600));
    topology.spout("source", Source::default).parallelism(3).resources(cpu, memory);
    topology.bolt("pass", || Pass).parallelism(3).resources(cpu, memory).shuffle("source").unchained();
    let sink = topology.bolt("sink", Sink::default).parallelism(3).tasks(24).resources(cpu, memory);
    sink.tick(PUBLISH).fields("pass", ["key"]);
    squall::main(topology)
}
