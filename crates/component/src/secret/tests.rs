//! Tests of parsing and resolving secrets.

use std::ffi::OsString;
use std::path::Path;

use serde_json::json;
use squall_types::cluster::SecretPolicy;

use super::{Secret, resolve};

fn resolved(secret: &Secret, in_slot: bool, environment: &[(&str, &str)]) -> Result<String, String> {
    let lookup = |name: &str| environment.iter().find(|it| it.0 == name).map(|it| OsString::from(it.1));
    resolve::resolve(&secret.0, in_slot, &lookup).map_err(|error| error.to_string())
}

#[test]
fn all_three_forms_round_trip() {
    for (value, secret) in [
        (json!("hunter2"), Secret::literal("hunter2")),
        (json!({ "env": "A" }), Secret::env("A")),
        (json!({ "file": "/a" }), Secret::file("/a")),
    ] {
        assert_eq!(serde_json::to_value(&secret).unwrap(), value);
        assert_eq!(serde_json::from_value::<Secret>(value).unwrap(), secret);
    }
}

#[test]
fn debug_output_and_parse_errors_hide_the_value() {
    assert!(!format!("{:?}", Secret::literal("1234")).contains("1234"));
    for value in [json!(1234), json!({ "evn": "1234" }), json!({ "env": "1234", "file": "b" }), json!({ "env": "" })] {
        let error = serde_json::from_value::<Secret>(value).unwrap_err().to_string();
        assert!(error.contains("expected a string") && !error.contains("1234"), "{error}");
    }
}

#[test]
fn a_local_run_reads_any_variable_and_file() {
    assert_eq!(resolved(&Secret::env("A"), false, &[("A", "x")]).unwrap(), "x");
    assert!(resolved(&Secret::env("B"), false, &[]).unwrap_err().contains("\"B\" is not set"));
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("password");
    for (content, value) in [("x", "x"), ("x\n", "x"), ("x\r\n", "x"), (" x \n\n", " x \n")] {
        std::fs::write(&path, content).unwrap();
        assert_eq!(Secret::file(&path).resolve().unwrap(), value);
    }
    std::fs::write(&path, vec![b'x'; (1 << 20) + 1]).unwrap();
    assert!(Secret::file(&path).resolve().unwrap_err().to_string().contains("larger than 1 MiB"));
}

#[test]
fn a_slot_reads_only_allowed_variables() {
    let passed = SecretPolicy::slot_variable("APP_KEY");
    let environment = [(SecretPolicy::VARIABLE, r#"{"environment":["APP_*"]}"#), (&passed, "x"), ("PATH", "/bin")];
    let read = |name| resolved(&Secret::env(name), true, &environment);
    assert_eq!(read("APP_KEY").unwrap(), "x");
    assert!(read("PATH").unwrap_err().contains("`secrets.environment`"));
    assert!(read("APP_OTHER").unwrap_err().contains("not set on the worker"));
}

#[test]
fn a_slot_of_an_old_worker_resolves_only_literals() {
    assert_eq!(resolved(&Secret::literal("x"), true, &[]).unwrap(), "x");
    assert!(resolved(&Secret::env("A"), true, &[("A", "x")]).unwrap_err().contains("upgrade it"));
}

#[cfg(unix)]
#[test]
fn a_slot_cannot_leave_the_allowed_folders() {
    use std::os::unix::fs::symlink;
    let dir = tempfile::tempdir().unwrap();
    let at = |path: &str| dir.path().join(path);
    for folder in ["real/data", "real-too"] {
        std::fs::create_dir_all(at(folder)).unwrap();
        std::fs::write(at(folder).join("key"), folder).unwrap();
    }
    symlink(at("real"), at("allowed")).unwrap();
    symlink("data/key", at("real/inside")).unwrap();
    symlink("../real-too/key", at("real/outside")).unwrap();
    symlink("../real-too", at("real/folder")).unwrap();
    let policy = json!({ "folders": [at("allowed")] }).to_string();
    let read = |path: &Path| resolved(&Secret::file(path), true, &[(SecretPolicy::VARIABLE, &policy)]);
    for path in ["allowed/data/key", "allowed/inside", "real/data/../inside"] {
        assert_eq!(read(&at(path)).unwrap(), "real/data", "{path}");
    }
    for path in ["real-too/key", "allowed/outside", "allowed/folder/key", "allowed/../real-too/key", "allowed/../no"] {
        assert!(read(&at(path)).unwrap_err().starts_with("permission denied"), "{path}");
    }
    assert!(read(&at("allowed/missing")).unwrap_err().starts_with("cannot read"));
    assert!(read(Path::new("key")).unwrap_err().contains("absolute path"));
}
