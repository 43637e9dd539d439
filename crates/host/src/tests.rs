//! Pins the bytes of the handshake, so that daemons and slots of different releases stay compatible.

use prost::Message as _;
use squall_proto::internal::{
    DaemonHello, FromSlot, Orders, PlacedExecutor, SlotHello, SlotIdentity, ToSlot, from_slot, to_slot,
};

#[test]
fn the_hello_encodings_are_stable() {
    let daemon = ToSlot { kind: Some(to_slot::Kind::Hello(DaemonHello { level: 1 })) };
    assert_eq!(daemon.encode_to_vec(), [0x0a, 2, 0x08, 1]);
    let fresh = FromSlot { kind: Some(from_slot::Kind::Hello(SlotHello { level: 1, pid: 7, ..SlotHello::default() })) };
    assert_eq!(fresh.encode_to_vec(), [0x0a, 4, 0x08, 1, 0x10, 7]);
    let identity = SlotIdentity {
        cluster_id: "c".to_owned(),
        epoch: 1,
        worker: "w".to_owned(),
        number: 2,
        incarnation: 3,
        topology: "t".to_owned(),
        topology_version: 4,
        package: "p".to_owned(),
        executors: vec![PlacedExecutor { first_task: 5, last_task: 6 }],
        shape: 7,
    };
    let known = FromSlot {
        kind: Some(from_slot::Kind::Hello(SlotHello {
            level: 1,
            pid: 7,
            identity: Some(identity),
            ..SlotHello::default()
        })),
    };
    let mut bytes = vec![0x0a, 41, 0x08, 1, 0x10, 7, 0x1a, 35];
    bytes.extend([0x0a, 1, b'c', 0x10, 1, 0x1a, 1, b'w', 0x20, 2, 0x28, 3, 0x32, 1, b't', 0x38, 4, 0x42, 1, b'p']);
    bytes.extend([0x4a, 4, 0x08, 5, 0x10, 6, 0x51, 7, 0, 0, 0, 0, 0, 0, 0]);
    assert_eq!(known.encode_to_vec(), bytes);
}

#[test]
fn the_certificate_is_appended_to_the_older_hello_fields() {
    let hello = SlotHello { level: 2, pid: 7, identity: None, certificate: vec![9; 2].into() };
    let greeting = FromSlot { kind: Some(from_slot::Kind::Hello(hello)) };
    assert_eq!(greeting.encode_to_vec(), [0x0a, 8, 0x08, 2, 0x10, 7, 0x22, 2, 9, 9]);
}

#[test]
fn orders_from_the_previous_protocol_level_start_a_slot_without_tls() {
    let topology = serde_json::to_string(&squall_types::topology::Topology::new("t")).unwrap();
    let mut orders = Vec::new();
    // cluster, epoch, worker, number, incarnation, topology.
    let mut identity = vec![0x0a, 18];
    identity.extend_from_slice(b"c-0000000000000001");
    identity.extend([0x10, 1, 0x1a, 1, b'w', 0x20, 2, 0x28, 3, 0x32, 1, b't']);
    orders.extend([0x0a, u8::try_from(identity.len()).unwrap()]);
    orders.extend(identity);
    orders.push(0x12);
    prost::encoding::encode_varint(topology.len() as u64, &mut orders);
    orders.extend_from_slice(topology.as_bytes());
    // The active flag, an empty placement of version 4, the listen address, the host, and the log limits.
    orders.extend([0x18, 1, 0x22, 2, 0x08, 4, 0x2a, 3, b'h', b':', b'0', 0x32, 1, b'h', 0x38, 5, 0x40, 6]);
    let read = super::orders::Orders::try_from(Orders::decode(&*orders).unwrap()).unwrap();
    assert!(read.credential.is_none() && read.certificates.is_empty() && read.wanted.active);
    assert_eq!(
        (read.incarnation.get(), read.wanted.placement.version.get(), read.log_bytes, read.log_files),
        (3, 4, 5, 6)
    );
}
