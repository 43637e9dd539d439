//! Finds sinks that would write to a file that the topology also reads or writes.
//!
//! Paths are compared after resolving `..` and links, so this is the only check that looks at the file system.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use glob::{MatchOptions, Pattern};

use crate::document::Node;
use crate::files::Readable;
use crate::model::{Component, Kind, Table};
use crate::problem::Problems;

/// The most dangling links that are followed in one path.
const MAX_LINKS: usize = 8;

/// Refuses each sink whose path is also read, or is written by another sink.
pub(super) fn refuse_overlaps(
    components: &[Component],
    tables: &[Table],
    root: &Node,
    readable: &Readable,
    problems: &mut Problems,
) {
    let with_path = components.iter().filter_map(|it| Some((it, readable.data_path(it.local_path()?.0))));
    let (sinks, spouts): (Vec<_>, Vec<_>) = with_path.partition(|(it, _)| matches!(it.kind, Kind::Sink { .. }));
    let tables = tables.iter().filter_map(|it| Some((&it.id, readable.data_path(it.connector.local_path()?))));
    let readers: Vec<_> = spouts.iter().map(|(it, path)| (&it.id, path.clone())).chain(tables).collect();
    for (index, (sink, path)) in sinks.iter().enumerate() {
        // Any number of sinks can write to a device such as /dev/null.
        if path.metadata().is_ok_and(|found| !found.is_file() && !found.is_dir()) {
            continue;
        }
        let reader = readers.iter().find(|(_, input)| reads(input, path)).map(|(id, _)| (*id, "reads"));
        let writer = || sinks[..index].iter().find(|(_, other)| is_same(other, path)).map(|(it, _)| (&it.id, "writes"));
        if let Some((other, verb)) = reader.or_else(writer) {
            let message = format!("sink `{}` writes to a path that `{other}` also {verb}", sink.id);
            let problem = problems.at(&root.span_of(["sink", &sink.id, "path"]), message);
            problem.help("choose another path, outside the folders and patterns that are read");
        }
    }
}

/// Returns the absolute path without `..` and links. The part that does not exist yet is kept as it is.
fn resolve(path: &Path, links: usize) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let existing = path.ancestors().find_map(|start| {
        let dangling = || Some(resolve(&start.parent()?.join(start.read_link().ok()?), links.checked_sub(1)?));
        Some((start.canonicalize().ok().or_else(dangling)?, path.strip_prefix(start).ok()?))
    });
    existing.map_or_else(|| path.clone(), |(start, rest)| start.iter().chain(rest).collect())
}

fn is_same(a: &Path, b: &Path) -> bool {
    let identity = |path: &Path| path.metadata().ok().map(|found| (found.dev(), found.ino()));
    resolve(a, MAX_LINKS) == resolve(b, MAX_LINKS) || identity(a).is_some_and(|a| Some(a) == identity(b))
}

fn is_folder(path: &Path) -> bool {
    path.to_string_lossy().ends_with('/') || path.is_dir()
}

/// Returns `true` if the file, folder or pattern `input` covers a file that a sink with the path `output` writes.
fn reads(input: &Path, output: &Path) -> bool {
    let has_wildcard = |path: &Path| path.to_string_lossy().contains(['*', '?', '[']);
    let escaped = |path: &Path| PathBuf::from(Pattern::escape(&resolve(path, MAX_LINKS).to_string_lossy()));
    let pattern = if has_wildcard(input) && !input.exists() {
        let fixed = input.ancestors().find(|start| !has_wildcard(start)).unwrap_or(Path::new(""));
        escaped(&Path::new(".").join(fixed)).join(input.strip_prefix(fixed).unwrap_or(input))
    } else if is_folder(input) {
        escaped(input).join("*")
    } else {
        return is_same(input, output);
    };
    let options =
        MatchOptions { require_literal_separator: true, require_literal_leading_dot: true, ..MatchOptions::new() };
    let matches = |pattern: &Path, path: &Path| {
        Pattern::new(&pattern.to_string_lossy()).is_ok_and(|pattern| pattern.matches_path_with(path, options))
    };
    if is_folder(output) {
        // The names of rolled files are not known in advance, so any name counts.
        return matches(&pattern.with_file_name("*"), &resolve(output, MAX_LINKS).join("any"));
    }
    // A file that matches now may be a link to the output.
    let is_linked = || {
        let mut found = glob::glob(&pattern.to_string_lossy()).into_iter().flatten().flatten();
        let is_visible = |path: &Path| !path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
        found.any(|path| is_visible(&path) && is_same(&path, output))
    };
    matches(&pattern, &resolve(output, MAX_LINKS)) || (output.exists() && is_linked())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn overlaps_are_found_through_links_folders_and_patterns() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| dir.path().join(path);
        std::fs::create_dir(at("in")).unwrap();
        std::fs::write(at("a.jsonl"), "").unwrap();
        std::fs::hard_link(at("a.jsonl"), at("in/hard.log")).unwrap();
        symlink("in", at("link")).unwrap();
        symlink("in/new.jsonl", at("dangling")).unwrap();
        for (input, output, expected) in [
            ("a.jsonl", "in/../a.jsonl", true),
            ("a.jsonl", "in/hard.log", true),
            ("*.jsonl", "./out.jsonl", true),
            ("in", "link/out.csv", true),
            ("link/*.jsonl", "dangling", true),
            ("in/*.log", "a.jsonl", true),
            ("**/*.jsonl", "x/y/out.jsonl", true),
            ("**/*.jsonl", "x/", true),
            ("in/*.jsonl", "link/", true),
            ("new/", "new/", true),
            ("*.jsonl", "out.csv", false),
            ("*.jsonl", "in/out.jsonl", false),
            ("*.jsonl", "out/", false),
            ("in", "in/out/", false),
            ("in/hard.log", "in/", false),
        ] {
            assert_eq!(reads(&at(input), &at(output)), expected, "{input} and {output}");
        }
        assert!(is_same(Path::new("o.jsonl"), &std::env::current_dir().unwrap().join("o.jsonl")));
        assert!(reads(Path::new("*.jsonl"), &std::env::current_dir().unwrap().join("o.jsonl")));
    }
}
