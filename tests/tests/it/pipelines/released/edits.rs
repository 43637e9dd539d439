//! Edits the pipelines of release 0.4.0, whose checkpoints record a plan, state layouts and the sources' history.

use std::fs;
use std::process::Command;

use serde_json::json;

use super::case_of;
use super::files::{copy, copy_case};
use super::rows::{Files, Row, compare, read_output};

/// Resumes a case after these replacements in its file. Returns its rows, or its error.
fn resume(name: &str, edits: &[(&str, &str)], flags: &[&str]) -> Result<Vec<Row>, String> {
    let case = case_of("0.4.0", name);
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    copy_case(&case, folder);
    copy(&case.join("state"), &folder.join("state"));

    let mut text = fs::read_to_string(folder.join("topology.toml")).unwrap();
    for (old, new) in edits {
        assert!(text.contains(old), "{name} lacks {old}");
        text = text.replace(old, new);
    }
    fs::write(folder.join("topology.toml"), text).unwrap();

    let mut command = Command::new(squall_tests::binary::squall());
    command.args(["run", "topology.toml", "--cores", "2", "--state", "state"]).args(flags);
    let output = command.current_dir(folder).output().unwrap();

    if output.status.success() {
        Ok(read_output(&folder.join("out"), Files::Finished))
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

#[test]
fn the_stored_plan_and_layouts_refuse_unsafe_edits() {
    for (name, edit, cause) in [
        ("updating", ("AS s FROM accounts", "AS s FROM accounts WHERE n > 1"), "`total` or its input has changed"),
        ("revision", ("sum(id) AS s FROM sampled", "sum(n) AS s FROM sampled"), "`sum(id)` was removed"),
    ] {
        let error = resume(name, &[edit], &["--from-now-on"]).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn a_further_rebuild_replays_the_stored_history() {
    let rows = resume("rebuilt", &[("id * 2", "id * 3"), ("out/totals/", "out/tripled/")], &["--rebuild"]).unwrap();

    // The rebuild leaves this count alone, so it continues under its stored name.
    let mut expected = vec![("counts".to_owned(), json!({ "n": 400 }))];

    let totals = [("fläkt", 4524), ("kiln", 3582), ("oven", 4275), ("pump", 732), ("valve", 279)];
    for (device, sum) in totals {
        expected.push(("tripled".to_owned(), json!({ "device": device, "s": sum })));
    }
    expected.push(("tripled".to_owned(), json!({ "device": null, "s": 288 })));

    assert_eq!(compare(&rows, &expected), Ok(()));
}
