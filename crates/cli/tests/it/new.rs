//! `squall new`, inside and outside a clone of the repository.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

fn run(binary: &Path, folder: &Path, args: &[&str]) -> (Option<i32>, String, String) {
    let mut command = Command::new(binary);
    command.env_clear().env("HOME", "/nowhere").current_dir(folder).args(args);
    let Output { status, stdout, stderr } = command.output().unwrap();
    (status.code(), String::from_utf8(stdout).unwrap(), String::from_utf8(stderr).unwrap())
}

fn squall(folder: &Path, args: &[&str]) -> (Option<i32>, String, String) {
    run(&squall_tests::squall(), folder, args)
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").canonicalize().unwrap()
}

/// Copies the binary into `folder` and creates the project `shop-floor` with that copy.
fn create_project(folder: &Path) -> PathBuf {
    let binary = folder.join("squall");
    std::fs::copy(squall_tests::squall(), &binary).unwrap();
    let (code, stdout, stderr) = run(&binary, folder, &["new", "shop-floor"]);
    assert_eq!((code, stderr.as_str()), (Some(0), ""));
    assert!(stdout.contains("squall submit target/release/shop-floor"), "{stdout}");
    folder.join("shop-floor")
}

fn target() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join("new-project")
}

/// Runs cargo offline and returns its output. Fails on any warning.
fn cargo(project: &Path, args: &[&str]) -> String {
    let mut command = Command::new(env!("CARGO"));
    command.args(args).env("CARGO_NET_OFFLINE", "true").env("CARGO_TARGET_DIR", target()).current_dir(project);
    let output = command.output().unwrap();
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success() && !stderr.contains("warning"), "{args:?}:\n{stdout}\n{stderr}");
    stdout.into_owned()
}

#[test]
fn an_installed_binary_creates_a_project_that_needs_no_clone() {
    let dir = tempfile::tempdir().unwrap();
    let moved = dir.path().join("moved");
    std::fs::rename(create_project(dir.path()), &moved).unwrap();
    let tree = cargo(&moved, &["tree"]);
    assert!(tree.contains("moved/vendor/squall/crates/runtime") && tree.contains("mimalloc"), "{tree}");
    assert!(!tree.contains(root().join("crates").to_str().unwrap()), "{tree}");
    cargo_fmt(&moved);
}

#[test]
fn a_project_can_use_connectors_and_sql_without_kafka() {
    let dir = tempfile::tempdir().unwrap();
    let project = create_project(dir.path());
    let manifest = std::fs::read_to_string(project.join("Cargo.toml")).unwrap();
    std::fs::write(project.join("Cargo.toml"), manifest.replace("# squall-", "squall-")).unwrap();
    let tree = cargo(&project, &["tree"]);
    for name in ["formats", "connectors", "sql", "operators"] {
        assert!(tree.contains(&format!("shop-floor/vendor/squall/crates/{name}")), "{tree}");
    }
    assert!(tree.contains("tokio-postgres") && !tree.contains("rdkafka"), "{tree}");
}

#[test]
fn a_binary_inside_a_clone_uses_the_sdk_of_that_clone() {
    let clone = tempfile::tempdir().unwrap();
    std::fs::write(clone.path().join("Cargo.toml"), "").unwrap();
    std::os::unix::fs::symlink(root().join("crates"), clone.path().join("crates")).unwrap();
    let project = create_project(clone.path());
    let manifest = std::fs::read_to_string(project.join("Cargo.toml")).unwrap();
    assert!(manifest.contains(root().join("crates/squall").to_str().unwrap()), "{manifest}");
    assert!(!project.join("vendor").exists());
}

mod soak {
    use squall_tests::whole::Whole;

    use super::*;

    #[tokio::test]
    #[ignore = "soak"]
    async fn a_new_project_builds_is_tested_describes_its_topology_and_runs_in_a_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let project = create_project(dir.path());
        let tested = cargo(&project, &["test"]);
        assert!(tested.contains("2 passed; 0 failed"), "{tested}");
        let described = cargo(&project, &["run", "--", "--describe"]);
        let described: serde_json::Value = serde_json::from_str(&described).unwrap();
        assert_eq!(described["name"], "shop-floor");
        assert_eq!(described["components"].as_array().unwrap().len(), 4);
        let cluster = Whole::start(1, 1);
        cluster.json(&["submit", target().join("debug/shop-floor").to_str().unwrap()]).unwrap();
        cluster.running("shop-floor").await;
    }
}

fn cargo_fmt(project: &Path) {
    let output = Command::new("rustfmt")
        .args(["--check", "--edition", "2024"])
        .arg("--config-path")
        .arg(root())
        .arg(project.join("src/main.rs"))
        .output();
    let output = output.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
}

#[test]
fn existing_files_are_kept_and_an_invalid_name_or_path_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("there")).unwrap();
    let (code, _, stderr) = squall(dir.path(), &["new", "there"]);
    assert!(code == Some(1) && stderr.contains("already exists"), "{stderr}");
    assert_eq!(squall(dir.path(), &["new", "Not A Name"]).0, Some(2));
    let (code, _, stderr) = squall(dir.path(), &["new", "x", "--path", "there"]);
    assert!(code == Some(2) && stderr.starts_with("error[SQ7012]: cannot find the Squall SDK in there\n"), "{stderr}");
    let (code, _, _) = squall(dir.path(), &["new", "x", "--git", "https://example.org/squall"]);
    let manifest = std::fs::read_to_string(dir.path().join("x/Cargo.toml")).unwrap();
    assert!(code == Some(0) && manifest.contains("squall = { git = \"https://example.org/squall\" }"), "{manifest}");
}
