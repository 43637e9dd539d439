//! Locates the programs under test. `cargo xtask test` builds them before any test starts.

use std::path::PathBuf;

/// Returns the `squall` binary: `SQUALL_BINARY_UNDER_TEST` if set, or else the one of this build.
///
/// # Panics
/// Panics if it has not been built.
pub fn squall() -> PathBuf {
    std::env::var_os("SQUALL_BINARY_UNDER_TEST").map_or_else(|| built("squall"), PathBuf::from)
}

/// Returns the released `squall` that `cargo xtask upgrade` passes in `SQUALL_BINARY_OF_BEFORE`.
pub fn of_before() -> Option<PathBuf> {
    std::env::var_os("SQUALL_BINARY_OF_BEFORE").map(PathBuf::from)
}

/// Returns an example program of the workspace.
///
/// # Panics
/// Panics if it has not been built.
pub fn program(name: &str) -> PathBuf {
    built(&format!("examples/{name}"))
}

fn built(file: &str) -> PathBuf {
    let own = std::env::current_exe().expect("a process has a path");
    // Cargo puts programs in the folder of the profile, and tests in its `build/PACKAGE/HASH/out`.
    let found = own.ancestors().skip(1).take(5).map(|folder| folder.join(file)).find(|path| path.is_file());
    found.unwrap_or_else(|| panic!("{file} is not built; run this test with `cargo xtask test`"))
}
