//! Silent faults in a cluster with TLS, under a pipeline whose checkpoints and output are in S3.

use squall_test_servers::S3;

use super::field::Field;
use super::schedule;
use super::silent::Silent;
use super::unique::{CONNECTORS, Unique};

const NAME: &str = "lake";

#[test]
#[ignore = "soak"]
fn output_continues_and_is_exactly_once_with_s3_and_tls() {
    let s3 = S3::start();
    let mut field = Field::start_secured(&[NAME], &[s3.address()], schedule::seeded());
    let mut pipeline = Unique::on_s3(NAME, &s3, &field.cluster);
    pipeline.apply(&field.cluster, "parallelism = 3");

    for fault in schedule::faults(Silent::ALL, 2, &mut field.rng) {
        field.settle();
        // The fault strikes while files are being uploaded.
        pipeline.send_wave();

        let node = field.node_of(NAME, &CONNECTORS);
        fault.inject(&mut field, node, |cluster| pipeline.advance(cluster));
    }

    field.settle();
    pipeline.advance(&field.cluster);
}
