//! Checks that `generated/` matches `proto/`. The code is checked in so that building Squall needs no protobuf
//! compiler.
//!
//! After changing `proto/`, run `SQUALL_WRITE_GOLDEN=1 cargo xtask test proto`.

#![expect(clippy::unwrap_used, reason = "tests fail by panicking")]

use std::fs;
use std::path::Path;

use prost::Message as _;

/// What masters answer.
const MASTERS: [&str; 20] = [
    "squall/v1/common.proto",
    "squall/v1/scaling.proto",
    "squall/v1/stats.proto",
    "squall/v1/topologies.proto",
    "squall/v1/pipelines.proto",
    "squall/v1/secrets.proto",
    "squall/v1/nodes.proto",
    "squall/v1/cluster.proto",
    "squall/v1/live.proto",
    "squall/v1/blobs.proto",
    "squall/v1/checkpoints.proto",
    "squall/v1/bucket.proto",
    "squall/v1/rejected.proto",
    "squall/v1/results.proto",
    "squall/v1/worker_link.proto",
    "squall/internal/v1/raft.proto",
    "squall/internal/v1/packages.proto",
    "squall/internal/v1/store.proto",
    "squall/internal/v1/secrets.proto",
    "squall/internal/v1/result_feed.proto",
];

/// What workers and their slots answer.
const SLOTS: [&str; 5] = [
    "squall/internal/v1/slot.proto",
    "squall/internal/v1/tuples.proto",
    "squall/internal/v1/logs.proto",
    "squall/internal/v1/live.proto",
    "squall/internal/v1/bucket_probe.proto",
];

/// Writes the types and services of all protos, and the descriptors of each side's.
fn generate(into: &Path) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../proto");
    for (file, protos) in [("masters.bin", &MASTERS[..]), ("slots.bin", &SLOTS)] {
        fs::write(into.join(file), protox::compile(protos, [&root]).unwrap().encode_to_vec()).unwrap();
    }
    let all = protox::compile(MASTERS.into_iter().chain(SLOTS), [&root]).unwrap();
    tonic_prost_build::configure().bytes(".").out_dir(into).compile_fds(all).unwrap();
    raise_response_limit(&into.join("squall.v1.rs"));
}

/// Lets every client of the public API receive the largest response that a master can send. Responses grow with the
/// cluster's state, and tonic's default of 4 MiB can only be changed per client.
fn raise_response_limit(file: &Path) {
    let code = fs::read_to_string(file).unwrap();
    let constructors = ["Grpc::new(inner)", "Grpc::with_origin(inner, origin)"];
    let raised = constructors.iter().fold(code, |code, constructor| {
        assert!(code.contains(constructor), "tonic no longer generates {constructor}");
        code.replace(constructor, &format!("{constructor}.max_decoding_message_size(crate::MAX_RESPONSE_BYTES)"))
    });
    fs::write(file, raised).unwrap();
}

#[test]
#[expect(clippy::disallowed_methods, reason = "only how tests are called says whether files are to be written")]
fn what_is_generated_is_what_the_protos_say() {
    let kept = Path::new(env!("CARGO_MANIFEST_DIR")).join("generated");
    if std::env::var_os("SQUALL_WRITE_GOLDEN").is_some() {
        return generate(&kept);
    }
    let fresh = tempfile::tempdir().unwrap();
    generate(fresh.path());
    let names = |dir: &Path| {
        let mut names: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        names
    };
    assert_eq!(names(&kept), names(fresh.path()));
    for name in names(&kept) {
        let is_same = fs::read(kept.join(&name)).unwrap() == fs::read(fresh.path().join(&name)).unwrap();
        assert!(is_same, "{name:?} is out of date; run SQUALL_WRITE_GOLDEN=1 cargo xtask test proto");
    }
}
