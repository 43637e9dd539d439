//! A cluster of three nodes on virtual hosts, with bridges to the test's servers.
//!
//! A node has a worker and a master. They are on separate hosts, so that a fault can cut the links of only one of them.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::Value;
use squall_test_servers::wait_for;
use squall_tests::Rng;
use squall_tests::whole::{Signal, SlotProcess, Whole};

use super::schedule::{Recovery, Report};
use crate::pipelines::bridge::Forwarder;

pub const NODES: [Node; 3] = [Node(1), Node(2), Node(3)];

const HOSTS: [&[&str]; 6] = [&["worker"], &["worker"], &["worker"], &["master"], &["master"], &["master"]];
const DISKS: [(&str, u32); 3] = [("worker-1", 700), ("worker-2", 700), ("worker-3", 700)];

/// The time in which the leader concludes that a healing move has helped. No event reports that.
const JUDGEMENT: Duration = Duration::from_secs(12);

/// A worker and a master that share a machine's fate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Node(u8);

impl Node {
    pub fn worker(self) -> String {
        format!("worker-{}", self.0)
    }

    pub const fn worker_host(self) -> u8 {
        self.0
    }

    pub const fn master_host(self) -> u8 {
        self.0 + 3
    }

    pub const fn hosts(self) -> [u8; 2] {
        [self.worker_host(), self.master_host()]
    }

    pub fn others(self) -> Vec<Self> {
        NODES.into_iter().filter(|it| *it != self).collect()
    }
}

/// The cluster, and the results of its faults.
pub struct Field {
    pub cluster: Whole,
    pub rng: Rng,
    /// A suffix for the names of the next faults, which the report then lists separately.
    pub circumstance: &'static str,
    topologies: Vec<&'static str>,
    /// The loopback addresses of the servers.
    servers: Vec<String>,
    /// The ends of the bridges on each worker's host, and under `None` those next to the servers.
    bridges: BTreeMap<Option<u8>, Vec<Forwarder>>,
    report: Report,
    /// The revision of the last healing move in the report.
    last_move: u64,
}

