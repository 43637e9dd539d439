//! Pins the edit plans and state layouts that released binaries computed.
//!
//! Checkpoints store both. If a target or a hash changed, an unchanged pipeline would look edited.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::Deserialize;
use serde_json::Value;
use squall_connectors::facts::OptionRole;
use squall_control::edit::{Choices, Facts, History, Node, PLAN, Plan, Position, Repeat, Replay, Role, review};
use squall_pipeline::{Submitted, option_schemas};
use squall_types::topology::rebuild::Writes;
use squall_types::topology::{StateLayout, Topology};

use super::files::{copy_case, entries, name};
use super::{files_of, root};
use crate::valid;

/// Marks the child process of a test.
const CHILD: &str = "SQUALL_TEST_PLANS";

/// The keys of a node that a later release compares with its own. A state version may change with the state's format.
const PINNED: [&str; 14] = [
    "role", "kind", "target", "database", "logic", "filter", "inputs", "output", "reader", "slot", "framing",
    "windows", "waits", "sink",
];

/// A file that `freezing/plans.py` wrote.
#[derive(Deserialize)]
struct Record {
    file: PathBuf,
    plan: Value,
    layouts: Vec<RecordedLayout>,
}

#[derive(Deserialize)]
struct RecordedLayout {
    id: String,
    version: u32,
    layout: StateLayout,
}

fn records() -> Vec<Record> {
    files_of("plans", "json").iter().map(|path| serde_json::from_slice(&fs::read(path).unwrap()).unwrap()).collect()
}

fn nodes(plan: &Value) -> &[Value] {
    plan["nodes"].as_array().unwrap()
}

/// Adds the relative paths of the files below `folder`, which is in the current folder.
fn list_files(folder: &Path, files: &mut BTreeSet<String>) {
    for path in entries(folder) {
        if path.is_dir() {
            list_files(&path, files);
        } else {
            files.insert(path.strip_prefix(".").unwrap().to_str().unwrap().to_owned());
        }
    }
}

/// Compiles a file in the current folder as the release did.
fn compile(file: &str, sql_revision: u32) -> Topology {
    let text = fs::read_to_string(file).unwrap();
    if file == "local.toml" {
        return valid(&text, &[]).local(2, true).unwrap().topology().clone();
    }

    let mut files = BTreeSet::new();
    list_files(Path::new("."), &mut files);

    let submitted = Submitted {
        text: &text,
        params: &[],
        files: &files,
        base_folder: Some(Path::new("/data")),
        sql_revision: Some(sql_revision),
        omits_results: true,
        reset: &[],
    };
    let compiled = submitted.compile(&[], false, 0).unwrap_or_else(|invalid| panic!("{file}: {invalid}"));

    serde_json::from_value(compiled.deployment.description).unwrap()
}

/// Returns `true` if the facts that are supplied for a released plan are the connector's own, or more cautious.
fn agrees(supplied: &Facts, own: &Facts) -> bool {
    (supplied.history == own.history || supplied.history == History::Live)
        && (supplied.position == own.position
            || supplied.position == Position::Unknown
            || own.history == History::Snapshot)
        && (supplied.repeat == own.repeat || supplied.repeat == Repeat::Unknown)
        && (supplied.replay == own.replay || (supplied.replay, own.replay) == (Replay::Never, Replay::Whole))
        && (supplied.keeps_positions, supplied.is_path) == (own.keeps_positions, own.is_path)
}

/// Returns `true` if a node has no target, although its connector has an option that names one.
fn misses_target(node: &Node, schemas: &BTreeMap<String, Value>) -> bool {
    let kind = match node.role {
        Role::Source => "source",
        Role::Sink if node.sink.writes != Writes::Final => "sink",
        _ => return false,
    };

    let mut options = schemas[&format!("{kind} {}", node.kind)]["properties"].as_object().unwrap().values();
    options.any(|it| OptionRole::of(it) == OptionRole::Target) && node.target.is_none() && node.facts.selects.is_none()
}

/// Describes each difference between a record and the file of its name in the current folder.
fn differences(record: &Record, schemas: &BTreeMap<String, Value>) -> Vec<String> {
    let old: Plan = serde_json::from_value(record.plan.clone()).unwrap();
    let topology = compile(name(&record.file), old.sql_revision);
    let new = PLAN.get(&topology.config).unwrap();
    let mut found = Vec::new();

    let plan = serde_json::to_value(&new).unwrap();
    for released in nodes(&record.plan) {
        let node = nodes(&plan).iter().find(|node| node["name"] == released["name"]).unwrap_or(&Value::Null);

        for key in PINNED {
            if node[key] != released[key] {
                found.push(format!("`{key}` of {} was {}, and is {}", released["name"], released[key], node[key]));
            }
        }
    }

    match review(&old, &new, Choices::default()) {
        Ok(review) if review.is_unchanged => {}
        Ok(review) => found.push(format!("the pipeline looks edited: {:?}", review.notes())),
        Err(refusal) => found.push(format!("the pipeline is refused: {refusal}")),
    }

    for (released, node) in old.nodes.iter().zip(&new.nodes) {
        if !agrees(&released.facts, &node.facts) {
            found.push(format!("`{}` is read with {:?}, but has {:?}", node.name, released.facts, node.facts));
        }
        if misses_target(node, schemas) {
            found.push(format!("`{}` has no target; implement `facts` for its connector", node.name));
        }
    }

    for RecordedLayout { id, version, layout } in &record.layouts {
        let component = topology.components.iter().find(|it| it.id.as_str() == id);
        let additions = component.map(|it| it.takes_over(*version, Some(layout)));

        if !matches!(&additions, Some(Ok(Some(parts))) if parts.is_empty()) {
            found.push(format!("the state of `{id}` no longer fits: {additions:?}"));
        }
    }

    found
}

#[test]
fn targets_hashes_and_layouts_are_unchanged() {
    // A hash covers shipped files, whose paths are relative. Only a child process may change its current folder.
    if std::env::var_os(CHILD).is_none() {
        let mut command = Command::new("/proc/self/exe");
        command.args(["--exact", "released::plans::targets_hashes_and_layouts_are_unchanged", "--nocapture"]);

        let child = command.env(CHILD, "1").output().unwrap();
        let has_passed = String::from_utf8_lossy(&child.stdout).contains("1 passed");
        assert!(has_passed, "{}", String::from_utf8_lossy(&child.stderr));
        return;
    }

    let schemas = option_schemas();
    let mut changes = Vec::new();
    for record in records() {
        let folder = tempfile::tempdir().unwrap();
        copy_case(root().join(&record.file).parent().unwrap(), folder.path());
        std::env::set_current_dir(&folder).unwrap();

        for difference in differences(&record, &schemas) {
            changes.push(format!("{}: {difference}", record.file.display()));
        }
    }

    assert!(changes.is_empty(), "{}", changes.join("\n"));
}

#[test]
fn every_connector_has_a_plan_that_must_stay_unchanged() {
    let mut pinned = BTreeSet::new();
    for record in records() {
        for node in nodes(&record.plan) {
            pinned.insert(format!("{} {}", node["role"].as_str().unwrap(), node["kind"].as_str().unwrap()));
        }
    }

    let mut connectors = Vec::from_iter(option_schemas().into_keys());
    connectors.retain(|name| name.starts_with("source ") || name.starts_with("sink "));
    assert!(connectors.contains(&"source kafka".to_owned()), "{connectors:?}");

    connectors.retain(|name| !pinned.contains(name));
    assert!(connectors.is_empty(), "pin {connectors:?}; see \"Released state\" in docs/internals/testing.md");
}
