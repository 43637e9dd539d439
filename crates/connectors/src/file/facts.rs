//! Describes the sources that read files or objects.

use crate::facts::{History, Replay, SourceFacts, Target};

/// Describes a source that reads a file, a folder or a pattern.
pub(crate) fn source(path: &str) -> SourceFacts {
    SourceFacts {
        target: Some(Target::new(without_pattern(path))),
        replay: Replay::Whole,
        // A position has the name of its file, so a wider pattern skips what was read.
        keeps_positions: true,
        reads_files: true,
        side_read: Some(&[]),
        ..SourceFacts::new(History::Rewinds)
    }
}

/// Reduces a pattern to its folder, because another pattern in the same folder reads nothing twice.
fn without_pattern(path: &str) -> String {
    let Some(wildcard) = path.find(['*', '?', '[']) else { return path.to_owned() };

    let folder = path[..wildcard].rfind('/').map_or(0, |slash| slash + 1);
    format!("{}*", &path[..folder])
}
