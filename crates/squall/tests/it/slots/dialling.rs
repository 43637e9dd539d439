//! Tests which peers a slot connects to, at which addresses, and whether the traffic is compressed.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex};

use squall::{Program, Slot, TopologyBuilder};
use squall_runtime::store::Bytes;
use squall_runtime::transport::memory::Network;
use squall_runtime::transport::{Ask, ConnectError, Dialled, Hello, Session, StateDownload, Transport};
use squall_runtime::{Applied, Membership};
use squall_types::cluster::{ClusterId, Placement, SlotId, SlotIncarnation, TopologyName};

use crate::common::*;
use crate::slots::cluster::*;

type Reaching<'a, T> = Pin<Box<dyn Future<Output = Result<T, ConnectError>> + Send + 'a>>;
type Dialling<'a> = Reaching<'a, Dialled>;

async fn join(program: &Program, placement: &Placement, number: usize, transport: Arc<dyn Transport>) -> Slot {
    let membership = Membership {
        cluster: ClusterId::new(7).expect("it is none of the reserved"),
        topology: TopologyName::new("t").expect("it is legal"),
        own: slot_id(number),
        incarnation: SlotIncarnation::new(1),
        placement: placement.clone(),
        transport,
    };
    Slot::join(program, &two_cores(), membership).await.expect("it joins")
}

/// Reaches nobody, and remembers to whom compressed rows were to go.
#[derive(Default)]
struct Compressed(Mutex<BTreeMap<SlotId, bool>>);

impl Transport for Compressed {
    fn connect<'a>(&'a self, _: &'a str, hello: &'a Hello, compress: bool) -> Dialling<'a> {
        self.0.lock().expect("nobody panics").insert(hello.to.clone(), compress);
        Box::pin(std::future::ready(Err(ConnectError::Unreachable("nobody".into()))))
    }

    fn take<'a>(&'a self, _: &'a str, _: &'a Ask) -> Reaching<'a, Box<dyn StateDownload>> {
        Box::pin(std::future::ready(Err(ConnectError::Unreachable("nobody".into()))))
    }

    fn coordinate<'a>(&'a self, _: &'a str, _: &'a Hello, _: Bytes) -> Reaching<'a, Session> {
        Box::pin(std::future::ready(Err(ConnectError::Unreachable("nobody".into()))))
    }
}

#[tokio::test]
async fn what_goes_to_another_zone_is_compressed_unless_the_topology_says_otherwise() {
    for compress in [true, false] {
        let mut topology = TopologyBuilder::new("t");
        topology.compress_between_zones(compress);
        topology.spout("s", count(&Fates::new(), 0)).parallelism(4);
        topology.bolt("end", sink(&Log::new())).parallelism(4).fields("s", ["n"]);
        let program = topology.build().unwrap();
        let mut placement = place_all(&program, 1, &spread(4));
        for (peer, zone) in placement.slots.values_mut().zip(["east", "east", "west", ""]) {
            peer.zone = zone.to_owned();
        }
        let dialled = Arc::new(Compressed::default());
        let slot = join(&program, &placement, 0, dialled.clone()).await;
        until("all are dialled", || dialled.0.lock().unwrap().len() == 3).await;
        let compressed: Vec<bool> = dialled.0.lock().unwrap().values().copied().collect();
        assert_eq!(compressed, [false, compress, false]);
        slot.kill().await;
    }
}

/// Waits for good for whoever answers at one address.
struct Silent {
    address: &'static str,
    others: Arc<dyn Transport>,
}

impl Transport for Silent {
    fn connect<'a>(&'a self, address: &'a str, hello: &'a Hello, compress: bool) -> Dialling<'a> {
        if address == self.address {
            Box::pin(std::future::pending())
        } else {
            self.others.connect(address, hello, compress)
        }
    }

    fn take<'a>(&'a self, address: &'a str, ask: &'a Ask) -> Reaching<'a, Box<dyn StateDownload>> {
        self.others.take(address, ask)
    }

    fn coordinate<'a>(&'a self, address: &'a str, hello: &'a Hello, invitation: Bytes) -> Reaching<'a, Session> {
        self.others.coordinate(address, hello, invitation)
    }
}

#[tokio::test]
async fn a_peer_that_turns_out_to_be_elsewhere_is_dialled_there_at_once() {
    const ROWS: i64 = 100;
    let (fates, log) = (Fates::new(), Log::new());
    let mut topology = TopologyBuilder::new("t");
    topology.spout("s", count(&fates, ROWS));
    topology.bolt("end", sink(&log)).shuffle("s");
    let program = topology.build().unwrap();
    let mut placement = place_all(&program, 1, &by_component(&[("s", 0), ("end", 1)]));
    let network = Network::new();
    let there = join(&program, &placement, 1, network.transport(&address(1))).await;
    network.listen(&address(1), there.acceptor().unwrap());
    placement.slots.get_mut(&slot_id(1)).unwrap().address = Some("gone".to_owned());
    let silent = Arc::new(Silent { address: "gone", others: network.transport(&address(0)) });
    let mut here = join(&program, &placement, 0, silent).await;
    network.listen(&address(0), here.acceptor().unwrap());
    placement.slots.get_mut(&slot_id(1)).unwrap().address = Some(address(1));
    assert_eq!(here.apply(placement).await.unwrap(), Applied::Now);
    until("all is acked", || fates.acked.len() == ROWS as usize).await;
    for slot in [here, there] {
        slot.drain(LONG).await;
    }
}
