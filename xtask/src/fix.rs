//! `cargo xtask fix`: applies automatic fixes. It is the only task that changes the source tree.

use crate::error::Error;
use crate::shell::Cmd;
use crate::ui;

/// Refreshes Cargo.lock, fixes lints and formats the code.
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
    ui::fix()
}
