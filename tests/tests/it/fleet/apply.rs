//! `squall apply`, and the commands that restart, upgrade and balance pipelines.

use std::fs;

use serde_json::Value;
use squall_test_servers::{Port, wait_for};

use super::site::{Site, counter};

const ROW: &str = "{\"key\":1}\n";

fn with_counters(names: &[&str]) -> Site {
    let site = Site::start(1);
    site.write("in.jsonl", ROW);
    names.iter().for_each(|name| site.write(&format!("repo/{name}.toml"), &counter(name)));
    site.run("apply repo --group shop").expect(0, &format!("{} created", names.len()));
    site
}

/// Adds a row, and waits until each pipeline has counted every row once.
#[track_caller]
fn count_one_more(site: &Site, names: &[&str]) {
    site.append("in.jsonl", ROW);
    let rows = site.read("in.jsonl").lines().count();
    for name in names {
        site.await_text(&format!("{name}.jsonl"), &format!("\"n\":{rows}}}"));
        assert!(!site.read(&format!("{name}.jsonl")).contains(&format!("\"n\":{}}}", rows + 1)));
    }
}

#[test]
fn a_folder_is_checked_as_a_whole_and_only_differences_are_applied() {
    let site = with_counters(&["a", "b"]);
    let pid = site.slot("b")["pid"].clone();
    site.run("apply repo").expect(0, "0 created, 0 updated, 0 removed, 2 unchanged");

    // The second file's state does not fit, which only the masters know.
    site.edit("repo/a.toml", "< 100", "< 50");
    site.edit("repo/b.toml", "count(*)", "max(key)");
    assert!(site.run("apply repo --from-now-on").expect(1, "nothing was changed").contains("repo/b.toml"));
    site.write("repo/b.toml", &counter("b"));

    let diff = site.run("apply repo --dry-run --from-now-on").expect(0, "update a: applies from now on");
    assert!(diff.contains("+sql = \"SELECT key, count(*) AS n FROM rows WHERE key < 50"), "{diff}");
    site.run("apply repo --from-now-on").expect(0, "1 updated");

    // The previous version is still on standby.
    site.append("repo/a.toml", "# a comment\n");
    site.run("apply repo --wait-timeout 45s").expect(0, "update a: the results stay the same");
    count_one_more(&site, &["a", "b"]);
    assert_eq!(site.slot("b")["pid"], pid);

    site.write("repo/copy.toml", &counter("a"));
    site.run("apply repo").expect(2, "both define a");

    site.edit("repo/copy.toml", "name = \"a\"", "name = \"copy\"");
    site.run("apply repo --dry-run").expect(1, "a already writes to file");
    site.append("repo/copy.toml", "[params]\nkey = \"<hidden 1>\"\n");
    site.run("apply repo").expect(2, "placeholder");
}

#[test]
fn prune_removes_only_its_group_and_refuses_a_rename() {
    let site = with_counters(&["a", "b"]);
    site.write("other.toml", &counter("other"));
    site.run("apply other.toml").expect(0, "1 created");

    fs::create_dir(site.path("empty")).unwrap();
    site.run("apply empty --prune --group shop --yes").expect(2, "has no pipeline file");
    site.run("apply repo/a.toml --prune --group shop --yes").expect(2, "only folders");
    site.run("apply repo --prune --group shop").expect(2, "--yes");

    site.edit("repo/b.toml", "name = \"b\"", "name = \"renamed\"");
    site.run("apply repo --prune --group shop --yes").expect(1, "or kill b first");
    site.edit("repo/b.toml", "[sink.out]", "[sink.out]\nshared_target = true");
    site.run("apply repo --prune --group shop --yes").expect(2, "without the state of b");

    fs::remove_file(site.path("repo/b.toml")).unwrap();
    site.run("apply repo --prune --group shop --yes").expect(0, "1 removed");
    let listed = site.json("topologies");
    assert_eq!(Vec::from_iter(listed["topologies"].as_array().unwrap().iter().map(|it| &it["name"])), ["a", "other"]);
}

