//! Finds the paths that match a pattern.
//!
//! The iterator of the `glob` crate takes a folder that it cannot examine for one that does not exist, and would leave
//! out the files below it.

use std::fs::{self, DirEntry};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use glob::{MatchOptions, Pattern, PatternError};

/// One component of a pattern.
enum Part {
    Name(String),
    Wildcard {
        pattern: Pattern,
        /// The pattern for names in which [`mask`] has replaced the underscore.
        masked: Pattern,
    },
    /// `**`, which stands for any number of folders.
    Folders,
}

/// A parsed pattern. Its wildcards do not match names that start with a dot or an underscore.
pub(super) struct Walk {
    root: PathBuf,
    parts: Vec<Part>,
}

pub(super) fn is_pattern(path: &str) -> bool {
    path.contains(['*', '?', '['])
}

/// Returns `true` if the error proves that the path does not exist. After any other, it may hold records.
pub(super) fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

/// Replaces a leading underscore, so that the rule for leading dots applies to it.
fn mask(name: &str) -> String {
    name.strip_prefix('_').map_or_else(|| name.to_owned(), |rest| format!(".{rest}"))
}

impl Walk {
    pub(super) fn new(pattern: &str) -> Result<Self, PatternError> {
        let mut parts = Vec::new();
        for part in pattern.split('/').filter(|part| !part.is_empty()) {
            parts.push(match part {
                "**" => Part::Folders,
                _ if is_pattern(part) => {
                    Part::Wildcard { pattern: Pattern::new(part)?, masked: Pattern::new(&mask(part))? }
                }
                _ => Part::Name(part.to_owned()),
            });
        }

        // Such a pattern matches only folders.
        if pattern.ends_with('/') {
            parts.push(Part::Folders);
        }

        let root = PathBuf::from(if pattern.starts_with('/') { "/" } else { "." });
        Ok(Self { root, parts })
    }

    /// Returns the paths that match if they exist. Fails if a folder on the way cannot be listed.
    pub(super) fn paths(&self) -> Result<Vec<PathBuf>, String> {
        let mut found = Vec::new();
        visit(&self.root, &self.parts, &mut found)?;
        Ok(found)
    }
}

fn visit(path: &Path, parts: &[Part], found: &mut Vec<PathBuf>) -> Result<(), String> {
    let Some((part, rest)) = parts.split_first() else {
        found.push(shown(path).to_owned());
        return Ok(());
    };

    match part {
        Part::Name(name) => visit(&path.join(name), rest, found)?,
        Part::Wildcard { pattern, masked } => {
            let visible = MatchOptions { require_literal_leading_dot: true, ..MatchOptions::new() };
            let matches = |entry: &DirEntry| {
                let name = entry.file_name();
                let name = name.to_string_lossy();
                pattern.matches(&name) && masked.matches_with(&mask(&name), visible)
            };
            for child in children(path, matches)?.unwrap_or_default() {
                visit(&child, rest, found)?;
            }
        }
        Part::Folders => {
            let may_be_folder = |entry: &DirEntry| {
                let is_hidden = entry.file_name().to_string_lossy().starts_with(['.', '_']);
                !is_hidden && !entry.file_type().is_ok_and(|kind| kind.is_file())
            };
            let Some(children) = children(path, may_be_folder)? else { return Ok(()) };

            visit(path, rest, found)?;
            for child in children {
                visit(&child, parts, found)?;
            }
        }
    }
    Ok(())
}

/// Returns the entries of a folder that `selects` accepts, or `None` if there is no such folder.
fn children(folder: &Path, selects: impl Fn(&DirEntry) -> bool) -> Result<Option<Vec<PathBuf>>, String> {
    let failed = |error: io::Error| {
        format!("cannot list {}: {error}; repair it, or change `path` to leave it out", shown(folder).display())
    };
    let entries = match fs::read_dir(folder) {
        Ok(entries) => entries,
        Err(error) if is_absent(&error) => return Ok(None),
        Err(error) => return Err(failed(error)),
    };

    let mut children = Vec::new();
    for entry in entries {
        let entry = entry.map_err(failed)?;
        if selects(&entry) {
            children.push(entry.path());
        }
    }
    Ok(Some(children))
}

/// Removes the root of a relative pattern.
fn shown(path: &Path) -> &Path {
    path.strip_prefix(".").ok().filter(|rest| !rest.as_os_str().is_empty()).unwrap_or(path)
}
