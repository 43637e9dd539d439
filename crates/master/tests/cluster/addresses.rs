//! Tests masters that restart on new addresses, and masters behind slow or failing DNS.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use squall_daemon::{Lookup, Machine};
use squall_master::{BoxFuture, Connection, Env, Incoming, Network, Node, Secured};
use squall_proto::v1;
use squall_types::codes;

use crate::packages::{package, put};
use crate::support::{Master, config, free_addresses, submit, within};
use crate::three::Three;

/// Creates three stopped masters without names or addresses.
fn unnamed() -> Three {
    let disks: Vec<_> = (0..3).map(|_| tempfile::tempdir().unwrap()).collect();
    Three { configs: disks.iter().map(config).collect(), disks, nodes: vec![None, None, None] }
}

/// Stops all masters, starts them on `addresses`, and waits until the cluster has recorded those.
async fn move_all(three: &mut Three, addresses: &[SocketAddr]) {
    for number in 0..3 {
        if three.nodes[number].is_some() {
            three.kill(number).await;
        }
    }
    for (number, address) in addresses.iter().enumerate() {
        three.configs[number].listen = *address;
        three.configs[number].masters = addresses.iter().map(|it| (*it).into()).collect();
        three.start(number).await;
    }
    for master in three.nodes.iter().flatten() {
        within(master.node.ready()).await;
    }
    let is_recorded = |masters: &[v1::Master]| {
        let is_at =
            |node: &Node, it: &v1::Master| it.name == node.name().as_str() && it.address == node.address().to_string();
        three.nodes.iter().flatten().all(|master| masters.iter().any(|it| is_at(&master.node, it)))
    };
    let mut cluster = three.get(0).cluster();
    within(async {
        while !is_recorded(&cluster.masters(v1::MastersRequest {}).await.unwrap().into_inner().masters) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn masters_that_all_move_or_swap_addresses_elect_a_leader_and_keep_their_state() {
    let mut three = Three::formed().await;
    submit(three.get(0), "words", 1).await.unwrap();
    let mut addresses = free_addresses(3);
    for size in [10, 11] {
        move_all(&mut three, &addresses).await;
        assert!(three.get(1).get("words").await.is_ok());
        let (id, bytes) = package(size);
        put(three.get(2), &id, size, 0, &bytes).await.unwrap();
        addresses.rotate_left(1);
    }
    let lost = three.follower();
    three.kill(lost).await;
    three.wipe(lost);
    three.start(lost).await;
    three.waits(lost, &format!("squall masters replace m{lost}")).await;
}

#[tokio::test]
async fn a_master_named_after_its_address_keeps_that_name_but_a_copy_of_its_disk_is_refused() {
    let mut three = unnamed();
    move_all(&mut three, &free_addresses(3)).await;
    let name = three.get(0).node.name().clone();
    let elsewhere = free_addresses(3);
    three.kill(0).await;
    let mut copy = three.configs[1].clone();
    (copy.listen, copy.data_dir) = (elsewhere[0], three.configs[0].data_dir.clone());
    let refused = Node::start(copy, Secured::plain(), Env::machine()).await.err().unwrap();
    assert_eq!(refused.code(), codes::STORE_OF_ANOTHER_MASTER, "{refused}");
    move_all(&mut three, &elsewhere).await;
    assert_eq!(*three.get(0).node.name(), name);
}

/// The machine's network with a name server that takes 1.2 s to answer 127.0.0.1, or is down.
#[derive(Default)]
struct SlowDns {
    is_down: AtomicBool,
}

impl Network for SlowDns {
    fn bind(&self, address: SocketAddr) -> BoxFuture<io::Result<(SocketAddr, Incoming)>> {
        Machine.bind(address)
    }

    fn connect(&self, address: String) -> BoxFuture<io::Result<Connection>> {
        assert!(address.parse::<SocketAddr>().is_ok(), "{address} would reach the machine's resolver");
        Machine.connect(address)
    }

    fn lookup(&self, _: &str) -> Option<Lookup> {
        let is_down = self.is_down.load(Relaxed);
        Some(Box::pin(async move {
            tokio::time::sleep(Duration::from_millis(1_200)).await;
            if is_down { Err(io::Error::other("server failure")) } else { Ok(vec![Ipv4Addr::LOCALHOST.into()]) }
        }))
    }
}

async fn start_behind(three: &mut Three, number: usize, network: Arc<SlowDns>) {
    let env = Env { network, ..Env::machine() };
    let node = Node::start(three.configs[number].clone(), Secured::plain(), env).await.unwrap();
    three.nodes[number] = Some(Master { node });
}

#[tokio::test]
async fn masters_form_a_cluster_despite_slow_dns_and_reconnect_while_it_is_down() {
    let (mut three, addresses, dns) = (unnamed(), free_addresses(3), Arc::<SlowDns>::default());
    let named = |number: usize| format!("m{number}.test:{}", addresses[number].port()).parse().unwrap();
    for (number, address) in addresses.iter().enumerate() {
        let config = &mut three.configs[number];
        (config.listen, config.advertise, config.masters) =
            (*address, Some(named(number)), (0..3).map(named).collect());
        start_behind(&mut three, number, dns.clone()).await;
    }
    for master in three.nodes.iter().flatten() {
        within(master.node.ready()).await;
    }
    submit(three.get(0), "words", 1).await.unwrap();

    dns.is_down.store(true, Relaxed);
    let restarted = three.follower();
    three.kill(restarted).await;
    // The restarted master has an empty cache, so it gets a name server that works.
    start_behind(&mut three, restarted, Arc::default()).await;
    within(three.get(restarted).node.ready()).await;
}
