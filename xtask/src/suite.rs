//! Builds the test binaries, and lists or runs their tests with nextest.

use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::path::PathBuf;

use serde_json::Value;

use crate::error::Error;
use crate::shell::Cmd;
use crate::tools;
use crate::workspace::{Metadata, SHARED_FEATURES};

/// The packages that the quick tier neither builds nor tests.
const SLOW_PACKAGES: [&str; 4] = ["squall-benches", "squall-runner", "squall-sim", "squall-sim-slots"];

/// The packages that have tests of the ONNX runtime.
const ONNX_PACKAGES: [&str; 2] = ["squall-operators", "squall-pipeline"];

/// The tests to build.
#[derive(Clone, Copy, Debug)]
pub enum Scope<'a> {
    /// The packages that have tests of the quick tier, without the ONNX runtime.
    Quick,
    /// All tests.
    Workspace,
    /// All tests of one package.
    Package(&'a str),
}

/// Test binaries that are built. Running them does not wait for cargo's lock on the target folder.
pub struct Suite {
    nextest: Cmd,
    /// Nextest's description of the binaries.
    binaries: PathBuf,
}

/// The tests that a filter does not select.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct LeftOut {
    /// The number of tests in each package, without soak tests.
    pub by_package: BTreeMap<String, usize>,
    /// The number of soak tests.
    pub soaks: usize,
}

impl Suite {
    /// Builds the tests, and the programs and examples of their packages.
    pub fn build(metadata: &Metadata, scope: Scope<'_>) -> Result<Self, Error> {
        let nextest = tools::nextest_program()?;

        // One run for all builds keeps the cores busy, and gives one report.
        let mut merged = Value::Null;
        for args in builds(scope) {
            let list = nextest.clone().args(["list", "--locked", "--list-type=binaries-only", SHARED_FEATURES]);
            merge(&mut merged, json(list.args(args))?);
        }

        let name = match scope {
            Scope::Quick => "quick",
            Scope::Workspace => "workspace",
            Scope::Package(name) => name,
        };
        let binaries = metadata.target_directory.join(format!("{name}-binaries.json"));
        std::fs::write(&binaries, merged.to_string())
            .map_err(|source| Error::File { path: binaries.clone(), source })?;
        Ok(Self { nextest, binaries })
    }

    /// Returns the command that runs the tests of a profile in `.config/nextest.toml`.
    pub fn run(&self, profile: &str) -> Cmd {
        // A log has no progress bar, so it gets a line for each test.
        let progress = (!std::io::stderr().is_terminal()).then_some("--status-level=pass");
        self.command("run", profile).args(progress)
    }

    /// Counts the tests that a filter does not select. Fails if plain `cargo test` would start a soak test.
    pub fn left_out(&self, filter: &str) -> Result<LeftOut, Error> {
        let selected = json(self.command("list", "default").args(["--filterset", filter]))?;
        let all = json(self.command("list", "default").arg("--ignore-default-filter"))?;
        count_left_out(&all, &selected)
    }

    fn command(&self, action: &str, profile: &str) -> Cmd {
        self.nextest.clone().args([action, "--profile", profile, "--binaries-metadata"]).arg(&self.binaries)
    }
}

/// Returns the cargo arguments of each build. No two builds have a test binary in common.
///
/// The ONNX runtime would double the size of the `squall` binary, which every cluster test hashes, copies and starts.
/// Its packages therefore get a build of their own.
fn builds(scope: Scope<'_>) -> Vec<Vec<String>> {
    let workspace_without = |names: &[&str]| {
        let mut args = vec!["--workspace".to_owned()];
        args.extend(names.iter().map(|name| format!("--exclude={name}")));
        args
    };
    let with_onnx = |names: &[&str]| {
        let mut args = vec!["--features=onnx".to_owned()];
        args.extend(names.iter().map(|name| format!("--package={name}")));
        args
    };

    match scope {
        Scope::Quick => vec![workspace_without(&SLOW_PACKAGES)],
        Scope::Workspace => vec![workspace_without(&ONNX_PACKAGES), with_onnx(&ONNX_PACKAGES)],
        Scope::Package(name) if ONNX_PACKAGES.contains(&name) => vec![with_onnx(&[name])],
        Scope::Package(name) => vec![vec![format!("--package={name}")]],
    }
}

fn json(list: Cmd) -> Result<Value, Error> {
    let list = list.arg("--message-format=json");
    serde_json::from_str(&list.output()?).map_err(|source| Error::Json { command: list.to_string(), source })
}

/// Adds the keys and items of `other` that `merged` lacks.
fn merge(merged: &mut Value, other: Value) {
    match (merged, other) {
        (Value::Object(merged), Value::Object(other)) => {
            for (key, value) in other {
                merge(merged.entry(key).or_insert(Value::Null), value);
            }
        }
        (Value::Array(merged), Value::Array(mut other)) => {
            other.retain(|item| !merged.contains(item));
            merged.append(&mut other);
        }
        (merged @ Value::Null, other) => *merged = other,
        _ => {}
    }
}

/// Compares two of nextest's listings.
fn count_left_out(all: &Value, selected: &Value) -> Result<LeftOut, Error> {
    let mut left_out = LeftOut::default();
    for (binary, suite) in all["rust-suites"].as_object().into_iter().flatten() {
        let package = suite["package-name"].as_str().unwrap_or(binary);

        for (name, test) in suite["testcases"].as_object().into_iter().flatten() {
            let is_soak = name.split("::").any(|module| module == "soak");
            if is_soak && test["ignored"] != true {
                return Err(Error::UnmarkedSoak(format!("{binary} {name}")));
            }

            if is_soak {
                left_out.soaks += 1;
            } else if selected["rust-suites"][binary]["testcases"][name]["filter-match"]["status"] != "matches" {
                *left_out.by_package.entry(package.to_owned()).or_default() += 1;
            }
        }
    }
    Ok(left_out)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn listing(tests: &Value) -> Value {
        json!({ "rust-suites": { "a::it": { "package-name": "a", "testcases": tests } } })
    }

    #[test]
    fn merged_builds_have_every_binary_and_each_path_once() {
        let mut merged = Value::Null;
        merge(&mut merged, json!({ "binaries": { "a": 1 }, "paths": ["x"] }));
        merge(&mut merged, json!({ "binaries": { "b": 2 }, "paths": ["x", "y"] }));
        assert_eq!(merged, json!({ "binaries": { "a": 1, "b": 2 }, "paths": ["x", "y"] }));
    }

    #[test]
    fn tests_that_do_not_run_are_counted() {
        let all = listing(&json!({ "quick": {}, "slow": {}, "m::soak::long": { "ignored": true } }));
        let selected = listing(&json!({ "quick": { "filter-match": { "status": "matches" } } }));
        let expected = LeftOut { by_package: BTreeMap::from([("a".to_owned(), 1)]), soaks: 1 };
        assert_eq!(count_left_out(&all, &selected).unwrap(), expected);
    }

    #[test]
    fn a_soak_test_must_be_ignored() {
        let all = listing(&json!({ "soak::long": { "ignored": false } }));
        assert!(matches!(count_left_out(&all, &all), Err(Error::UnmarkedSoak(name)) if name == "a::it soak::long"));
    }
}
