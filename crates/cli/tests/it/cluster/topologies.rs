//! Tests a topology's lifecycle from submit to kill.

use serde_json::Value;

use crate::cluster::support::{Up, Worker, word_count};

/// With checkpoints, the word count would finish as soon as its input ends.
const KEEPS_RUNNING: &str = "-- --no-checkpoints";

/// Returns the strings under `key` in a JSON list.
fn texts(value: &Value, key: &str) -> Vec<String> {
    value.as_array().unwrap().iter().map(|it| it[key].as_str().unwrap().to_owned()).collect()
}

#[test]
fn a_native_topology_is_planned_submitted_updated_rolled_back_and_killed() {
    let up = Up::start(&[]);
    let program = word_count();
    let program = program.to_str().unwrap();

    let plan = up.json(&format!("plan submit {program}"));
    let moves = plan["moves"].as_array().unwrap();
    assert!(
        moves.len() >= 3 && moves.iter().all(|it| it["from"].is_null() && it["reason"] == "new executor"),
        "{plan}"
    );
    assert_eq!(
        (up.json("topologies")["topologies"].clone(), up.json("blobs")["blobs"].clone()),
        (Value::Array(vec![]), Value::Array(vec![]))
    );

    let (code, stdout, stderr) = up.run(&format!("submit {program} --wait {KEEPS_RUNNING}"));
    assert_eq!((code, stdout.as_str()), (0, "word-count is submitted as version 1\n"), "{stderr}");
    assert!(stderr.starts_with("package ") && stderr.ends_with(": uploading\n"), "{stderr}");
    let described = up.json("describe word-count");
    let placed: Vec<_> = described["executors"].as_array().unwrap().iter().map(|it| it["slot"].clone()).collect();
    assert_eq!(placed, moves.iter().map(|it| it["to"].clone()).collect::<Vec<_>>(), "as it was planned");

    let (code, _, stderr) = up.run(&format!("submit {program}"));
    assert!(code == 1 && stderr.contains("topology word-count already exists"), "{stderr}");
    let (code, stdout, stderr) = up.run(&format!("submit {program} --update --wait {KEEPS_RUNNING}"));
    assert_eq!((code, stdout.as_str()), (0, "word-count is submitted as version 2\n"), "{stderr}");
    assert!(stderr.ends_with(": already uploaded\n"), "{stderr}");
    // The previous version is still on standby, and resumes.
    assert_eq!(up.run("rollback word-count@1 --discard-state --wait").1, "word-count is rolled back as version 1\n");
    let again = format!("submit {program} --update --in-place --start-empty --wait {KEEPS_RUNNING}");
    assert_eq!(up.run(&again).1, "word-count is submitted as version 3\n");
    assert_eq!(
        up.run("rollback word-count@1 --in-place --discard-state --wait").1,
        "word-count is rolled back as version 4\n"
    );
    let versions = up.json("versions word-count");
    let current: Vec<_> = versions["versions"].as_array().unwrap().iter().map(|it| it["current"] == true).collect();
    assert_eq!(current.iter().rev().position(|is| *is), Some(0), "{versions}");
    let (code, _, stderr) = up.run("rollback word-count@9");
    assert!(code == 1 && stderr.contains("the oldest retained version is 1 and the current version is 4"), "{stderr}");

    assert_eq!(up.run("deactivate word-count --wait").1, "word-count is inactive\n");
    // A new version of an inactive topology is inactive too.
    assert_eq!(up.run("rebalance word-count --parallelism split=2 --wait").0, 0);
    assert_eq!(up.run("activate word-count --wait").1, "word-count is active\n");
    assert_eq!(up.run("kill word-count --after 0s --wait").1, "word-count is gone\n");
}

#[test]
fn a_wait_that_times_out_has_its_own_code_and_names_the_cause() {
    let up = Up::master(&[]);
    let program = word_count();
    let submit = format!("submit {} --wait --wait-timeout 0s", program.to_str().unwrap());
    let (code, _, stderr) = up.run(&submit);
    assert!(code == 4 && stderr.contains("with 0 of "), "{stderr}");
    let (code, stdout, _) = up.run("why word-count");
    assert!(
        code == 0 && stdout.contains(": no worker is available\n  next: start a worker, or undrain one\n"),
        "{stdout}"
    );
    let (code, stdout, _) = up.run("status --check");
    assert!(code == 7 && stdout.contains("are unplaced: no worker is available"), "{stdout}");

    let first = Worker::compliant(&up.address, "node-1");
    assert_eq!(up.run("activate word-count --wait").0, 0);
    let (code, _, stderr) = up.run("drain node-1 --wait --wait-timeout 500ms");
    assert!(code == 4 && stderr.starts_with("error[SQ7006]: node-1 still has "), "{stderr}");
    let (code, stdout, _) = up.run("status --check");
    assert!(code == 6 && stdout.contains("worker node-1: the worker is draining, but"), "{stdout}");
    let (_, stdout, _) = up.run("plan drain node-1");
    assert!(stdout.contains("would stay on the worker: no worker is available"), "{stdout}");
    let (code, _, stderr) = up.run("forget node-1");
    assert!(code == 1 && stderr.contains("executors of topology word-count are placed on it"), "{stderr}");

    let _second = Worker::compliant(&up.address, "node-2");
    assert_eq!(up.run("drain node-1 --wait").1, "node-1 is empty\n");
    let (code, _, stderr) = up.run("forget node-1");
    assert!(code == 1 && stderr.contains("cannot forget worker node-1: its daemon is running"), "{stderr}");
    super::support::until("status is green", || up.run("status --check").0 == 0);

    // These workers never report that a topology has drained. One that waits for its first checkpoint would end at once.
    assert_eq!(up.run(&format!("submit {} --wait", squall_tests::program("custom_grouping").display())).0, 0);
    let (code, _, stderr) = up.run("kill orders --after 1h --wait --wait-timeout 0s");
    assert!(code == 4 && stderr.starts_with("error[SQ7006]: orders is still stopping"), "{stderr}");
    let (code, _, stderr) = up.run("activate orders --wait");
    assert!(code == 1 && stderr.contains("is killed"), "{stderr}");
    drop(first);
}

#[test]
fn why_lists_candidate_slots_and_the_reasons_against_the_others() {
    let up = Up::master(&[]);
    let program = word_count();
    let _workers = [Worker::compliant(&up.address, "node-1"), Worker::compliant(&up.address, "node-2")];
    assert_eq!(up.run(&format!("submit {} --max-slots 1 --wait", program.to_str().unwrap())).0, 0);
    let executor = up.json("describe word-count")["executors"][0].clone();
    let here = executor["slot"]["worker"].as_str().unwrap().to_owned();
    let name = format!(
        "word-count/{}[{} {}]",
        executor["component"].as_str().unwrap(),
        executor["first_task"],
        executor["last_task"]
    );

    let output = up.output(&["-o", "json", "why", &name]);
    let why: Value = serde_json::from_str(&output.1).unwrap();
    let considered = why["considered"].as_array().unwrap();
    assert_eq!(
        (considered.len(), &considered[0]["here"], considered[0]["worker"].as_str()),
        (2, &true.into(), Some(here.as_str()))
    );
    assert_eq!(considered[1]["reason"], "would need a new slot, but the topology is at its limit of 1");
    assert!(texts(&why["executors"], "component").len() == 1, "{why}");
    let (_, table, _) = up.output(&["why", &name]);
    assert!(table.contains("1     ") && table.contains("best candidate"), "{table}");

    let (code, _, stderr) = up.run("why word-count/cuont");
    assert!(code == 1 && stderr.contains("did you mean count?"), "{stderr}");
}