impl Field {
    /// Starts a cluster that will run `topologies`.
    pub fn start(topologies: &[&'static str], servers: &[String], rng: Rng) -> Self {
        Self::around(Whole::on_hosts(&HOSTS, &DISKS), topologies, servers, rng)
    }

    /// Like [`start`](Self::start), but with TLS.
    pub fn start_secured(topologies: &[&'static str], servers: &[String], rng: Rng) -> Self {
        Self::around(Whole::secured_on_hosts(&HOSTS, &DISKS), topologies, servers, rng)
    }

    fn around(cluster: Whole, topologies: &[&'static str], servers: &[String], rng: Rng) -> Self {
        let mut field = Self {
            cluster,
            rng,
            circumstance: "",
            topologies: topologies.to_vec(),
            servers: servers.to_vec(),
            bridges: BTreeMap::new(),
            report: Report::default(),
            last_move: 0,
        };

        field.build_bridge(None);
        NODES.into_iter().for_each(|node| field.build_bridge(Some(node.worker_host())));
        field.await_workers();
        field
    }

    fn build_bridge(&mut self, host: Option<u8>) {
        let forwarders = self.servers.iter().map(|address| Forwarder::start(&self.cluster, host, address));
        self.bridges.insert(host, forwarders.collect());
    }

    /// Stops or continues the traffic between the servers and one node, or else all nodes. No connection is closed.
    pub fn signal_bridge(&self, node: Option<Node>, which: Signal) {
        self.bridges[&node.map(Node::worker_host)].iter().for_each(|it| it.signal(which));
    }

    /// Cuts a node's power. Neither its peers nor the servers are notified.
    pub fn power_off(&mut self, node: Node) {
        self.signal_bridge(Some(node), Signal::STOP);
        node.hosts().into_iter().for_each(|host| self.cluster.power_off(host));
    }

    pub fn power_on(&mut self, node: Node) {
        node.hosts().into_iter().for_each(|host| self.cluster.power_on(host));
        self.build_bridge(Some(node.worker_host()));
    }

    /// Waits until all workers accept work, and ends their quarantines.
    fn await_workers(&self) {
        wait_for("three open workers", || {
            let workers = self.cluster.json(&["workers"])?;
            let is_open = |index: &usize| {
                let worker = &workers["workers"][index];
                worker["state"] == "alive" && worker["quarantined_until"].is_null()
            };
            let Some(index) = (0..NODES.len()).find(|it| !is_open(it)) else { return Ok(()) };

            self.cluster.json(&["undrain", &NODES[index].worker()])?;
            Err(workers.to_string())
        });
    }

    /// Asks for an even spread. A topology that is migrating refuses, which is harmless.
    pub fn spread(&self) {
        self.topologies.iter().for_each(|name| drop(self.cluster.squall(&["rebalance", name, "--evenly"])));
    }

    /// Gives the repaired workers work again, and waits until all slots run.
    pub fn settle(&self) {
        self.await_workers();
        self.spread();

        for name in &self.topologies {
            wait_for("all slots to run", || {
                let slots = self.cluster.slots(name)?;
                let all_run = !slots.is_empty() && slots.iter().all(|slot| slot.state == "running");
                if all_run && self.cluster.moving().is_none() { Ok(()) } else { Err(format!("{slots:?}")) }
            });
        }
    }

    /// Returns the slots of all topologies that have a process.
    pub fn slots(&self) -> Vec<SlotProcess> {
        wait_for("a running slot", || {
            let mut slots = Vec::new();
            for name in &self.topologies {
                slots.extend(self.cluster.slots(name)?.into_iter().filter(|slot| slot.pid > 0));
            }
            if slots.is_empty() { Err("none".to_owned()) } else { Ok(slots) }
        })
    }

    /// Returns the pid of a random slot.
    pub fn any_slot(&mut self) -> i32 {
        let slots = self.slots();
        self.rng.pick(&slots).pid
    }

    /// Returns a random node that runs an executor of one of `components`.
    pub fn node_of(&mut self, topology: &str, components: &[&str]) -> Node {
        let nodes = wait_for(&format!("an executor of {components:?}"), || {
            let described = self.cluster.json(&["describe", topology])?;
            let executors = described["executors"].as_array().into_iter().flatten();
            let wanted = executors.filter(|it| components.iter().any(|name| it["component"] == *name));

            let node = |it: &Value| NODES.into_iter().find(|node| it["slot"]["worker"] == node.worker());
            let nodes: Vec<_> = wanted.filter_map(node).collect();
            if nodes.is_empty() { Err(described.to_string()) } else { Ok(nodes) }
        });
        *self.rng.pick(&nodes)
    }

    /// Returns the revisions of the recent healing moves.
    fn healing_moves(&self) -> Vec<u64> {
        let events = wait_for("the events", || {
            let output = self.cluster.squall(&["events", "--tail", "200"]);
            let errors = String::from_utf8_lossy(&output.stderr).into_owned();
            if output.status.success() { Ok(output.stdout) } else { Err(errors) }
        });

        let events = serde_json::Deserializer::from_slice(&events).into_iter::<Value>().map(Result::unwrap);
        events.filter(|it| it["kind"] == "healing").filter_map(|it| it["revision"].as_u64()).collect()
    }

    /// Runs `strike`, which starts a fault and waits for new output, and reports the time that it took.
    pub fn measure(&mut self, kind: impl Debug, strike: impl FnOnce(&mut Self)) {
        self.bridges.values_mut().flatten().for_each(Forwarder::assert_runs);

        let began = Instant::now();
        strike(self);
        let resumed_after = began.elapsed();

        let moves = self.healing_moves();
        let healing_moves = moves.iter().filter(|it| **it > self.last_move).count();
        self.last_move = moves.into_iter().fold(self.last_move, u64::max);
        self.report.add(format!("{kind:?}{}", self.circumstance), Recovery { resumed_after, healing_moves });

        // Otherwise the next fault could look like a failure of this move, and suspend healing.
        if healing_moves > 0 {
            sleep(JUDGEMENT);
        }
    }
}
