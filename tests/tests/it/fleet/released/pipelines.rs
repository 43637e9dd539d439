//! Starts the node that release 0.4.0 has left behind, and restores its backups.
//!
//! `crates/pipeline/tests/released/freezing/cluster.py` wrote the files, and describes them.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;

use squall_test_servers::wait_for;

use super::super::site::Site;
use super::{FOLDER, case_of, unpack_node};

/// The value of the stored secret.
const TOKEN: &str = "frozen-token";

fn frozen(name: &str) -> PathBuf {
    case_of("0.4.0/cluster").join(name)
}

/// Returns a site without nodes, which has the pipeline `counts` and the backups.
fn site_with_files() -> Site {
    let site = Site::empty();
    site.write("input/sites.csv", &fs::read_to_string(frozen("../input/sites.csv")).unwrap());

    for name in ["counts.toml", "full.tar", "state.bin", "recovery.key"] {
        fs::copy(frozen(name), site.path(name)).unwrap();
    }
    site
}

/// After a power cut, only the journal has the checkpoints' files.
fn delete_checkpoint_files(site: &Site) {
    for topology in fs::read_dir(site.path("n1/master/checkpoints")).unwrap() {
        for file in fs::read_dir(topology.unwrap().path()).unwrap() {
            fs::remove_file(file.unwrap().path()).unwrap();
        }
    }
}

fn ingest_address(site: &Site) -> String {
    format!("{}:7600", site.host(1))
}

/// Moves `counts` to this build's binary and to the site's address.
fn upgrade_counts(site: &Site) {
    let line = format!("apply counts.toml --upgrade {FOLDER} --param listen={}", ingest_address(site));
    site.run(&line).expect(0, "1 updated");
}

/// Sends a row to `counts`, and returns the response.
fn post(site: &Site, token: &str) -> String {
    let body = r#"{"device":"oven"}"#;
    let headers = format!("Host: counts\r\nAuthorization: Bearer {token}\r\nContent-Length: {}", body.len());
    let request = format!("POST / HTTP/1.1\r\n{headers}\r\nConnection: close\r\n\r\n{body}");

    let mut stream = wait_for("the source", || TcpStream::connect(ingest_address(site)));
    stream.write_all(request.as_bytes()).unwrap();

    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

/// Sends a row with the stored secret, and returns the counts in the output once that has grown.
fn count_row(site: &Site) -> Vec<u64> {
    let before = site.read("counts.jsonl");
    let response = post(site, TOKEN);
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");

    let output = wait_for("the count", || {
        let output = site.read("counts.jsonl");
        if output.len() > before.len() && output.ends_with('\n') { Ok(output) } else { Err(output) }
    });
    output.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap()["n"].as_u64().unwrap()).collect()
}

fn the_jar_keeps_its_task_counts(site: &Site) {
    site.run("rebalance jar -e count=3").expect(1, "jar runs a Storm jar");
    site.run("autoscale jar count=1..2").expect(1, "jar runs a Storm jar");
}

fn the_rebuild_finishes(site: &Site) {
    site.await_text("rebuilding.jsonl", "{\"s\":420}\n");
    site.append("rebuilding-in.jsonl", "{\"id\":40}\n");
    site.await_text("rebuilding.jsonl", "{\"s\":500}\n");

    // The replay has written nothing but its result.
    let output = site.read("rebuilding.jsonl");
    assert!(output.ends_with("{\"s\":210}\n{\"s\":420}\n{\"s\":500}\n"), "{output}");
}

fn the_staged_output_is_committed(site: &Site) {
    let text = "x".repeat(110_000);
    let expected: String = (1..=12).map(|id| format!("{{\"id\":{id},\"text\":\"{text}\"}}\n")).collect();
    wait_for("the staged rows", || {
        let output = site.read("staged.jsonl");
        if output == expected { Ok(()) } else { Err(format!("{} bytes", output.len())) }
    });

    // The last checkpoint deletes the staged file.
    site.run("kill staged --wait").expect(0, "");
    assert!(site.read("staged.jsonl") == expected, "the output has changed");
    assert_eq!(fs::read_dir(site.path(".squall/staged")).unwrap().count(), 0);
}

/// The topologies share the node, because they were frozen together.
#[test]
fn a_node_continues_its_pipelines() {
    let mut site = site_with_files();
    unpack_node(&site, &frozen("node.tar.gz"));
    delete_checkpoint_files(&site);
    site.start_node(1, "init");
    site.until("workers", |it| it["workers"][0]["state"] == "alive");

    the_jar_keeps_its_task_counts(&site);
    the_rebuild_finishes(&site);
    the_staged_output_is_committed(&site);

    let preview = site.run(&format!("apply counts.toml --upgrade --dry-run {FOLDER}")).expect(0, "");
    assert!(!preview.contains("from now on"), "the unchanged file looks edited: {preview}");

    // The released binary is not in the folder, so the old version cannot run beside the new one.
    site.edit("counts.toml", "deploy.keep_old = \"1ms\"", "deploy.in_place = true");
    upgrade_counts(&site);
    assert_eq!(count_row(&site), [1, 2, 3, 4]);
    assert!(post(&site, "another").starts_with("HTTP/1.1 401"));
}

#[test]
fn backups_are_restored() {
    let mut site = site_with_files();
    let line =
        format!("masters restore state.bin --recovery-key recovery.key --data-dir m --listen {}:7400", site.host(2));
    site.run(&line).expect(0, "topologies 4, workers 1, tokens 1");

    site.start_node(1, "init --restore full.tar --recovery-key recovery.key");
    site.await_log(1, "The cluster is running");
    site.until("workers", |it| it["workers"][0]["state"] == "alive");
    assert_eq!(site.json("topologies")["topologies"][0]["state"], "restored");

    upgrade_counts(&site);
    site.run("activate counts --wait").expect(0, "");

    // The backup's checkpoint has counted one row.
    assert_eq!(count_row(&site), [2]);
}
