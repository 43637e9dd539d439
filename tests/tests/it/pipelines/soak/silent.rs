//! Faults that close no connection. Each lasts until the output has made progress.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::PathBuf;
use std::thread::{scope, sleep};
use std::time::Duration;

use squall_tests::whole::{Signal, Whole, kill, signal};

use super::field::{Field, NODES, Node};

/// The length of [`Silent::PauseServers`].
const PAUSE: Duration = Duration::from_secs(10);

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Silent {
    /// A node loses all its links, and its processes keep running.
    Unplug,
    PowerCut,
    /// All processes of a node stop.
    FreezeNode,
    /// The processes of a worker's slots stop.
    FreezeSlots,
    CutFromWorkers,
    CutFromServers,
    CutFromMasters,
    FullDisk,
    /// A worker's disk is full, and its slots are killed. This also affects a topology with little state.
    RestartOnFullDisk,
    /// No node reaches a server for a while. This is the only fault that ends by itself.
    PauseServers,
}

impl Silent {
    pub const ALL: [Self; 10] = [
        Self::Unplug,
        Self::PowerCut,
        Self::FreezeNode,
        Self::FreezeSlots,
        Self::CutFromWorkers,
        Self::CutFromServers,
        Self::CutFromMasters,
        Self::FullDisk,
        Self::RestartOnFullDisk,
        Self::PauseServers,
    ];

    /// Injects the fault on a node, and repairs it only after `progress` has returned.
    ///
    /// `progress` must send new input, and wait until all of it is committed.
    pub fn inject(self, field: &mut Field, node: Node, progress: impl FnOnce(&Whole)) {
        println!("{self:?} on {}", node.worker());
        let slots = field.slots().into_iter().filter(|slot| slot.worker == node.worker());
        let pids: Vec<_> = slots.map(|slot| slot.pid).collect();

        field.measure(self, |field| {
            self.begin(field, node, &pids);

            let field = &*field;
            scope(|scope| {
                if self == Self::PauseServers {
                    scope.spawn(|| {
                        sleep(PAUSE);
                        field.signal_bridge(None, Signal::CONT);
                    });
                }
                progress(&field.cluster);
            });
        });
        self.repair(field, node, &pids);
    }

    fn begin(self, field: &mut Field, node: Node, slots: &[i32]) {
        match self {
            Self::Unplug => {
                field.signal_bridge(Some(node), Signal::STOP);
                node.hosts().into_iter().for_each(|host| field.cluster.hosts().unplug(host));
            }
            Self::PowerCut => field.power_off(node),
            Self::FreezeNode => signal_node(field, node, Signal::STOP),
            Self::FreezeSlots => slots.iter().for_each(|pid| signal(*pid, Signal::STOP)),
            Self::CutFromWorkers | Self::CutFromMasters => {
                field.cluster.hosts().part(&[node.worker_host()], &self.unreachable_hosts(node));
            }
            Self::CutFromServers => field.signal_bridge(Some(node), Signal::STOP),
            Self::FullDisk => fill(field, node),
            Self::RestartOnFullDisk => {
                fill(field, node);
                slots.iter().copied().for_each(kill);
            }
            Self::PauseServers => field.signal_bridge(None, Signal::STOP),
        }
    }

    fn repair(self, field: &mut Field, node: Node, slots: &[i32]) {
        match self {
            Self::Unplug => {
                node.hosts().into_iter().for_each(|host| field.cluster.hosts().plug(host));
                field.signal_bridge(Some(node), Signal::CONT);
            }
            Self::PowerCut => field.power_on(node),
            Self::FreezeNode => signal_node(field, node, Signal::CONT),
            Self::FreezeSlots => slots.iter().for_each(|pid| signal(*pid, Signal::CONT)),
            Self::CutFromWorkers | Self::CutFromMasters => {
                field.cluster.hosts().reunite(&[node.worker_host()], &self.unreachable_hosts(node));
            }
            Self::CutFromServers => field.signal_bridge(Some(node), Signal::CONT),
            Self::FullDisk | Self::RestartOnFullDisk => fs::remove_file(filler(field, node)).unwrap(),
            Self::PauseServers => {}
        }
    }

    /// Returns the hosts that a cut separates from a node's worker.
    fn unreachable_hosts(self, node: Node) -> Vec<u8> {
        if self == Self::CutFromMasters {
            NODES.map(Node::master_host).into()
        } else {
            node.others().into_iter().map(Node::worker_host).collect()
        }
    }
}

fn signal_node(field: &Field, node: Node, which: Signal) {
    node.hosts().into_iter().for_each(|host| field.cluster.signal_host(host, which));
}

fn filler(field: &Field, node: Node) -> PathBuf {
    field.cluster.disk_of(&node.worker()).join("filler")
}

fn fill(field: &Field, node: Node) {
    let mut file = File::create(filler(field, node)).unwrap();
    let block = vec![0; 1 << 20];
    while file.write_all(&block).is_ok() {}
}
