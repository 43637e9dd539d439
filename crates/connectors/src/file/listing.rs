//! Lists the files that a source's `path` names.

use std::fs::{self, Metadata};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use glob::{MatchOptions, Pattern};
use xxhash_rust::xxh3::xxh3_64;

use super::lane::Listed;
pub(super) use super::walk::is_pattern;
use super::walk::{Walk, is_absent};

/// Returns the matching files in name order. Wildcards do not match names that start with a dot or an underscore,
/// because those hold unfinished output and metadata, such as `_SUCCESS`.
///
/// The names are normalized, because they are the keys of saved positions.
pub(super) fn list(path: &str) -> Result<Vec<String>, String> {
    let pattern = match fs::metadata(path) {
        Ok(found) if found.is_file() => return Ok(vec![normalize(path)]),
        Ok(found) if found.is_dir() => format!("{}/*", Pattern::escape(path.trim_end_matches('/'))),
        Ok(_) => return Err(format!("{path} is not a regular file; to read a pipe, use `type = \"stdin\"`")),
        Err(_) if is_pattern(path) => path.to_owned(),
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(format!("cannot read {path}: {error}")),
    };
    let invalid = |error| format!("{path} does not exist and is not a valid pattern: {error}");
    let walk = Walk::new(&pattern).map_err(invalid)?;

    let mut files = Vec::new();
    for found in walk.paths()? {
        if is_file(&found)? {
            let name = found.to_str().ok_or_else(|| format!("the file name {found:?} is not UTF-8; rename it"))?;
            files.push(normalize(name));
        }
    }
    files.sort_unstable();
    files.dedup();
    Ok(files)
}

/// Returns `true` for a regular file. Fails if the path cannot be examined, because it may then hold records.
fn is_file(path: &Path) -> Result<bool, String> {
    match fs::metadata(path) {
        Ok(found) => Ok(found.is_file()),
        Err(error) if is_absent(&error) => Ok(false),
        Err(error) => {
            Err(format!("cannot read {}: {error}; repair it, or change `path` to leave it out", path.display()))
        }
    }
}

/// Returns the time at which a file was last written, renamed or linked, in microseconds.
///
/// Unlike the time of modification, it cannot be set, so a file that is copied with its times still counts as new.
pub(super) fn arrived(metadata: &Metadata) -> i64 {
    metadata.ctime().saturating_mul(1_000_000).saturating_add(metadata.ctime_nsec() / 1_000)
}

/// Adds the size and the times to a listed name. A file that has just been deleted counts as empty.
pub(super) fn describe(id: String) -> Listed {
    let own = fs::symlink_metadata(&id).ok();
    let target = own.as_ref().filter(|own| own.is_symlink()).and_then(|_| fs::metadata(&id).ok());
    let arrived = own.iter().chain(&target).map(arrived).max().unwrap_or_default();
    let Some(file) = target.or(own) else { return Listed { id, size: 0, arrived, stamp: 0 } };
    let content = [file.ino(), file.len(), file.mtime() as u64, file.mtime_nsec() as u64];
    Listed { id, size: file.len(), arrived, stamp: xxh3_64(content.map(u64::to_le_bytes).as_flattened()) }
}

/// Returns `true` if `path` would select the file `name` if that existed. It does no I/O.
pub(super) fn selects(path: &str, name: &str) -> bool {
    let (path, options) = (normalize(path), MatchOptions { require_literal_separator: true, ..MatchOptions::new() });
    name == path
        || Path::new(name).parent() == Some(Path::new(&path))
        || Pattern::new(&path).is_ok_and(|pattern| pattern.matches_with(name, options))
}

/// Removes `.` components and repeated slashes.
fn normalize(path: &str) -> String {
    let parts: Vec<&str> = path.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    format!("{}{}", if path.starts_with('/') { "/" } else { "" }, parts.join("/"))
}

/// Explains that `path` names no file, and suggests a similar name.
pub(super) fn no_match(path: &str) -> String {
    let place = match std::env::current_dir() {
        Ok(folder) if Path::new(path).is_relative() => format!(" in {}", folder.display()),
        _ => String::new(),
    };
    let entries = fs::read_dir(super::identity::parent(Path::new(path))).into_iter().flatten().flatten();
    let names: Vec<String> = entries.filter_map(|entry| entry.file_name().into_string().ok()).take(10_000).collect();
    let name = path.rsplit('/').next().unwrap_or(path);
    match squall_types::nearest(name, names.iter().map(String::as_str)).filter(|similar| *similar != name) {
        Some(similar) => format!("no file matches {path}{place}; did you mean {similar:?}?"),
        None => format!("no file matches {path}{place}; check `path`"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_find_visible_files_at_any_depth() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().to_str().unwrap();
        for name in ["a.csv", "_b.csv", "x/c.csv", "x/y/d.csv", "x/y/e.json", "x/_z/f.csv", ".w/g.csv", "v[1]/h"] {
            let path = folder.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "").unwrap();
        }

        for (pattern, expected) in [
            ("**/*.csv", &["a.csv", "x/c.csv", "x/y/d.csv"][..]),
            ("*/*.csv", &["x/c.csv"]),
            ("*/y/d.csv", &["x/y/d.csv"]),
            ("_*.csv", &["_b.csv"]),
            ("**/_z/*", &["x/_z/f.csv"]),
            ("x//./**/**/?.json", &["x/y/e.json"]),
            ("v[1]/", &["v[1]/h"]),
            ("missing/*", &[]),
            ("x/*/", &[]),
            ("x/**", &[]),
        ] {
            let expected = Vec::from_iter(expected.iter().map(|name| format!("{root}/{name}")));
            assert_eq!(list(&format!("{root}/{pattern}")).unwrap(), expected, "{pattern}");
        }
    }

    #[test]
    fn a_path_selects_names_that_no_longer_exist() {
        for path in ["in/a[1].csv", "./in/", "in//*.csv", "**/*.csv"] {
            assert!(selects(path, "in/a[1].csv"), "{path}");
        }
        for path in ["in/b.csv", "other/", "in/*.json", "*.csv", "."] {
            assert!(!selects(path, "in/a[1].csv"), "{path}");
        }
    }
}
