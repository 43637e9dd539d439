//! The program under test.

use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;

use serde_json::Value;

/// Names a built `squall` to test, so that none is built.
const GIVEN: &str = "SQUALL_BINARY_UNDER_TEST";
/// Names a built `squall` of the feature level before.
const BEFORE: &str = "SQUALL_BINARY_OF_BEFORE";

/// The binary `squall`, built as README's first command does unless one is given in `SQUALL_BINARY_UNDER_TEST`.
///
/// # Panics
/// If it can't be built.
pub fn squall() -> PathBuf {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT.get_or_init(|| std::env::var_os(GIVEN).map_or_else(build, PathBuf::from)).clone()
}

/// A `squall` of the feature level before, if one is given in `SQUALL_BINARY_OF_BEFORE`, as `cargo xtask upgrade` does.
pub fn of_before() -> Option<PathBuf> {
    std::env::var_os(BEFORE).map(PathBuf::from)
}

fn build() -> PathBuf {
    built(&["--bin", "squall"])
}

/// A program of the workspace, built as all of it is for tests: so nothing but the program itself is built.
///
/// # Panics
/// If it can't be built.
pub fn built(what: &[&str]) -> PathBuf {
    let mut command = cargo();
    command.current_dir(env!("CARGO_MANIFEST_DIR")).args(["build", "--quiet", "--workspace", "--locked"]);
    let output =
        command.args(what).args(["--message-format", "json"]).output().expect("cargo runs, for it runs this test");
    let text = String::from_utf8_lossy(&output.stdout);
    let built = text.lines().filter_map(executable).next_back();
    built.unwrap_or_else(|| panic!("{what:?} can't be built: {}", String::from_utf8_lossy(&output.stderr)))
}

/// Cargo, without what it tells this test about its package: `ring` is built again where that differs, and with it most of what there is.
pub fn cargo() -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    let own = |name: &String| ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"].iter().any(|of| name.starts_with(of));
    std::env::vars().map(|(name, _)| name).filter(own).for_each(|name| _ = command.env_remove(name));
    command
}

/// The program that a line of cargo's messages says it has built.
fn executable(line: &str) -> Option<PathBuf> {
    let message: Value = serde_json::from_str(line).ok()?;
    Some(PathBuf::from(message.get("executable")?.as_str()?))
}