#[test]
fn a_restart_keeps_the_state_and_a_log_level_needs_none() {
    let site = with_counters(&["a"]);
    site.write("acked.toml", &(counter("acked") + "[checkpoints]\nenabled = false\n"));
    site.run("apply acked.toml").expect(0, "1 created");
    count_one_more(&site, &["a", "acked"]);

    for name in ["a", "acked"] {
        let pid = site.slot(name)["pid"].clone();
        site.run(&format!("restart {name} --wait")).expect(0, "has restarted");
        assert_ne!(site.slot(name)["pid"], pid);
    }
    count_one_more(&site, &["a", "acked"]);

    let pid = site.slot("a")["pid"].clone();
    assert!(!site.run("logs a").text.contains("DEBUG"));
    site.run("log-level a debug").expect(0, "debug");
    wait_for("a debug line", || {
        count_one_more(&site, &["a"]);
        Some(site.run("logs a").text).filter(|text| !text.contains("DEBUG")).map_or(Ok(()), Err)
    });
    assert_eq!(site.slot("a")["pid"], pid);
}

#[test]
fn pipelines_keep_their_binary_until_an_upgrade() {
    let mut site = with_counters(&["a"]);
    site.write("old.toml", &counter("old"));
    site.run("submit old.toml --wait").expect(0, "old");
    let package = |site: &Site, name: &str| site.json(&format!("describe {name}"))["package"].clone();
    let first = package(&site, "a");

    // Bytes after its end give a program another hash.
    fs::copy(&site.binary, site.path("next")).unwrap();
    site.append("next", "another build");
    site.stop(1);
    site.binary = site.path("next");
    site.start_node(1, "init");
    site.until("status", |it| it["health"] == "green");

    site.append("repo/a.toml", "# edited\n");
    site.run("apply repo").expect(0, "1 updated");
    assert_eq!(package(&site, "a"), first);

    site.run("upgrade").expect(0, "2 upgraded");
    assert_ne!(package(&site, "a"), first);
    assert_eq!(package(&site, "a"), package(&site, "old"));
    count_one_more(&site, &["a", "old"]);

    site.run("upgrade").expect(0, "0 upgraded, 2 unchanged");
    site.run("apply repo").expect(0, "1 unchanged");
}

#[test]
fn no_rollback_reaches_a_release_that_cannot_write_the_staged_rows() {
    let closed = Port::reserve();
    let file = format!(
        r#"name = "a"
checkpoints = {{}}
spout.rows = {{ type = "file", path = "in.jsonl", follow = true, shared = true, fields = {{ key = "int" }} }}
bolt.counts.sql = "SELECT key, 1 AS n FROM rows"
bolt.seen = {{ type = "alert", input = "counts", key = ["key"], when = "n > 0" }}
sink.hook = {{ type = "http", input = "seen", url = "http://{}" }}
"#,
        closed.address()
    );
    let mut site = Site::start(1);
    site.write("in.jsonl", "");
    site.write("a.toml", &file);
    site.run("submit a.toml --wait").expect(0, "version 1");

    // Another binary stands in for the next release, and the edit for its decision to hold back the sink's rows.
    fs::copy(&site.binary, site.path("next")).unwrap();
    site.append("next", "another build");
    site.binary = site.path("next");
    site.edit("a.toml", "1 AS n FROM rows", "count(*) AS n FROM rows GROUP BY key");
    site.run("submit a.toml --update --reset counts --in-place --wait").expect(0, "version 2");

    site.append("in.jsonl", "{\"key\":1}\n");
    wait_for("the sink's problem", || {
        let plan = site.run("plan rollback a");
        if plan.text.contains("SQ2946") { Ok(()) } else { Err(plan.text) }
    });
    let refused = site.run("rollback a");
    assert!(refused.code != 0 && refused.text.contains("sink hook has a problem"), "{}", refused.text);
    assert_eq!(site.json("describe a")["summary"]["version"], 2);
}

#[test]
fn balance_fills_a_new_worker_and_parallelism_spreads_a_pipeline() {
    let names = ["a", "b", "c", "d", "e"];
    let mut site = with_counters(&names);
    site.join(2, &site.token(""));
    let is_measured = |worker: &Value| worker["usage"].is_object() && worker["release"] == env!("CARGO_PKG_VERSION");
    site.until("workers", |it| is_measured(&it["workers"][1]));
    site.until("describe e", |it| it["slots"][0]["usage"]["memory_bytes"].as_u64() > Some(1 << 20));

    site.run("balance").expect(0, "moved");
    let moved = names.iter().filter(|name| site.slot(name).to_string().contains("n2")).count();
    assert!((1..5).contains(&moved), "{moved}");

    site.run("rebalance a --parallelism counts=2 --wait").expect(0, "a");
    assert_eq!(site.json("describe a")["slots"].as_array().unwrap().len(), 2);
    count_one_more(&site, &names);
}

