//! Detects whether a worker started this process.

use std::path::PathBuf;

/// Returns the slot's directory if a worker started this process.
pub fn slot_folder() -> Option<PathBuf> {
    std::env::var_os("SQUALL_SLOT").map(PathBuf::from)
}
