//! `cargo xtask api`: compares the public Rust API with that of a release.

mod link;

use std::fs::File;
use std::path::Path;

use self::link::Linked;
use crate::error::Error;
use crate::release::Release;
use crate::shell::Cmd;
use crate::tools;
use crate::workspace::{Metadata, SHARED_FEATURES, empty_folder};

/// The libraries that users depend on, and those whose items they re-export.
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

/// The libraries of which only the items that [`PACKAGES`] re-export or [`MOVED`] lists are compared.
const SOURCES: [&str; 2] = ["squall-component", "squall-host"];

/// The old and new paths of modules that have moved to a higher crate, from which the old one cannot re-export them.
/// No library for users re-exports these modules. Their items are compared at the new path.
const MOVED: [(&str, &str); 0] = [];

/// The changes since the latest release to items that no library for users re-exports, as the checker describes them.
const INTERNAL_CHANGES: [&str; 7] = [
    "field CheckpointStats.cleanup in",
    "field ComponentStatus.doubt in",
    "field ComponentStatus.is_proven in",
    "field Trial.is_opening in",
    "Runs::local_files, previously in",
    "trait method api::squall_runtime::metrics::UserMetricsExt::doubt in",
    "trait method api::squall_runtime::metrics::UserMetricsExt::is_proven in",
];

/// Fails if a change since `commit` can break a program.
pub fn run(commit: &str) -> Result<(), Error> {
    let metadata = Metadata::read()?;
    let checker = tools::semver_checks()?;
    let release = Release::unpack(&metadata, commit)?;

    let baseline = release.folder.join("api-baseline.json");
    let current = release.folder.join("api-current.json");
    write(describe(&metadata, &release.tree)?, &[], &baseline)?;
    write(describe(&metadata, &metadata.workspace_root)?, &MOVED, &current)?;

    // By the version numbers alone, every release before 1.0 would be allowed to break programs.
    let check = checker.arg("--release-type=minor");
    let check = check.arg("--baseline-rustdoc").arg(baseline).arg("--current-rustdoc").arg(current);
    compare(&check, &release.folder.join("api.log"))
}

/// Runs the checker with its output in `log`, and accepts a failure that lists only internal changes.
fn compare(check: &Cmd, log: &Path) -> Result<(), Error> {
    let file_error = |source| Error::File { path: log.to_owned(), source };
    let result = check.run_into(&File::create(log).map_err(file_error)?);

    let report = std::fs::read_to_string(log).map_err(file_error)?;
    print!("{report}");
    if result.is_err() && lists_only(&INTERNAL_CHANGES, &report) {
        println!("No library for users re-exports these items.");
        return Ok(());
    }
    result
}

fn lists_only(accepted: &[&str], report: &str) -> bool {
    let lists = report.split("Failed in:\n").skip(1);
    let changes = lists.flat_map(|list| list.lines().take_while(|line| !line.is_empty() && !line.contains("Summary")));
    let changes: Vec<_> = changes.map(str::trim).collect();

    // Without any change, the checker itself has failed.
    !changes.is_empty() && changes.iter().all(|change| accepted.iter().any(|known| change.starts_with(known)))
}

/// Returns rustdoc's description of the packages in `tree`.
///
/// The checker could run rustdoc itself, but it would ignore `Cargo.lock` and compile the dependencies for each package.
fn describe(metadata: &Metadata, tree: &Path) -> Result<Linked, Error> {
    let packages: Vec<_> = PACKAGES.into_iter().chain(SOURCES).collect();

    // Cargo does not track the JSON files, so it could keep those of the other tree.
    let docs = empty_folder(metadata.target_directory.join("doc"))?;
    let rustdoc =
        Cmd::cargo(&["doc", "--locked", "--no-deps", "--all-features", "--document-private-items", SHARED_FEATURES])
            .args(packages.iter().map(|name| format!("--package={name}")))
            .env("CARGO_TARGET_DIR", &metadata.target_directory)
            .env("RUSTDOC", metadata.workspace_root.join("xtask/rustdoc-json"))
            .within(tree.to_owned());
    rustdoc.run()?;

    let read = |package: &str| {
        let path = docs.join(format!("{}.json", crate_name(package)));
        let json = std::fs::read(&path).map_err(|source| Error::File { path, source })?;
        serde_json::from_slice(&json).map_err(|source| Error::Json { command: rustdoc.to_string(), source })
    };
    Ok(Linked::new(packages.into_iter().map(read).collect::<Result<_, _>>()?))
}

/// Writes a description that exports each of [`PACKAGES`], and each `moved` module at its old path.
fn write(mut linked: Linked, moved: &[(&str, &str)], file: &Path) -> Result<(), Error> {
    let crates = PACKAGES.map(crate_name);
    let roots = crates.iter().map(|name| (name.as_str(), name.as_str()));
    for (path, module) in roots.chain(moved.iter().copied()) {
        if !linked.export(module, path) {
            return Err(Error::NoModule { module: module.to_owned(), path: path.to_owned() });
        }
    }
    std::fs::write(file, linked.to_json()).map_err(|source| Error::File { path: file.to_owned(), source })
}

fn crate_name(package: &str) -> String {
    package.replace('-', "_")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_listed_changes_are_accepted() {
        let accepted = ["field TaskInfo.sleeper in"];
        let known = format!("Failed in:\n  {}:32\n", accepted[0]);
        let other = "  variant Next:Later in crates/component/src/api/spout.rs:9\n";

        assert!(lists_only(&accepted, &format!("{known}\n     Summary semver requires new major version")));
        assert!(!lists_only(&accepted, &format!("{known}{other}")));
        assert!(!lists_only(&accepted, &format!("{known}\nFailed in:\n{other}")));
        assert!(!lists_only(&accepted, "error: cannot read the file"));
    }
}
