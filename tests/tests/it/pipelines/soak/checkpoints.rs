//! The exactly-once proof and the conservation check under silent and short faults.
//!
//! During a partition, every worker still reaches Kafka and PostgreSQL, so a replaced process can try to commit.

use std::thread::sleep;
use std::time::Duration;

use squall_test_servers::{Kafka, Postgres, wait_for};
use squall_tests::whole::{Signal, Whole, kill, signal};

use super::conservation::{self, Conservation};
use super::field::{Field, NODES, Node};
use super::schedule;
use super::silent::Silent;
use crate::pipelines::proof::{self, Proof};

/// A fault that ends by itself, often before it is detected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Short {
    /// The producers send nothing until the sources are idle, and then send the rows of that time.
    StallProducers,
    /// Some rows of the next wave are dated far ahead or behind.
    WrongClocks,
    /// Kills a worker's daemon but not its slots. It stays down until the next wave has been committed.
    KillDaemon,
    KillSlot,
    PauseSlot,
    /// Cuts a node off from the others.
    Partition,
    Reboot,
    /// Cuts the links between two nodes, which both still reach the third.
    CutLink,
    KillLeader,
    KillAllSlots,
    /// Kills a slot, and another during the recovery.
    KillTwice,
    RebootAll,
}

const SHORT: [Short; 12] = [
    Short::StallProducers,
    Short::WrongClocks,
    Short::KillDaemon,
    Short::KillSlot,
    Short::PauseSlot,
    Short::Partition,
    Short::Reboot,
    Short::CutLink,
    Short::KillLeader,
    Short::KillAllSlots,
    Short::KillTwice,
    Short::RebootAll,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Short(Short),
    Silent(Silent),
}

/// Lets a fault last. About half of the faults outlast the failure detectors.
fn linger(field: &mut Field) {
    sleep(field.rng.between(Duration::from_millis(200), Duration::from_secs(12)));
}

fn reboot(field: &mut Field, nodes: &[Node]) {
    nodes.iter().for_each(|node| field.power_off(*node));
    linger(field);
    nodes.iter().for_each(|node| field.power_on(*node));
}

fn partition(field: &mut Field, node: Node, others: &[Node]) {
    let others: Vec<_> = others.iter().flat_map(|it| it.hosts()).collect();
    field.cluster.hosts().part(&node.hosts(), &others);
    linger(field);
    field.cluster.hosts().reunite(&node.hosts(), &others);
}

fn leader(cluster: &Whole) -> String {
    wait_for("a leader", || {
        let status = cluster.json(&["status"])?;
        let leader = status["leader"].as_str().filter(|name| !name.is_empty() && status["stale"] == false);
        leader.map(str::to_owned).ok_or_else(|| status.to_string())
    })
}

fn inject(field: &mut Field, fault: Short, node: Node) {
    match fault {
        Short::StallProducers => {
            sleep(conservation::IDLE_AFTER * 2);
            linger(field);
        }
        Short::WrongClocks => {}
        Short::KillDaemon => {
            field.cluster.kill_and_wait(&node.worker());
            linger(field);
        }
        Short::KillSlot => kill(field.any_slot()),
        Short::PauseSlot => {
            let pid = field.any_slot();
            signal(pid, Signal::STOP);
            linger(field);
            signal(pid, Signal::CONT);
        }
        Short::Partition => partition(field, node, &node.others()),
        Short::CutLink => partition(field, node, &node.others()[..1]),
        Short::Reboot => reboot(field, &[node]),
        Short::RebootAll => reboot(field, &NODES),
        Short::KillLeader => field.cluster.revive(&leader(&field.cluster)),
        Short::KillAllSlots => field.slots().iter().for_each(|slot| kill(slot.pid)),
        Short::KillTwice => {
            kill(field.any_slot());
            sleep(field.rng.between(Duration::from_millis(100), Duration::from_secs(2)));
            kill(field.any_slot());
        }
    }
}

#[test]
#[ignore = "soak"]
fn output_continues_and_is_exactly_once_through_mixed_faults() {
    let kafka = Kafka::start();
    let postgres = Postgres::start();
    let topologies = [proof::NAME, conservation::NAME];
    let mut field = Field::start(&topologies, &[kafka.address(), postgres.address()], schedule::seeded());

    let mut proof = Proof::start(&field.cluster, &kafka, &postgres);
    let mut conservation = Conservation::start(&field.cluster, &kafka);
    proof.send_wave(&field.cluster);
    conservation.send_wave(&field.cluster, false);

    let kinds = SHORT.map(Fault::Short).into_iter().chain(Silent::ALL.map(Fault::Silent));
    for fault in schedule::faults(kinds, 2, &mut field.rng) {
        // Wrong clocks also meet the recovery from other faults.
        let has_wrong_clocks = fault == Fault::Short(Short::WrongClocks) || field.rng.percent(20);

        match fault {
            Fault::Silent(silent) => {
                field.settle();
                let node = field.node_of(proof::NAME, &["events"]);

                silent.inject(&mut field, node, |cluster| {
                    proof.send_wave(cluster);
                    conservation.send_wave(cluster, has_wrong_clocks);
                    proof.await_all(cluster);
                });
            }
            Fault::Short(short) => {
                // The fault can strike during the migration, and before the last wave is committed.
                field.spread();
                sleep(field.rng.between(Duration::ZERO, Duration::from_millis(800)));
                let node = field.node_of(proof::NAME, &["events"]);

                println!("{short:?}");
                inject(&mut field, short, node);
                field.measure(short, |field| proof.send_wave(&field.cluster));
                conservation.send_wave(&field.cluster, has_wrong_clocks);
                if short == Short::KillDaemon {
                    field.cluster.revive(&node.worker());
                }
            }
        }
    }

    field.settle();
    proof.verify(&field.cluster);
    conservation.verify(&field.cluster);
}