#[test]
fn a_paused_pipeline_resumes_only_with_its_final_query_and_folder() {
    let site = with_counters(&["a"]);
    let paused = "[deploy]\ninactive = true\n";
    site.run("apply repo --base-folder /elsewhere").expect(1, "could read rows twice");

    site.append("repo/a.toml", paused);
    site.run("apply repo").expect(0, "1 updated");
    site.run("topologies").expect(0, "inactive");

    site.write("repo/a.toml", &counter("a").replace("< 100", "< 50"));
    site.run("apply repo").expect(1, "cannot both change");
    site.write("repo/a.toml", &counter("a"));
    site.run("apply repo").expect(0, "1 updated");
    count_one_more(&site, &["a"]);
}

fn with_three_slots() -> Site {
    let mut site = Site::start(1);
    site.stop(1);
    site.append("n1/node.toml", "slots.count = 3\n");
    site.start_node(1, "init");
    site.until("workers", |it| it["workers"][0]["slots"] == 3);
    site
}

#[test]
fn a_folder_that_would_take_the_spare_slots_changes_nothing() {
    let site = with_three_slots();

    ["a", "b", "c"].iter().for_each(|name| site.write(&format!("repo/{name}.toml"), &counter(name)));
    assert!(site.run("apply repo").expect(1, "nothing was changed").contains("SQ5042"));
    site.run("apply repo/a.toml repo/b.toml --dry-run").expect(0, "2 to create");
}

#[test]
fn the_summary_counts_a_pipeline_that_is_refused_after_the_check() {
    let site = with_three_slots();
    site.write("in.jsonl", ROW);
    ["a", "b"].iter().for_each(|name| site.write(&format!("repo/{name}.toml"), &counter(name)));
    site.run("apply repo").expect(0, "2 created");

    // Each update fits alone, but the first holds the only spare slot for a minute. A rebuild would free it sooner.
    ["a", "b"].iter().for_each(|name| site.edit(&format!("repo/{name}.toml"), "< 100", "< 50"));
    let printed = site.run("apply repo --from-now-on --wait-timeout 1s").expect(1, "repo/b.toml");

    // The first update may not have finished within the timeout.
    let summaries = ["1 updated, 0 removed, 0 unchanged, 1 failed", "0 updated, 0 removed, 0 unchanged, 2 failed"];
    assert!(summaries.iter().any(|summary| printed.contains(summary)), "{printed}");
}

#[test]
fn the_first_apply_of_a_submitted_pipeline_keeps_its_folder() {
    let site = Site::start(1);
    site.write("in.jsonl", ROW);
    site.write("a.toml", &counter("a"));
    site.run("submit a.toml --wait").expect(0, "a");

    let folder = site.path("").display().to_string();
    let advice = format!("pass --base-folder {},", folder.trim_end_matches('/'));
    site.run("apply a.toml --base-folder /elsewhere").expect(1, &advice);

    site.run("apply a.toml").expect(0, "1 updated");
    count_one_more(&site, &["a"]);
}

#[test]
fn renames_keep_the_counts_and_a_copy_is_refused() {
    let site = with_counters(&["a"]);
    count_one_more(&site, &["a"]);
    site.run("rebalance a --parallelism rows=2").expect(1, "`rows` runs as one task");

    let renamed = counter("a").replace("rows", "events").replace("counts", "totals") + "[deploy]\nkeep_old = '0s'\n";
    site.write("repo/a.toml", &renamed);
    site.run("apply repo --dry-run").expect(0, "`events` continues where `rows` stopped");
    site.run("apply repo").expect(0, "the results stay the same");
    count_one_more(&site, &["a"]);

    site.run("rollback a --wait").expect(0, "a");
    count_one_more(&site, &["a"]);

    site.write("copy.toml", &counter("a").replace("name = \"a\"", "name = \"copy\""));
    site.run("apply copy.toml --dry-run").expect(1, "SQ5052");
}

