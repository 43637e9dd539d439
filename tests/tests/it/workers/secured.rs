//! Tests a cluster that uses TLS, including between slots.

use squall_tests::whole::{SlotProcess, Whole, kill};

use squall_tests::books::Oracle;

fn addresses(cluster: &Whole) -> Vec<String> {
    let described = cluster.json(&["describe", "oracle"]).expect("it is there");
    let slots = described["slots"].as_array().into_iter().flatten();
    slots.map(|slot| slot["address"].as_str().unwrap_or_default().to_owned()).collect()
}

#[tokio::test]
async fn a_cluster_over_tls_runs_a_topology_and_a_killed_slot_is_let_in_again_without_masters() {
    let cluster = Whole::secured(1, 2);
    let oracle = Oracle::submit(&cluster);
    let before = cluster.running("oracle").await;
    oracle.makes_progress().await;
    // Connections without TLS or without a trusted certificate are refused.
    for address in addresses(&cluster) {
        assert!(!speaks_plain(&address), "{address}");
    }
    cluster.kill("master-1");
    let victim = before.iter().find(|slot| slot.worker == "worker-1").expect("it has a slot");
    kill(victim.pid);
    oracle.makes_progress().await;
    oracle.is_whole().await;
}

#[tokio::test]
async fn a_new_daemon_adopts_tls_slots_and_they_keep_their_identities() {
    let cluster = Whole::secured(1, 2);
    let oracle = Oracle::submit(&cluster);
    let before = cluster.running("oracle").await;
    oracle.makes_progress().await;
    cluster.kill("worker-1");
    let mut again = cluster.start_again("worker-1");
    cluster.slots_that("the same processes", "oracle", |slots| *slots == before).await;
    let other = before.iter().find(|slot| slot.worker == "worker-2").expect("it has a slot").clone();
    kill(other.pid);
    let newer = |slot: &SlotProcess| slot.worker != "worker-2" || slot.incarnation > other.incarnation;
    cluster
        .slots_that("another life", "oracle", |slots| slots.iter().all(|slot| slot.state == "running" && newer(slot)))
        .await;
    oracle.makes_progress().await;
    oracle.is_whole().await;
    again.kill().expect("it runs");
    again.wait().expect("it has ended");
}

#[tokio::test]
async fn one_process_with_a_certificate_runs_topologies_too() {
    let cluster = Whole::secured_in_one();
    let oracle = Oracle::submit(&cluster);
    cluster.running("oracle").await;
    oracle.makes_progress().await;
    assert!(addresses(&cluster).iter().all(|address| !speaks_plain(address)));
    oracle.is_whole().await;
}

#[tokio::test]
async fn a_worker_shows_its_token_to_masters_that_ask_for_one_in_plain_text() {
    let cluster = Whole::guarded();
    let oracle = Oracle::submit(&cluster);
    cluster.running("oracle").await;
    oracle.goes_on(100).await;
}

/// Returns `true` if the address accepts HTTP/2 without TLS.
fn speaks_plain(address: &str) -> bool {
    use std::io::{Read as _, Write as _};
    let mut stream = std::net::TcpStream::connect(address).expect("the slot listens");
    stream.set_read_timeout(Some(std::time::Duration::from_secs(5))).expect("a socket has timeouts");
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").expect("it takes bytes");
    let mut head = [0; 9];
    // Expect a SETTINGS frame.
    stream.read_exact(&mut head).is_ok() && head[3] == 4
}
