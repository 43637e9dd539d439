//! Tests the refusals that keep this release apart from those before the previous one.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use squall_master::config::MasterConfig;
use squall_master::{Env, Node, NodeError, Secured};
use squall_proto::Failure;
use squall_types::codes;
use tempfile::TempDir;

use crate::support::{alone_with, config, submit};

/// Unpacks a node of release 0.4.0, and returns its master's settings. The archive lacks that release's binary.
fn frozen_master(disk: &TempDir) -> MasterConfig {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("../pipeline/tests/released/0.4.0/cluster/node.tar.gz");
    let mut tar = Command::new("tar");
    assert!(tar.args(["--no-same-owner", "-xzf"]).arg(archive).current_dir(disk.path()).status().unwrap().success());

    MasterConfig { name: Some("n1".parse().unwrap()), data_dir: disk.path().join("n1/master"), ..config(disk) }
}

/// Returns the ID of the package that the frozen worker runs for a topology.
fn package_of(disk: &TempDir, topology: &str) -> String {
    let text = fs::read_to_string(disk.path().join("n1/worker/memory")).unwrap();
    let state: Value = serde_json::from_str(text.split_once('\n').unwrap().1).unwrap();
    let mut programs = state["wanted"].as_object().unwrap().values().map(|slot| &slot["program"]);
    let program = programs.find(|it| it["topology"] == topology).unwrap();

    let mut id = String::new();
    for byte in program["package"].as_array().unwrap() {
        write!(id, "{:02x}", byte.as_u64().unwrap()).unwrap();
    }
    id
}

async fn refusal(config: MasterConfig) -> NodeError {
    let Err(error) = Node::start(config, Secured::plain(), Env::machine()).await else { panic!("it started") };
    assert_eq!(error.code().to_string(), "SQ5048", "{error}");
    error
}

#[tokio::test]
async fn a_master_does_not_start_while_a_topology_has_an_old_binary() {
    let disk = tempfile::tempdir().unwrap();
    let config = frozen_master(&disk);
    let binary = File::create(config.blobs_dir().join(package_of(&disk, "counts"))).unwrap();
    binary.set_len(2 << 20).unwrap();

    let error = refusal(config).await.to_string();
    assert!(error.ends_with(": counts (run `squall upgrade`)"), "{error}");
}

#[tokio::test]
async fn a_master_does_not_start_beside_an_old_one() {
    let old = alone_with(|config| {
        config.name = Some("old".parse().unwrap());
        config.hold_level = Some(9);
    })
    .await;
    let disk = tempfile::tempdir().unwrap();
    let config = MasterConfig { masters: vec![old.node.address().into()], ..frozen_master(&disk) };

    let error = refusal(config).await.to_string();
    assert!(error.ends_with(": old"), "{error}");
}

#[tokio::test]
async fn a_cluster_at_an_old_level_takes_no_change() {
    let master = alone_with(|config| config.hold_level = Some(9)).await;
    let refused = submit(&master, "words", 1).await.unwrap_err();

    assert_eq!(Failure::from_status(&refused).unwrap().code, codes::LEVEL_OUT_OF_REACH);
}
