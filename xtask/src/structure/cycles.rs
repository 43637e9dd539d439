//! Checks that the top-level modules of each of the runtime's crates form no import cycle.

use std::collections::{BTreeMap, BTreeSet};

use super::Finding;
use crate::source::Source;

/// The source folders of the checked crates.
const FOLDERS: [&str; 3] = ["crates/component/src/", "crates/runtime/src/", "crates/host/src/"];

/// For each top-level module, the modules that it uses, each with a file that does so.
type Graph<'a> = BTreeMap<&'a str, BTreeMap<&'a str, &'a str>>;

/// Checks the product code of the crates. Tests and links in comments may refer to any module.
pub fn check(sources: &[Source]) -> Vec<Finding> {
    FOLDERS.into_iter().filter_map(|folder| check_crate(folder, sources)).collect()
}

fn check_crate(folder: &str, sources: &[Source]) -> Option<Finding> {
    let graph = graph(folder, sources);
    let mut cleared = BTreeSet::new();
    let cycle = graph.keys().find_map(|module| find_cycle(&graph, module, &mut Vec::new(), &mut cleared))?;

    let steps = cycle.windows(2).map(|pair| format!("{} uses `{}`", graph[pair[0]][pair[1]], pair[1]));
    let what = format!("modules form a cycle: {}", steps.collect::<Vec<_>>().join(", "));
    Some(Finding::new(folder, what, "move the shared items to a module that uses none of these"))
}

fn graph<'a>(folder: &str, sources: &'a [Source]) -> Graph<'a> {
    let files: Vec<_> = sources.iter().filter_map(|it| Some((it.path.strip_prefix(folder)?, it))).collect();
    let root = files.iter().find(|(path, _)| *path == "lib.rs").map_or_default(|(_, it)| product_code(it));
    let modules = files.iter().map(|(path, _)| module_path(path)[0]).filter(|module| *module != "lib");
    let owners = owners(&modules.collect(), &root);

    let mut graph = Graph::new();
    for (path, source) in files {
        let module = module_path(path);
        let code = product_code(source);
        let used = root_names(&code, module.len()).into_iter().filter_map(|name| owners.get(name));
        for other in used.filter(|other| **other != module[0]) {
            graph.entry(module[0]).or_default().entry(other).or_insert(path);
        }
    }
    graph
}

fn product_code(source: &Source) -> String {
    source.product().map(|(_, line)| line).collect::<Vec<_>>().join("\n")
}

/// Returns the path of the module that a file defines.
fn module_path(file: &str) -> Vec<&str> {
    file.trim_end_matches(".rs").trim_end_matches("/mod").split('/').collect()
}

/// Maps each name in the crate's root to its module: a module to itself, and a re-export to its origin.
fn owners<'a>(modules: &BTreeSet<&'a str>, root: &str) -> BTreeMap<String, &'a str> {
    let mut owners = BTreeMap::new();
    for (_, import) in root.split(';').filter_map(|statement| statement.split_once("use ")) {
        let mut words = import.split(|c| !is_name(c)).filter(|word| !matches!(*word, "" | "self" | "crate" | "as"));
        if let Some(module) = words.next().and_then(|first| modules.get(first)) {
            owners.extend(words.map(|word| (word.to_owned(), *module)));
        }
    }
    owners.extend(modules.iter().map(|module| ((*module).to_owned(), *module)));
    owners
}

/// Returns the names in the crate's root to which the code of a module at `depth` refers.
fn root_names(code: &str, depth: usize) -> Vec<&str> {
    let upward = "super::".repeat(depth);
    let prefixes = code.match_indices("crate::").chain(code.match_indices(upward.as_str()));
    prefixes.flat_map(|(at, prefix)| first_segments(&code[at + prefix.len()..])).collect()
}

/// Returns the first segment of the path at the start of `code`, or that of each path in a group.
fn first_segments(code: &str) -> Vec<&str> {
    let segment = |at: usize| code[at..].trim_start().split(|c| !is_name(c)).next().unwrap_or_default();
    if !code.starts_with('{') {
        return vec![segment(0)];
    }

    let mut segments = Vec::new();
    let mut depth = 0_usize;
    for (at, character) in code.char_indices() {
        match character {
            '{' => depth += 1,
            '}' if depth == 1 => break,
            '}' => depth -= 1,
            _ => {}
        }
        if depth == 1 && matches!(character, '{' | ',') {
            segments.push(segment(at + 1));
        }
    }
    segments
}

fn is_name(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// Searches depth first, and returns a cycle that starts and ends with the same module. `trail` leads to `module`, and
/// no cycle can be reached from the modules in `cleared`.
fn find_cycle<'a>(
    graph: &Graph<'a>,
    module: &'a str,
    trail: &mut Vec<&'a str>,
    cleared: &mut BTreeSet<&'a str>,
) -> Option<Vec<&'a str>> {
    if let Some(start) = trail.iter().position(|it| *it == module) {
        return Some([&trail[start..], &[module]].concat());
    }
    if cleared.contains(module) {
        return None;
    }

    trail.push(module);
    let mut used = graph.get(module).into_iter().flat_map(BTreeMap::keys);
    let cycle = used.find_map(|next| find_cycle(graph, next, trail, cleared));
    trail.pop();

    cleared.insert(module);
    cycle
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::source::sources;

    /// Checks a crate in which `slot` uses `lane`, and `lane/node.rs` has this code.
    fn found(node: &str) -> Vec<String> {
        let files = [
            ("lib.rs", "mod lane;\nmod slot;\nmod wire;\npub use slot::{Options, Slot};\n"),
            ("slot/mod.rs", "use crate::lane::Node;\nuse super::wire;\n"),
            ("wire.rs", ""),
            ("lane/node.rs", node),
        ];
        let files = files.map(|(path, text)| (format!("crates/runtime/src/{path}"), text.to_owned()));
        check(&sources(&files.into())).into_iter().map(|it| it.what).collect()
    }

    #[test]
    fn a_cycle_is_found_through_every_form_of_path() {
        for node in [
            "use crate::slot::Slot;",
            "use crate::Slot;",
            "use crate::{\n    wire::{A, B},\n    Options as _,\n};",
            "use super::super::slot;",
            "fn run() { crate::slot::start(); }",
        ] {
            let expected = "modules form a cycle: lane/node.rs uses `slot`, slot/mod.rs uses `lane`";
            assert_eq!(found(node), [expected], "{node}");
        }
    }

    #[test]
    fn shared_dependencies_siblings_comments_and_tests_are_no_cycle() {
        for node in [
            "use crate::{lane::Chain, wire::{Rows, slot}};",
            "use super::slot;",
            "/// See [`crate::Slot`].\nstruct Node;",
            "#[cfg(test)]\nmod tests {\n    use crate::Slot;\n}\n",
        ] {
            assert_eq!(found(node), [""; 0], "{node}");
        }
    }
}
