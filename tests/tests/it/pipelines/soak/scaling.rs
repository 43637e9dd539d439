//! Silent faults under two pipelines that scale automatically. One starts in a single slot, and the other in three.

use squall_test_servers::{Kafka, wait_for};
use squall_tests::whole::Whole;

use super::field::Field;
use super::schedule;
use super::silent::Silent;
use super::unique::{CONNECTORS, Unique};

const NARROW: &str = "narrow";
const WIDE: &str = "wide";

/// The weight of the rows of a surge.
const WEIGHT: u32 = 1_000;

fn scaling(range: &str) -> String {
    format!("scaling = {{ ranges = {{ rows = '{range}', firsts = '{range}' }}, window = '6s', shrink_after = '5s' }}")
}

fn source_executors(cluster: &Whole, name: &str) -> usize {
    let described = wait_for("a description", || cluster.json(&["describe", name]));
    described["executors"].as_array().unwrap().iter().filter(|it| it["component"] == "rows").count()
}

/// Waits until the autoscaler has given a pipeline's source a number of executors. `feed` is called meanwhile.
fn await_source(cluster: &Whole, name: &str, is_wanted: impl Fn(usize) -> bool, mut feed: impl FnMut()) {
    wait_for(&format!("{name} to scale"), || {
        if is_wanted(source_executors(cluster, name)) {
            return Ok(());
        }
        feed();
        Err(cluster.json(&["autoscale", name])?.to_string())
    });
}

/// Overloads the narrow pipeline until it grows, and waits until it has caught up. It then starts to shrink.
fn surge(cluster: &Whole, narrow: &mut Unique<'_>) {
    // On a machine without idle cores, the previous step gained nothing, and so put growth on hold.
    cluster.json(&["autoscale", NARROW, "--resume"]).unwrap();

    // The backlog doubles whenever it runs out, so it overloads a machine of any speed, but not for long.
    let mut backlog = 16;
    let feed = || {
        let missing = narrow.missing();
        if missing == 0 {
            backlog *= 2;
        }
        if missing <= backlog {
            narrow.send(backlog, WEIGHT);
        }
    };
    await_source(cluster, NARROW, |executors| executors > 1, feed);
    narrow.await_all(cluster);
}

#[test]
#[ignore = "soak"]
fn output_continues_and_is_exactly_once_while_pipelines_scale() {
    let kafka = Kafka::start();
    let mut field = Field::start(&[NARROW, WIDE], &[kafka.address()], schedule::seeded());

    let mut narrow = Unique::on_kafka(NARROW, &kafka);
    narrow.apply(&field.cluster, &scaling("1..3"));
    assert_eq!(field.cluster.slots(NARROW).unwrap().len(), 1);

    let mut wide = Unique::on_kafka(WIDE, &kafka);
    wide.apply(&field.cluster, &format!("parallelism = 3\n{}", scaling("2..3")));

    for (number, fault) in schedule::faults(Silent::ALL, 1, &mut field.rng).into_iter().enumerate() {
        field.settle();
        if number % 2 == 0 {
            surge(&field.cluster, &mut narrow);
        } else {
            await_source(&field.cluster, NARROW, |executors| executors == 1, || {});
        }
        field.settle();

        println!("{NARROW} has {} slot(s)", field.cluster.slots(NARROW).unwrap().len());
        let node = field.node_of(NARROW, &CONNECTORS);
        fault.inject(&mut field, node, |cluster| {
            wide.send_wave();
            narrow.advance(cluster);
            wide.await_all(cluster);
        });
    }

    field.settle();
    await_source(&field.cluster, WIDE, |executors| executors == 2, || {});
    narrow.advance(&field.cluster);
    wide.advance(&field.cluster);
}
