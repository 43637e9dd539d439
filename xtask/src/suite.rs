//! Builds the test binaries, and lists or runs their tests with nextest.

use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::path::PathBuf;

use serde_json::Value;

use crate::error::Error;
use crate::shell::Cmd;
use crate::tools;
use crate::workspace::{Metadata, SHARED_FEATURES};

const RUNTIME_PACKAGES: [&str; 3] = ["squall-component", "squall-runtime", "squall-host"];
const ONNX_PACKAGES: [&str; 2] = ["squall-operators", "squall-pipeline"];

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
    /// Builds the tests of `package`, or of the workspace.
    pub fn build(metadata: &Metadata, package: Option<&str>) -> Result<Self, Error> {
        let nextest = tools::nextest_program()?;

        // One run for all builds keeps the cores busy, and gives one report.
        let mut merged = Value::Null;
        for args in builds(package) {
            let list = nextest.clone().args(["list", "--locked", "--list-type=binaries-only", SHARED_FEATURES]);
            merge(&mut merged, json(list.args(args))?);
        }

        let binaries = metadata.target_directory.join(format!("{}-binaries.json", package.unwrap_or("workspace")));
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

/// Returns the cargo arguments of the builds that hold all tests of `package`, or of the workspace.
///
/// The packages with ONNX support get a build of their own. That runtime would double the size of the `squall` binary,
/// which every cluster test hashes, copies and starts.
///
/// The unit tests of the runtime's crates are built without optimisation, which would take longer than it saves. Each
/// crate has its own build, so that it links the optimised libraries of the others.
fn builds(package: Option<&str>) -> Vec<Vec<String>> {
    let select = |name: &str| format!("--package={name}");
    let with_onnx = |names: &[&str]| names.iter().copied().map(select).chain(["--features=onnx".to_owned()]).collect();
    // Without `--tests`, cargo would also build the library with that setting.
    let unoptimised = |name: &str| {
        vec![select(name), "--tests".to_owned(), format!("--config=profile.dev.package.{name}.opt-level=0")]
    };

    match package {
        Some(name) if RUNTIME_PACKAGES.contains(&name) => vec![unoptimised(name)],
        Some(name) if ONNX_PACKAGES.contains(&name) => vec![with_onnx(&[name])],
        Some(name) => vec![vec![select(name)]],
        None => {
            let excluded = ONNX_PACKAGES.into_iter().chain(RUNTIME_PACKAGES).map(|name| format!("--exclude={name}"));
            let others: Vec<_> = ["--workspace".to_owned()].into_iter().chain(excluded).collect();
            [others, with_onnx(&ONNX_PACKAGES)].into_iter().chain(RUNTIME_PACKAGES.map(unoptimised)).collect()
        }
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
