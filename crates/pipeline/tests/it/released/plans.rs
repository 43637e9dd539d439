//! Pins the edit plans, component names, state versions and state layouts that released binaries computed.
//!
//! Checkpoints store them. If a target or a hash changed, an unchanged pipeline would look edited. If a name or a
//! version changed, it would lose its state.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::Deserialize;
use serde_json::Value;
use squall_connectors::facts::OptionRole;
use squall_control::edit::{
    ChoiceKind, Choices, Facts, History, Node, PLAN, Plan, Position, Repeat, Replay, Role, review,
};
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

/// The keys of a node that are also pinned from release 0.5.0 on.
const PINNED_WITH_FACTS: [&str; 7] =
    ["removal_steps", "is_stateful", "is_result", "reads_history", "clock", "ranks_windows", "facts"];

/// A file that `freezing/plans.py` wrote.
#[derive(Deserialize)]
struct Record {
    file: PathBuf,
    /// The text whose hash the masters store. Records before 0.5.0 and those of shared topologies lack it.
    logic: Option<String>,
    /// The state version of each component. Records before 0.5.0 lack them.
    components: Option<BTreeMap<String, u32>>,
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

/// Compiles a file in the current folder to continue from `old`. Also returns its logic, if it can run on a cluster.
fn compile(file: &str, old: &Plan) -> (Topology, Option<String>) {
    let text = fs::read_to_string(file).unwrap();
    if file == "local.toml" {
        return (valid(&text, &[]).local(2, true).unwrap().topology().clone(), None);
    }

    let mut files = BTreeSet::new();
    list_files(Path::new("."), &mut files);

    let submitted = Submitted {
        text: &text,
        params: &[],
        files: &files,
        base_folder: Some(Path::new("/data")),
        sql_revision: Some(old.sql_revision),
        omits_results: !old.implies_results,
        keeps_arrival_filters: old.open_choices.allows(ChoiceKind::Clock),
        keeps_at_least_once: old.open_choices.allows(ChoiceKind::Delivery),
        own_keys: &old.targets_with_own_keys(),
        reset: &[],
        results: &squall_pipeline::OtherResults::default(),
    };
    let compiled = submitted.compile(&[], false, 0).unwrap_or_else(|invalid| panic!("{file}: {invalid}"));

    (serde_json::from_value(compiled.deployment.description).unwrap(), Some(compiled.logic))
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

/// Describes each component that was added or removed, or that cannot read all of its released state.
fn changed_components(released: &BTreeMap<String, u32>, topology: &Topology) -> Vec<String> {
    let mut found = Vec::new();
    let mut removed = released.clone();

    for component in &topology.components {
        let id = component.id.as_str();
        let version = component.state.version;

        match removed.remove(id) {
            None => found.push(format!("the component `{id}` is new")),
            // A component that has a new format lists the released version, as one that lacks nothing.
            Some(old) if old == version || component.additions_since(old) == Some("") => {}
            Some(old) => found.push(format!("the state version of `{id}` was {old}, and is {version}")),
        }
    }

    found.extend(removed.keys().map(|id| format!("the component `{id}` is gone")));
    found
}

/// Describes each difference between a record and the file of its name in the current folder.
fn differences(record: &Record, schemas: &BTreeMap<String, Value>) -> Vec<String> {
    let old: Plan = serde_json::from_value(record.plan.clone()).unwrap();
    let (topology, logic) = compile(name(&record.file), &old);
    let new = PLAN.get(&topology.config).unwrap();
    let mut found = Vec::new();

    if record.logic.is_some() && record.logic != logic {
        found.push(format!("the logic was {:?}, and is {logic:?}", record.logic));
    }
    if old.options.is_some() && old.options != new.options {
        found.push(format!("the hash of the options was {:?}, and is {:?}", old.options, new.options));
    }
    if let Some(components) = &record.components {
        found.extend(changed_components(components, &topology));
    }

    let mut pinned = PINNED.to_vec();
    if old.has_facts {
        pinned.extend(PINNED_WITH_FACTS);
    }

    let plan = serde_json::to_value(&new).unwrap();
    for released in nodes(&record.plan) {
        let mut node = nodes(&plan).iter().find(|node| node["name"] == released["name"]).cloned().unwrap_or_default();

        // A source can learn to replay its history, which `agrees` checks.
        if released["facts"]["replay"].is_null()
            && let Some(facts) = node.get_mut("facts").and_then(Value::as_object_mut)
        {
            facts.remove("replay");
        }

        // A sink can learn to remember its keys.
        if released["sink"]["remembers"].is_null()
            && let Some(sink) = node.get_mut("sink").and_then(Value::as_object_mut)
        {
            sink.remove("remembers");
        }

        for &key in &pinned {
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
