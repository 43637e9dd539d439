//! A second scenario for each seed: a spout with a backlog in front of a slow bolt, with default settings.
//!
//! The seed chooses the time per row, whether the bolt blocks or awaits, whether it runs in a second slot, and whether
//! the spout uses `Replay`. No root may time out, and the bolt must reach 90 % of its own rate.
//!
//! The scenario has its own clock, because a blocking call stops every simulated process.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::FutureExt as _;
use squall::{
    AsyncBolt, AsyncCollector, Bolt, Collector, Declarer, Next, Options, OwnedTuple, Program, Replay, ReplayPolicy,
    Result, Slot, Spout, SpoutCollector, Timestamp, TopologyBuilder, Tuple,
};
use squall_runtime::Membership;
use squall_runtime::transport::memory::Network;
use squall_types::cluster::{AssignmentVersion, ClusterId, Peer, Placement, SlotId, SlotIncarnation, TopologyName};

/// Three times the default message timeout.
const RUN: Duration = Duration::from_secs(90);

#[derive(Clone, Copy, Debug)]
struct Scenario {
    per_row: Duration,
    blocking: bool,
    remote: bool,
    replay: bool,
}

/// Runs the seed's scenario. Returns the violation, if there is one.
pub async fn run(seed: u64) -> Option<String> {
    let per_row = Duration::from_millis([100, 10, 40, 400, 1_000][(seed % 5) as usize]);
    let scenario = Scenario { per_row, blocking: seed & 1 == 0, remote: seed & 2 == 0, replay: seed & 4 == 0 };
    let slots = start(scenario, seed).await;
    tokio::time::sleep(RUN).await;
    let stats = slots[0].delivery_stats();
    let keeps_up = stats.acked as f64 >= 0.9 * RUN.div_duration_f64(per_row);
    (stats.timed_out > 0 || !keeps_up).then(|| format!("a slow bolt lost throughput: {scenario:?}, {stats:?}"))
}

async fn start(scenario: Scenario, seed: u64) -> Vec<Slot> {
    let (program, network) = (program(scenario), Network::new());
    let mut peers = BTreeMap::new();
    for (component, number) in [0, u16::from(scenario.remote)].into_iter().enumerate() {
        let slot = SlotId { worker: "w".parse().expect("valid name"), number };
        let peer =
            Peer { executors: [].into(), zone: String::new(), incarnation: None, address: Some(slot.to_string()) };
        peers.entry(slot).or_insert(peer).executors.insert(program.topology().executor(component, 0));
    }
    let placement = Placement::new(AssignmentVersion::new(1), peers);
    let options =
        Options { one_thread: true, seed: Some(seed), epoch: Some(Timestamp::from_micros(0)), ..Options::default() };
    let mut slots = Vec::new();
    for own in placement.slots.keys() {
        let membership = Membership {
            cluster: ClusterId::new(7).expect("not zero"),
            topology: TopologyName::new("slow").expect("valid name"),
            own: own.clone(),
            incarnation: SlotIncarnation::new(1),
            placement: placement.clone(),
            transport: network.transport(&own.to_string()),
        };
        let slot = Slot::join(&program, &options, membership).await.expect("the slot starts");
        network.listen(&own.to_string(), slot.acceptor().expect("the slot has peers"));
        slots.push(slot);
    }
    slots
}

fn program(Scenario { per_row, blocking, replay, .. }: Scenario) -> Program {
    let mut topology = TopologyBuilder::new("slow");
    if replay {
        topology.spout("backlog", || Replay::new(|| Backlog, ReplayPolicy::default()));
    } else {
        topology.spout("backlog", || Backlog);
    }
    if blocking {
        topology.bolt("sink", move || Sink(per_row)).shuffle("backlog").blocking();
    } else {
        topology.async_bolt("sink", move || Sink(per_row)).in_flight(1).shuffle("backlog");
    }
    topology.build().expect("the topology is valid")
}

struct Backlog;

impl Spout for Backlog {
    type Id = ();

    fn declare(&self, streams: &mut Declarer) {
        streams.stream("default", ["n"]);
    }

    fn next(&mut self, out: &mut SpoutCollector<'_, ()>) -> Result<Next> {
        (0..out.capacity()).for_each(|_| out.emit_with((), (0_i64,)));
        Ok(Next::More)
    }
}

struct Sink(Duration);

impl Bolt for Sink {
    fn execute(&mut self, _: &Tuple<'_>, _: &mut Collector<'_>) -> Result {
        // The first poll advances the clock without yielding, as a blocking call would.
        let _ = tokio::time::advance(self.0).now_or_never();
        Ok(())
    }
}

impl AsyncBolt for Sink {
    async fn execute(&self, _: &OwnedTuple, _: &mut AsyncCollector) -> Result {
        tokio::time::sleep(self.0).await;
        Ok(())
    }
}
