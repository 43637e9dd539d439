//! The functions with which librdkafka's partitioners map a key to a partition.
//!
//! A producer applies them only to the topic's current number of partitions. A repair needs an earlier one.

/// The hashes of the partitioners `murmur2`, `consistent` and `fnv1a`. The partition is the remainder of one.
pub(super) const HASHES: [fn(&[u8]) -> u32; 3] = [murmur2, crc32, fnv1a];

fn murmur2(key: &[u8]) -> u32 {
    const M: u32 = 0x5BD1_E995;
    let (words, rest) = key.as_chunks::<4>();
    let mut hash = words.iter().fold(0x9747_B28C ^ key.len() as u32, |hash, word| {
        let word = u32::from_le_bytes(*word).wrapping_mul(M);
        hash.wrapping_mul(M) ^ (word ^ (word >> 24)).wrapping_mul(M)
    });
    if !rest.is_empty() {
        hash = (hash ^ rest.iter().rev().fold(0, |tail, byte| (tail << 8) | u32::from(*byte))).wrapping_mul(M);
    }
    hash = (hash ^ (hash >> 13)).wrapping_mul(M);
    (hash ^ (hash >> 15)) & 0x7FFF_FFFF
}

fn crc32(key: &[u8]) -> u32 {
    let shift = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * 0xEDB8_8320);
    !key.iter().fold(u32::MAX, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), shift))
}

fn fnv1a(key: &[u8]) -> u32 {
    let hash = key.iter().fold(0x811C_9DC5_u32, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193));
    hash.cast_signed().unsigned_abs()
}

#[cfg(test)]
mod tests {
    use rdkafka::mocking::MockCluster;
    use rdkafka::producer::{BaseRecord, ThreadedProducer};

    use super::*;
    use crate::kafka::ClientOptions;
    use crate::kafka::link::Link;

    #[tokio::test]
    async fn each_hash_places_keys_as_librdkafka_does() {
        let cluster = MockCluster::new(1).unwrap();
        cluster.create_topic("t", 7, 1).unwrap();
        let options = ClientOptions::new(cluster.bootstrap_servers(), "t");
        let keys = Vec::from_iter((1..40).map(|length| Vec::from_iter((0..length).map(|it: u8| it.wrapping_mul(91)))));
        for (name, hash) in ["murmur2", "consistent", "fnv1a"].into_iter().zip(HASHES) {
            let link = Link::new(&options.brokers, drop);
            let producer: ThreadedProducer<Link> = options.create(&[("partitioner", name)], link.clone()).unwrap();
            for (row, key) in keys.iter().enumerate() {
                assert!(producer.send(BaseRecord::with_opaque_to("t", row).key(&key[..]).payload("")).is_ok());
            }
            assert!(link.delivered(keys.len()).await.is_empty());
            let placed = link.take_placed();
            let is_right = placed.iter().all(|it| it.partition == (hash(&keys[it.row]) % 7) as i32);
            assert!(is_right && placed.len() == keys.len(), "{name}");
        }
    }
}
