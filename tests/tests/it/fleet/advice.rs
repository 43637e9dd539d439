//! Follows the advice of errors and of the status, word for word, on a cluster that `squall init` has created.

use serde_json::Value;
use squall_test_servers::{Port, wait_for};

use super::site::{Site, counter, run};

/// Returns the commands that a message advises, without the program's name.
fn advised(message: &str) -> Vec<String> {
    message.split('`').filter_map(|part| part.strip_prefix("squall ")).map(str::to_owned).collect()
}

/// Returns the only command that a message advises.
#[track_caller]
fn only_advice(message: &str) -> String {
    let mut commands = advised(message);
    assert_eq!(commands.len(), 1, "{message}");
    commands.remove(0)
}

/// Waits for a health issue, and returns its advice.
#[track_caller]
fn await_advice(site: &Site, subject: &str, cause: &str) -> String {
    wait_for(cause, || {
        let status = site.json("status");
        let matches = |it: &&Value| it["subject"] == subject && it["cause"].as_str().unwrap().contains(cause);
        let concern = status["concerns"].as_array().unwrap().iter().find(matches).ok_or_else(|| status.to_string())?;
        Ok::<_, String>(concern["next_step"].as_str().unwrap().to_owned())
    })
}

/// Runs a command that prints a `join` command, and returns the token in that.
fn token_from(site: &Site, line: &str) -> String {
    let printed = site.run(line).expect(0, "| squall join ");
    printed.split_whitespace().find(|word| word.starts_with("sqj1.")).unwrap().to_owned()
}

fn names(site: &Site) -> Vec<String> {
    let nodes = site.json("nodes");
    nodes["nodes"].as_array().unwrap().iter().map(|it| it["name"].as_str().unwrap().to_owned()).collect()
}

fn await_green(site: &Site, workers: u64) {
    site.until("status", |it| it["health"] == "green" && it["workers_alive"] == workers);
}

#[test]
fn the_advice_on_nodes_and_certificates_works() {
    let mut site = Site::start(3);
    site.await_log(2, "squall is up");
    let log = site.log(2);
    let (_, greeting) = log.split_once("squall is up").unwrap();
    let greeting = String::from_iter(greeting.lines().filter(|line| !line.contains("WARN")));
    assert!(advised(&greeting).iter().all(|line| line == "nodes"), "{log}");

    // Both issues of a lost node advise one removal, after which two masters are amber.
    site.unplug(3);
    let for_master = advised(&await_advice(&site, "master n3", "is not responding"));
    assert_eq!(only_advice(&await_advice(&site, "worker n3", "dead")), for_master[0]);
    site.run("nodes remove n2").expect(2, "would have no quorum");
    site.run(&for_master[0]).expect(0, "2 masters remain");
    assert_eq!(only_advice(&await_advice(&site, "cluster", "only two masters")), for_master[1]);
    site.until("status", |it| it["health"] == "amber");

    std::fs::remove_dir_all(site.path("n3")).unwrap();
    site.join(3, &token_from(&site, &for_master[1]));
    site.await_voters(3);
    await_green(&site, 3);

    // A used token is replaced, and the new node has its tags.
    let join = |site: &Site, place: &str, token: &str| {
        run(&mut site.command(&format!("join {}:7400 {place}", site.host(1))), token)
    };
    let refused = join(&site, &site.place(4), &site.read("token3")).expect(5, "already used");
    site.write("token4", &token_from(&site, &only_advice(&refused)));
    site.start_node(4, &format!("join {}:7400 --token-file token4 --tag gpu --tag ssd --zone b", site.host(1)));
    let nodes = site.until("nodes", |it| it["nodes"][3]["worker"]["state"] == "alive");
    assert!(nodes["nodes"][3]["master"].is_null() && nodes["nodes"][3]["worker"]["zone"] == "b", "{nodes}");
    site.run("nodes").expect(0, "gpu,");

    // A revoked worker is removed, which frees its name.
    let taken = join(&site, &site.place(5).replace("--name n5", "--name n4"), &site.token(""));
    let removal = only_advice(&taken.expect(1, "another node")).replace("NAME", "n4");
    assert_eq!(only_advice(&site.run("certs revoke n4").expect(0, "refuse n4")), removal);
    site.unplug(4);
    site.run(&removal).expect(0, "was removed");
    site.run(&only_advice(&site.run(&removal).expect(2, "there is no node n4"))).expect(0, "n1");

    // A user gets a token, because the nodes' authority issues no certificate.
    let refused = site.run("certs issue user --name ann --role read --dir n1").expect(2, "certifies no users");
    let token = site.run(&only_advice(&refused).replace("USER", "ann").replace("ROLE", "read")).stdout;
    site.run(&format!("nodes --token {}", token.trim())).expect(0, "leader");

    // A running leader is removed as a whole, even by a client that knows no other master.
    let leader = site.json("status")["leader"].as_str().unwrap().to_owned();
    let refused = site.run(&format!("certs revoke {leader}")).expect(1, "one of the cluster's masters");
    let number = leader[1..].parse().unwrap();
    let removal = only_advice(&refused).replace("NAME", &leader);
    site.run(&format!("{removal} --connect {}:7400", site.host(number))).expect(0, "was removed");
    site.unplug(number);
    wait_for("the other two nodes", || {
        let names = names(&site);
        if names.len() == 2 && !names.contains(&leader) { Ok(()) } else { Err(format!("{names:?}")) }
    });
}

