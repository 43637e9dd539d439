//! The masters keep the last checkpoint of a killed pipeline.

use squall_test_servers::wait_for;

use super::site::{Site, counter};

/// Returns the number of checkpoint files of one lineage on a node's disk.
fn files_of(site: &Site, node: u8, id: &str) -> usize {
    let folders = std::fs::read_dir(site.path(&format!("n{node}/master/checkpoints"))).into_iter().flatten().flatten();
    let files = folders.filter_map(|folder| std::fs::read_dir(folder.path()).ok()).flatten().flatten();
    files.filter(|file| file.file_name().to_string_lossy().starts_with(id)).count()
}

#[test]
fn a_killed_pipelines_checkpoint_outlives_a_successor_and_a_master_until_it_is_deleted() {
    let mut site = Site::start(3);
    site.write("in.jsonl", &"{\"key\":1}\n".repeat(3));
    site.write("sales.toml", &counter("sales"));
    site.run("apply sales.toml").expect(0, "");
    site.await_text("sales.jsonl", "\"n\":3");

    assert!(site.run("plan kill sales").expect(0, "--killed").contains("empty state"));
    site.run("kill sales --wait").expect(0, "kept for 24h");
    let id = site.json("checkpoints --killed")["killed"][0]["id"].as_str().unwrap().to_owned();

    // Only new rows can tell a resumed pipeline from one that starts over.
    let successor = counter("sales").replace("in.jsonl", "other.jsonl").replace("sales.jsonl", "fresh.jsonl");
    site.write("other.jsonl", "{\"key\":1}\n");
    site.write("fresh.toml", &successor);
    site.run("apply fresh.toml").expect(0, "");
    site.await_text("fresh.jsonl", "\"n\":1");
    site.run("kill sales --wait").expect(0, "");
    assert_eq!(site.json("checkpoints sales --killed")["killed"].as_array().unwrap().len(), 2);

    site.unplug(1);
    site.until("status", |it| it["stale"] == false && it["leader"] != "n1" && it["leader"] != "");
    site.run(&format!("savepoint sales --killed={id} --to sales.savepoint")).expect(0, "saved checkpoint");
    site.edit("sales.toml", "sales.jsonl", "resumed.jsonl");
    site.append("in.jsonl", "{\"key\":1}\n");
    site.run("submit sales.toml --from sales.savepoint").expect(0, "");
    site.await_text("resumed.jsonl", "\"n\":4");
    assert_eq!(site.read("resumed.jsonl").lines().count(), 1);

    assert!(files_of(&site, 2, &id) > 0);
    site.run("checkpoints sales --killed --delete").expect(0, "deleted 2");
    site.run("savepoint sales --killed").expect(1, "keep no checkpoint");
    wait_for("the files to go", || if files_of(&site, 2, &id) == 0 { Ok(()) } else { Err("they remain".to_owned()) });

    site.append("in.jsonl", "{\"key\":1}\n");
    site.run("restart sales").expect(0, "");
    site.await_text("resumed.jsonl", "\"n\":5");
}

#[test]
fn a_killed_pipelines_checkpoint_expires() {
    let mut site = Site::start(1);
    site.stop(1);
    site.edit("n1/node.toml", "[master]\n", "[master]\ncheckpoints.keep_killed = \"1s\"\n");
    site.start_node(1, "init");
    site.until("workers", |it| it["workers"][0]["state"] == "alive");

    site.write("in.jsonl", "{\"key\":1}\n");
    site.write("sales.toml", &counter("sales"));
    site.run("apply sales.toml").expect(0, "");
    site.await_text("sales.jsonl", "\"n\":1");

    site.run("kill sales --wait").expect(0, "kept for 1s");
    site.until("checkpoints --killed", |it| it["killed"].as_array().unwrap().is_empty());
    site.run("events").expect(0, "because it has expired");
}
