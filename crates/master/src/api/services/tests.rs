//! Fuzzes request parsing: invalid requests must be rejected without a panic.

use proptest::collection::{hash_map, vec};
use proptest::prelude::*;
use prost::Message;
use squall_control::Line;
use squall_proto::{internal, v1};

use super::{link, read};
use crate::api::request_context::RequestContext;
use crate::bootstrap;
use crate::tokens::Caller;

/// Generates arbitrary text, or text that resembles a valid field.
fn text() -> impl Strategy<Value = String> {
    prop_oneof![
        "\\PC{0,12}",
        "[a-z0-9-]{1,8}(:[0-9]{1,6})?",
        "[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}",
        "[0-9a-f]{62,66}",
        Just(String::new()),
    ]
}

/// Generates a description: invalid JSON, arbitrary JSON, or a valid description with one value replaced.
fn description() -> impl Strategy<Value = String> {
    const WHOLE: &str = r#"{"name":"words","delivery":"at-least-once","key_groups":128,"message_timeout":"30s","max_spout_pending":1000,"config":{},"components":[{"id":"words","kind":"spout","execution":"sync","parallelism":1,"tasks":1,"streams":[{"id":"default","fields":["word"],"direct":false}],"inputs":[],"config":{},"resources":{"cpu_percent":10,"memory_mib":64},"tags":[]}]}"#;
    let changed = (0..WHOLE.len(), "[\\[\\]{}\",:0-9a-z-]{0,4}", 0_usize..3).prop_map(|(at, other, cut)| {
        let rest = (at + cut).min(WHOLE.len());
        format!("{}{other}{}", &WHOLE[..at], &WHOLE[rest..])
    });
    prop_oneof![Just(WHOLE.to_owned()), changed, "\\PC{0,40}", (1_usize..3_000).prop_map(|deep| "[".repeat(deep))]
}

prop_compose! {
    fn header()(
        request_id in text(), expected_revision: Option<u64>, description in description(), package in text(), package_size: u64,
        config in hash_map(text(), text(), 0..3), affinity in vec(text(), 0..3), max_slots: u32,
    ) -> v1::SubmitHeader {
        let options = v1::SubmitOptions { anti_affinity: affinity, max_slots, ..v1::SubmitOptions::default() };
        let mutation = Some(v1::Mutation { request_id, expected_revision });
        v1::SubmitHeader { mutation, description, package, package_size, config, options: Some(options) }
    }
}

prop_compose! {
    fn hello()(
        name in text(), cluster_id in text(), zone in text(), tags in vec(text(), 0..3), address in text(), slots: u32,
        reports in vec((any::<u32>(), text()), 0..3),
    ) -> v1::Hello {
        let report = |(number, address)| v1::SlotReport { number, address, ..v1::SlotReport::default() };
        let reports = reports.into_iter().map(report).collect();
        v1::Hello { name, cluster_id, zone, tags, address, slots, reports, ..v1::Hello::default() }
    }
}

fn context() -> RequestContext {
    RequestContext {
        caller: Caller::Anyone,
        actor: None,
        origin: Line::lossy("here"),
        stale: false,
        request: None,
        hides_rows: false,
    }
}

/// Calls `read` if the bytes decode as a message.
fn take<T: Message + Default>(bytes: &[u8], read: impl FnOnce(T)) {
    if let Ok(message) = T::decode(bytes) {
        read(message);
    }
}

fn take_hello(hello: &v1::Hello) {
    let _ = read::parsed::<squall_types::cluster::WorkerName>("hello.name", &hello.name);
    let _ = link::registration(hello);
    let _ = link::reports(&hello.reports);
}

fn take_beat(beat: &v1::Heartbeat) {
    let _ = link::reports(&beat.reports);
    let _ = link::witnessed(&beat.witnessed);
}

proptest! {
    #[test]
    fn parsing_arbitrary_bytes_never_panics(bytes in vec(any::<u8>(), 0..120)) {
        take(&bytes, |it: v1::SubmitHeader| drop(read::submit(it)));
        take(&bytes, |it: v1::Mutation| drop(read::meta(Some(it), context())));
        take(&bytes, |it: v1::RebalanceRequest| drop(read::rebalance(it)));
        take(&bytes, |it: v1::CreateTokenRequest| drop(read::role(it.role())));
        take(&bytes, |it: v1::Hello| take_hello(&it));
        take(&bytes, |it: v1::Heartbeat| take_beat(&it));
        take(&bytes, |it: internal::Identity| drop(bootstrap::identity(it)));
        take(&bytes, |it: internal::SeedRequest| drop(bootstrap::seed(&it)));
    }

    #[test]
    fn parsing_a_submission_never_panics(header in header()) {
        let _ = read::meta(header.mutation.clone(), context());
        let bytes = header.encode_to_vec();
        prop_assert_eq!(&v1::SubmitHeader::decode(&*bytes).unwrap(), &header);
        if let Ok((submit, size)) = read::submit(header.clone()) {
            prop_assert_eq!((size, submit.package.is_some()), (header.package_size, !header.package.is_empty()));
        }
    }

    #[test]
    fn parsing_a_heartbeat_never_panics(beats in vec((text(), any::<u64>(), any::<u32>()), 0..4)) {
        let witnessed = beats.iter().map(|(worker, silent_ms, _)| v1::Witnessed { worker: worker.clone(), silent_ms: *silent_ms });
        let reports = beats.iter().map(|(address, incarnation, number)| v1::SlotReport {
            number: *number,
            topology: address.clone(),
            address: address.clone(),
            incarnation: *incarnation,
            state: number.cast_signed(),
            ..v1::SlotReport::default()
        });
        take_beat(&v1::Heartbeat { witnessed: witnessed.collect(), reports: reports.collect(), ..v1::Heartbeat::default() });
    }

    #[test]
    fn parsing_a_hello_never_panics(hello in hello()) {
        take_hello(&hello);
        if let Ok(registration) = link::registration(&hello) {
            prop_assert_eq!(registration.address.as_str(), hello.address);
        }
    }
}
