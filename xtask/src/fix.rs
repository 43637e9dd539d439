//! `cargo xtask fix`: applies automatic fixes. It is the only task that changes the source tree.

use std::fs;

use crate::error::Error;
use crate::shell::Cmd;
use crate::structure::errors;
use crate::ui;
use crate::workspace::{Metadata, read_files};

/// Refreshes Cargo.lock, mends lints, formats, and writes the index of error pages.
pub fn run() -> Result<(), Error> {
    Cmd::cargo(&["update", "--workspace"]).run()?;
    Cmd::cargo(&[
        "clippy",
        "--all-features",
        "--workspace",
        "--all-targets",
        "--fix",
        "--allow-dirty",
        "--allow-staged",
    ])
    .run()?;
    Cmd::cargo(&["fmt", "--all"]).run()?;
    write_index()?;
    ui::fix()
}

fn write_index() -> Result<(), Error> {
    let root = Metadata::read()?.workspace_root;
    let path = root.join(errors::INDEX);
    let index = errors::index(&read_files(&root)?);
    fs::write(&path, index).map_err(|source| Error::File { path, source })
}
