//! An exactly-once pipeline between the topics of three Kafka brokers, while brokers and nodes fall silent.

use std::time::Instant;

use squall_test_servers::Kafka;

use super::field::Field;
use super::schedule;
use super::silent::Silent;
use super::unique::{CONNECTORS, Unique};

const NAME: &str = "replicated";

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// A broker stops answering. Each has its turn, so that the controller and every coordinator are lost.
    FreezeBroker(usize),
    Silent(Silent),
}

#[test]
#[ignore = "soak"]
fn output_continues_and_is_exactly_once_with_three_brokers() {
    let brokers: [Kafka; 3] = Kafka::start_cluster();
    let mut field = Field::start(&[NAME], &brokers.each_ref().map(Kafka::address), schedule::seeded());
    let mut pipeline = Unique::on_kafka(NAME, &brokers[0]);
    pipeline.apply(&field.cluster, "parallelism = 3");

    let kinds = (0..brokers.len()).map(Fault::FreezeBroker).chain(Silent::ALL.map(Fault::Silent));
    for fault in schedule::faults(kinds, 1, &mut field.rng) {
        field.settle();
        brokers[0].wait_for_replicas(brokers.len());
        // The fault strikes while transactions are open.
        pipeline.send_wave();

        match fault {
            Fault::Silent(silent) => {
                let node = field.node_of(NAME, &CONNECTORS);
                silent.inject(&mut field, node, |cluster| pipeline.advance(cluster));
            }
            Fault::FreezeBroker(index) => {
                println!("{fault:?}");
                field.measure(fault, |field| {
                    let began = Instant::now();
                    brokers[index].freeze();
                    brokers[(index + 1) % brokers.len()].wait_for_replicas(brokers.len() - 1);
                    println!("  Kafka replaced the broker after {:.1?}", began.elapsed());

                    pipeline.advance(&field.cluster);
                });
                brokers[index].resume();
            }
        }
    }

    field.settle();
    pipeline.advance(&field.cluster);
}
