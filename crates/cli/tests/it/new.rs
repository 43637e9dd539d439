//! `squall new`: the project is built and tested for real, and its program describes the topology.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use squall_tests::whole::Whole;

fn squall(folder: &Path, args: &[&str]) -> (Option<i32>, String, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_squall"));
    command.env_clear().env("HOME", "/nowhere").current_dir(folder).args(args);
    let Output { status, stdout, stderr } = command.output().unwrap();
    (status.code(), String::from_utf8(stdout).unwrap(), String::from_utf8(stderr).unwrap())
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").canonicalize().unwrap()
}

/// Has a project's crates be those of the workspace, with the same features: else nearly all would be built again, for minutes.
fn share(project: &Path) {
    let manifest = project.join("Cargo.toml");
    let text = std::fs::read_to_string(&manifest).unwrap();
    let crates = root().join("crates").display().to_string();
    let more = format!(
        "[dependencies]
squall-master = {{ path = \"{crates}/master\" }}
squall-worker = {{ path = \"{crates}/worker\" }}
rustix = {{ version = \"1\", features = [\"process\", \"termios\"] }}
tracing-subscriber = {{ version = \"0.3\", default-features = false, features = [\"std\", \"fmt\", \"json\"] }}"
    );
    std::fs::write(manifest, text.replace("[dependencies]", &more)).unwrap();
}

/// Runs cargo without a network, with what the workspace has locked and built.
fn cargo(folder: &Path, args: &[&str]) -> String {
    let mut command = squall_tests::cargo();
    // As the workspace builds them, for else all of them would be built again.
    let manifest: toml::Table = std::fs::read_to_string(root().join("Cargo.toml")).unwrap().parse().unwrap();
    let mut settings = tempfile::NamedTempFile::with_suffix(".toml").unwrap();
    let profile = toml::Table::from_iter([("profile".to_owned(), manifest["profile"].clone())]);
    settings.write_all(profile.to_string().as_bytes()).unwrap();
    command.arg("--config").arg(settings.path());
    command.args(args).env("CARGO_NET_OFFLINE", "true").current_dir(folder);
    command.env("CARGO_TARGET_DIR", root().join("target"));
    let output = command.env_remove("RUSTFLAGS").output().unwrap();
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{args:?}:\n{stdout}\n{stderr}");
    stdout.into_owned()
}

#[tokio::test]
async fn a_new_project_builds_is_tested_describes_its_topology_and_runs_in_a_cluster() {
    let dir = tempfile::tempdir().unwrap();
    // Found by itself: this program lies in the clone that it was built in.
    let (code, stdout, stderr) = squall(dir.path(), &["new", "shop-floor"]);
    assert_eq!((code, stderr.as_str()), (Some(0), ""));
    assert!(stdout.contains("squall submit target/release/shop-floor"), "{stdout}");
    let project = dir.path().join("shop-floor");
    std::fs::copy(root().join("Cargo.lock"), project.join("Cargo.lock")).unwrap();
    // With the features that a project of a user's has.
    cargo(&project, &["check", "--release"]);
    share(&project);
    let tested = cargo(&project, &["test", "--release"]);
    assert!(tested.contains("2 passed; 0 failed"), "{tested}");
    let described = cargo(&project, &["run", "--release", "--quiet", "--", "--describe"]);
    let described: serde_json::Value = serde_json::from_str(&described).unwrap();
    assert_eq!((&described["name"], described["components"].as_array().unwrap().len()), (&"shop-floor".into(), 4));
    // Formatted as rustfmt would have it.
    cargo_fmt(&project);
    let cluster = Whole::start(1, 1);
    cluster.json(&["submit", &root().join("target/release/shop-floor").display().to_string()]).unwrap();
    cluster.running("shop-floor").await;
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
fn nothing_that_is_there_is_touched_and_a_wrong_name_or_place_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("there")).unwrap();
    let (code, _, stderr) = squall(dir.path(), &["new", "there"]);
    assert!(code == Some(1) && stderr.contains("is there already"), "{stderr}");
    assert_eq!(squall(dir.path(), &["new", "Not A Name"]).0, Some(2));
    let (code, _, stderr) = squall(dir.path(), &["new", "x", "--path", "there"]);
    assert!(code == Some(2) && stderr.starts_with("error[SQ7012]: no SDK of Squall is in there\n"), "{stderr}");
    let (code, _, _) = squall(dir.path(), &["new", "x", "--git", "https://example.org/squall"]);
    let manifest = std::fs::read_to_string(dir.path().join("x/Cargo.toml")).unwrap();
    assert!(code == Some(0) && manifest.contains("squall = { git = \"https://example.org/squall\" }"), "{manifest}");
}