#[test]
fn the_advice_after_a_lost_majority_works() {
    let mut site = Site::start(3);
    site.unplug(2);
    site.unplug(3);
    site.stop(1);

    let advice = advised(&site.run("masters recover --config n1/node.toml --force").expect(0, "only master"));
    let [start, remove, add] = &advice[..] else { panic!("{advice:?}") };
    assert_eq!(*start, format!("node --dir {}", site.path("n1").display()));
    site.start_node(1, "init");
    site.until("status", |it| it["epoch"].as_u64() > Some(1) && it["leader"] == "n1");

    for number in [2, 3] {
        site.run(&remove.replace("NAME", &format!("n{number}"))).expect(0, "was removed");
        std::fs::remove_dir_all(site.path(&format!("n{number}"))).unwrap();
        site.join(number, &token_from(&site, add));
        site.await_voters(number.into());
    }
    await_green(&site, 3);
}

#[test]
fn a_mistyped_user_is_refused_before_the_folder_is_written() {
    let site = Site::empty();

    site.run(&format!("init {} --run-as nobdy", site.place(1))).expect(2, "another user as --run-as");
    assert!(!site.path("n1/node.toml").exists());
}

#[test]
fn the_advice_on_secrets_works_and_a_removal_first_moves_the_work() {
    let mut site = Site::start(1);
    let with_secret = |name: &str| {
        let port = Port::reserve();
        let source = format!("[source.posts]\ntype = 'http'\nlisten = '{}'\n", port.address());
        (counter(name) + &source + "token = { secret = 'key' }\nfields = { id = 'int' }\n", port)
    };
    site.write("in.jsonl", "{\"key\":1}\n");

    // The first pipeline needs a new secret, and the second only the permission to read it.
    for (name, verb) in [("a", "set"), ("b", "grant")] {
        let (text, _port) = with_secret(name);
        site.write("p.toml", &(text + "[sink.posted]\ntype = 'stdout'\ninput = 'posts'\n"));
        let advice = advised(&site.run("apply p.toml --dry-run").expect(0, "is not set"));
        assert_eq!(advice, [format!("secrets {verb} key --for {name}")]);

        run(&mut site.command(&advice[0]), "a-token-of-some-length").expect(0, "");
        site.run("apply p.toml").expect(0, "1 created");
        site.run(&format!("kill {name} --after 0s --wait")).expect(0, "");
    }

    // The only worker with the tag keeps its pipeline, and stays in the cluster.
    site.write("token2", &site.token(""));
    site.start_node(2, &format!("join {}:7400 --token-file token2 --tag edge", site.host(1)));
    await_green(&site, 2);
    site.run(&only_advice(&site.run("nodes remove n1").expect(2, "the only master"))).expect(0, "squall join");

    site.write("c.toml", &counter("c").replace("shared = true", "shared = true\ntag = 'edge'"));
    site.run("apply c.toml").expect(0, "1 created");
    let stuck = advised(&site.run("nodes remove n2 --wait-timeout 1s").expect(4, "n2 still has"));
    for line in stuck {
        site.run(&line).expect(0, "");
    }
    assert_eq!(site.json("nodes")["nodes"][1]["worker"]["draining"], false);

    site.write("token3", &site.token(""));
    site.start_node(3, &format!("join {}:7400 --token-file token3 --tag edge", site.host(1)));
    await_green(&site, 3);
    site.run("nodes remove n2").expect(0, "was removed");
    assert_eq!(names(&site), ["n1", "n3"]);
    site.append("in.jsonl", "{\"key\":1}\n");
    site.await_text("c.jsonl", "\"n\":2}");
}
