//! The exactly-once proof and the conservation check under a long series of faults.
//!
//! `SQUALL_SOAK_FAULTS` sets the number of faults, and `SQUALL_SOAK_SEED` repeats a schedule. Every host can always
//! reach Kafka and PostgreSQL, so a process that is cut off from the cluster can still try to commit.

mod conservation;

use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

use squall_test_servers::{Kafka, Postgres, wait_for};
use squall_tests::Rng;
use squall_tests::whole::{Signal, SlotProcess, Whole, kill, signal};

use self::conservation::Conservation;
use super::bridge::Forwarder;
use super::proof::{self, Proof};

/// Each host runs a master and a worker.
const HOSTS: [u8; 3] = [1, 2, 3];
const TOPOLOGIES: [&str; 2] = [proof::NAME, conservation::NAME];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// The producers send nothing until the sources are idle, and then send the rows of that time.
    StallProducers,
    /// Some rows of the next wave are dated far ahead or behind.
    WrongClocks,
    /// Kills a worker's daemon but not its slots. It stays down until the next wave has been committed.
    KillDaemon,
    KillSlot,
    FreezeSlot,
    /// Cuts a host off from the others.
    Partition,
    PowerCut,
    /// Cuts the link between two hosts, which both still reach the third.
    CutLink,
    KillLeader,
    KillAllSlots,
    /// Kills a slot, and another during the recovery.
    KillTwice,
    PowerCutEverywhere,
}

/// The faults take turns, so that a short run has different ones.
const FAULTS: [Fault; 12] = [
    Fault::StallProducers,
    Fault::WrongClocks,
    Fault::KillDaemon,
    Fault::KillSlot,
    Fault::FreezeSlot,
    Fault::Partition,
    Fault::PowerCut,
    Fault::CutLink,
    Fault::KillLeader,
    Fault::KillAllSlots,
    Fault::KillTwice,
    Fault::PowerCutEverywhere,
];

struct Field {
    cluster: Whole,
    /// The loopback addresses of the servers.
    servers: [String; 2],
    forwarders: Vec<Forwarder>,
    rng: Rng,
    /// The worker whose daemon is down.
    dead_daemon: Option<String>,
}

impl Field {
    /// Starts one end of the bridge between each server and the hosts' own loopback interfaces.
    fn forward(&mut self, host: Option<u8>) {
        self.forwarders.extend(self.servers.iter().map(|address| Forwarder::start(&self.cluster, host, address)));
    }

    fn slots(&self) -> Vec<SlotProcess> {
        wait_for("a running slot", || {
            let [first, second] = TOPOLOGIES.map(|name| self.cluster.slots(name));
            let running = first?.into_iter().chain(second?).filter(|slot| slot.pid > 0);
            Some(running.collect::<Vec<_>>()).filter(|slots| !slots.is_empty()).ok_or("none".to_owned())
        })
    }

    fn any_slot(&mut self) -> i32 {
        let slots = self.slots();
        self.rng.pick(&slots).pid
    }

    /// Lets a fault last. About half of the faults outlast the failure detectors.
    fn linger(&mut self) {
        sleep(self.rng.between(Duration::from_millis(200), Duration::from_secs(12)));
    }

    fn power_cut(&mut self, hosts: &[u8]) {
        hosts.iter().for_each(|host| self.cluster.power_off(*host));
        self.linger();
        for host in hosts {
            self.cluster.power_on(*host);
            self.forward(Some(*host));
        }
    }

    fn partition(&mut self, these: &[u8], those: &[u8]) {
        self.cluster.hosts().part(these, those);
        self.linger();
        self.cluster.hosts().reunite(these, those);
    }

    async fn inject(&mut self, fault: Fault) {
        let mut hosts = HOSTS;
        hosts.rotate_left(self.rng.below(HOSTS.len()));
        match fault {
            Fault::StallProducers => {
                sleep(conservation::IDLE_AFTER * 2);
                self.linger();
            }
            Fault::WrongClocks => {}
            Fault::KillDaemon => {
                let slots = self.slots();
                let worker = self.rng.pick(&slots).worker.clone();
                self.cluster.kill_and_wait(&worker);
                self.linger();
                self.dead_daemon = Some(worker);
            }
            Fault::KillSlot => kill(self.any_slot()),
            Fault::FreezeSlot => {
                let pid = self.any_slot();
                signal(pid, Signal::STOP);
                self.linger();
                signal(pid, Signal::CONT);
            }
            Fault::Partition => self.partition(&hosts[..1], &hosts[1..]),
            Fault::CutLink => self.partition(&hosts[..1], &hosts[1..2]),
            Fault::PowerCut => self.power_cut(&hosts[..1]),
            Fault::PowerCutEverywhere => self.power_cut(&hosts),
            Fault::KillLeader => {
                let leader = self.cluster.leader().await;
                self.cluster.revive(&leader);
            }
            Fault::KillAllSlots => self.slots().iter().for_each(|slot| kill(slot.pid)),
            Fault::KillTwice => {
                kill(self.any_slot());
                sleep(self.rng.between(Duration::from_millis(100), Duration::from_secs(2)));
                kill(self.any_slot());
            }
        }
    }
}

fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{name} must be a number")))
}

#[tokio::test]
#[ignore = "soak"]
async fn output_is_exactly_once_after_mixed_faults() {
    let seed = setting("SQUALL_SOAK_SEED").unwrap_or_else(|| SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs());
    let faults = setting("SQUALL_SOAK_FAULTS").unwrap_or(50) as usize;
    println!("SQUALL_SOAK_SEED={seed}");
    let (kafka, postgres) = (Kafka::start(), Postgres::start());
    let both: &[&str] = &["master", "worker"];
    let (cluster, servers) = (Whole::on_hosts(&[both; 3], &[]), [kafka.brokers(), postgres.address()]);
    let mut field = Field { cluster, servers, forwarders: Vec::new(), rng: Rng::new(seed), dead_daemon: None };
    [None].into_iter().chain(HOSTS.map(Some)).for_each(|host| field.forward(host));
    wait_for("three workers", || {
        let workers = field.cluster.json(&["workers"])?;
        if workers["workers"].as_array().is_some_and(|all| all.len() == 3) { Ok(()) } else { Err(workers.to_string()) }
    });

    let mut proof = Proof::start(&field.cluster, &kafka, &postgres);
    let mut conservation = Conservation::start(&field.cluster, &kafka);
    proof.send_wave(&field.cluster);
    conservation.send_wave(&field.cluster, false);
    for (number, fault) in (1..=faults).zip(FAULTS.into_iter().cycle()) {
        // A lost host leaves the topology on fewer workers. This is refused during a migration, which is harmless.
        TOPOLOGIES.iter().for_each(|name| drop(field.cluster.squall(&["rebalance", name, "--evenly"])));
        sleep(field.rng.between(Duration::ZERO, Duration::from_millis(800)));
        field.inject(fault).await;
        let healed = Instant::now();
        proof.send_wave(&field.cluster);
        println!("fault {number}: {fault:?}; new records were committed after {:.1?}", healed.elapsed());
        // Wrong clocks also meet the recovery from other faults.
        conservation.send_wave(&field.cluster, fault == Fault::WrongClocks || field.rng.percent(20));
        if let Some(worker) = field.dead_daemon.take() {
            field.cluster.revive(&worker);
        }
    }
    proof.verify(&field.cluster);
    conservation.verify(&field.cluster);
}
