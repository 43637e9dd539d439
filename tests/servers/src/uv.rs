//! uv, which installs the packages that Python scripts list.

use std::process::Command;

use crate::install::{cache, pip_install};

const VERSION: &str = "0.14.1";

/// Puts `uv` on the command's `PATH`, and keeps its downloads with the other tools. Installs it from PyPI if needed.
///
/// # Panics
/// If uv cannot be installed.
pub fn with_uv(command: &mut Command) -> &mut Command {
    let (uv, path) = (pip_install("uv", VERSION, "bin/uv"), std::env::var_os("PATH").unwrap_or_default());
    let folders = uv.parent().map(ToOwned::to_owned).into_iter().chain(std::env::split_paths(&path));
    let path = std::env::join_paths(folders).expect("the cache's path has no colon");
    command.env("PATH", path).env("UV_CACHE_DIR", cache().join("uv-cache")).env_remove("SQUALL_PYTHON")
}
