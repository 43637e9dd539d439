//! A rolling upgrade of a whole cluster. It starts on the released build under `cargo xtask upgrade`, and otherwise on
//! this one.

use squall_tests::binary;
use squall_tests::books::Oracle;
use squall_tests::whole::Whole;

use super::guard::is;

#[tokio::test]
async fn daemons_and_then_the_topology_are_upgraded_without_losing_state() {
    let cluster = Whole::start_with(&binary::of_before().unwrap_or_else(binary::squall), 3, 2);
    let oracle = Oracle::submit_of_before(&cluster);
    let slots = cluster.running("oracle").await;
    let mut upgraded = Vec::new();
    for member in cluster.members() {
        cluster.kill(&member.name);
        if member.role == "worker" {
            is(&cluster, &member.name, "cut-off").await;
        }
        upgraded.push(cluster.start_all_again(std::slice::from_ref(&member.name)));
        for worker in ["worker-1", "worker-2"] {
            is(&cluster, worker, "alive").await;
        }
        oracle.makes_progress().await;
    }
    assert_eq!(cluster.running("oracle").await, slots, "no slot restarts");

    let updated = oracle.of_today().version(&cluster, &["--update", "--wait"]);
    assert!(updated.status.success(), "{updated:?}");
    oracle.makes_progress().await;
    cluster.json(&["deactivate", "oracle"]).unwrap();
    oracle.is_counted().await;
    oracle.is_whole().await;
}