#[test]
fn a_replaced_aggregate_needs_a_reset_and_the_earlier_checkpoint_is_kept() {
    let site = with_counters(&["a"]);
    count_one_more(&site, &["a"]);

    site.write("repo/a.toml", &counter("a").replace("counts", "totals").replace("count(*)", "sum(key * 100)"));
    site.run("apply repo --from-now-on").expect(1, "--reset totals");
    site.run("submit repo/a.toml --update --from-now-on").expect(1, "SQ5044");
    site.run("plan submit repo/a.toml --update --reset rows").expect(0, "the reset empties `rows`, `totals`");
    site.run("apply repo --dry-run --reset totals").expect(0, "leave out the rows that `rows` has already read");
    site.run("apply repo --dry-run --reset rows").expect(0, "update a: empties the components that are reset");

    site.run("apply repo --reset rows").expect(0, "--checkpoint pre-upgrade");
    site.await_text("a.jsonl", "\"n\":200}");
    site.run("savepoint a --checkpoint pre-upgrade --to before").expect(0, "before");
    let refused = site.run("rollback a").expect(1, "`counts` would start without the state of `totals`");
    assert!(refused.contains("names the reset to use if the input cannot be replayed"), "{refused}");

    site.write("copy.toml", &counter("copy"));
    site.run("submit copy.toml --from before --wait").expect(0, "copy");
    count_one_more(&site, &["copy"]);
    site.await_text("a.jsonl", "\"n\":300}");
}

#[test]
fn a_runtime_is_registered_only_for_another_platform() {
    let site = Site::start(1);
    let mut program = fs::read("/bin/sh").unwrap();
    fs::write(site.path("own"), &program).unwrap();
    site.run("runtimes add own").expect(1, "the leader's own binary");

    // This byte of the ELF header names the CPU.
    let (machine, platform) = if cfg!(target_arch = "x86_64") { (183, "aarch64") } else { (62, "x86_64") };
    program[18] = machine;
    fs::write(site.path("other"), &program).unwrap();
    site.run("runtimes add other").expect(0, "registered");
    site.run("runtimes").expect(0, platform);
}

#[test]
fn a_file_that_undoes_another_users_edit_says_so_and_show_prints_that_edit() {
    let site = with_counters(&["a"]);
    assert_eq!(site.run("show a").stdout, counter("a"));

    let token = site.run("tokens create ann --role operate").stdout;
    let edited = counter("a").replace("< 100", "< 50");
    site.write("anns.toml", &edited);
    site.run(&format!("apply anns.toml --token {}", token.trim())).expect(0, "1 updated");

    site.run("apply repo --dry-run").expect(0, "reverts the edit of a that ann made");
    site.write("merged.toml", &format!("{edited}# a comment\n"));
    assert!(!site.run("apply merged.toml --dry-run").expect(0, "1 to update").contains("reverts"));
    let own = site.run(&format!("apply repo --dry-run --token {}", token.trim()));
    assert!(!own.expect(0, "1 to update").contains("reverts"));

    site.run("apply repo").expect(0, "`squall show a@2`");
    assert_eq!(site.run("show a@2").stdout, edited);
    assert_eq!(site.json("show a")["text"], counter("a"));
    site.run("show a@9").expect(1, "squall versions");
}

#[test]
fn a_script_is_found_in_the_current_folder_or_else_beside_its_pipeline() {
    let site = Site::start(1);
    let script = |word: &str| format!("def label(key):\n    return '{word}'\n");
    let function = "[function.label]\nscript = 'label.py'\nargs = ['int']\nreturns = 'text'\n";
    site.write("in.jsonl", ROW);
    site.write("repo/a.toml", &(counter("a").replace("SELECT key,", "SELECT label(key) AS label, key,") + function));
    site.run("apply repo").expect(2, "label.py");

    site.write("repo/label.py", &script("beside"));
    site.run("apply repo").expect(0, "1 created");
    site.await_text("a.jsonl", "beside");

    site.write("label.py", &script("beside"));
    site.run("apply repo").expect(0, "1 unchanged");
    site.write("label.py", &script("current"));
    site.run("apply repo --dry-run --reset rows").expect(0, "~ file label.py: changed");
}
