//! Joining, renewal and removal of nodes.

use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::Value;
use squall_daemon::certs::{Authority, DAY, JoinSecret, NodeKey, Request};
use squall_types::cluster::UnixMillis;

use super::site::{Site, run};

fn await_worker(site: &Site, name: &str, is_alive: bool) {
    let matches = |it: &Value| it["name"] == name && (it["state"] == "alive") == is_alive;
    site.until("workers", |it| it["stale"] == false && it["workers"].as_array().unwrap().iter().any(matches));
}

#[test]
fn a_token_admits_one_worker_under_a_free_name_until_it_is_revoked() {
    let mut site = Site::start(1);
    let token = site.token("");
    let join = |site: &Site, place: &str, token: &str| {
        run(&mut site.command(&format!("join {}:7400 {place}", site.host(1))), token)
    };

    join(&site, &site.place(2), &token[..40]).expect(2, "not a whole join token");
    join(&site, &site.place(2), &JoinSecret::new("another CA", [1; 32]).reveal()).expect(2, "the token was not sent");
    join(&site, &site.place(2), &JoinSecret::new(&site.read("n1/ca.crt"), [1; 32]).reveal()).expect(5, "unknown");
    join(&site, &site.place(2).replace("--name n2", "--name n1"), &token).expect(1, "belongs to another node");

    site.join(2, &token);
    await_worker(&site, "n2", true);
    assert!(!site.path("n2/authority.key").exists() && !site.path("n2/master.crt").exists());
    join(&site, &site.place(3), &token).expect(5, "already used");

    site.run("certs revoke n1").expect(1, "one of the cluster's masters");
    site.run("certs revoke n2").expect(0, "refuse n2");
    await_worker(&site, "n2", false);
    site.await_log(2, "certificate is revoked");
}

#[test]
fn a_worker_learns_of_later_masters_and_a_lost_node_is_replaced() {
    let mut site = Site::start(1);
    site.join(4, &site.token(""));
    await_worker(&site, "n4", true);
    site.join(2, &site.token("--master"));
    site.join(3, &site.token("--master"));
    site.await_voters(3);
    site.await_text("n4/worker/memory", &site.host(3));
    site.await_text("n4/worker/memory", &site.host(2));
    site.await_text("home/.config/squall/client.toml", &site.host(2));
    site.await_text("home/.config/squall/client.toml", &site.host(3));

    // The admin's copy of the CA file goes with the node's folder.
    site.unplug(1);
    site.edit("home/.config/squall/client.toml", "n1/ca.crt", "n2/ca.crt");
    std::fs::remove_dir_all(site.path("n1")).unwrap();
    await_worker(&site, "n1", false);
    await_worker(&site, "n4", true);

    site.run("masters remove n1").expect(0, "");
    site.run("forget n1").expect(0, "");
    site.join(1, &site.token("--master"));
    site.await_voters(3);
    await_worker(&site, "n1", true);
}

#[test]
fn nodes_renew_certificates_that_have_expired_while_they_were_off() {
    let mut site = Site::start(1);
    site.join(2, &site.token(""));
    await_worker(&site, "n2", true);
    site.stop(1);
    site.stop(2);

    let authority = Authority::from_pem(&site.read("n1/ca.crt"), &site.read("n1/authority.key")).unwrap();
    let long_ago = SystemTime::now().duration_since(UNIX_EPOCH).unwrap() - DAY * 2;
    for (number, role) in [(1, "master"), (1, "worker"), (2, "worker")] {
        let key = NodeKey::from_pem(&site.read(&format!("n{number}/{role}.key"))).unwrap();
        let identity = format!("squall:{role}:n{number}").parse().unwrap();
        let request =
            Request { identity, hosts: vec![site.host(number)], now: UnixMillis::ZERO.plus(long_ago), valid_for: DAY };
        site.write(&format!("n{number}/{role}.crt"), &authority.certify(&request, &key.public()).unwrap());
    }

    site.start_node(1, "init");
    await_worker(&site, "n1", true);
    site.join(2, "");
    site.await_log(2, "renewed");
    site.until("status", |it| it["health"] == "green");
}

#[test]
fn offline_commands_take_a_nodes_file_or_folder() {
    let mut site = Site::start(1);
    for flag in ["--config n1/node.toml", "--data-dir n1"] {
        let token = site.run(&format!("tokens bootstrap {flag}")).stdout;
        site.until(&format!("tokens --token {}", token.trim()), |it| it["tokens"].is_array());
    }

    site.stop(1);
    site.run("masters recover --config n1/node.toml --force").expect(0, "");
    site.start_node(1, "init");
    site.until("status", |it| it["epoch"].as_u64() > Some(1));
}
