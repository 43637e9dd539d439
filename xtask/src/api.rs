//! `cargo xtask api`: compares the public Rust API with that of a release.

use std::fs::File;
use std::path::{Path, PathBuf};

use crate::error::Error;
use crate::release::Release;
use crate::shell::Cmd;
use crate::steps::Steps;
use crate::tools;
use crate::workspace::{Metadata, SHARED_FEATURES, empty_folder};

/// The libraries that users depend on, and those whose items they re-export. `cargo-semver-checks` does not follow a
/// re-export into another crate.
const PACKAGES: [&str; 9] = [
    "squall",
    "squall-connectors",
    "squall-formats",
    "squall-operators",
    "squall-sql",
    "squall-engine",
    "squall-runtime",
    "squall-state",
    "squall-types",
];

/// The changes since the latest release to items that no library for users re-exports, as the checker describes them.
const INTERNAL_CHANGES: [&str; 3] = [
    "variant Event:Changed in crates/engine/src/checkpoint/coordinator.rs",
    "variant Report:Changed in crates/runtime/src/checkpoint/message.rs",
    "squall_runtime::host::run now takes 3 parameters instead of 2",
];

/// Fails if a change since `commit` can break a program.
pub fn run(commit: &str) -> Result<(), Error> {
    let metadata = Metadata::read()?;
    let checker = tools::semver_checks()?;
    let release = Release::unpack(&metadata, commit)?;

    let baseline = describe(&metadata, &release.tree, release.folder.join("api-baseline"))?;
    let current = describe(&metadata, &metadata.workspace_root, release.folder.join("api-current"))?;

    let mut steps = Steps::default();
    for package in PACKAGES {
        let file = json_file(package);
        // By the version numbers alone, every release before 1.0 would be allowed to break programs.
        let check = checker.clone().arg("--release-type=minor");
        let check = check.arg("--baseline-rustdoc").arg(baseline.join(&file));
        let check = check.arg("--current-rustdoc").arg(current.join(&file));
        steps.run(package, || compare(&check, &current.join(format!("{package}.log"))));
    }
    steps.finish()
}

/// Runs the checker with its output in `log`, and accepts a failure that lists only internal changes.
fn compare(check: &Cmd, log: &Path) -> Result<(), Error> {
    let file_error = |source| Error::File { path: log.to_owned(), source };
    let result = check.run_into(&File::create(log).map_err(file_error)?);

    let report = std::fs::read_to_string(log).map_err(file_error)?;
    print!("{report}");
    if result.is_err() && lists_only_internal_changes(&report) {
        println!("No library for users re-exports these items.");
        return Ok(());
    }
    result
}

fn lists_only_internal_changes(report: &str) -> bool {
    let lists = report.split("Failed in:\n").skip(1);
    let changes = lists.flat_map(|list| list.lines().take_while(|line| !line.is_empty() && !line.contains("Summary")));
    let changes: Vec<_> = changes.map(str::trim).collect();

    // Without any change, the checker itself has failed.
    !changes.is_empty() && changes.iter().all(|change| INTERNAL_CHANGES.iter().any(|known| change.starts_with(known)))
}

/// Writes rustdoc's JSON for the packages in `tree` into the folder `out`, and returns that folder.
///
/// The checker could do this itself, but it would ignore `Cargo.lock` and compile the dependencies for each package.
fn describe(metadata: &Metadata, tree: &Path, out: PathBuf) -> Result<PathBuf, Error> {
    // Cargo does not track the JSON files, so it could keep those of the other tree.
    let docs = empty_folder(metadata.target_directory.join("doc"))?;
    Cmd::cargo(&["doc", "--locked", "--no-deps", "--all-features", "--document-private-items", SHARED_FEATURES])
        .args(PACKAGES.map(|name| format!("--package={name}")))
        .env("CARGO_TARGET_DIR", &metadata.target_directory)
        // With the same setting, both trees share their compiled dependencies.
        .env("CARGO_PROFILE_DEV_DEBUG_ASSERTIONS", "true")
        .env("RUSTDOC", metadata.workspace_root.join("xtask/rustdoc-json"))
        .within(tree.to_owned())
        .run()?;

    let out = empty_folder(out)?;
    for file in PACKAGES.map(json_file) {
        let path = docs.join(&file);
        std::fs::rename(&path, out.join(file)).map_err(|source| Error::File { path, source })?;
    }
    Ok(out)
}

fn json_file(package: &str) -> String {
    format!("{}.json", package.replace('-', "_"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_listed_changes_are_accepted() {
        let known = format!("Failed in:\n  {}:32\n", INTERNAL_CHANGES[0]);
        let other = "  variant Next:Later in crates/runtime/src/api/spout.rs:9\n";

        assert!(lists_only_internal_changes(&format!("{known}\n     Summary semver requires new major version")));
        assert!(!lists_only_internal_changes(&format!("{known}{other}")));
        assert!(!lists_only_internal_changes(&format!("{known}\nFailed in:\n{other}")));
        assert!(!lists_only_internal_changes("error: cannot read the file"));
    }
}
